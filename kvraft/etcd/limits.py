"""The limits of one etcd proxy process."""

from __future__ import annotations

import grpc

from kvraft.etcd.errors import EtcdError

WATCHES_MAX = 50_000
"""As many as a node accepts from one connection."""
STREAMS_MAX = 25_000
"""Open streams of all kinds: about two for each connection that the proxy accepts by default."""
RESPONSE_BYTES_MAX = 128 << 20
"""The data that the proxy collects for one response."""


class Budget:
    """The size of one response so far."""

    __slots__ = ("size_bytes",)

    def __init__(self) -> None:
        self.size_bytes = 0

    def add(self, size_bytes: int) -> None:
        """Raises EtcdError if the response becomes too large."""
        self.size_bytes += size_bytes
        if self.size_bytes > RESPONSE_BYTES_MAX:
            raise exceeded(f"a response has at most {RESPONSE_BYTES_MAX >> 20} MiB; request fewer keys")


def exceeded(limit: str) -> EtcdError:
    """Returns the error for a limit that etcd does not have."""
    return EtcdError(grpc.StatusCode.RESOURCE_EXHAUSTED, f"kvraft: {limit}")
