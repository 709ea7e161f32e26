"""Renders the CPU ratios of a saved report as SVG: a bar for each row's median, and a line for its range."""

import html
import statistics

from . import table
from .clusters import BARQUE

WIDTH, LABELS, BARS, ROW = 800, 360, 380, 26


def render(report: dict, peer: str) -> str:
    """Empty if no row has a ratio."""
    rows = [
        (label, table.ratios(line["samples"], peer, BARQUE, "cpu_us"))
        for label, line in table.ordered(report)
        if line["row"] not in table.UNEQUAL and not table.unit_field(line["samples"])
    ]
    rows = [(label, ratios) for label, ratios in rows if ratios]
    if not rows:
        return ""
    scale, height = BARS / max(max(ratios) for _, ratios in rows), ROW * (len(rows) + 2)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="13">',
        '<rect width="100%" height="100%" fill="white"/>',
        f'<text x="10" y="22" font-weight="bold">CPU time of {peer}, as a multiple of Barque\'s (median and range)</text>',
    ]
    for number, (label, ratios) in enumerate(rows):
        y, median = ROW * (number + 2), statistics.median(ratios)
        least, most = (round(LABELS + scale * pick(ratios)) for pick in (min, max))
        parts += [
            f'<text x="{LABELS - 8}" y="{y + 4}" text-anchor="end">{html.escape(label)}</text>',
            f'<rect x="{LABELS}" y="{y - 9}" width="{scale * median:.0f}" height="18" fill="#8db8e3"/>',
            f'<path d="M{least} {y}H{most}" stroke="black"/><text x="{most + 8}" y="{y + 4}">{median:.1f}</text>',
        ]
    return "\n".join([*parts, "</svg>\n"])
