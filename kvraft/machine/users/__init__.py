"""Rows and commands for user data: devices, sessions, contacts, groups and message queues.

    commands.apply(space, command) -> the response (`SendResult` for a send), or Failed

A command is a validated RPC request (`user_data.proto`), and its result is the response without a header. It
checks its preconditions before writing, so it either completes or changes nothing.

Each command belongs to one user or group and touches only that owner's rows; cross-owner effects go through
`letters`. Rows are assigned to slots by owner, and slots move between cells in shards.

Modules:

    keys                            row key layout
    space                           tracks the rows that one command writes and touches
    commands, functions             command dispatch and handler registration
    rows                            reads and writes user and queue rows
    recipients                      resolves the recipients of a message
    devices, sessions, presence     commands and reads for devices and their sessions
    contacts, blocks                commands and reads for contact and block lists
    groups, group_commands          commands and reads for groups
    prekeys                         public keys for end-to-end encryption
    letters, lookups                cross-owner effects and reads
    outbox                          effects that wait for another shard
    media, media_rows               commands and rows for the metadata of media files
    media_shares, media_links       permissions on media files, and the links from messages to them
    media_check                     their invariant checks
    sends, bodies, sent             enqueueing, message bodies and deduplication records
    queues, open_queue, queue_rows  reading, modifying and encoding a queue
    sequences                       the first sequence number of a new queue
    collapse_keys                   replacement of messages by collapse key
    acknowledgements, receipts      acknowledgements by devices, and receipts for senders
    dead_letters, purges            dead letters and queue purges
    due, due_index                  queue deadlines and their index
    device_payloads                 a payload for each device
    edits, edit_letters, queued_copies   editing and deleting messages for everyone
    events, membership_events       events that report changes to a conversation
    history_rows, history           the layout of conversation history, and appending to it
    conversations, read_markers     reading history, unread counts and read receipts
    history_insertion               a sender's message that arrives from another shard
    read_receipts                   sharing a read marker with the other participants
    retention                       deletion of history by age and count
    settings                        a user's settings
    push_feed, push_tokens, push_leases   offline devices to notify, their tokens, and workers' leases
    timers                          deadlines of history and of the push feed
    erasure, audit                  user erasure and the audit log
    auth                            RBAC data
    revocations                     revoked JWTs, recorded until they expire
    check, laws                     invariant checks
    queue_check, history_check, push_check   their parts
"""
