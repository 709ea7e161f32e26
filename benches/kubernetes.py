"""Measures Barque and Kubernetes in turns, and prints Markdown tables; see benches/README.md.

Needs $BARQUE_BIN, $KUBERNETES and $ETCD, which `make bench` sets, and barque-bench
beside Barque or in $BARQUE_BENCH. `--system barque` and `--against PROGRAM` need only the first.
The exit code is 1 if a measurement failed.
"""

import argparse
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time

sys.path.append(str(pathlib.Path(__file__).parent.parent / "tests/tools"))

from comparison import chart, clusters, environment, generator, rows, table

PRESETS = {
    "quick": {"clients": [64], "seconds": 0.5, "rounds": 3, "watch_writes": 20, "nodes": 100, "pods": 500, "large_pods": 100},
    "default": {"clients": [64], "seconds": 1, "rounds": 7, "watch_writes": 50, "nodes": 1000, "pods": 5000, "large_pods": 5000},
    "full": {"clients": [1, 64, 512], "seconds": 2, "rounds": 15, "watch_writes": 200, "nodes": 1000, "pods": 5000, "large_pods": 5000},
}
# By how much the CPU time of a build may differ from its own.
TOLERANCE = 0.1
# systems.py exits when a system does not become ready.
FAILURES = (clusters.MeasurementError, OSError, http.client.HTTPException, subprocess.SubprocessError, SystemExit)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def counts(text: str) -> list[int]:
    return [positive(part) for part in text.split(",")]


def row_names(text: str) -> list[str]:
    names = table.ROWS if text == "all" else text.split(",")
    if not set(names) <= set(table.ROWS):
        raise argparse.ArgumentTypeError(f"expected all, or some of {','.join(table.ROWS)}")
    return names


def peer(text: str) -> tuple[str, str | None]:
    """The name and the program of one `--against`. Kubernetes has no program."""
    if text == "kubernetes":
        return clusters.KUBERNETES, None
    if "=" not in text or os.path.exists(text):
        return clusters.OTHER, text
    label, _, program = text.partition("=")
    if not re.fullmatch(r"\w[\w.+-]*", label):
        raise argparse.ArgumentTypeError(f"{text} does not exist, and {label!r} is not a label: use letters and digits, and `.+-_` after the first")
    if clusters.slug(label).lower() in [clusters.slug(name).lower() for name in (*clusters.NAMES, clusters.OTHER, clusters.FLOOR, "self")]:
        raise argparse.ArgumentTypeError(f"the label {label!r} is reserved")
    return label, os.path.expanduser(program)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("work", metavar="DIRECTORY", type=pathlib.Path, help="for results, logs of failures, and the servers' data")
    parser.add_argument("--directory", metavar="DATA", type=pathlib.Path, help="keep the servers' data here instead")
    presets = parser.add_mutually_exclusive_group()
    presets.add_argument("--quick", dest="preset", action="store_const", const="quick", help="three short rounds, few Pods")
    presets.add_argument("--full", dest="preset", action="store_const", const="full", help="more and longer rounds, with 1, 64 and 512 clients")
    parser.add_argument("--rows", type=row_names, help=f"all, or some of {','.join(table.ROWS)}")
    peers = parser.add_mutually_exclusive_group()
    peers.add_argument("--system", type=str.capitalize, choices=clusters.NAMES, help="measure only this one")
    against = "compare with another build of Barque, or with `kubernetes`; repeatable; `self` checks the method, and fails beyond 10%%"
    peers.add_argument("--against", metavar="[LABEL=]PROGRAM", type=peer, action="append", help=against)
    parser.add_argument("--json", type=pathlib.Path, help="results file (DIRECTORY/bench.json); without --rows, `barque-bench all` is run and added")
    parser.add_argument("--profile", help="the cargo profile of $BARQUE_BIN, for the report")
    parser.add_argument("--update", action="store_true", help="keep the file's results that are not measured again")
    parser.add_argument("--protobuf-only", action="store_true", help="do not accept JSON responses in any row")
    parser.add_argument("--clients", type=counts, help="concurrent clients, such as 1,64,512")
    parser.add_argument("--seconds", type=float, help="duration of a round of requests")
    parser.add_argument("--rounds", type=positive, help="rounds of requests and watches; faults get three at most")
    for option, what in {"--nodes": "nodes", "--pods": "Pods of the row `pods`", "--large-pods": "Pods of the row `large-pods`"}.items():
        parser.add_argument(option, type=positive, metavar="COUNT", help=f"{what} in each cluster that runs Deployments")
    parser.set_defaults(**PRESETS[parser.parse_args().preset or "default"])
    plan = parser.parse_args()
    if not plan.seconds > 0:
        parser.error("--seconds must be positive")
    plan.against = plan.against or [peer("kubernetes")]
    plan.peers = [name for name, _ in plan.against]
    slugs = [clusters.slug(name) for name in plan.peers]
    if repeated := [name for name in plan.peers if slugs.count(clusters.slug(name)) > 1]:
        parser.error(f"--against: {repeated[-1]!r} is given twice; each build needs a label of its own, as in LABEL=PROGRAM")
    for variable in ["BARQUE_BIN"] if plan.system == "Barque" or clusters.KUBERNETES not in plan.peers else ["BARQUE_BIN", "KUBERNETES"]:
        if variable not in os.environ:
            parser.error(f"${variable} is not set")
    plan.builds = {name: os.environ["BARQUE_BIN"] if program == "self" else program for name, program in plan.against if program is not None}
    for program in plan.builds.values():
        if not shutil.which(program):
            parser.error(f"--against: {program} is not a program")
    plan.directory = (plan.directory or plan.work).absolute()
    return plan


class Report:
    """Results, saved after every sample."""

    def __init__(self, plan: argparse.Namespace) -> None:
        self.path = plan.json or plan.work / "bench.json"
        self.data: dict = {"protobuf_only": plan.protobuf_only, "comparison": {}, "results": []}
        if plan.update and self.path.exists():
            self.data.update(json.loads(self.path.read_text()))
        if self.data["protobuf_only"] != plan.protobuf_only:
            raise clusters.MeasurementError(f"{self.path} was measured with another setting of --protobuf-only")
        self.data.update(environment=environment.describe(plan.profile), failures=[])
        builds = {name: {"binary": program, "version": environment.barque_version(program)} for name, program in plan.builds.items()}
        if builds and plan.peers != [clusters.OTHER]:
            self.data["environment"]["builds"] = builds
        self.measured: dict[tuple[str, str], list[dict]] = {}
        self.started, self.run = time.monotonic(), int(time.time())
        self.save()

    def save(self) -> None:
        self.path.write_text(json.dumps(self.data, indent=2) + "\n")

    def log(self, message: str) -> None:
        print(f"[{time.monotonic() - self.started:4.0f} s] {message}", file=sys.stderr)

    def add(self, system: str, row: str, label: str, sample: dict) -> None:
        samples = self.measured.setdefault((system, label), [])
        samples.append({**sample, "run": self.run})
        self.data["comparison"].setdefault(label, {"row": row, "samples": {}})["samples"][system] = samples
        self.save()
        figures = (f"{key}={round(value, 2) if isinstance(value, float) else value}" for key, value in sample.items())
        self.log(f"{system}: {label}: {' '.join(figures)}")

    def fail(self, message: str) -> None:
        self.data["failures"].append(message)
        self.save()
        self.log(f"error: {message}")


def measure_group(group: list[str], plan: argparse.Namespace, report: Report) -> None:
    """Measures rows on one cluster of each system. After a failed row, the others get fresh ones."""
    pending, names = list(group), [plan.system] if plan.system else [clusters.BARQUE, *plan.peers]
    while pending:
        with tempfile.TemporaryDirectory(dir=plan.directory, prefix="bench-") as scratch, contextlib.ExitStack() as stack:
            directory, row = pathlib.Path(scratch), None
            try:
                systems = [clusters.start(name, directory / clusters.slug(name), stack, plan.builds.get(name)) for name in names]
                while pending:
                    row = pending.pop(0)
                    for sample in rows.Row(row, systems, plan).measure():
                        report.add(*sample)
            except FAILURES as error:
                logs = tempfile.mkdtemp(dir=plan.work, prefix="logs-")
                for log in directory.rglob("[a-z]*.log"):
                    shutil.copy(log, pathlib.Path(logs, "-".join(log.relative_to(directory).parts)))
                report.fail(f"{row or 'start'}: {error} (logs in {logs})")
                if row is None:
                    return


def add_bare_etcd(plan: argparse.Namespace, report: Report) -> None:
    """Fills `results`, which readers of `make bench ARGS="--json FILE"` rely on."""
    with tempfile.NamedTemporaryFile() as output:
        length = "--full" if plan.preset == "full" else "--quick"
        command = [str(generator.program()), "all", length, f"--directory={plan.directory}", f"--json={output.name}"]
        path = os.pathsep.join(filter(None, [os.path.dirname(os.environ.get("ETCD", "")), os.environ["PATH"]]))
        if subprocess.run(command, stdout=sys.stderr, env={**os.environ, "PATH": path}, check=False).returncode:
            report.fail("barque-bench all failed")
        else:
            report.data["results"] = json.load(output)["results"]
            report.save()


def main() -> None:
    plan = parse()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for directory in (plan.work, plan.directory):
            directory.mkdir(parents=True, exist_ok=True)
        report = Report(plan)
    except (clusters.MeasurementError, OSError, json.JSONDecodeError) as error:
        sys.exit(f"error: {error}")
    report.log(f"saving results to {report.path}")
    try:
        for group in rows.groups(plan.rows or table.ROWS):
            measure_group(group, plan, report)
        if plan.json and not plan.rows:
            add_bare_etcd(plan, report)
    except KeyboardInterrupt:
        report.fail("interrupted")
    print(table.render(report.data, plan.peers))
    if picture := chart.render(report.data, plan.peers[0]):
        (plan.work / "cpu-ratios.svg").write_text(picture)
    if peer("self") in plan.against and (differences := table.differences(report.data, TOLERANCE)):
        sys.exit("\n".join([f"Barque differs from itself by more than {TOLERANCE:.0%}:", *differences]))
    if report.data["failures"]:
        sys.exit("\n".join(["the results are incomplete:", *report.data["failures"]]))


if __name__ == "__main__":
    main()
