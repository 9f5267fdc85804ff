"""Reports the state machine's feature level checks that no golden log protects.

    KVRAFT_PURE_PYTHON=1 python -m tests.compat.golden.level_checks [VERSION]

A log *protects* a comparison with a feature level if its replay changes when that comparison alone is
inverted. Only entries at the release's own level count. Comparisons with later levels are ignored.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterable
from pathlib import Path

from kvraft import compiled
from kvraft.machine import features
from kvraft.version import __version__
from tests.compat.golden import logs
from tests.compat.golden.messenger import ARCHIVES

MACHINE = Path(features.__file__).parent

Site = tuple[str, int]
"""The file and line of a comparison."""


def sites(level: int) -> set[Site]:
    """Returns the comparisons with levels up to `level`."""
    return {
        (str(file), node.lineno)
        for file in MACHINE.rglob("*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Compare)
        if (name := ast.unparse(node.comparators[0])).startswith("features.")
        if getattr(features, name.removeprefix("features.")) <= level
    }


def _observed(log: logs.Log, level: int, reached: set[Site], inverted: Site | None) -> list[logs.Entry]:
    """Returns the entries with a level that reports its comparisons."""

    def compare(result: bool) -> bool:
        frame = sys._getframe(2)
        reached.add(site := (frame.f_code.co_filename, frame.f_lineno))
        return result != (site == inverted)

    class Level(int):
        def __ge__(self, other: int) -> bool:
            return compare(level >= other)

        def __lt__(self, other: int) -> bool:
            return compare(level < other)

    return [each._replace(level=Level(level)) if each.level == level else each for each in log.entries]


def reached_by(log: logs.Log, level: int) -> set[Site]:
    reached: set[Site] = set()
    for _ in logs.replay(_observed(log, level, reached, None), logs.DigestedState(log.rows)):
        pass
    return reached


def protects(log: logs.Log, level: int, site: Site) -> bool:
    outcomes = logs.replay(_observed(log, level, set(), site), logs.DigestedState(log.rows))
    try:
        return any(found != expected for found, expected in zip(outcomes, log.outcomes, strict=True))
    except Exception:  # noqa: BLE001 - the inverted comparison broke an invariant
        return True


def protectors(candidates: Iterable[logs.Log], level: int) -> dict[Site, logs.Log | None]:
    """Returns the shortest protecting log for each comparison that any log reaches."""
    assert not compiled.in_use(), "compiled modules have no frames: set KVRAFT_PURE_PYTHON=1"
    found: dict[Site, logs.Log | None] = {}
    for log in sorted(candidates, key=lambda each: each.size_bytes):
        for site in reached_by(log, level):
            if found.get(site) is None:
                found[site] = log if protects(log, level, site) else None
    return found


def main(version: str) -> None:
    archives = [each for each in ARCHIVES if each.parent.name == version]
    recorded = [log for archive in archives for log in logs.in_archive(archive).values()]
    level = max(entry.level for log in recorded for entry in log.entries)
    found, all_sites = protectors(recorded, level), sites(level)
    for file, line in sorted(site for site in all_sites if found.get(site) is None):
        finding = "reached, but inverting it changes nothing" if (file, line) in found else "not reached"
        print(f"{Path(file).relative_to(MACHINE.parents[1])}:{line}: {finding}")
    protected = sum(found.get(site) is not None for site in all_sites)
    print(f"{len(all_sites)} comparisons, {len(all_sites & found.keys())} reached, {protected} protected")
    sys.exit(bool(all_sites - found.keys()))


if __name__ == "__main__":
    main(sys.argv[1] if sys.argv[1:] else __version__)
