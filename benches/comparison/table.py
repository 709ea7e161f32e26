"""Renders a saved report as Markdown."""

import statistics

ROWS = ["create", "patch", "get", "list", "watch", "pods", "large-pods", "failover", "memory"]
# A line shows the first of these that its samples have.
UNITS = {"ms": " ms", "mib": " MiB", "per_second": "/s"}
MISSING = "n/a"


def number(value: float, unit: str) -> str:
    return f"{value:,.0f}{unit}" if value >= 20 else f"{value:.1f}{unit}"


def cells(samples: dict[str, list[dict]], field: str, unit: str) -> list[str]:
    """Both medians and their ratio, which exceeds 1 when Barque is better."""
    ours, theirs = (statistics.median(one[field] for one in samples[name]) if name in samples else None for name in ("Barque", "Kubernetes"))
    ratio = number(ours / theirs if field == "per_second" else theirs / ours, " \N{MULTIPLICATION SIGN}") if ours and theirs else MISSING
    return [*(MISSING if value is None else number(value, unit) for value in (ours, theirs)), ratio]


def render(report: dict) -> str:
    lines = [
        "| measurement | Barque | Kubernetes | ratio | CPU per operation: Barque | Kubernetes | CPU ratio |",
        "|---|--:|--:|--:|--:|--:|--:|",
    ]
    for label, line in sorted(report["comparison"].items(), key=lambda item: ROWS.index(item[1]["row"])):
        samples = line["samples"]
        field = next(field for field in UNITS if field in next(iter(samples.values()))[0])
        cpu = cells(samples, "cpu_us", " µs") if field == "per_second" else [""] * 3
        lines.append(f"| {' | '.join([label, *cells(samples, field, UNITS[field]), *cpu])} |")
    machine = report["environment"]
    gib = int(machine["memory"].split()[0]) / 2**20
    hardware = f"{machine['cpus']} cores of {machine['cpu']}, {gib:.0f} GiB, Linux {machine['kernel']}"
    versions = f"{machine['barque']}, {machine['kubernetes']}, etcd {machine['etcd'].split()[-1]}"
    accept = " Clients accept only protobuf." if report["protobuf_only"] else ""
    return "\n".join([*lines, "", f"{hardware}; {versions}. Ratios above 1 favour Barque.{accept}"])
