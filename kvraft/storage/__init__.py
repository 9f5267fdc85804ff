"""Durable storage: the Raft log and the state.

The log provides durability. It holds the term, the vote, the retained entries and the identity of the
installed snapshot. No message that depends on a write is sent before that write is durable. The state is the
result of applying the entries: a memory table over LMDB, flushed periodically together with its
applied index. Log replay restores unflushed changes. All code is synchronous; the node supplies threads.

Modules:

    interfaces      the storage API used by the node
    row_access      reads and writes of single rows from compiled code
    shard_digests   the shard of a row, and the digests by which a move is verified
    log             the Raft log
    state           the state store
    data_directory  directory layout, lock and format check
    direct_file     writes that bypass the page cache
    write_thread    makes such writes without the GIL; an optional C extension
    chunks          chunked reads
    errors          storage error types

Layout:

    <data directory>/                directories 0700, files 0600
        LOCK                         locked with flock; contains the owner's PID
        FORMAT                       data format version; a newer one is rejected
        log/
            0000000000000001.log     zero-filled segments, 64 MiB by default, each named after
            000000000000a3f1.log     the hexadecimal sequence number of its first record
            spare.tmp, next.tmp      segments in preparation; deleted when the log is opened
        state/00000001/              one directory per generation; a received snapshot starts a new one
            data.mdb                 the rows, in LMDB
            history/00000001.blocks  watch history, deleted one file at a time

Write path:

1. The writes of several turns merge into one `LogWrite`: an optional installed snapshot, an optional term and
   vote, and entries, in that order.
2. It is encoded as one record (`log.contents`, `log.record`) with a header, checksums and a hash that chains
   it to the previous record.
3. One synchronous pwrite appends it to the active segment. The blocks are already zero-filled, so no metadata
   update is needed. Writes never overlap, so a valid record implies that all earlier ones were durable.
4. A full segment is followed by a spare prepared in the background. Its first record repeats the identity,
   term, vote, installed snapshot and last entry, so older segments can be zeroed and reused once the state is
   durable beyond them.

Recovery:

1. `data_directory` takes the lock and checks the format.
2. `log.recovery` verifies the checksums, sequence numbers and chain of all segments. An incomplete final
   record was never acknowledged, so it is truncated and reported. Any other mismatch is corruption: the node
   changes nothing, reports the location and how to reseed it, and exits. A later write of an index overrides
   an earlier one.
3. The state generation named in the log is opened, and the log is replayed from its flushed index.

An I/O error while writing or syncing a record is fatal, because the disk contents are unknown and a second
fsync may falsely succeed. A write that fails for lack of space is retried, and the node rejects state growth
well before that (`DataDirectory.space`).
"""
