"""Runs kvraft with a disk latency that a test can change: `python controlled_disk.py FILE serve ...`.

While FILE exists, each log write and fsync takes as many seconds as it contains.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from unittest import mock

from kvraft.__main__ import main
from kvraft.node.disk import log_writer


def delayed(function, control: Path):
    def call(*arguments):
        began_s = time.monotonic()
        with suppress(FileNotFoundError):
            while time.monotonic() - began_s < float(control.read_text() or 0):
                time.sleep(0.02)
        return function(*arguments)

    return call


if __name__ == "__main__":
    log_writer.HAS_WRITE_THREAD = False  # that thread would bypass `os.pwrite`
    file = Path(sys.argv.pop(1))
    with mock.patch.multiple(os, pwrite=delayed(os.pwrite, file), fsync=delayed(os.fsync, file)):
        main()
