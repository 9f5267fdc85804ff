"""Keeps a digest mismatch across restarts, so that its alarm and a suspension do not end with the process."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

from kvraft.node.disk_threads import ThreadedDisk
from kvraft.node.health.fence import Fence
from kvraft.storage.errors import DigestMismatchError
from kvraft.storage.state.mismatch_file import Mismatch, read_mismatch, write_mismatch


class MismatchRecord:
    """The stored mismatch of one node."""

    def __init__(self, disk: ThreadedDisk, fence: Fence) -> None:
        """Restores it, so this must precede the first turn."""
        self._disk, self._fence = disk, fence
        mismatch = read_mismatch(disk.state_path)
        self._stored: tuple[Path, Mismatch | None] = disk.state_path, mismatch
        if mismatch is not None:
            fence.report(DigestMismatchError(mismatch.index, mismatch.offset))
            if mismatch.is_suspended:
                fence.suspend()

    async def update(self) -> None:
        """Stores a change. If the disk refuses, the next call tries again. Damage has its own file."""
        fence, own = self._fence, self._fence.scans.own
        is_undecided = own.offset and not fence.damage
        mismatch = Mismatch(own.index, own.offset, fence.is_suspended) if is_undecided else None
        current = self._disk.state_path, mismatch
        if current != self._stored:
            with contextlib.suppress(OSError):
                await asyncio.to_thread(write_mismatch, *current)
                self._stored = current
