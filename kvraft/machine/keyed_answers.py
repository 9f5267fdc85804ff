"""Answers to writes that have a key of their caller's instead of a client's number: whoever sends one again
within a day, through any node, gets the first answer.

Rows lie in generations of a day, by the time at which a write was applied: one of the last 24 hours is in
this generation or in the one before. Whole generations are forgotten, in the order of their rows. A row has
the form of a client's answers (`clients`); its key is a digest of the caller and theirs.
"""

from __future__ import annotations

from collections.abc import Iterator

import xxhash

from kvraft.api.limits import REMEMBERED_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys, sweeps
from kvraft.machine.answers import encode_answer
from kvraft.machine.clients import answer_of_row
from kvraft.machine.results import Answer, Failed
from kvraft.storage.interfaces import StateReader, StateTransaction

ANSWER_BYTES_MAX = 64 << 10
"""Of one: who wants more back asks for it after the write."""
FORGOTTEN_WORK_MAX = 10_000
"""In one command."""
_SWEEP = "keyed answers"
_KEY_TAG = b"\xda\x01"
"""Of `Command.idempotency_key`, bytes, in protobuf's encoding."""


def fingerprint_of(data: bytes, key: bytes) -> bytes:
    """Returns an 8-byte hash of the encoded command without its key and caller, which are encoded last."""
    return xxhash.xxh3_64_digest(data[: data.rfind(_KEY_TAG + bytes((len(key) & 0x7F,)) + key)])


def recall(
    state: StateReader, command: command_pb2.Command, fingerprint: bytes, *, clock_ms: int, revision: int
) -> Answer | None:
    """Returns what a key is answered without being applied: what it was the first time, or that it is another
    command's. None: it is to be applied. `revision` is the state's."""
    rows = keys.keyed_answer_keys(clock_ms // REMEMBERED_MS, command.principal, command.idempotency_key)
    row = state.get(rows[0]) or state.get(rows[1])
    if row is None:
        return None
    if not row.startswith(fingerprint):
        return Answer(revision, Failed(Reason.IDEMPOTENCY_KEY_REUSED))
    return answer_of_row(row)


def remember(
    state: StateTransaction, command: command_pb2.Command, fingerprint: bytes, answer: Answer, clock_ms: int
) -> None:
    """Keeps the answer to a key that `recall` let pass."""
    row = fingerprint + encode_answer(answer)
    if len(row) > ANSWER_BYTES_MAX:
        row = fingerprint + encode_answer(Answer(answer.revision, Failed(Reason.ANSWER_TOO_LARGE)))
    row_key, _ = keys.keyed_answer_keys(clock_ms // REMEMBERED_MS, command.principal, command.idempotency_key)
    state.put(row_key, row, None)


def has_forgettable(state: StateReader, clock_ms: int) -> bool:
    """Returns whether there are answers that are too old to matter."""
    return next(_forgettable(state, clock_ms), None) is not None


def forget(state: StateTransaction, clock_ms: int) -> int:
    """Deletes answers that are too old to matter, as much as may be done at once; how much work it was."""
    doomed, work = sweeps.take(_forgettable(state, clock_ms), FORGOTTEN_WORK_MAX)
    for row_key, row in doomed:
        state.delete(row_key, row)
    if doomed:
        sweeps.move(state, _SWEEP, doomed[-1][0])
    return work


def _forgettable(state: StateReader, clock_ms: int) -> Iterator[tuple[bytes, bytes]]:
    start, end = keys.keyed_answers_before(max(0, clock_ms // REMEMBERED_MS - 1))
    return state.scan(min(end, sweeps.place(state, _SWEEP, start)), end)
