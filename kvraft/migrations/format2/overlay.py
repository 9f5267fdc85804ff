"""A writable layer over a read-only state. The layer is a state of its own, so it can be flushed to disk."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.storage.state.tables import merge_layers

_PRESENT = b"+"
"""Precedes a value in the layer. An empty value is a tombstone."""


class Overlay:
    """Implements `StateTransaction`."""

    def __init__(self, base: StateReader | None, layer: StateTransaction) -> None:
        """A `base` of None is an empty state."""
        self._base = base
        self._layer = layer

    def get(self, key: bytes) -> bytes | None:
        stored = self._layer.get(key)
        if stored is None and self._base is not None:
            return self._base.get(key)
        return stored[1:] if stored else None

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        changed = self._layer.scan(start, end, reverse=reverse)
        upper = ((key, stored[1:] if stored else None) for key, stored in changed)
        lower = iter(()) if self._base is None else self._base.scan(start, end, reverse=reverse)
        for key, value in merge_layers([upper, lower], reverse=reverse):
            if value is not None:
                yield key, value

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:  # noqa: ARG002
        self._layer.put(key, _PRESENT + value, self._layer.get(key))

    def delete(self, key: bytes, previous: bytes) -> None:  # noqa: ARG002
        self._layer.put(key, b"", self._layer.get(key))
