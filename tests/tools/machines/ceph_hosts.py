"""Runs Barque and a real Ceph on three test hosts. Needs root. A cluster that was kept in the directory is reused."""

import argparse
import contextlib
import os
import pathlib
import signal
import subprocess
import sys

from ceph_cluster import TOOLS
from ceph_steps import CHECKS, HOSTS, CephHosts, setting
from lab import Failure, eventually, expect, expect_in, live_pid, run_step


def launch(hosts: CephHosts, pid_file: pathlib.Path) -> None:
    """The cluster outlives this program."""
    directory, log = hosts.kubeconfig.parent, pid_file.with_suffix(".log")
    command = [str(hosts.dist), "dev", f"--dir={directory}", "--fresh", "--hosts=3", "--zones=a,b,c"]
    command += ["--disable=ingress", "--base-port=25443"]
    with log.open("wb") as output:
        dev = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
    pid_file.write_text(str(dev.pid))

    def ready_or_ended() -> None:
        if dev.poll() is None:
            expect_in("the output", log.read_text(), "barque dev: ready")

    eventually(ready_or_ended)
    if dev.poll() is not None:
        raise Failure(f"barque dev has ended: {log.read_text()}")


def shut_down(hosts: CephHosts, pid_file: pathlib.Path) -> None:
    """Cuts the power first: a container that waits for Ceph cannot be stopped, but ends with its rbd-fuse."""
    if pid := live_pid(pid_file, hosts.kubeconfig.parent):
        for host in HOSTS:
            with contextlib.suppress(Failure):
                hosts.barque("dev", "power-off", host)
        os.kill(pid, signal.SIGTERM)
        eventually(lambda: expect("barque dev", live_pid(pid_file, hosts.kubeconfig.parent), None))


def main() -> int:
    checks = {check.__name__: check for check in CHECKS}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=pathlib.Path, help="gets the cluster, Ceph and their logs")
    parser.add_argument("barque", type=pathlib.Path, help="the binary")
    parser.add_argument("--steps", nargs="*", choices=checks, default=list(checks), help="run only these, or none")
    parser.add_argument("--keep", action="store_true", help="leave the hosts running")
    parser.add_argument("--rounds", type=int, default=5, help="power cuts of the step `postgresql`")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    arguments.directory.mkdir(parents=True, exist_ok=True)
    directory, pid_file = arguments.directory.resolve() / "cluster", arguments.directory / "dev.pid"
    hosts = CephHosts([], arguments.barque.resolve(), directory / "kubeconfig", arguments.rounds)
    os.environ.update(BARQUE_DEV_DIR=str(directory), KUBECONFIG=str(hosts.kubeconfig))
    os.environ["PATH"] = f"{TOOLS / 'bin'}:{os.environ['PATH']}"
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    passed = []
    try:
        if not live_pid(pid_file, directory):
            launch(hosts, pid_file)
            if not run_step("ceph", setting, hosts):
                return 1
        for name in arguments.steps:
            hosts.wait_healthy()
            hosts.clean_up()
            passed.append(run_step("ceph", checks[name], hosts))
    except Failure as failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1
    finally:
        if not arguments.keep:
            shut_down(hosts, pid_file)
    print(f"{passed.count(True)} passed, {passed.count(False)} failed; the logs are in {arguments.directory}")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
