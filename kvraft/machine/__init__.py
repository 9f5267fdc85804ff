"""The data: a deterministic machine that turns committed commands into a state and answers.

    machine.apply(data) -> applied groups      # `machine`: one Raft entry, a CommandBatch
    kv.get(reader, key), kv.scan(...)          # reads of any moment of the state

Every node applies the same entries in the same order and must come to the same rows, byte for
byte, and the same answers: no clock but the leader's stamps, no randomness, no hash order, no
exception that depends on memory or disk. What can fail for a client's reasons is a result; an
exception in `apply` is a bug or a newer format, and stops the node. What is no command in any
format is answered as such, alike everywhere, since no node could ever get past it.

Where things are
    machine         batches of commands, the clock, the revision; read this first
    keys            the order-preserving layout of all rows but those of user data
    kv, records     the commands and reads of the key-value space, and what its rows hold
    space, undo     the key-value space under one command: what it changes, and how that is taken back
    txn, compares   transactions and their comparisons
    leases, lease_commands   what ends by itself, with the keys attached to it
    clients         numbered writes, applied once however often they are sent
    keyed_answers   the same for writes with a key of their caller's
    erased_answers  what is taken out of both when a user was erased
    sweeps          where a walk over many rows goes on
    caller          who asks, and what of others' they may use
    results, answers         what commands answer, and the same as bytes
    send_result     that of a message, which is bytes from the start
    features        the feature level of each change in how a command is applied
    work            what commands cost, in units that all nodes count alike
    new_beginning   a state as that of another cluster, which may lack what callers have seen
    snapshot_check  whether a received state can be this node's
    errors          why a log cannot be applied
    users           user data: devices, sessions, contacts, groups, messages
"""
