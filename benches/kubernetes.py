"""Measures Barque and Kubernetes itself in turns, on the same machine and disk.

    python3 benches/kubernetes.py DIRECTORY [--clients 1,64,512] [--seconds 5] [--rounds 3]

Kubernetes is three kube-apiservers, each in front of its own of three etcd
members, as on the masters of most clusters. Barque is three masters. barque-bench,
which lies beside `barque`, asks both the same, as a ServiceAccount with a role;
what is printed at the end is Markdown. Both keep their data in DIRECTORY until then.

Needs what tests/tools/systems.py needs. The exit code is 1 when a request failed.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import signal
import statistics
import subprocess
import sys
import tempfile

sys.path.append(str(pathlib.Path(__file__).parent.parent / "tests/tools"))

from systems import Barque, Kubernetes, System

OPERATIONS = ["create", "patch", "get", "list"]


def bench(system: System, *arguments: str) -> list[dict]:
    """Results of barque-bench."""
    print(f"{system.name}:", flush=True)
    report = system.directory / "report.json"
    program = pathlib.Path(os.environ["BARQUE_BIN"]).with_name("barque-bench")
    subprocess.run([program, *arguments, "--kubeconfig", system.kubeconfig(), "--json", report], check=True)
    return [result["value"] for result in json.loads(report.read_text())["results"]]


def resident_mib(system: System) -> float:
    """Memory of all its servers together."""
    statuses = (pathlib.Path(f"/proc/{pid}/status").read_text() for pid in system.pids())
    return sum(int(status.split("VmRSS:")[1].split()[0]) for status in statuses) / 1024


def write_gap_ms(system: System) -> float:
    """Kills the leader, and brings it back."""
    leader = system.leader()
    if leader is None:
        sys.exit(f"{system.name} has lost its leader")
    name, pid = leader
    (gap,) = bench(system, "failover", "--pid", str(pid))
    system.restart(name)
    system.wait(lambda: pid not in system.pids() and system.ready())
    return gap["median_ms"]


def table(medians: dict[tuple[str, int, str], list[dict]], names: list[str]) -> str:
    """Medians of all rounds, a line for each operation and number of clients."""
    ours, theirs = names
    lines = [
        f"| operation | {ours} /s | p50 ms | p99 ms | {theirs} /s | p50 ms | p99 ms | {ours} : {theirs} |",
        "|---|--:|--:|--:|--:|--:|--:|--:|",
    ]
    for operation, clients in dict.fromkeys(key[:2] for key in medians):
        cells, rates = [], []
        for name in names:
            rounds = medians[operation, clients, name]
            rate, p50, p99 = (statistics.median(one[field] for one in rounds) for field in ("per_second", "p50_ms", "p99_ms"))
            cells += [f"{rate:.0f}", f"{p50:.2f}", f"{p99:.2f}"]
            rates.append(rate)
        ratio = f"{rates[0] / rates[1]:.2f}" if rates[1] else "–"
        lines.append(f"| {operation}, {clients} client{'' if clients == 1 else 's'} | {' | '.join(cells)} | {ratio} |")
    return "\n".join(lines)


def compare(systems: list[System], arguments: argparse.Namespace) -> int:
    """Prints the page; returns how many requests failed."""
    idle = [resident_mib(system) for system in systems]
    medians = collections.defaultdict(list)
    errors = 0
    load = ["--service-account", "--clients", arguments.clients, "--seconds", arguments.seconds, "--rounds", "1"]
    for operation in OPERATIONS:
        for _ in range(arguments.rounds):
            for system in systems:
                for result in bench(system, operation, *load):
                    medians[operation, result["clients"], system.name].append(result["medians"])
                    errors += sum(sample["errors"] for sample in result["samples"])
    full = [resident_mib(system) for system in systems]
    turns = [[write_gap_ms(system) for system in systems] for _ in range(arguments.rounds)]
    gaps = [statistics.median(of_one) for of_one in zip(*turns)]

    def both(values: list[float], unit: str) -> str:
        return ", ".join(f"{system.name} {value:.0f} {unit}" for system, value in zip(systems, values))

    print(f"\n{table(medians, [system.name for system in systems])}\n")
    print(f"- memory of all servers, idle: {both(idle, 'MiB')}; after this load: {both(full, 'MiB')}")
    print(f"- write gap after kill -9 of the leader, median of {arguments.rounds}: {both(gaps, 'ms')}")
    return errors


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("directory", type=lambda path: pathlib.Path(path).absolute())
    parser.add_argument("--clients", default="1,64,512")
    parser.add_argument("--seconds", default="5")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    # Whoever stops this stops everything.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory(dir=arguments.directory, prefix="bench-") as scratch, contextlib.ExitStack() as stack:
        place = pathlib.Path(scratch)
        systems = [Barque(place / "barque", stack, 3), Kubernetes(place / "kubernetes", stack, 3)]
        errors = compare(systems, arguments)
    if errors:
        sys.exit(f"{errors} requests failed: this is no result")


if __name__ == "__main__":
    main()
