"""python -m tests.sim.cells SEED         one seed, with its trace
python -m tests.sim.cells FIRST..LAST  many seeds, on all cores, with what happened in them"""

from __future__ import annotations

import multiprocessing
import sys
import time
import traceback
from collections import Counter
from functools import partial
from itertools import chain

from kvraft.process.heap import collect_rarely
from tests.sim.cells import outcomes, owned_keys
from tests.sim.cells.simulation import run, summary
from tests.sim.imports import story as imports

STORIES = (None, outcomes.story, imports.story, owned_keys.story)
"""Each seed runs the main story, that of the library, that of imports, and that of keys with an owner."""


def main(arguments: list[str]) -> int:
    """Returns 0 if no run failed."""
    if len(arguments) != 1:
        print(__doc__, file=sys.stderr)
        return 2
    first, _, last = arguments[0].partition("..")
    if not last:
        if failure := next(filter(None, (run(int(first), print, each).failure for each in STORIES)), None):
            traceback.print_exception(failure)
        return 1 if failure else 0
    seeds, events, failed, started = range(int(first), int(last) + 1), Counter(), 0, time.monotonic()
    runs = len(seeds) * len(STORIES)
    with multiprocessing.Pool(initializer=collect_rarely) as pool:
        summaries = [pool.imap(partial(summary, story=each), seeds) for each in STORIES]
        for done, (counted, failure) in enumerate(chain(*summaries), 1):
            events += counted
            if done % 10 == 0:
                print(f"{done} of {runs} runs", flush=True)
            if failure:
                failed += 1
                print(failure, flush=True)
    for event, count in events.most_common():
        print(f"{count:>10,}  {event}")
    print(f"{runs} runs in {time.monotonic() - started:.0f} s, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
