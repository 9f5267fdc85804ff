"""What every feature builds on.

keys, rows, group_rows   the key layout, and the rows of users and groups
channel_rows             the roster and the broadcasts of a channel
space                    what one command reads, writes and costs
registry, row_kinds      declarations of commands, and of rows and their timers
exports                  the lines that a kind of row adds to a user's export
effects, outbox          cross-owner effects, and where those for other cells wait
erasing                  hides the users whose erasure is in progress
owned_keys               the key-value space of each owner
user_incarnations        the owners of a reused ID
pending_effects          effects that their users see before they are applied
placement                which rows this cell serves
policy                   whether the cluster keeps the lifetimes of feature level 2
quotas                   the cluster's quotas for queues and history
rewrites                 deletions that require a rewrite of the files
fingerprints             the users of whom this cell's files may hold bytes
calendar_time            replicated time without the error of wrong clocks
timers                   an index of rows by deadline
invariants               the findings of invariant checks
"""
