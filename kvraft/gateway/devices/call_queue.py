"""The calls of one device that wait for its earlier calls, or until it has read its frames."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from kvraft.api.limits import FRAME_BYTES_MAX, FRAME_CALLS_MAX

_OVERHEAD_BYTES = 256
"""The approximate memory of a waiting call, apart from its bytes."""


class Call(NamedTuple):
    """A call that has not been admitted yet."""

    call_id: int
    method: str
    request: bytes
    arrived_s: float

    @property
    def size_bytes(self) -> int:
        return len(self.method) + len(self.request) + _OVERHEAD_BYTES


class CallQueue:
    """In the order of arrival."""

    def __init__(self) -> None:
        self.calls = deque[Call]()
        self.size_bytes = 0

    def has_room_for(self, call: Call) -> bool:
        return not self.calls or self.size_bytes + call.size_bytes <= FRAME_BYTES_MAX

    def append(self, call: Call) -> None:
        self.calls.append(call)
        self.size_bytes += call.size_bytes

    def pop(self) -> Call:
        call = self.calls.popleft()
        self.size_bytes -= call.size_bytes
        return call

    def take_late(self, arrived_s: float) -> list[Call]:
        """Removes and returns the calls that arrived by a time, as many as a frame may have."""
        late: list[Call] = []
        while self.calls and self.calls[0].arrived_s <= arrived_s and len(late) < FRAME_CALLS_MAX:
            late.append(self.pop())
        return late
