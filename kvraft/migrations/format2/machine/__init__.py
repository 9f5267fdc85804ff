"""The write path of the state machine of kvraft 0.1.0, frozen. Do not change its behaviour.

A log must be replayed with the semantics that acknowledged its entries. The current state machine has work
limits and a different expiry order, so it would reject acknowledged writes or assign other revisions.

    machine                          batches, the clock, the revision
    keys, records                    row layout
    kv, space, txn, compares, undo   keys and transactions
    leases, lease_commands           leases
    clients, answers, results        request deduplication
    users                            user data
"""
