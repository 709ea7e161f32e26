"""Runs the release packages on virtual machines with Debian 13, systemd and cgroup v2. Needs root."""

import argparse
import contextlib
import pathlib
import signal
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

import arm64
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
    "arm64": ([10], 2, arm64.SET_UP, arm64.CHECKS),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=pathlib.Path, help="holds the images, and gets the machines' disks and logs")
    parser.add_argument("dist", type=pathlib.Path, help="the packages; for `storage`, `ceph` and `arm64`, or a binary")
    parser.add_argument("--arm64", type=pathlib.Path, metavar="DIST", help="arm64 packages; adds the scenario `arm64`")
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
        arguments.scenario in ("storage", "ceph", "arm64") and arguments.dist.is_file()
    ):
        parser.error(f"{arguments.dist} has no SHA256SUMS: run `make dist`")
    if arguments.scenario == "arm64" and not arguments.arm64:
        parser.error("the scenario arm64 needs --arm64, which is DIST_ARM64 for make")
    if arguments.arm64 and not (arguments.arm64 / "SHA256SUMS").is_file():
        parser.error(f"{arguments.arm64} has no SHA256SUMS: run `make dist TARGET=aarch64-unknown-linux-gnu`")
    return arguments


def run_scenario(name: str, arguments: argparse.Namespace) -> list[bool]:
    """Returns whether each step passed. One that could not run did not."""
    numbers, cpus, set_up, checks = SCENARIOS[name]
    directory = arguments.directory.resolve()
    kind = arm64.Arm64Machine if name == "arm64" else lab.Machine
    machines = [kind(directory, number, cpus) for number in numbers]
    kubeconfig = directory / f"{name}.kubeconfig"
    cluster = Cluster(machines, arguments.dist, kubeconfig)
    if name == "storage":
        cluster = storage.Storage(machines[:2], arguments.dist, kubeconfig, machines[2], arguments.rounds)
    elif name == "ceph":
        cluster = ceph_kernel.CephNodes(machines, arguments.dist, kubeconfig)
    elif name == "arm64":
        cluster = arm64.Mixed(machines, arguments.arm64, kubeconfig, arguments.dist)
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
        if isinstance(cluster, arm64.Mixed) and not arguments.keep:
            cluster.stop_masters()
    return passed


def main() -> int:
    arguments = parse_arguments()
    lab.enter_namespace()
    lab.serve_dns()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    start = time.monotonic()
    try:
        default = [name for name in SCENARIOS if name != "arm64" or arguments.arm64]
        names = [arguments.scenario] if arguments.scenario else default
        passed = [result for name in names for result in run_scenario(name, arguments)]
    finally:
        if not arguments.keep:
            lab.remove_namespace()
    print(f"{(time.monotonic() - start) / 60:.0f} minutes; the machines' logs are in {arguments.directory}")
    print(f"{passed.count(True)} passed, {passed.count(False)} failed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
