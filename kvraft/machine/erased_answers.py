"""Responses stored for deduplication may mention users who have since been erased.

Before the nodes rewrite their files (`kvraft.node.disk.erasures`), the leader removes, in batches, all
responses about users from before the erasure. A retry then learns only that the write was applied, and is not
reapplied.
"""

from __future__ import annotations

import struct

from kvraft.api.reasons import Reason
from kvraft.machine import keys, shards, sweeps
from kvraft.machine.answers import encode_answer, user_data_revision
from kvraft.machine.clients import FINGERPRINT_BYTES, Clients
from kvraft.machine.results import Answer, Failed
from kvraft.storage.interfaces import StateReader, StateTransaction

WORK_MAX = 2_000
"""The work of one command."""
# the revision before which all responses are erased, and the target of the current sweep; followed by
# the key at which that sweep resumes
_PROGRESS = struct.Struct(">QQ")


def erased_before(state: StateReader) -> int:
    """Returns the revision before which no stored response names a user."""
    return _progress(state)[0]


def is_paused(state: StateReader) -> bool:
    """Returns whether `erase` must wait. A frozen shard's responses cannot change, and they must not be
    skipped, because the move may be aborted."""
    return shards.FROZEN in (state.get(shards.TABLE) or b"")


def erase(state: StateTransaction, clients: Clients, before: int) -> int:
    """Replaces the next stored responses with user data from before a revision by ANSWER_ERASED. Returns the
    work."""
    if is_paused(state):
        return 0
    done, wanted, place = _progress(state)
    # A running sweep keeps its target, because it has not checked the rows behind it against a later one.
    if not place:
        if before <= done:
            return 0
        wanted, place = before, keys.ANSWERS[0]
    left = shards.served(state).scan(place, keys.ANSWERS[1])
    rows, work = sweeps.take(left, WORK_MAX)
    is_over = next(left, None) is None
    for row_key, row in rows:
        fingerprint, stored = row[:FINGERPRINT_BYTES], row[FINGERPRINT_BYTES:]
        revision = user_data_revision(stored, wanted)
        if revision is not None:
            instead = encode_answer(Answer(revision, Failed(Reason.ANSWER_ERASED)))
            if row_key.startswith(shards.ANSWERS):
                state.put(row_key, fingerprint + instead, row)  # no client caches its size
            else:
                clients.replace_answer(row_key, row, fingerprint + instead)
    if is_over:
        progress = _PROGRESS.pack(wanted, wanted)
    else:
        progress = _PROGRESS.pack(done, wanted) + rows[-1][0] + b"\x00"
    state.put(keys.ERASED_ANSWERS, progress, state.get(keys.ERASED_ANSWERS))
    return work


def _progress(state: StateReader) -> tuple[int, int, bytes]:
    """Returns the completed revision, the target revision and the cursor, which is empty between sweeps."""
    row = state.get(keys.ERASED_ANSWERS)
    if row is None:
        return 0, 0, b""
    done, wanted = _PROGRESS.unpack_from(row)
    return done, wanted, row[_PROGRESS.size :]
