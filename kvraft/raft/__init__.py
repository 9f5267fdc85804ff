"""Raft (Ongaro and Ousterhout, 2014; Ongaro's dissertation) as a deterministic state machine.

It uses no clock, randomness, network, disk or threads. The caller supplies events one at a time and collects
the resulting effects:

    raft.step(event, now_ms)       # updates the state, returns nothing (`events`)
    ready = raft.take_ready()      # all effects since the last call (`ready`)

Stepping many events before collecting batches them: 100 proposals become one log write and one AppendEntries
per follower. There is no tick; step `TimePassed` at `raft.deadline_ms`. Section numbers below refer to the
paper unless noted.

Events, messages and effects must not be modified once they are handed over. The frequent ones are not frozen,
because a frozen dataclass is much slower to create.

Modules:

    raft                            dispatches events to the rules; start here
    types, configuration, messages  the data types and RPCs of figure 2
    events, ready                   inputs, outputs and the required order of effects
    log, progress, roles, state     node state; role data is discarded on a role change
    validation                      validates messages before any rule uses them
    election                        5.2, 5.4.1 and pre-vote (dissertation 9.6)
    replication                     sending and committing entries: 5.3, 5.4.2, dissertation 6.2
    follower                        appending entries on a follower: 5.3
    read_index                      linearizable reads that bypass the log (dissertation 6.4)
    lease                           opt-in reads without a heartbeat round (dissertation 6.4.1)
    thrifty                         selects the followers that a busy leader replicates to first
    snapshotting                    section 7; metadata only
    transfer                        leadership transfer (dissertation 3.10)
    fenced                          a node without a usable state leads only to pass on its log
    membership                      membership changes (dissertation 4, with the 2015 correction)
    settings                        timeouts, windows and sizes

Extensions to the paper:

- The leader replicates in parallel with its own disk write, and counts itself only after that write
  (dissertation 10.2.1).
- Heartbeats are separate messages, acknowledged without waiting for the disk. Their commit index is capped at
  the follower's match index.
- An election survives disks of any latency (`election`), and a leader's timeouts follow it.
- A node applies only entries that are durable locally, so its state is never ahead of its log.
- Rejections carry a hint, so one probe per term finds the matching entry.
- The commit index is sent with the next entries or heartbeat. It is sent immediately to a follower that waits
  for it (`CommitWanted`) or has subscribers (`HeartbeatResponse.follows_commits`).

Not implemented: joint consensus (section 6), which single-voter changes do not need. The state machine
deduplicates client commands (dissertation 6.3).
"""
