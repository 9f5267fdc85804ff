"""The table and the plot of what was measured."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.load import PAYLOAD_BYTES
from bench.peers.results import Comparison

_HEADS = ("callers", "", "a second", "ratio", "p50 ms", "p99 ms", "leader", "follower", "gateway", "caller")
_TITLES = {"get": "linearizable get", "put": "put", "send": "send"}


def table(comparisons: Sequence[Comparison]) -> str:
    """Returns Markdown."""
    lines = []
    for operation, found in _by_operation(comparisons):
        lines += [
            f"### {_TITLES[operation].capitalize()}",
            "",
            f"{PAYLOAD_BYTES} bytes. Ratio: to the first of the same number of callers, the median of the "
            "rounds. The last four: processor time of an operation, µs.",
            "",
            f"| {' | '.join(_HEADS)} |",
            f"|--:|---|{'--:|' * (len(_HEADS) - 2)}",
            *(row for comparison in found for row in _rows(comparison)),
            "",
        ]
    return "\n".join(lines)


def _by_operation(comparisons: Sequence[Comparison]) -> Iterator[tuple[str, list[Comparison]]]:
    for operation in ("put", "get", "send"):
        if found := [each for each in comparisons if each.operation == operation]:
            yield operation, found


def _rows(comparison: Comparison) -> Iterator[str]:
    first = next(iter(comparison.rounds))
    for name, rounds in comparison.rounds.items():
        failures = sum(each.measured.failures for each in rounds)
        cells = [
            f"{comparison.callers:,}",
            f"{name} ({failures:,} FAILED)" if failures else name,
            f"{comparison.median_of(name, 'operations_per_s'):,.0f}",
            "" if name == first else f"{comparison.ratio(name, first):.2f}",
            f"{comparison.median_of(name, 'p50_ms'):.1f}",
            f"{comparison.median_of(name, 'p99_ms'):.1f}",
            *(
                _us(comparison.median_of(name, f"{who}_us"))
                for who in ("leader", "follower", "front", "client")
            ),
        ]
        yield f"| {' | '.join(cells)} |"


def _us(time_us: float) -> str:
    return f"{time_us:,.0f}" if time_us else ""


def _names(comparisons: Sequence[Comparison]) -> Sequence[str]:
    return list(dict.fromkeys(name for each in comparisons for name in each.rounds))


def plot(comparisons: Sequence[Comparison], file: Path) -> None:
    """Draws operations a second by the number of callers, each operation apart."""
    import matplotlib as mpl

    mpl.use("agg")
    from matplotlib import pyplot

    operations = list(_by_operation(comparisons))
    palette = mpl.colormaps["tab20"]
    colors = {name: palette(2 * number % 19) for number, name in enumerate(_names(comparisons))}
    figure, axes = pyplot.subplots(1, len(operations), figsize=(5 * len(operations), 4.6), squeeze=False)
    for (operation, found), axis in zip(operations, axes[0], strict=True):
        for name in _names(found):
            points = [
                (each.callers, each.median_of(name, "operations_per_s"))
                for each in found
                if name in each.rounds
            ]
            label = name.replace("`", "")
            axis.plot(*zip(*points, strict=True), color=colors[name], marker="o", markersize=4, label=label)
        axis.set(title=_TITLES[operation], xscale="log", yscale="log", xlabel="callers")
        callers = [each.callers for each in found]
        axis.set_xticks(callers, [f"{each:,}" for each in callers])
        axis.grid(visible=True, alpha=0.3)
        axis.legend(fontsize=7)
    axes[0][0].set_ylabel("a second")
    figure.tight_layout()
    figure.savefig(file, dpi=110)
