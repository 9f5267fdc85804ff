"""The tables of what was measured."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from bench.load import PAYLOAD_BYTES
from bench.peers.contenders import PAIRS
from bench.peers.results import Comparison

_HEADS = ("callers", "", "ops/s", "ratio", "p50 ms", "p99 ms", "leader", "follower", "caller")
_TITLES = {
    "put": "put",
    "get": "linearizable get",
    "send": "send",
    "increment": "increment of one key",
    "login": "creating a session",
    "resume": "reading and renewing a session",
}


def document(comparisons: Sequence[Comparison]) -> str:
    """Returns the complete report as Markdown."""
    return "\n".join(filter(None, (table(comparisons), summary(comparisons))))


def summary(comparisons: Sequence[Comparison]) -> str:
    """Returns the ratios between kvraft and its references as Markdown."""
    rows = [row for _, found in _by_operation(comparisons) for each in found for row in _summary_rows(each)]
    head = [
        "### Ratios",
        "",
        "Medians of the per-round ratios. The range is that of the throughput ratio.",
        "",
        "| operation | callers | contender | reference | throughput | range | p50 latency | leader's CPU |",
        "|---|--:|---|---|--:|--:|--:|--:|",
    ]
    return "\n".join([*head, *rows, ""]) if rows else ""


def _summary_rows(comparison: Comparison) -> Iterator[str]:
    start = f"| {comparison.operation} | {comparison.workload.concurrency}"
    for name, other in PAIRS:
        if {name, other} <= comparison.rounds.keys() and (ratios := comparison.ratios(name, other)):
            yield (
                f"{start} | {_label(comparison, name)} | {_label(comparison, other)} "
                f"| {comparison.ratio(name, other):.2f} | {min(ratios):.2f}-{max(ratios):.2f} "
                f"| {comparison.ratio(name, other, 'p50_ms'):.2f} "
                f"| {comparison.ratio(name, other, 'leader_us'):.2f} |"
            )


def _label(comparison: Comparison, name: str) -> str:
    failures = sum(each.measured.failures for each in comparison.rounds[name])
    return f"{name} ({failures:,} FAILED)" if failures else name


def table(comparisons: Sequence[Comparison]) -> str:
    """Returns Markdown."""
    lines = []
    for operation, found in _by_operation(comparisons):
        lines += [
            f"### {_TITLES[operation].capitalize()}",
            "",
            f"{PAYLOAD_BYTES} bytes. The ratio is the median per-round throughput ratio to the first row of "
            "the same workload. The last three columns are CPU time per operation in µs.",
            "",
            f"| {' | '.join(_HEADS)} |",
            f"|--:|---|{'--:|' * (len(_HEADS) - 2)}",
            *(row for comparison in found for row in _rows(comparison)),
            "",
        ]
    return "\n".join(lines)


def _by_operation(comparisons: Sequence[Comparison]) -> Iterator[tuple[str, list[Comparison]]]:
    for operation in _TITLES:
        if found := [each for each in comparisons if each.operation == operation]:
            yield operation, found


def _rows(comparison: Comparison) -> Iterator[str]:
    first = next(iter(comparison.rounds), "")
    for name in comparison.rounds:
        cells = [
            comparison.workload.concurrency,
            _label(comparison, name),
            f"{comparison.median_of(name, 'operations_per_s'):,.0f}",
            "" if name == first else f"{comparison.ratio(name, first):.2f}",
            f"{comparison.median_of(name, 'p50_ms'):.1f}",
            f"{comparison.median_of(name, 'p99_ms'):.1f}",
            *(_us(comparison.median_of(name, f"{who}_us")) for who in ("leader", "follower", "client")),
        ]
        yield f"| {' | '.join(cells)} |"


def _us(time_us: float) -> str:
    return f"{time_us:,.0f}" if time_us else ""
