"""User data: devices, sessions, contacts, groups and message queues, as rows and commands.

    commands.apply(space, command) -> the response of the command (of a send: `SendResult`), or Failed

A command is the request of its RPC (`user_data.proto`), checked where it came in; its answer is the response
without a header. Each command belongs to one user or one group and touches the rows of that owner alone; what
it does to others are `letters`. Rows lie in slots by their owner (`keys`), so that one day a part of the
slots can belong to another Raft group.

Where things are
    keys        where each row lies
    space       the rows under one command: what is written and touched
    commands    from a command to the function that does it
    functions   by which a function says what command it does
    rows        users and queues as they are read and written
    recipients  who receives a message, whichever way it goes
    devices, sessions, presence, contacts, blocks   one noun each: its commands and its reads
    groups, group_commands              the same of groups
    prekeys     with which others write to a device end-to-end encrypted
    letters     what a command does to others than its owner
    sends, bodies, sent                 a message on its way into queues, and the memory for duplicates
    queues, open_queue                  a queue as it is read, and while a command changes it
    sequences, collapse_keys            a new queue's first number; the messages a collapse key replaces
    queue_rows                          how it is written
    acknowledgements, receipts          what a device has, and what its senders are told
    dead_letters, purges                what cannot be handled, and what is not wanted
    due, due_index                      what time does to queues, and where to look for it
    erasure, audit                      the end of a user, and what is remembered of it
    auth                                who may do what
    revocations                         revoked JWTs, recorded until they expire
    check, queue_check, laws            looks for rows that break a law

A command looks before it writes: it either fails without having changed a row, or does everything it is for.
"""
