"""The replicated state machine, which turns committed commands into rows and results.

    machine.apply(data) -> applied groups      # `machine`: one Raft entry, a CommandBatch
    kv.get(reader, key), kv.scan(...)          # reads from the state or a read snapshot

Every node must produce byte-identical rows and results. The code therefore uses only the leader's timestamps,
and must not depend on randomness, hash order, or memory and disk errors. Client errors are results. An
exception in `apply` means a bug or a newer format, and stops the node. A command that is malformed in every
format gets the same error result on all nodes, so it cannot block the log.

Modules:

    machine                 command batches, replicated time and the revision; start here
    keys                    order-preserving key layout of all rows except user data
    kv, records             key-value commands, reads and row encoding
    space, undo             one command's key-value changes and their rollback
    txn, compares           transactions and their comparisons
    leases, lease_commands  leases and their attached keys
    expiry                  the leader's command that ends whatever is due
    clients                 deduplication by request ID
    keyed_answers           deduplication by idempotency key
    erased_answers          removes an erased user's data from stored results
    sweeps                  cursors of incremental scans
    caller                  caller identity and ownership checks
    results, answers        command results and their encoding
    send_result             the pre-encoded result of a send
    plain                   the typed forms of the most frequent commands
    fields                  protobuf field numbers
    features                the feature level of each behavior change
    work                    deterministic cost accounting
    restored_state          prepares the state of a restored or recovered cluster
    snapshot_check          validates a received snapshot
    errors                  errors that prevent applying the log
    shards                  which shards this cell serves, and the shard of each row
    gaps                    lets scans skip the index entries of shards in transit
    cells                   sharding: routing, the inbox of cross-shard effects and moves
    users                   devices, sessions, contacts, groups and messages
"""
