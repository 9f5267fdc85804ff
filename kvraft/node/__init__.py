"""The loop: one owner, one inbox, turns.

A request comes in (`node`), its command waits with others (`proposals`), a turn (`replica`) gives
them to the leader as one group (`forwarding` if that is another node), the algorithm says what to
write and to send (`pending_write`, `ports`), and when the entry is applied every caller has its
answer in the same turn. Reads go the same way without the log (`reads`).

`replica` and what it is made of are plain synchronous code without clock, threads or network; the
simulator drives it as the node does. Only `node`, `worker` and `disk` know asyncio and threads.

    serving        what the services of clients may ask of a node
    node           the owner task, group commit, awaitable requests
    replica        a turn from inbox to effects; read this first
    core           what the parts of a replica have in common
    leading        what a leader does with requests, its own clients' and those that followers pass on
    applying       committed entries on their way into the state, a turn's work at a time
    members        what clients ask to change in the cluster, and what a leader does unasked
    membership     who waits for a change of the cluster's members
    proposals      own clients' commands, and how the log tells their fate
    estimate       how much work a command will be
    stages         where the time of a request went
    trail          the way of single entries, for traces
    refusals       what its caller is told of a command that was refused
    reads          own clients' reads
    forwarding     what followers ask their leader
    recovery       the algorithm as it was when the node stopped
    pending_write  several turns' debts to the disk, as one write
    upkeep         flushes, compaction, copies and received states: one at a time
    offers         whether a snapshot that a peer is about to send need come
    erasures       when files are made anew, so that nothing erased is left in them
    space          how much room the disk has, and what follows from it
    expiry         how the leader ends what has outlived its time
    leader_clock   what replicated time is made of
    growth         whether writes are taken, by how full the voters are
    succession     who is to lead, where operators have a wish
    status         where a node is, for an operator
    alarms         what is wrong, and since when
    fence          a node whose state is wrong neither leads nor answers
    divergence     digests of the state, compared always
    peer_refusals  what peers said that cannot be
    deliveries     who receives messages, as the leader remembers it
    watches        what clients are told of changes
    views          moments of the state for calls that read for long
    sharing        what one connection may take of the node
    ports          what a replica needs of the world
    disk, worker   the threads that block
    settings       the numbers of the loop

`levels` defines the feature levels, and `initial_members` the first configuration of a cluster.
"""
