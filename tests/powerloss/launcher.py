"""Runs under strace and forks nodes on request.

Python's imports make about 2,000 traced system calls, and each waits for the tracer to be scheduled. On a
busy machine that takes longer than any client timeout, so the imports are done once, before a scenario
starts.

Each input line is a JSON array, and the response is one line:

    ["start", LOG, ARGUMENT...]   the process ID
    ["wait", PROCESS_ID]          the exit code
"""

import json
import os
import sys
from contextlib import suppress
from pathlib import Path

from tests.cluster.forked import run_node


def main():
    for line in sys.stdin:
        match json.loads(line):
            case ["start", log, *arguments]:
                if (process_id := os.fork()) == 0:
                    run_node(arguments, Path(log))  # exits
                print(process_id, flush=True)
            case ["wait", process_id]:
                print(os.waitstatus_to_exitcode(os.waitpid(process_id, 0)[1]), flush=True)
    with suppress(ChildProcessError):
        while True:
            os.wait()


if __name__ == "__main__":
    main()
