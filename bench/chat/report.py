"""Medians over the rounds, ratios to the peers, and their tables in Markdown."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

VIOLATIONS = ("lost", "duplicated", "reordered", "unexpected", "unfinished", "not back", "aborted")
"""Any of these fails the benchmark."""
_SUMMED = (*VIOLATIONS, "redelivered", "recovered")


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The figures of one case in one round."""

    scenario: str
    case: str
    contender: str
    round: int
    figures: Mapping[str, float]

    @property
    def has_failed(self) -> bool:
        return any(self.figures.get(name) for name in VIOLATIONS)


def number(value: float) -> str:
    """Formats a figure with at least three significant digits."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def tables(results: Sequence[Result], compared: Sequence[str], peers: Collection[str]) -> str:
    """Reports one scenario. A ratio is the median of the ratios within each round."""
    rows: dict[tuple[str, str], dict[int, Mapping[str, float]]] = {}
    for each in results:
        rows.setdefault((each.case, each.contender), {})[each.round] = each.figures
    cases = list(dict.fromkeys(case for case, _ in rows))
    rows = dict(sorted(rows.items(), key=lambda row: cases.index(row[0][0])))
    columns = list(dict.fromkeys(name for each in results for name in each.figures if name not in _SUMMED))
    lines = [_line("case", "contender", "rounds", *columns, "verification"), _rule(2, 1 + len(columns), 1)]
    for (case, contender), rounds in rows.items():
        values = ([each[name] for each in rounds.values() if name in each] for name in columns)
        cells = (number(median(found)) if found else "" for found in values)
        lines.append(_line(case, contender, str(len(rounds)), *cells, _verification(list(rounds.values()))))
    if ratios := list(_ratios(rows, compared, peers)):
        lines += ["", _line("case", "ratio (range)", *compared), _rule(2, len(compared), 0), *ratios]
    return "\n".join(lines)


def _verification(rounds: Sequence[Mapping[str, float]]) -> str:
    """Returns sums, because a median would hide a violation in a single round."""
    sums = {name: sum(each.get(name, 0) for each in rounds) for name in _SUMMED}
    outcome = "FAILED" if any(sums[name] for name in VIOLATIONS) else "passed"
    return ", ".join([outcome, *(f"{count:,.0f} {name}" for name, count in sums.items() if count)])


def _ratios(
    rows: Mapping[tuple[str, str], Mapping[int, Mapping[str, float]]],
    compared: Sequence[str],
    peers: Collection[str],
) -> Iterator[str]:
    for (case, contender), ours in rows.items():
        for peer in () if contender in peers else peers:
            theirs, cells = rows.get((case, peer), {}), []
            for name in compared:
                pairs = ((ours[each].get(name), theirs[each].get(name)) for each in ours if each in theirs)
                found = [one / other for one, other in pairs if one is not None and other]
                cells.append(f"{median(found):.2f} ({min(found):.2f} to {max(found):.2f})" if found else "")
            if any(cells):
                yield _line(case, f"{contender} to {peer}", *cells)


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _rule(left: int, right: int, trailing: int) -> str:
    return "|" + "---|" * left + "--:|" * right + "---|" * trailing
