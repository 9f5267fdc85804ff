"""Access to single rows, which compiled code calls without a method lookup."""

from __future__ import annotations

from kvraft.storage.interfaces import StateReader, StateTransaction


class RowAccess:
    """Forwards to a state. A state that is itself a subclass needs no forwarding."""

    def __init__(self, state: StateTransaction) -> None:
        self._forwarded = state
        self.is_applying = False
        """Whether the reads are those of a command."""

    def get(self, key: bytes) -> bytes | None:
        return self._forwarded.get(key)

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._forwarded.put(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._forwarded.delete(key, previous)


def of(state: StateTransaction) -> RowAccess:
    """Returns the access to a state."""
    return state if isinstance(state, RowAccess) else RowAccess(state)


def verified_row(state: StateReader, key: bytes) -> bytes | None:
    """Like `get`, but raises DamagedStateError if a damaged key hides the row, also during a command. It is
    for a miss whose result cannot be taken back by the time that the digests show it.

    The store has `get_verified` for this, and so must each layer through which commands read the store."""
    row: bytes | None = (getattr(state, "get_verified", None) or state.get)(key)
    return row
