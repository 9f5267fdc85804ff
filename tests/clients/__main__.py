"""python -m tests.clients [LANGUAGE...]    the scripts, with many more faults, for these libraries or all"""

from __future__ import annotations

import asyncio
import random
import signal
import sys
import time
from collections.abc import Sequence

from kvraft.testing import LocalCluster
from tests.clients import scripts
from tests.clients.driver import Driver
from tests.clients.languages import LANGUAGES
from tests.clients.secured import secured_cluster

FAULTS = 20


async def play(command: Sequence[str], script: scripts.Script, cluster: LocalCluster) -> None:
    async with Driver(command) as driver:
        await script(driver, cluster)


def main(names: Sequence[str]) -> int:
    """Returns 0 if nothing failed."""
    unknown = set(names) - set(LANGUAGES)
    if unknown:
        print(__doc__, f"{', '.join(unknown)}: not one of {', '.join(LANGUAGES)}", sep="\n", file=sys.stderr)
        return 2
    faults = random.choices((signal.SIGKILL, signal.SIGSTOP), weights=(3, 1), k=FAULTS)
    for language in [LANGUAGES[name] for name in names] or LANGUAGES.values():
        if language.missing:
            print(f"SKIPPED {language.missing}")
            continue
        language.make()
        with secured_cluster() as cluster:  # a new one: the same messages would be duplicates
            for script in (scripts.outlives(faults), *scripts.SCRIPTS):
                started = time.monotonic()
                asyncio.run(play(language.run, script, cluster))
                print(f"{time.monotonic() - started:6.1f} s  {language.name} {script.__name__}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
