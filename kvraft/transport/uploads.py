"""Admission of messages that are larger than a stream's window.

Clients interleave their streams, so a thousand large requests on one connection would all be in memory before
the first is complete. Instead a few get a window for the whole message, and the others wait in order.
"""

from __future__ import annotations

from typing import Protocol


class Reader(Protocol):
    """A call that is waiting for a message."""

    def on_change(self) -> None: ...


class Uploads:
    """The large messages that one connection is receiving.

    Invariant: the admitted messages fit the limit, unless there is only one.
    """

    __slots__ = ("_admitted", "_free_bytes", "_is_admitting", "_waiting")

    def __init__(self, bytes_max: int) -> None:
        self._free_bytes = bytes_max
        self._admitted: dict[Reader, int] = {}
        self._waiting: dict[Reader, int] = {}
        self._is_admitting = False

    def admit(self, reader: Reader, size_bytes: int) -> bool:
        """Returns whether the message may be received. If not, `reader.on_change` is called when it may."""
        if reader in self._admitted:
            return True
        # First come, first served, or smaller messages could starve a large one.
        if self._waiting or not self._fits(size_bytes):
            self._waiting[reader] = size_bytes
            return False
        self._admitted[reader] = size_bytes
        self._free_bytes -= size_bytes
        return True

    def release(self, reader: Reader) -> None:
        """Notes that the reader has its message, or no longer waits for it."""
        self._waiting.pop(reader, None)
        self._free_bytes += self._admitted.pop(reader, 0)
        # A newly admitted reader may be closed too. Recursing for each would overflow the stack.
        if self._is_admitting:
            return
        self._is_admitting = True
        try:
            self._admit_waiting()
        finally:
            self._is_admitting = False

    def _admit_waiting(self) -> None:
        while self._waiting:
            first, size_bytes = next(iter(self._waiting.items()))
            if not self._fits(size_bytes):
                return
            self._admitted[first] = self._waiting.pop(first)
            self._free_bytes -= size_bytes
            first.on_change()

    def _fits(self, size_bytes: int) -> bool:
        """A message beyond the limit is admitted alone, because it would otherwise wait forever."""
        return size_bytes <= self._free_bytes or not self._admitted
