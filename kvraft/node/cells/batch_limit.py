"""The size of the batches for one cell, which follows the throughput of the link."""

from __future__ import annotations

BYTES_MIN, BYTES_FIRST, BYTES_MAX = 32 << 10, 256 << 10, 1 << 20
TRANSFER_S = 1.5
"""How long a batch should take: half of a frame's timeout."""


class BatchLimit:
    """Only a timeout lowers the limit. A slow success may be due to a busy cell, which small batches would
    slow down further."""

    def __init__(self) -> None:
        self.size_bytes = BYTES_FIRST

    def note_success(self, size_bytes: int, elapsed_s: float) -> None:
        """Raises the limit to what the link has been shown to carry."""
        carried_bytes = int(size_bytes * TRANSFER_S / max(elapsed_s, 0.001))
        # A rate limiter lets a small burst pass at any speed.
        self.size_bytes = max(self.size_bytes, min(carried_bytes, 4 * size_bytes, BYTES_MAX))

    def note_timeout(self, size_bytes: int) -> None:
        """Lowers the limit, unless too little was in flight for that to be the cause."""
        if size_bytes > BYTES_MIN:
            self.size_bytes = max(BYTES_MIN, min(self.size_bytes, size_bytes // 4))
