"""Counts what the start of one Pod costs, on an empty node and on a full one; see benches/README.md.

Runs as root, with any binary from 0.4.0 on. Needs perf, a static /bin/busybox, and kubectl in $BARQUE_CLIENTS or $PATH.
$BARQUE_DOCKERD names the test host's engine. `make bench-pod-start` runs this.
"""

import argparse
import base64
import collections
import contextlib
import json
import os
import pathlib
import random
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

IMAGE = "barque-bench/busybox:1"
# Each Pod has this long to itself, so that delayed writes count for it and share no batch with the next Pod's.
SECONDS_PER_POD = 3
# For the work that follows the set-up.
SETTLE_SECONDS = 10
# Four ConfigMaps of this many bytes in base64 make 3 MB.
CONFIG_MAP_BYTES = 560_000

SYNCS = ",".join(f"syscalls:sys_enter_{call}" for call in ("fsync", "fdatasync", "syncfs"))
EXEC = "sched:sched_process_exec"
# A request in the debug log of a current Docker, or of 20.10.
REQUEST = re.compile(r'msg="(?:handling (\w+) request".* request-url="?|Calling (\w+) )(?:/v[\d.]+)?([^?" ]+)')
# The first match counts.
CALLS = {
    "list": r"GET /containers/json",
    "inspect": r"GET /containers/[^/]+/json",
    "image": r"\w+ /images/.*",
    "create": r"POST /containers/create",
    "start": r"POST /containers/[^/]+/start",
    "other": r".*",
}
ROWS = [
    "Raft entries",
    "master: syncs",
    "agent: syncs",
    "agent: KiB written",
    "agent: CPU time, ms",
    "agent's programs: CPU time, ms",
    *(f"Docker: {kind}" for kind in CALLS),
]

Counts = collections.defaultdict[str, float]


def kubectl(*arguments: str, stdin: str = "") -> str:
    return subprocess.run(["kubectl", *arguments], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def create(kind: str, name: str, **fields: object) -> None:
    kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}))


def create_pod(name: str, config_maps: tuple[str, ...] = ()) -> None:
    mounts = [{"name": source, "mountPath": f"/{source}"} for source in config_maps]
    container = {"name": "main", "image": IMAGE, "command": ["/bin/busybox", "sleep", "365d"], "volumeMounts": mounts}
    volumes = [{"name": source, "configMap": {"name": source}} for source in config_maps]
    create("Pod", name, spec={"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 1})


def await_ready(*selection: str) -> None:
    kubectl("wait", "pod", *selection, "--for", "condition=Ready", "--timeout", "5m")


@contextlib.contextmanager
def tracing(pid: str, events: str, file: pathlib.Path) -> Iterator[list[str]]:
    """Yields a list, which afterwards has a line for each event of the process and of the programs that it started."""
    lines: list[str] = []
    # perf starts its command once it records, and ends with it.
    command = ["perf", "record", "--quiet", "--no-buildid", "-o", str(file), "-e", events, "-p", pid, "--", "sh", "-c", "echo; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as perf:
        if not (perf.stdout and perf.stdout.readline()):
            sys.exit(f"perf cannot record {events}")
        yield lines
    lines += subprocess.check_output(["perf", "script", "-i", file, "-F", "trace:event,trace"], text=True).splitlines()
    file.unlink()


class Cluster:
    """The master, the agent and the engine of a running `barque dev --hosts 1 --masters 1`."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self.master, self.agent = (
            subprocess.check_output(["pgrep", "-of", f" {command} --config {re.escape(str(directory))}/"], text=True).strip()
            for command in ("server", "agent")
        )

    def totals(self) -> Counts:
        """The counters that run from the start of their processes."""
        metrics = dict(line.rsplit(" ", 1) for line in kubectl("get", "--raw", "/metrics").splitlines() if " " in line)
        process = pathlib.Path("/proc", self.agent)
        io = dict(line.split(": ") for line in (process / "io").read_text().splitlines())
        # utime, stime, cutime and cstime; proc_pid_stat(5).
        times = [int(ticks) * 1000 / os.sysconf("SC_CLK_TCK") for ticks in (process / "stat").read_text().rsplit(")", 1)[1].split()[11:15]]
        counts: Counts = collections.defaultdict(float)
        counts["Raft entries"] = float(metrics["barque_raft_next_log_index"])
        counts["agent: KiB written"] = int(io["write_bytes"]) / 1024
        counts["agent: CPU time, ms"] = sum(times[:2])
        counts["agent's programs: CPU time, ms"] = sum(times[2:])
        for line in (self.directory / "hosts/h1/dockerd.log").read_text(errors="replace").splitlines():
            if request := REQUEST.search(line):
                call = f"{request[1] or request[2]} {request[3]}"
                counts["Docker: " + next(kind for kind, pattern in CALLS.items() if re.fullmatch(pattern, call))] += 1
        return counts

    def count(self, pods: list[str], seconds: float) -> tuple[Counts, float]:
        """Starts the Pods in turn, over at least so many seconds. Returns what happened, and in how many."""
        with (
            tracing(self.master, SYNCS, self.directory / "master.perf") as master,
            tracing(self.agent, f"{SYNCS},{EXEC}", self.directory / "agent.perf") as agent,
        ):
            before, start = self.totals(), time.monotonic()
            for pod in pods:
                turn_ends = time.monotonic() + SECONDS_PER_POD
                create_pod(pod)
                await_ready(pod)
                time.sleep(max(turn_ends - time.monotonic(), SECONDS_PER_POD / 2))
            time.sleep(max(start + seconds - time.monotonic(), 0))
            counts, elapsed = self.totals(), time.monotonic() - start
        for row, value in before.items():
            counts[row] -= value
        counts["master: syncs"] = len(master)
        for event in agent:
            program = re.search(r"filename=(\S+)", event)
            counts[f"program: {os.path.basename(program[1])}" if program else "agent: syncs"] += 1
        return counts, elapsed

    def costs(self, node: str, pods: int) -> tuple[Counts, Counts]:
        """The counts per Pod, and those per idle second that were subtracted."""
        print(f"measuring the {node} node", file=sys.stderr)
        time.sleep(SETTLE_SECONDS)
        # Equal spans hold about equally many rounds of periodic work.
        idle, idle_seconds = self.count([], pods * SECONDS_PER_POD)
        busy, busy_seconds = self.count([f"{node}-{number}" for number in range(pods)], pods * SECONDS_PER_POD)
        if busy["Docker: start"] < pods:
            sys.exit("dockerd.log lacks the starts: its format is unknown")
        for row in {*idle, *busy}:
            idle[row] /= idle_seconds
            busy[row] = (busy[row] - idle[row] * busy_seconds) / pods
        return busy, idle


def fill(neighbours: int) -> None:
    names = tuple(f"dashboard-{number}" for number in range(4))
    for name in names:
        create("ConfigMap", name, data={"file": base64.b64encode(random.Random(name).randbytes(CONFIG_MAP_BYTES)).decode()})
    create_pod("dashboards", names)
    for number in range(neighbours):
        create_pod(f"neighbour-{number}")
    await_ready("--all")


def measure(arguments: argparse.Namespace) -> None:
    archive = subprocess.check_output(["tar", "-C", "/", "--dereference", "-c", "bin/busybox"])
    on_host = [arguments.barque, "dev", "exec", "h1", "--"]
    subprocess.run([*on_host, "docker", "import", "-", IMAGE], input=archive, stdout=subprocess.DEVNULL, check=True)
    kubectl("wait", "serviceaccount/default", "--for", "create", "--timeout", "1m")
    # A node's first Pod pays for caches, and for the choice of a sandbox.
    create_pod("warm-up")
    await_ready("warm-up")
    cluster = Cluster(pathlib.Path(os.environ["BARQUE_DEV_DIR"]))
    empty, empty_idle = cluster.costs("empty", arguments.pods)
    fill(arguments.neighbours)
    full, full_idle = cluster.costs("full", arguments.pods)

    print("| | per Pod, empty node | per Pod, full node | per idle second, empty | per idle second, full |")
    print("|---|--:|--:|--:|--:|")
    for row in ROWS + sorted({*empty, *full} - {*ROWS}):
        print(f"| {row} | {empty[row]:.1f} | {full[row]:.1f} | {empty_idle[row]:.2f} | {full_idle[row]:.2f} |")


def launch(arguments: argparse.Namespace) -> int:
    """Starts the cluster, whose --run is this script again."""
    dockerd = shutil.which(os.environ.get("BARQUE_DOCKERD") or "dockerd") or sys.exit("no dockerd: set BARQUE_DOCKERD")
    # An engine comes with its own containerd.
    path = [os.environ.get("BARQUE_CLIENTS"), os.path.dirname(dockerd), os.environ["PATH"]]
    arguments.dir.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=arguments.dir.parent) as temporary:
        # The debug log names every request. A proxy would hide dockerd from the agent.
        wrapper = pathlib.Path(temporary, "dockerd").absolute()
        wrapper.write_text(f'#!/bin/sh\nexec {shlex.quote(os.path.abspath(dockerd))} --debug "$@"\n')
        wrapper.chmod(0o755)
        environment = {**os.environ, "BARQUE_DOCKERD": str(wrapper), "PATH": os.pathsep.join(filter(None, path))}
        command = [arguments.barque, "dev", "--dir", arguments.dir, "--fresh", "--hosts", "1", "--masters", "1"]
        command += ["--disable", "ingress", "--base-port", "26443", "--run", shlex.join([sys.executable, *sys.argv, "--measure"])]
        return subprocess.run(command, env=environment, check=False).returncode


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("barque", help="the binary to measure")
    parser.add_argument("dir", type=pathlib.Path, help="the cluster's directory, on a disk; a cluster in it is deleted")
    parser.add_argument("--pods", type=int, default=20, help="starts to count on each node (default: %(default)s)")
    parser.add_argument("--neighbours", type=int, default=30, help="Pods that fill the node (default: %(default)s)")
    parser.add_argument("--measure", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.pods < 1:
        parser.error("--pods must be at least 1")
    if arguments.measure:
        measure(arguments)
    else:
        sys.exit(launch(arguments))


if __name__ == "__main__":
    main()
