"""The state store: ordered rows in memory tables over LMDB.

Applied changes go into a memory table. Periodically, or when it is large, the table is frozen and a
background thread writes it to LMDB in one transaction with its applied index. The log provides durability, so
applying never waits for the disk; after a crash the node replays the log from that index. Reads consult the
active table, the frozen tables and then LMDB; scans merge them.

LMDB at its flushed index is the Raft snapshot; there is no second copy. A read snapshot can be read in
chunks while writes continue.

LMDB does not detect bit flips, so every value has a checksum. The sum of all row hashes is the state digest,
which the nodes compare. Every scan of the whole state verifies the pages, the checksums and the digest.

Modules:

    store                     reads, scans and flushes; start here
    views, lmdb_undo          read snapshots, and the old rows that they need
    tables                    memory tables
    engine                    the storage engine interface
    lmdb_engine, lmdb_errors  its LMDB implementation
    lmdb_pages                reads and verifies the pages of a long scan
    resumable_scan            verifies a state before it is used, across restarts
    tolerant_reader           lets a node start, fenced, beside damaged rows
    map_size                  the size of LMDB's memory map
    sizes                     bytes by kind of data and by shard
    meta_records              checksummed metadata
    generations               builds a received snapshot next to the current state
    mismatch_file             keeps a digest mismatch across restarts
    history, block_files      watch history, in files next to LMDB
    rewrite                   copies the state after an erasure, because free pages retain deleted bytes
"""

from kvraft.storage.state.generations import (
    FIRST_GENERATION,
    create_rewrite_target,
    discard_state,
    discard_superseded,
    examine_state,
    open_received,
    open_state,
    receive_state,
)
from kvraft.storage.state.rewrite import RewriteTarget
from kvraft.storage.state.store import LayeredState

__all__ = [
    "FIRST_GENERATION",
    "LayeredState",
    "RewriteTarget",
    "discard_state",
    "discard_superseded",
    "examine_state",
    "open_received",
    "open_state",
    "receive_state",
    "create_rewrite_target",
]
