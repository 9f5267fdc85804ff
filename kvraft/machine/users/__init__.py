"""Rows and commands for user data: devices, sessions, contacts, groups, messages and their history.

A command is a validated request (`user_data.proto`), and its result is the response without a header. It
checks its preconditions before writing, so it either completes or changes nothing. It writes only the rows of
one user or group, its owner; everything else goes through `core.effects`.

Each layer imports only those below it:

    check, commands, due, erasure   invariant checks, dispatch, deadlines and user erasure
    administration                  audit entries for deletions and logouts
    messages                        sends, edits, acknowledgements and read markers
    groups                          group membership
    media                           media files, and who can read them
    changes                         the change feed
    accounts                        devices, sessions, contacts, blocks, settings and fan-out to users
    push                            push tokens, leases and alerts
    history                         conversation history
    queues                          the message queue of each device
    auth                            RBAC, revocations and the audit log
    core                            keys, shared rows, the command registry and cross-owner effects
"""
