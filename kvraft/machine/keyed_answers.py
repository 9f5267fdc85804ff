"""Deduplication by idempotency key: a retry within 24 hours, through any node, gets the first response.

Rows are grouped into daily generations by the time of the write, so a live one is in the current or the
previous generation. Older generations expire as one key range, without an index by time. A row has the format
of `clients`. Its key is a digest of the caller and the idempotency key, so callers cannot collide.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import xxhash

from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys, sweeps
from kvraft.machine.answers import OF_OWNER, encode_answer
from kvraft.machine.clients import answer_of_row
from kvraft.machine.results import Answer, Failed
from kvraft.storage.interfaces import StateReader, StateTransaction

ANSWER_BYTES_MAX = 64 << 10
"""The limit of one stored response. The retry of a larger one gets ANSWER_TOO_LARGE, and is not reapplied."""
FORGOTTEN_WORK_MAX = 10_000
"""The work that one command spends on deleting expired responses."""
_SWEEP = "keyed answers"
_KEY_TAG = command_pb2.Command(idempotency_key=b"k").SerializeToString().removesuffix(b"\x01k")
"""The protobuf tag of `Command.idempotency_key`."""


def fingerprint_of(data: bytes, key: bytes) -> bytes:
    """Returns an 8-byte hash of the encoded command without its key and caller, which are encoded last."""
    return xxhash.xxh3_64_digest(data[: data.rfind(_KEY_TAG + bytes((len(key) & 0x7F,)) + key)])


def recall(
    state: StateReader, command: command_pb2.Command, fingerprint: bytes, *, clock_ms: int, revision: int
) -> Answer | None:
    """Returns the stored response of a retry, a failure if the key was used for another command, or None if
    it is new. `revision` is the state's."""
    rows = keys.keyed_answer_keys(clock_ms // REMEMBERED_MS, command.principal, command.idempotency_key)
    return recall_from(state, rows, fingerprint, revision)


def recall_from(state: StateReader, rows: Sequence[bytes], expected: bytes, revision: int) -> Answer | None:
    """Like `recall`, given the row's keys in this generation and the previous one, and the fingerprint."""
    row = state.get(rows[0]) or state.get(rows[1])
    if row is None:
        return None
    if not row.startswith(expected):
        return Answer(revision, Failed(Reason.IDEMPOTENCY_KEY_REUSED))
    return answer_of_row(row)


def remember(  # noqa: PLR0917 - compiled code passes no keywords
    state: StateTransaction,
    command: command_pb2.Command,
    fingerprint: bytes,
    answer: Answer,
    clock_ms: int,
    is_of_owner: bool,
) -> None:
    """Stores the response to a command for which `recall` returned None."""
    row_key, _ = keys.keyed_answer_keys(clock_ms // REMEMBERED_MS, command.principal, command.idempotency_key)
    state.put(row_key, limited_row(fingerprint, answer, is_of_owner), None)


def limited_row(fingerprint: bytes, answer: Answer, is_of_owner: bool) -> bytes:
    """Returns the row of a response, or that of ANSWER_TOO_LARGE."""
    row = fingerprint + encode_answer(answer) + (OF_OWNER if is_of_owner else b"")
    if len(row) > ANSWER_BYTES_MAX:
        return fingerprint + encode_answer(Answer(answer.revision, Failed(Reason.ANSWER_TOO_LARGE)))
    return row


def has_forgettable(state: StateReader, clock_ms: int) -> bool:
    """Returns whether `forget` has anything to delete."""
    return next(_forgettable(state, clock_ms), None) is not None


def forget(state: StateTransaction, clock_ms: int) -> int:
    """Deletes a bounded number of expired responses. Returns the work."""
    return sweeps.delete(state, _SWEEP, _forgettable(state, clock_ms), FORGOTTEN_WORK_MAX)


def _forgettable(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows from before the previous generation, which may still hold responses under 24 hours
    old."""
    start, end = keys.keyed_answers_before(max(0, clock_ms // REMEMBERED_MS - 1))
    return state.scan(min(end, sweeps.cursor(state, _SWEEP, start)), end)
