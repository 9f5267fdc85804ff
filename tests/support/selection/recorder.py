"""Marks each line of the product in a shared memory map when a process first runs it.

Each pytest worker has a map, named by its process ID, which all of its descendants use too. Every process
runs this file at its start, so it imports little.
"""

import mmap
import os
import sys

DIRECTORY_VARIABLE = "TEST_SELECTION_DIRECTORY"
IMPORTS = "(imports)"
"""Stands for a test file in the record of the lines that run during collection."""
SOURCES = "sources"
"""The file that lists the measured source files. A line's place in a map follows from their order."""
LINES_PER_SOURCE = 4096


def _map_of_ancestor(directory):
    pid = str(os.getpid())
    while pid != "0":
        if os.path.exists(path := os.path.join(directory, f"{pid}.map")):
            return path
        with open(f"/proc/{pid}/stat", "rb") as status:
            pid = status.read().rpartition(b")")[2].split()[1].decode()
    return None


def record(directory):
    """Records the lines that this process and its forks run. Returns the map, or None outside a worker."""
    if (path := _map_of_ancestor(directory)) is None:
        return None
    with open(os.path.join(directory, SOURCES), encoding="utf-8") as sources:
        starts = {name: rank * LINES_PER_SOURCE for rank, name in enumerate(sources.read().splitlines())}
    with open(path, "r+b") as file:
        hits = mmap.mmap(file.fileno(), 0, trackfd=False)
    monitoring = sys.monitoring
    tool, events = monitoring.COVERAGE_ID, monitoring.events

    def on_start(code, _offset):
        if code.co_filename in starts:
            monitoring.set_local_events(tool, code, events.LINE)
        return monitoring.DISABLE

    def on_line(code, number):
        hits[starts[code.co_filename] + number] = 1
        return monitoring.DISABLE

    monitoring.use_tool_id(tool, "lines")
    monitoring.register_callback(tool, events.PY_START, on_start)
    monitoring.register_callback(tool, events.LINE, on_line)
    monitoring.set_events(tool, events.PY_START)
    return hits
