"""Runs kvraft on a disk that takes its time: `python slow_disk.py SECONDS serve ...`."""

from __future__ import annotations

import os
import sys
import time
from unittest import mock

from kvraft.__main__ import main
from kvraft.node.disk import log_writer

if __name__ == "__main__":
    log_writer.HAS_WRITE_THREAD = False  # that thread would bypass `os.pwrite`
    delay_s = float(sys.argv.pop(1))
    pwrite = os.pwrite

    def slow(descriptor: int, data: memoryview, offset: int) -> int:
        time.sleep(delay_s)
        return pwrite(descriptor, data, offset)

    with mock.patch("os.pwrite", slow):
        main()
