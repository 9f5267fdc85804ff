"""Marks each branch in a shared memory map when a process first takes it.

coverage.py saves its data when a process exits, but the tests end most nodes with SIGKILL.
Every process runs this file at its start, so it imports little.
"""

import mmap
import os
import sys
import zlib

PACKAGES = ("kvraft", "cli")
MAP_BYTES = 1 << 28
"""Of a sparse file. Branches are hashed into it, and about 1 in 5,000 collides with another."""


def position(code, offset, side):
    """Returns the place of a branch in the map. `side` is 0 or 1."""
    name = f"{code.co_filename} {code.co_qualname} {code.co_firstlineno} {offset} {side}"
    return zlib.crc32(name.encode()) % MAP_BYTES


def record(root, hits_path):
    """Records the branches that this process and its forks take."""
    descriptor = os.open(hits_path, os.O_RDWR)
    hits = mmap.mmap(descriptor, MAP_BYTES, trackfd=False)
    os.close(descriptor)
    monitoring, prefixes = sys.monitoring, tuple(f"{root}/{each}/" for each in PACKAGES)
    tool, events = monitoring.COVERAGE_ID, monitoring.events

    def on_start(code, _offset):
        if code.co_filename.startswith(prefixes):
            monitoring.set_local_events(tool, code, events.BRANCH_LEFT | events.BRANCH_RIGHT)
        return monitoring.DISABLE

    def marking(side):
        def on_branch(code, offset, _destination):
            hits[position(code, offset, side)] = 1
            return monitoring.DISABLE

        return on_branch

    monitoring.use_tool_id(tool, "branches")
    monitoring.register_callback(tool, events.PY_START, on_start)
    monitoring.register_callback(tool, events.BRANCH_LEFT, marking(0))
    monitoring.register_callback(tool, events.BRANCH_RIGHT, marking(1))
    monitoring.set_events(tool, events.PY_START)
