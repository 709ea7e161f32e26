"""Powers off a zone of three, first on one site and then across a distance, and compares the figures.

Exits with 1 if either drill fails, or if a median across the distance is over twice that of one site.
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import typing

Report = dict[str, typing.Any]

FACTOR = 2
# Requests go out every 50 ms, so a shorter outage is a chance run of a few failures, or none.
SHORTEST_OUTAGE_MS = 250
# Outlasts one lost SYN, which TCP repeats after a second.
REQUEST_TIMEOUT_MS = 1500
GAPS = {
    "write": "next write",
    "read": "next read",
    "watch": "watch",
    "detection": "new leader",
    "fullStrength": "full strength",
}


def drill(args: argparse.Namespace, name: str, dev_args: str, steady: int) -> tuple[Report, bool]:
    """Runs one drill in a new cluster. Returns its report, and whether it passed."""
    directory = args.directory / name
    report = directory.with_suffix(".json")
    report.unlink(missing_ok=True)
    print(f"{name}: {steady} s without a fault, then {args.rounds} rounds; the cluster is in {directory}", flush=True)
    command = ["sh", str(pathlib.Path(__file__).with_name("drill-hosts.sh")), args.program, str(directory), "3"]
    command += ["--faults=power-off-zone", f"--rounds={args.rounds}", f"--clients={args.clients}"]
    command += [f"--request-timeout-ms={REQUEST_TIMEOUT_MS}", "--json", f"--html={directory}.html"]
    command += [f"--steady={steady}"] if steady else []
    variables = {"BARQUE_DEV_BASE_PORT": str(args.base_port), "DEV_ARGS": dev_args, "REPORT": str(report)}
    status = subprocess.run(command, env=os.environ | variables, check=False).returncode
    if not report.exists() or report.stat().st_size == 0:
        sys.exit(f"error: the {name} drill ended without a report")
    return json.loads(report.read_text()), status == 0


def medians(report: Report) -> dict[str, tuple[float, float]]:
    """Each measured figure in milliseconds, and the least value that it counts as on one site."""
    fault = report["faults"][0]
    found = {label: (fault[key]["medianMs"], 1.0) for key, label in GAPS.items() if fault[key]}
    for route in fault["traffic"]:
        found[f"longest outage, {route['through']}"] = (route["longestOutage"]["medianMs"], SHORTEST_OUTAGE_MS)
    return found


def compare(near: Report, far: Report) -> list[str]:
    """Prints both runs' medians. Returns the figures that miss the factor, or that one run lacks."""
    here, there = medians(near), medians(far)
    missed = []
    print(f"\n{'MEDIAN':<26}{'ONE SITE':>12}{'DISTANT':>12}{'RATIO':>8}")
    for label in dict.fromkeys([*GAPS.values(), *here, *there]):
        if label not in here or label not in there:
            missed.append(f"{label} was not measured in both runs")
            continue
        (base, least), (value, _) = here[label], there[label]
        ratio = value / max(base, least)
        note = f" (of {least:.0f} ms)" if base < least else ""
        print(f"{label:<26}{base:>9.0f} ms{value:>9.0f} ms{ratio:>8.2f}{note}")
        if ratio > FACTOR:
            missed.append(f"{label} is over {FACTOR} times that of one site")
    return missed


def describe(name: str, report: Report) -> None:
    """Prints what is not compared."""
    print()
    if "steady" in report:
        print(f"{name}, without a fault: {json.dumps(report['steady'])}")
    for route in report["faults"][0]["traffic"]:
        failed, last = f"{route['failed']} of {route['requests']}", route["lastFailure"]["medianMs"]
        print(f"{name}, {route['through']}: {failed} requests failed; last failure after {last:.0f} ms (median)")
    for key in ["notMeasured", "notRecovered", "podsDisturbed", "violations"]:
        if report[key]:
            print(f"{name}, {key}: {report[key]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("program", help="the barque binary")
    parser.add_argument("directory", type=pathlib.Path, help="gets both clusters, near and far, and their reports")
    parser.add_argument("--base-port", type=int, default=26443, help="as for barque dev")
    parser.add_argument("--steady", type=int, default=600, help="seconds without a fault across the distance, or 0")
    parser.add_argument("--rounds", type=int, default=5, help="power cuts in each run")
    parser.add_argument("--clients", type=int, default=3, help="concurrent API clients")
    parser.add_argument("--round-trip-ms", type=int, default=30, help="between two zones")
    parser.add_argument("--loss-percent", type=float, default=1, help="in each direction")
    args = parser.parse_args()
    args.directory = args.directory.resolve()
    args.directory.mkdir(parents=True, exist_ok=True)

    distance = f"--zone-round-trip-ms={args.round_trip_ms} --zone-loss-percent={args.loss_percent}"
    runs = {"near": drill(args, "near", "", 0), "far": drill(args, "far", distance, args.steady)}
    problems = compare(runs["near"][0], runs["far"][0])
    for name, (report, passed) in runs.items():
        describe(name, report)
        if not passed:
            problems.append(f"the {name} drill failed: see {args.directory / name}.html")
    if problems:
        sys.exit("\n".join(f"error: {problem}" for problem in problems))


if __name__ == "__main__":
    main()
