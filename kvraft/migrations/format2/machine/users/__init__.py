"""The user data commands of kvraft 0.1.0, frozen.

commands, space, keys, rows                         dispatch and row layout
devices, sessions, contacts, blocks, groups         users and groups
sends, sent, fanout, bodies, receipts               sending and deduplication
queues, open_queue, due                             queues, expiry and scheduling
acknowledgements, dead_letters, purges              message removal
erasure, audit                                      erasure and the audit log
"""
