"""replica.py DIRECTORY AFTER_INDEX THROUGH_INDEX: applies a node's log as a follower, and flushes its state.

Callgrind counts the entries between the two indexes, and the last flush. Another version's interpreter may
run this file, so it imports nothing from `bench`.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import lmdb

from kvraft.machine.machine import Machine
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind, Index
from kvraft.storage.log.segmented_log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_state

_FOLLOWER_ID, _TURN_WORK = 1_000, 3_000


def _apply(entries: Sequence[Entry], machine: Machine, store: LayeredState) -> None:
    for entry in entries:
        members, level = None, store.applied.configuration.level
        if entry.kind is EntryKind.COMMAND:
            machine.allowance = _TURN_WORK
            for group in machine.apply(entry.data, entry.term, level):
                if group is None:
                    machine.allowance = _TURN_WORK
        elif entry.kind is EntryKind.CONFIGURATION:
            members = Configuration.decode(entry.data)
            if not level:
                machine.initialize(members.level)
        store.mark_applied(entry.index, entry.term, members)
    store.flush_now()


def _count(switch: str) -> None:
    if "vgpreload" in os.environ.get("LD_PRELOAD", ""):
        command = ["callgrind_control", f"--instr={switch}", str(os.getpid())]
        subprocess.run(command, check=True, capture_output=True)


def _with_small_map(real: Any, *arguments: Any, **options: Any) -> Any:
    """Valgrind cannot map the address space that a node reserves."""
    return real(*arguments, **options | {"map_size": 1 << 30})


def main(directory: Path, after_index: int, through_index: int) -> None:
    """Prints the state's digest."""
    with closing(SegmentedLog.examine(directory / "log")) as log:
        entries = [log.entries(Index(at), Index(at), 1 << 30)[0] for at in range(1, through_index + 1)]
    with (
        patch("lmdb.open", partial(_with_small_map, lmdb.open)),
        tempfile.TemporaryDirectory(prefix="kvraft-bench-") as scratch,
        closing(open_state(Path(scratch), FIRST_GENERATION)) as store,
    ):
        machine = Machine(store)
        machine.node_id, machine.local_work = _FOLLOWER_ID, store.take_scan_work
        _apply(entries[:after_index], machine, store)
        _count("on")
        _apply(entries[after_index:], machine, store)
        _count("off")
        print(f"{store.applied.digest:016x}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(int, sys.argv[2:]))
