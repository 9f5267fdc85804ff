"""The states and their cases. `catalog` imports every module.

keys           large values, many keys, and their watches
leases         many leases and sessions, and their expiry
queues         full queues, dead letters and scheduled messages
groups         one large group, and a user in many
channels       one large channel
accounts       contacts, blocks, prekeys and settings
history        long histories and many conversations
media          many files, and many references to one
feeds          the change feed and the push feed
auth           roles, principals, issuers and the audit log
concurrent     many reads at once
stateless      methods without state that grows, and requests past a limit
users          the commands that these share
"""
