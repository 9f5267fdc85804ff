"""Restores the Raft state at start-up."""

from __future__ import annotations

import random

from kvraft.raft.log import RaftLog
from kvraft.raft.raft import Raft
from kvraft.raft.settings import Settings
from kvraft.raft.types import INDEX_MAX, TERM_MAX, NodeId
from kvraft.storage.errors import CorruptionError
from kvraft.storage.interfaces import LogStorage, StateStore


def recover(
    *,
    node_id: NodeId,
    settings: Settings,
    log: LogStorage,
    state: StateStore,
    rng: random.Random,
    now_ms: int,
) -> Raft:
    """Returns Raft as it resumes from the log and the state. Raises CorruptionError if they do not match."""
    recovered, applied = log.recovered, state.applied
    if recovered.hard_state.term > TERM_MAX or recovered.last_index > INDEX_MAX:
        raise CorruptionError(
            f"the log has an impossible position (term {recovered.hard_state.term}, last entry "
            f"{recovered.last_index}): an earlier version stored a corrupt or forged message; reseed this "
            "node, or restore a backup if every node reports this error"
        )
    # The log must continue from the applied index, or the entries in between could never be applied.
    if not recovered.base_index <= applied.index <= recovered.last_index:
        raise CorruptionError(
            f"the state is at index {applied.index}, but the log holds the entries after "
            f"{recovered.base_index} up to {recovered.last_index}: the state or the log was lost or "
            "replaced; move the data directory aside, run `kvctl member reseed` for this node, and start "
            "it again"
        )
    return Raft(
        node_id=node_id,
        settings=settings,
        rng=rng,
        configuration=applied.configuration,
        hard_state=recovered.hard_state,
        log=RaftLog(
            base_index=recovered.base_index,
            base_term=recovered.base_term,
            last_index=recovered.last_index,
            term_starts=recovered.term_starts,
            reader=log,
            cache_bytes_max=settings.log_cache_bytes,
        ),
        applied_index=applied.index,
        now_ms=now_ms,
    )
