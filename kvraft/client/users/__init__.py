"""The user data APIs.

sessions             `client.sessions`: devices, sessions, presence and gateways
session_probe        checks sessions while their lease cannot be renewed
session_watch        watches on sessions
presence_watch       presence subscriptions
settings             `client.settings`: the settings of users and conversations
retention            limits on history, and the lifetime of disappearing messages
prekeys              `client.prekeys`: keys for end-to-end encryption
contacts             `client.contacts`: contacts and block lists
groups               `client.groups`: groups and their members
keep                 the `KEEP` sentinel for partial updates
admin                `client.admin`: export, erasure, suspension, quotas, checks and the audit log
lookup               result types for message lookups
commands             the write path shared by these services

`make protos` generates the types in `*_results`, `conversation_settings`, `quotas` and `policy`.
"""
