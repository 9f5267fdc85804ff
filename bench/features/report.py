"""Prints comparisons."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median

from bench.features.comparison import Comparison, Failure
from bench.features.samples import Sample

_HEADING = (
    "| Work | Interface | Peer | Elapsed | Server CPU | Client CPU | kvraft, ms | Peer, ms |",
    "|---|---|---|--:|--:|--:|--:|--:|",
)


def progress(outcome: Comparison | Failure) -> str:
    if isinstance(outcome, Failure):
        return f"{outcome.row.name}: FAILED: {outcome.reason}"
    return f"{outcome.row.name}: {_number(outcome.elapsed_ratio)}"


def table(outcomes: Sequence[Comparison | Failure]) -> str:
    """Returns a Markdown table: the failures, and then the highest ratio of elapsed time first."""
    failures = [each for each in outcomes if isinstance(each, Failure)]
    comparisons = [each for each in outcomes if isinstance(each, Comparison)]
    comparisons.sort(key=lambda each: each.elapsed_ratio, reverse=True)
    return "\n".join([*_HEADING, *map(_line, failures), *map(_line, comparisons)])


def _line(outcome: Comparison | Failure) -> str:
    row = outcome.row
    figures = ["FAILED", "", "", "", ""] if isinstance(outcome, Failure) else _figures(outcome)
    return f"| {' | '.join([row.title, row.ours.name, row.peer.name, *figures])} |"


def _figures(found: Comparison) -> list[str]:
    return [
        _number(found.elapsed_ratio),
        _number(found.ratio(lambda sample: sample.server_cpu_s)),
        _number(found.ratio(lambda sample: sample.client_cpu_s)),
        _number(_each_ms(found.ours)),
        _number(_each_ms(found.peer)),
    ]


def _each_ms(samples: Sequence[Sample]) -> float:
    return median(sample.seconds / sample.operations for sample in samples) * 1e3


def _number(value: float | None) -> str:
    """Keeps at least two significant digits."""
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 9.95 else f"{value:#.2g}"
