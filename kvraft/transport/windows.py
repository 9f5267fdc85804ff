"""Stream windows that follow the bandwidth-delay product.

A stream's window is a multiple of what its reader has taken per round trip. It therefore stays small for a
slow reader, a slow link and a nearby peer. The round-trip time is that of the initial SETTINGS frame, which
no data delays. A stream is measured only when it is due a window update, so small calls cost nothing.
"""

from __future__ import annotations

from time import monotonic

from kvraft.transport.limits import CONNECTION_WINDOW_BYTES, Limits
from kvraft.transport.nghttp2 import Stream

GAIN = 8
"""Reaches the maximum in 3 round trips, and keeps a link full if its delay rises after the handshake."""
ROUND_TRIP_S_MAX = 1.0
"""A longer handshake means that a process was stalled."""


class Windows:
    """The budget for window growth that the streams of a server or channel share.

    Invariant: `free_bytes` and the growth of all open streams add up to `Limits.window_growth_bytes_max`.
    """

    __slots__ = ("_initial_bytes", "free_bytes")

    def __init__(self, limits: Limits) -> None:
        self._initial_bytes = limits.window_bytes
        self.free_bytes = limits.window_growth_bytes_max

    def resize(self, stream: Stream, window_bytes: int, round_trip_s: float, *, granted_bytes: int) -> int:
        """Returns the new window of a stream whose reader is waiting. `granted_bytes` of the old one are
        unused and cannot be taken back. A stream gets at most half of what the others leave free."""
        if not stream.sample_bytes or round_trip_s <= 0:
            return window_bytes
        round_trip_s = min(round_trip_s, ROUND_TRIP_S_MAX)
        round_trips = (monotonic() - stream.sample_start_s) / round_trip_s
        wanted = int(GAIN * stream.sample_bytes / max(round_trips, 1))
        floor = window_bytes
        if round_trips >= 1:  # the sample is complete
            stream.sample_bytes = 0
            floor = min(floor, granted_bytes + self._initial_bytes // 4)  # the sender must still see progress
        share = (self.free_bytes + window_bytes - self._initial_bytes) // 2
        wanted = min(wanted, self._initial_bytes + share, CONNECTION_WINDOW_BYTES)
        resized = max(wanted, floor, self._initial_bytes)
        self.free_bytes -= resized - window_bytes
        return resized

    def release(self, window_bytes: int) -> None:
        """Takes back the growth of a closed stream."""
        self.free_bytes += window_bytes - self._initial_bytes
