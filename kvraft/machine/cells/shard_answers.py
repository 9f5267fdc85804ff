"""Results of commands with a `shard_key`. Like `keyed_answers`, but the rows move with the owner's shard.

03 04 <generation 4> <slot> <digest 16>

The push feed belongs to its cell, so its results are rows of `keyed_answers`.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b

import xxhash

from kvraft.api.limits import REMEMBERED_MS
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys, shards, sweeps
from kvraft.machine.answers import encode_answer
from kvraft.machine.keyed_answers import FORGOTTEN_WORK_MAX, limited_row, recall_from
from kvraft.machine.results import Answer
from kvraft.storage.interfaces import StateReader, StateTransaction

_SWEEP = "shard answers"


class Record:
    """The record of one command."""

    def __init__(
        self, state: StateTransaction, command: command_pb2.Command, shard: int, clock_ms: int
    ) -> None:
        self._state = state
        self._is_of_owner = command.HasField("of_owner")
        request = command.of_owner if self._is_of_owner else command.user_data
        self._fingerprint = xxhash.xxh3_64_digest(request.SerializeToString(deterministic=True))
        generation = clock_ms // REMEMBERED_MS
        if shard == shards.FEED:
            self._keys = list(keys.keyed_answer_keys(generation, "", command.shard_key))
        else:
            suffix = shards.first_slot(shard) + blake2b(command.shard_key, digest_size=16).digest()
            self._keys = [_prefix(each) + suffix for each in (generation, max(0, generation - 1))]

    def recall(self, revision: int) -> Answer | None:
        """Returns the earlier result, or None if the command is new. `revision` is the state's."""
        return recall_from(self._state, self._keys, self._fingerprint, revision)

    def remember(self, answer: Answer) -> None:
        """Stores the result of a new command."""
        if self._is_of_owner:  # it may hold large values
            row = limited_row(self._fingerprint, answer, True)
        else:
            row = self._fingerprint + encode_answer(answer)
        self._state.put(self._keys[0], row, None)


def _prefix(generation: int) -> bytes:
    return shards.ANSWERS + generation.to_bytes(4)


def has_forgettable(state: StateReader, clock_ms: int) -> bool:
    """Returns whether `forget` has anything to delete."""
    return next(_forgettable(state, clock_ms), None) is not None


def forget(state: StateTransaction, clock_ms: int) -> int:
    """Deletes a bounded number of expired records. Returns the work done."""
    return sweeps.delete(state, _SWEEP, _forgettable(state, clock_ms), FORGOTTEN_WORK_MAX)


def _forgettable(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the records from before the previous generation, which may still hold some that are under 24
    hours old."""
    if shards.is_moving(state):
        return iter(())  # a move compares the rows of two cells
    end = _prefix(max(0, clock_ms // REMEMBERED_MS - 1))
    return state.scan(min(end, sweeps.cursor(state, _SWEEP, shards.ANSWERS)), end)
