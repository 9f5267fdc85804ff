"""python -m tests.sim.differential SEED [LEVEL]         one seed, with its trace
python -m tests.sim.differential FIRST..LAST [LEVEL]  many seeds, with the findings by kind

LEVEL is the feature level of the clusters, from `features.SERVED` on; by default the newest."""

from __future__ import annotations

import multiprocessing
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial

from kvraft.machine import features
from kvraft.process.heap import collect_rarely
from tests.sim.differential.player import TRACE_COLUMNS
from tests.sim.differential.simulation import Result, run


def main(arguments: list[str]) -> int:
    """Returns 0 if nothing was found."""
    level = int(arguments[1]) if arguments[1:] else features.LATEST
    if len(arguments) not in (1, 2) or level < features.SERVED:
        print(__doc__, file=sys.stderr)
        return 2
    first, _, last = arguments[0].partition("..")
    return _run_many(range(int(first), int(last) + 1), level) if last else _run_one(int(first), level)


def _run_one(seed: int, level: int) -> int:
    result = run(seed, level)
    cells = min((each.cells for each in result.findings), default=max(result.traces))
    print(f"{cells} cell(s): {TRACE_COLUMNS}")
    for index, line in result.traces[cells].items():
        print(f"{index:4} {line}")
        for each in result.findings:
            if (each.cells, each.step) == (cells, index):
                print(f"     ! {each.kind.name} {each.subject}: {each.text}")
    print(f"{len(result.findings)} findings")
    return 1 if result.findings else 0


def _results(seeds: range, level: int) -> Iterator[Result]:
    with multiprocessing.Pool(initializer=collect_rarely) as pool:
        yield from pool.imap(partial(run, level=level), seeds)


def _run_many(seeds: range, level: int) -> int:
    events, by_kind, failed, started = Counter(), defaultdict(list), 0, time.monotonic()
    for done, (seed, result) in enumerate(zip(seeds, _results(seeds, level), strict=True), 1):
        events += result.events
        failed += bool(result.findings)
        if new := result.kinds - by_kind.keys():
            print(result.describe(new), flush=True)
        for kind in result.kinds:
            by_kind[kind].append(seed)
        if done % 50 == 0:
            print(f"{done} of {len(seeds)} seeds", flush=True)
    for event, count in events.most_common():
        print(f"{count:>10,}  {event}")
    for kind, found in sorted(by_kind.items(), key=lambda each: -len(each[1])):
        print(f"{kind.name} in {len(found)} seeds: {' '.join(map(str, found[:12]))}")
    print(f"{len(seeds)} seeds in {time.monotonic() - started:.0f} s, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
