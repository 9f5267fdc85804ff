"""The node's main loop: a callback of the event loop that processes its inbox in steps, called turns.

A request arrives (`node`) and its command is batched with others (`proposals`). A turn (`replica`) submits
the batch to the leader (`forwarding`, on a follower). Raft determines the writes and messages
(`pending_write`, `ports`), and callers get their responses in the turn that applies the entry. Reads take the
same path but bypass the log (`reads`).

`replica` and its components are synchronous and use no clock, threads or network, so the simulator can drive
them as the node does. `node` supplies the clocks and the event loop, and `worker` the threads.

Modules:

    serving          the interface used by the client-facing services
    node             scheduling of turns, group commit and awaitable requests
    submissions      charges, merges and proposes the writes of all routes
    fairness         makes one end user's expensive writes wait their turn
    dispatch         signs, routes and times a proposed command
    replica          one turn, from inbox to effects; start here
    core             state shared by the replica's components
    leading          the leader's handling of local and forwarded requests
    applying         applies committed entries, with bounded work per turn
    turn_timer       bounds that work by time, for uncached reads
    members          requested and automatic membership changes
    membership       callers waiting for a membership change
    initial_members  the bootstrap configuration
    levels           feature levels
    proposals        local commands and their outcomes
    estimate         command cost estimates
    stages           latency breakdown of a request
    trail            progress of individual entries, for tracing
    refusals         errors for rejected commands
    reads            local read requests
    read_turns       limits the time that reads take from each iteration of the event loop
    forwarding       requests from followers to the leader
    recovery         restores the Raft state at start-up
    pending_write    merges the log writes of several turns
    upkeep           serializes flushes, compaction, state copies and snapshot installation
    offers           decides whether to accept an offered snapshot
    erasures         schedules the file rewrites that remove erased data
    space            disk usage and its thresholds
    jobs             the disk space and the rows that background jobs hold
    expiry           expiry driven by the leader
    leader_clock     the source of replicated time
    growth           admission of writes by the voters' free space
    health           whether the node makes progress
    succession       leadership transfers to a preferred or a faster voter
    status           node status reports
    alarms           active alarms and their start times
    fence            stops a diverged node from leading or serving
    divergence       continuous comparison of state digests
    peer_refusals    protocol violations by peers
    deliveries       message delivery on the leader
    ephemeral        hands unstored messages to attached devices
    cells            sharding: routing, the cross-shard outbox and moves
    watches          change notifications
    views            read snapshots for long-running calls
    connection_limits  each connection's part of a node-wide limit
    ports            the replica's I/O interfaces
    disk, worker     threads for blocking I/O
    settings         timeouts and limits
"""
