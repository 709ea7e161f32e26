"""Runs the release packages on virtual machines with Debian 13, systemd and cgroup v2. Needs root."""

import argparse
import contextlib
import pathlib
import signal
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

import ceph_kernel
import encryption
import hugepages
import iscsi
import lab
import nfs_class
import one_node
import postgresql
import quota
import storage
import three_machines
import watchdog
from cluster import Cluster

# It gets its scenario's kind of Cluster.
Step = Callable[[Any], None]

STORAGE_CHECKS: list[Step] = [
    nfs_class.nfs_class,
    iscsi.iscsi,
    quota.quota,
    hugepages.hugepages,
    watchdog.watchdog,
    postgresql.postgresql,
    encryption.encryption,
]

# The machines' numbers, the CPUs of each, the steps that end the scenario if they fail, and the steps that do not.
SCENARIOS: dict[str, tuple[list[int], int, Sequence[Step], Sequence[Step]]] = {
    "cluster": ([1, 2, 3], 1, three_machines.SET_UP, three_machines.CHECKS),
    "node": ([4], 2, one_node.SET_UP, one_node.CHECKS),
    "storage": ([5, 6, 7], 1, [*storage.SET_UP, *storage.ON_REQUEST], STORAGE_CHECKS),
    "ceph": ([8, 9], 1, [*ceph_kernel.SET_UP, *storage.ON_REQUEST], ceph_kernel.CHECKS),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=pathlib.Path, help="holds image/, and gets the machines' disks and logs")
    parser.add_argument("dist", type=pathlib.Path, help="the packages; for `storage` and `ceph`, or a binary")
    parser.add_argument("--scenario", choices=SCENARIOS, help="run only this one")
    parser.add_argument("--keep", action="store_true", help="leave the machines running")
    parser.add_argument("--steps", nargs="+", metavar="STEP", help="run only these, on machines that were kept")
    parser.add_argument("--rounds", type=int, default=1, help="power cuts of the step `postgresql`")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if arguments.steps:
        if not arguments.scenario:
            parser.error("--steps needs --scenario")
        _, _, set_up, checks = SCENARIOS[arguments.scenario]
        names = [step.__name__ for step in [*set_up, *checks]]
        if not set(arguments.steps) <= set(names):
            parser.error(f"the steps of {arguments.scenario} are: {' '.join(names)}")
    if not (arguments.dist / "SHA256SUMS").is_file() and not (
        arguments.scenario in ("storage", "ceph") and arguments.dist.is_file()
    ):
        parser.error(f"{arguments.dist} has no SHA256SUMS: run `make dist`")
    return arguments


def run_scenario(name: str, arguments: argparse.Namespace) -> list[bool]:
    """Returns whether each step passed. One that could not run did not."""
    numbers, cpus, set_up, checks = SCENARIOS[name]
    directory = arguments.directory.resolve()
    machines = [lab.Machine(directory, number, cpus) for number in numbers]
    kubeconfig = directory / f"{name}.kubeconfig"
    cluster = Cluster(machines, arguments.dist, kubeconfig)
    if name == "storage":
        cluster = storage.Storage(machines[:2], arguments.dist, kubeconfig, machines[2], arguments.rounds)
    elif name == "ceph":
        cluster = ceph_kernel.CephNodes(machines, arguments.dist, kubeconfig)
    steps = [
        step
        for step in [*set_up, *checks]
        if (step.__name__ in arguments.steps if arguments.steps else step not in storage.ON_REQUEST)
    ]
    passed = [False] * len(steps)
    try:
        for index, step in enumerate(steps):
            passed[index] = lab.run_step(name, step, cluster)
            if not passed[index] and step in set_up:
                break
    finally:
        for machine in machines:
            if machine.pid() and not all(passed):
                with contextlib.suppress(lab.Failure):
                    machine.save_journal()
            if not arguments.keep:
                machine.destroy()
        if isinstance(cluster, storage.TwoNodes) and not arguments.keep:
            cluster.stop_master()
            if isinstance(cluster, ceph_kernel.CephNodes):
                cluster.remove_ceph()
    return passed


def main() -> int:
    arguments = parse_arguments()
    lab.enter_namespace()
    lab.serve_dns()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    start = time.monotonic()
    try:
        names = [arguments.scenario] if arguments.scenario else list(SCENARIOS)
        passed = [result for name in names for result in run_scenario(name, arguments)]
    finally:
        if not arguments.keep:
            lab.remove_namespace()
    print(f"{(time.monotonic() - start) / 60:.0f} minutes; the machines' logs are in {arguments.directory}")
    print(f"{passed.count(True)} passed, {passed.count(False)} failed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
