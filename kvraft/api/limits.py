"""The limits that callers meet: of users, their devices, contacts, groups and queues, and of single calls.

Everything that keeps or quotes one of them reads it here. Limits of the data are part of what every node
applies alike: nodes with different ones would come to different states.
"""

from __future__ import annotations

DAY_MS = 24 * 60 * 60 * 1_000

NUMBER_MAX = (1 << 53) - 1
"""Of every number that a node makes up: JavaScript holds no greater one exactly."""

USER_ID_BYTES_MAX = 64
DEVICE_ID_BYTES_MAX = 32
GROUP_ID_BYTES_MAX = 64
DEVICES_MAX = 6
"""Devices of a user."""
PREKEYS_MAX = 100
"""One-time prekeys of a device, of each algorithm."""
PREKEY_ALGORITHMS_MAX = 4
"""Of a device."""
PREKEYS_TAKEN_MAX = 5
"""How often a user gets one-time prekeys of a device within an hour."""
CONTACTS_MAX = 10_000
"""Contacts of a user."""
BLOCKED_MAX = 10_000
"""Users whom a user has blocked."""
MEMBERS_MAX = 1_000
"""Members of a group."""
GROUPS_MAX = 1_000
"""Groups of a user."""
QUEUE_MESSAGES_MAX = 10_000
"""Messages of a device's queue."""
QUEUE_BYTES_MAX = 64 << 20
"""Bytes of a device's queue."""
REMEMBERED_MS = DAY_MS
"""How long the id of a sent message is remembered."""
AHEAD_MS_MAX = 366 * DAY_MS
"""How far ahead a message may expire or be due."""
WINDOW_MESSAGES_MAX = 256
WINDOW_BYTES_MAX = 4 << 20
"""What a device may be sent before it acknowledges."""
NACK_DELAY_S_MAX = 3_600
NACK_REASON_BYTES_MAX = 256
LEASE_TTL_MS_MIN = 1_000
LEASE_TTL_MS_MAX = 366 * DAY_MS
LIST_WORK_MAX = 50_000
"""Units of work that the commands of one batch may take: see `kvraft.machine.work`."""
KEY_BYTES_MAX = 480
"""With the prefix of its space it fits into LMDB's 511."""
VALUE_BYTES_MAX = 1 << 20
PAYLOAD_BYTES_MAX = 64 << 10
"""Of a message."""
LIST_ANSWER_BYTES_MAX = 512 << 10
"""Of what is stored that the commands of one batch may answer before the next one; it may answer 3 MiB by
itself, and all of it has to fit a message."""
REQUEST_BYTES_MAX = 4 << 20
"""Bytes of a request."""
CLIENT_MESSAGE_BYTES_MAX = REQUEST_BYTES_MAX + (64 << 10)
"""Of one message that a client sends or is sent. The margin lets a request that is too large be told so."""
TXN_OPERATIONS_MAX = 128
"""Comparisons and operations of a transaction, those of nested ones counted with the rest."""
STREAM_WATCHES_MAX = 1_000
"""Watches of a stream."""
NODE_WATCHES_MAX = 100_000
"""Watched ranges of a node."""
ROLES_MAX = 100
PRINCIPALS_MAX = 1_000
TOKENS_MAX = 4
"""Of a principal: the next one, before the last one ends."""
ISSUERS_MAX = 10
GRANTS_MAX = 100
"""Of a role."""
PRINCIPAL_ROLES_MAX = 20
NAME_BYTES_MAX = 64
"""Of a role or principal."""
TOKEN_DAYS_MAX = 366
BATCH_CALL_MAX = 128
"""Calls of one BatchCall."""
BATCH_OPERATIONS_MAX = 1_000
DELETE_RANGE_LIMIT_MAX = 10_000
"""Also the default."""
BOUND_BYTES_MAX = KEY_BYTES_MAX + 1
"""Of a range's `start` and `end`: the first key after the longest key can be named."""
BATCH_COMMANDS_MAX = 1_000
BATCH_KEYS_MAX = 1_000
IDEMPOTENCY_KEY_BYTES = range(16, 65)
PAGE_SIZE_MAX = 1_000
TXN_DEPTH_MAX = 8
"""Transactions inside each other, the outermost counted. Protobuf reads messages only so deep (100), and
what is proposed must be readable in every message that will carry it."""
