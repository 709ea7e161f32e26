"""Renders a saved report as Markdown. Each cell has the median of the rounds, and their range."""

import statistics

from .clusters import BARQUE, FLOOR, OTHER

# Rows in which each system decides how much it writes.
UNEQUAL = ["pods", "large-pods"]
ROWS = ["create", "patch", "get", "list", "watch", "pod-create", "pod-get", "pod-list", "pod-watch", "informers", *UNEQUAL, "failover", "memory"]
# A line whose samples have one of these shows it instead of CPU time and rate.
UNITS = {"ms": "ms", "mib": "MiB"}
MISSING = "n/a"
UNEQUAL_NOTE = (
    "The Deployments do not compare equal work. Each system creates and binds every Pod, but writes its own number of Events"
    " and status updates, and scores nodes in its own way."
)

# Each system's samples of one line.
Samples = dict[str, list[dict]]


def spread(values: list[float]) -> str:
    if not values:
        return MISSING
    middle = statistics.median(values)
    places = 0 if middle >= 20 else 1 if middle >= 2 else 2
    median, least, most = (f"{value:,.{places}f}" for value in (middle, min(values), max(values)))
    return median if least == most else f"{median} ({least}\N{EN DASH}{most})"


def values(samples: Samples, name: str, field: str) -> list[float]:
    return [sample[field] for sample in samples.get(name, [])]


def ratios(samples: Samples, above: str, below: str, field: str) -> list[float]:
    """One for each round. Samples of different runs have none."""
    pairs = zip(samples.get(above, []), samples.get(below, []), strict=False)
    return [one[field] / other[field] for one, other in pairs if one.get("run") == other.get("run") and other[field]]


def fractions(peers: list[str], field: str) -> list[tuple[str, str]]:
    """Who is above and who below in each peer's ratio, so that it exceeds 1 when Barque is better."""
    return [(BARQUE, peer) if field == "per_second" else (peer, BARQUE) for peer in peers]


def headings(peers: list[str], field: str) -> list[str]:
    """Of the cells of `compared`."""
    return [BARQUE, *peers, "ratio"] if len(peers) == 1 else [BARQUE, *map(" / ".join, fractions(peers, field))]


def compared(samples: Samples, peers: list[str], field: str) -> list[str]:
    """Barque's figure, the peer's if there is only one, and each peer's ratio."""
    figures = (values(samples, name, field) for name in ([BARQUE, *peers] if len(peers) == 1 else [BARQUE]))
    return [*map(spread, figures), *(spread(ratios(samples, above, below, field)) for above, below in fractions(peers, field))]


def table(columns: list[str], lines: list[list[str]]) -> str:
    """Empty if there are no lines."""
    head, *body = (f"| {' | '.join(line)} |" for line in [columns, *lines])
    return "\n".join([head, "|---|" + "--:|" * (len(columns) - 1), *body]) if lines else ""


def unit_field(samples: Samples) -> str | None:
    return next((field for field in UNITS if field in next(iter(samples.values()))[0]), None)


def differences(report: dict, share: float) -> list[str]:
    """The lines in which the CPU time of two clusters of Barque differs by more than that share."""
    found = []
    for label, line in report["comparison"].items():
        both = [] if unit_field(line["samples"]) else ratios(line["samples"], OTHER, BARQUE, "cpu_us")
        if both and not 1 / (1 + share) <= statistics.median(both) <= 1 + share:
            found.append(f"{label}: {spread(both)}")
    return found


def notes(lines: list[tuple[str, dict]]) -> str:
    """What each system was asked in its own way."""
    sentences: list[str] = []
    in_json: dict[str, list[str]] = {}
    for _, line in lines:
        for name, (first, *_) in line["samples"].items():
            if "trial_cpu_us" in first:
                sentences.append(f"Informers of {name} sync by {'a streaming list' if first['mode'] == 'stream' else 'list and watch'}.")
            if first.get("encoding") == "json" and name != FLOOR and line["row"] not in in_json.setdefault(name, []):
                in_json[name].append(line["row"])
    return " ".join([*(f"{name} responds in JSON to {', '.join(rows)}." for name, rows in in_json.items()), *sentences])


def footer(report: dict) -> str:
    machine = report["environment"]
    gib = int(machine["memory"].split()[0]) / 2**20
    hardware = f"{machine['cpus']} cores of {machine['cpu']}, {gib:.0f} GiB, Linux {machine['kernel']}"
    profile = f"the `{machine['profile']}` profile" if machine.get("profile") else "an unnamed profile"
    versions = f"{machine['barque']} in {profile} without failpoints"
    for name, build in machine.get("builds", {}).items():
        versions += f", {build['version']} as *{name}*"
    if machine["kubernetes"]:
        versions += f", {machine['kubernetes']}, etcd {machine['etcd'].split()[-1]}"
    accept = " Clients accept only protobuf." if report["protobuf_only"] else ""
    return f"{hardware}; {versions}. Ratios above 1 favour Barque.{accept}"


def ordered(report: dict) -> list[tuple[str, dict]]:
    return sorted(report["comparison"].items(), key=lambda item: ROWS.index(item[1]["row"]))


def render(report: dict, peers: list[str]) -> str:
    lines, names = ordered(report), [BARQUE, *peers]
    costs, floors, rates, others, writes = [], [], [], [], []
    for label, line in lines:
        samples = line["samples"]
        if field := unit_field(samples):
            others.append([f"{label}, {UNITS[field]}", *compared(samples, peers, field)])
            continue
        costs.append([label, *compared(samples, peers, "cpu_us")])
        # One list of Pods takes Kubernetes longer than a turn, which then counts no response.
        if line["row"] != "pod-list":
            rates.append([label, *compared(samples, peers, "per_second")])
        if FLOOR in samples:
            above = (spread(ratios(samples, name, FLOOR, "cpu_us")) for name in names)
            floors.append([label, spread(values(samples, FLOOR, "cpu_us")), *above])
        if line["row"] in UNEQUAL:
            writes.append([label, *(spread(values(samples, name, "writes_per_pod")) for name in names)])
    parts = [
        table(["servers' CPU time per operation, µs", *headings(peers, "cpu_us")], costs),
        notes(lines),
        table(["servers' CPU time per operation", "floor, µs", *(f"{name} / floor" for name in names)], floors),
        table(["operations a second", *headings(peers, "per_second")], rates),
        table(["measurement", *headings(peers, "ms")], others),
        UNEQUAL_NOTE if writes else "",
        table(["writes per Pod", *names], writes),
        footer(report),
    ]
    return "\n\n".join(filter(None, parts))
