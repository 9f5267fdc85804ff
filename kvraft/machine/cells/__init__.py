"""The state machine of a sharded cluster. None of its rows exists until the first cell is added.

Ownership is checked when a command is applied, so a node with a stale shard map cannot cause a wrong write.

    routing         the shard that a command belongs to
    shard_answers   deduplication records that move with their shard
    earlier_keys    determines which idempotency keys may predate sharding
    foreign         rows of other shards that travel with a command
    inbox           applies the effects of `users.core.outbox`: exactly once, and in order
    commands        dispatch of the commands that nodes propose
    directory       the shard map in cell 0, which decides each move
    moves           a cell's steps of a move
    move_digest     the digest that verifies a move's copy
    indexes         the indexes that are rebuilt as a shard's rows arrive or leave
    named_users     the users whose bytes a command brings into the files
    erasure_notices  schedules the removal of other cells' users from the files
    tracker         records the changes to a shard while it is copied
    load            the recent rate of commands of each shard
    restores        the incarnations of the cells that were restored alone
    numbering       advances the counters of a restored shard
    rejoining       the commands by which a restored cell rejoins its cluster
    retried_sends   recognizes the sends that a restored cell has accepted again
    references      compares and repairs the rows that refer to other shards
    reaction_references  those from a log to the users who have reacted in it
    copies          copies of the map, the auth rows and the revocations of cell 0
"""
