"""The node's main loop: a callback of the event loop that processes its inbox in steps, called turns.

A write arrives (`admission`) and is batched with others (`writes`). A turn (`replica`) submits the batch to
the leader. Raft determines the log writes and messages (`ports`), and callers get their responses in the turn
that applies the entry. Reads take the same path but bypass the log (`reads`).

The replica and its components are synchronous and use no clock, threads or network, so the simulator can
drive them as the node does. `node` supplies the clocks and the event loop, and `disk_threads` the threads.

Around the replica:

    serving            the interface used by the client-facing services
    node               scheduling of turns, group commit and awaitable requests
    disk_threads       the log's writes and the state's flushes
    admission          limits, merges and routes writes
    cells              sharding: routing, the cross-shard outbox and moves
    ephemeral          hands unstored messages to attached devices
    scans              reads the whole state to find damage

The replica and its components:

    replica            one turn; start here
    writes, reads      clients' requests in flight
    deliveries         message delivery on the leader
    watches            change notifications
    membership         configuration changes
    disk               flushes, compaction, rewrites and disk space
    health             stalls, fencing and automatic leadership transfers
    protocols          forwarding, digest comparison and feature levels

Shared by them:

    core               the replica's interface to its components
    scan_results       the digest mismatches that scans have found
    pacing             spreads fan-outs over iterations of the event loop
    ports              its I/O interfaces
    settings           timeouts and limits
    lease_batches      how many leases and sessions end in one log entry
    connection_limits  each connection's part of a node-wide limit
"""
