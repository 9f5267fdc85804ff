"""Fixed limits on data and requests.

Data limits are enforced by the state machine, so nodes with different values would diverge.
`make docs` generates docs/reference/limits.md from the section comments and docstrings below.
"""

from __future__ import annotations

DAY_MS = 24 * 60 * 60 * 1_000

# --- Keys and leases ---

KEY_BYTES_MAX = 480
"""Maximum key size. With its internal prefix, a key must fit LMDB's limit of 511 bytes."""
OWNED_KEY_BYTES_MAX = 400
"""Maximum size of a key with an owner, whose internal prefix is longer."""
VALUE_BYTES_MAX = 1 << 20
"""Maximum value size."""
BOUND_BYTES_MAX = KEY_BYTES_MAX + 1
"""Maximum size of a range's `start` or `end`. The extra byte allows a bound just after the longest key."""
DELETE_RANGE_LIMIT_MAX = 10_000
"""Maximum and default number of keys deleted by one DeleteRange."""
TXN_OPERATIONS_MAX = 128
"""Maximum comparisons and operations per transaction, including those of nested transactions."""
TXN_DEPTH_MAX = 8
"""Maximum transaction nesting depth, including the outermost. Keeps messages within protobuf's recursion
limit of 100."""
STREAM_WATCHES_MAX = 1_000
"""Maximum watches per stream."""
NODE_WATCHES_MAX = 100_000
"""Maximum watched ranges per node."""
KEY_TTL_MS_MAX = 3_660 * DAY_MS
"""Maximum TTL of a key."""
LEASE_TTL_MS_MIN = 1_000
"""Minimum lease TTL."""
LEASE_TTL_MS_MAX = 366 * DAY_MS
"""Maximum lease TTL."""
GATEWAY_LEASE_TTL_MS = 15_000
"""How long the sessions of a gateway outlive its last renewal."""

# --- Requests and batches ---

REQUEST_BYTES_MAX = 4 << 20
"""Maximum request size."""
CLIENT_MESSAGE_BYTES_MAX = REQUEST_BYTES_MAX + (64 << 10)
"""Maximum gRPC message size in either direction. The margin lets a slightly oversized request receive a
descriptive error."""
REQUEST_VALUES_MAX = 16_384
"""Maximum fields and list entries of a request, at all levels. See [Lists](#lists) for the exceptions."""
REQUEST_DEPTH_MAX = 32
"""Maximum nesting of the messages in a request."""
MASK_PATHS_MAX = 32
"""Maximum paths of a field mask."""
IDEMPOTENCY_KEY_BYTES = range(16, 65)
"""Allowed size of an idempotency key."""
PAGE_SIZE_MAX = 1_000
"""Maximum entries per page."""
BATCH_OPERATIONS_MAX = 1_000
"""Maximum operations per BatchWrite."""
BATCH_COMMANDS_MAX = 1_000
"""Maximum commands per Pipeline write batch."""
BATCH_KEYS_MAX = 1_000
"""Maximum keys per Pipeline read batch."""
BATCH_CALL_MAX = 128
"""Maximum calls per BatchCall."""
LIST_WORK_MAX = 50_000
"""Work budget of a batch, roughly in rows read or written. Once it is spent, the remaining commands need
another log entry."""
REMOVED_BYTES_MAX = 32 << 20
"""Values that one transaction, batch or range deletion may delete or replace. The end of a lease deletes at
most this much in each revision."""
LIST_ANSWER_BYTES_MAX = 512 << 10
"""Stored data that a batch may return before its remaining commands need another log entry. The last command
executed may add up to 3 MiB."""
NUMBER_MAX = (1 << 53) - 1
"""Maximum value of a server-generated number: JavaScript's largest safe integer."""

# --- Users and groups ---

USER_ID_BYTES_MAX = 64
"""Maximum size of a user ID."""
DEVICE_ID_BYTES_MAX = 64
"""Maximum size of a device ID."""
GROUP_ID_BYTES_MAX = 64
"""Maximum size of a group ID."""
DEVICES_MAX = 6
"""Maximum devices per user."""
CONTACTS_MAX = 10_000
"""Maximum contacts per user."""
BLOCKED_MAX = 10_000
"""Maximum users that one user can block."""
CONVERSATION_SETTINGS_MAX = 10_000
"""Maximum conversations for which one user has changed settings."""
STRANGER_SETTINGS_MAX = 1_000
"""Maximum conversations of one user in which only a stranger has turned on disappearing messages."""
TITLE_BYTES_MAX = 256
"""Maximum size of a group's title."""
MEMBERS_MAX = 1_000
"""Maximum members per group."""
CHANNEL_MEMBERS_MAX = 100_000
"""Maximum members per channel."""
BROADCASTS_MAX = 100
"""Maximum posts, edits and deletions of one channel that have not reached all its members."""
GROUPS_MAX = 1_000
"""Maximum groups per user."""
PREKEYS_MAX = 100
"""Maximum one-time prekeys per device and algorithm."""
PREKEY_ALGORITHMS_MAX = 4
"""Maximum prekey algorithms per device."""
PREKEYS_TAKEN_MAX = 5
"""Maximum times per hour that one user receives one-time prekeys of a given device."""
DIRECTORY_USERS_PER_SECOND = 50
"""Users whose devices an end user can read from device directories per second, on each node."""
DIRECTORY_USERS_BURST = 5_000
"""Users whose devices an end user can read at once, before that rate applies."""
DIRECTORY_EVENT_PEERS_MAX = 100
"""A user's latest conversations whose peers receive a `directory_changed` event."""
DIRECTORY_EVENT_MEMBERS_MAX = 20_000
"""Group members who receive a `directory_changed` event, divided equally among the user's groups."""

# --- Media ---

MEDIA_ID_BYTES_MAX = 64
"""Maximum size of a media ID."""
MEDIA_BYTES_MAX = 64 << 30
"""Highest value of `media_file_bytes_max`, the maximum file size."""
MEDIA_CHUNK_BYTES_MAX = 1 << 20
"""Maximum content in one request of an upload."""
MEDIA_METADATA_BYTES_MAX = 2_048
"""Maximum metadata of a resumable upload. Of a longer `Upload-Metadata`, only the name and type are kept."""
MEDIA_FILES_MAX = 10_000
"""Maximum files and unfinished uploads per user."""
MEDIA_REFERENCES_MAX = 1_000
"""Maximum messages that reference one file. A group message counts once."""

# --- Messages ---

MESSAGE_ID_BYTES_MAX = 36
"""Maximum size of a message ID."""
URI_BYTES_MAX = 2_048
"""Maximum size of the URI of a message's file."""
MIME_TYPE_BYTES_MAX = 128
"""Maximum size of a file's MIME type."""
FILE_NAME_BYTES_MAX = 255
"""Maximum size of a file's name."""
PAYLOAD_BYTES_MAX = 64 << 10
"""Maximum size of a message payload."""
QUEUE_MESSAGES_MAX = 10_000
"""Maximum messages in a device's queue."""
QUEUE_BYTES_MAX = 64 << 20
"""Maximum size of a device's queue."""
BACKLOG_JOBS_DEFAULT = 1_000_000
"""Maximum jobs of one sender in a queue, unless the operator sets another number."""
BACKLOG_JOBS_MIN = 1_000
"""The lowest number that `kvctl quota set --backlog` accepts."""
BACKLOG_JOBS_MAX = 5_000_000
"""The highest such number."""
BACKLOG_BYTES_MAX = 3 << 30
"""Maximum size of the jobs in a queue. One sender can use half of it."""
LEASED_MESSAGES_MAX = 256
"""Maximum messages in one lease."""
MESSAGE_LEASE_MS_DEFAULT = 30_000
"""Default duration of a lease on messages."""
MESSAGE_LEASE_S_MAX = 3_600
"""Maximum duration of a lease on messages, until it is extended."""
ABSENT_AFTER_MS_MAX = 30 * DAY_MS
"""The longest inactivity that `kvctl quota set --absent-after` accepts."""
QUEUE_UNCOUNTED_MESSAGES_MAX = 256
"""Messages that a queue accepts before it counts each sender's share."""
QUEUE_UNCOUNTED_BYTES_MAX = 1 << 20
"""The same limit in bytes."""
SYNCHRONIZE_EVENTS_MAX = 100
"""Conversations for which a queue holds a `synchronize` event. One more event covers all others."""
OUTCOMES_KEPT_MS = 7 * DAY_MS
"""How long a device keeps the record of a message that it did not acknowledge."""
OUTCOMES_MAX = 10_000
"""Maximum records of unacknowledged messages per device. The oldest is deleted."""
BLOCKED_OUTCOMES_MAX = 1_000
"""Records of blocked messages per device, beyond which a blocked direct message adds none."""
REMEMBERED_MS = DAY_MS
"""Deduplication window for message IDs, and minimum retention of idempotency keys."""
AHEAD_MS_MAX = 366 * DAY_MS
"""Maximum time until a message's expiry or scheduled delivery."""
WINDOW_MESSAGES_MAX = 256
"""Maximum receive window: messages delivered to a device but not yet acknowledged."""
WINDOW_BYTES_MAX = 4 << 20
"""Maximum and default size of the receive window."""
NACK_DELAY_S_MAX = 3_600
"""Maximum redelivery delay of a negative acknowledgement."""
NACK_REASON_BYTES_MAX = 256
"""Maximum size of the reason in a negative acknowledgement."""

# --- Device connections ---

FRAME_BYTES_MAX = 1 << 20
"""Maximum size of a frame from a device."""
FRAME_CALLS_MAX = 128
"""Maximum calls in a frame."""
DEVICE_CALLS_MAX = 16
"""Calls of a connection that run at a time. Up to 1 MiB of further ones wait without delaying pings."""
DEVICE_READS_MAX = 2
"""Reads among them that run at a time, because a response can have 3 MiB."""
DEVICE_READERS_MAX = 16
"""SSE streams that keep one device online. Further ones receive messages, and take over when one ends."""
MULTIPLEX_COMMANDS_MAX = 256
"""Maximum commands in a request from a gateway to a node."""
MULTIPLEX_OPENING_MAX = 64
"""Devices that a gateway connects to one cell at a time."""

# --- History and push ---

HISTORY_AGE_MS_DEFAULT = 366 * DAY_MS
"""Default retention of history by age, only below feature level 9."""
HISTORY_AGE_MS_MAX = 36_600 * DAY_MS
"""Maximum retention of history by age."""
HISTORY_MESSAGES_DEFAULT = 100_000
"""Default retention of history by count, only below feature level 9."""
HISTORY_MESSAGES_MAX = 10_000_000
"""Maximum retention of history by count, per conversation."""
HISTORY_QUOTA_BYTES_MIN = 1 << 20
"""Minimum history quota of a user or group."""
READ_RECEIPT_MESSAGES_MAX = 1_000
"""Newest messages of one MarkRead whose senders receive a read receipt."""
IMPORT_MESSAGES_MAX = 100
"""Maximum messages in one ImportHistory."""
IMPORT_BYTES_MAX = 1 << 20
"""Maximum size of one ImportHistory."""
IMPORT_REMEMBERED_MS = 90 * DAY_MS
"""Time after a conversation's last import for which its imported messages are recognized."""
REACTION_BYTES_MAX = 128
"""Maximum size of a reaction."""
REACTION_COUNTS_MAX = 32
"""Values that the reactions to a message count separately."""
CURSOR_AGE_MS_MAX = 30 * DAY_MS
"""Age at which a cursor of Synchronize expires."""
SYNCHRONIZED_ENTRIES_MAX = 100
"""Maximum entries of one conversation that Synchronize returns. With more changes, it resets the timeline."""
PUSH_TOKEN_BYTES_MAX = 4_096
"""Maximum size of a push token."""
PUSH_ENTRIES_MAX = 256
"""Maximum push entries leased or acknowledged per request."""
PUSH_LEASE_S_MAX = 3_600
"""Maximum lease duration and retry delay of a push entry."""

# --- Change feed ---

SUBSCRIPTIONS_MAX = 8
"""Maximum subscriptions per cluster."""
CHANGE_AGE_MS_DEFAULT = 7 * DAY_MS
"""Default age at which a subscription drops unacknowledged events."""
CHANGE_AGE_MS_MAX = 30 * DAY_MS
"""Maximum of that age."""
CHANGE_BYTES_DEFAULT = 1 << 30
"""Default size limit of a subscription's backlog, per cell."""
CHANGE_EVENTS_MAX = 1_000
"""Maximum events leased, or batches acknowledged, per request."""
CHANGE_LEASE_S_MAX = 3_600
"""Maximum lease duration and retry delay of a batch of events."""

# --- Sharding ---

OUTBOX_ENTRIES_MAX = 10_000
"""Entries that may wait between two shards before sends that need the channel are refused."""
OUTBOX_BYTES_MAX = 64 << 20
"""The same limit in bytes."""

# --- Admission control in a gateway process ---

GATEWAY_IN_FLIGHT_MIN = 64
"""Requests allowed in flight, in addition to as many as completed in the last half second."""
GATEWAY_IN_FLIGHT_MAX = 4_096
"""Maximum requests in flight, not counting open streams, long polls and stalled requests."""
GATEWAY_QUEUED_MAX = 8_192
"""Maximum requests in each of the four queues."""
GATEWAY_QUEUE_S_MAX = 2
"""Maximum wait in a queue, unless half of the request's timeout is longer. It is longer than a leader
election, and shorter than most clients' timeouts."""
GATEWAY_RETRY_AFTER_S_MAX = 30
"""Maximum retry delay of a refusal."""
GATEWAY_HOLD_S_MAX = 25
"""Maximum delay of a refusal for a request that was retried too early. Proxies commonly wait 30 s or more."""

# --- Authentication and RBAC ---

ROLES_MAX = 100
"""Maximum roles per cluster."""
GRANTS_MAX = 100
"""Maximum grants per role."""
PRINCIPALS_MAX = 1_000
"""Maximum principals per cluster."""
PRINCIPAL_ROLES_MAX = 20
"""Maximum roles per principal."""
NAME_BYTES_MAX = 64
"""Maximum size of a role or principal name."""
TOKENS_MAX = 4
"""Maximum tokens per principal. Overlapping tokens allow rotation."""
TOKEN_DAYS_MAX = 366
"""Maximum lifetime of a principal's token."""
ISSUERS_MAX = 10
"""Maximum JWT issuers per cluster."""
ISSUER_AUDIENCES_MAX = 32
"""Maximum audiences per issuer."""
REQUIRED_CLAIMS_MAX = 16
"""Maximum required claims per issuer."""
USER_ID_PREFIX_BYTES_MAX = 24
"""Maximum size of an issuer's user ID prefix."""
ISSUER_KEYS_MAX = 1_000
"""Maximum signing keys per issuer."""
KEYS_PER_KID_MAX = 10
"""Maximum signing keys with the same `kid`, and per issuer if its tokens have no `kid`."""
JWKS_BYTES_MAX = 1 << 20
"""Maximum size of one issuer's signing keys, without certificates. 1,000 RSA keys of 4,096 bits fit."""
ISSUERS_BYTES_MAX = 2 << 20
"""Maximum size of all issuers with their keys."""
JWKS_DOWNLOAD_BYTES_MAX = 4 << 20
"""Maximum size of the response from a JWKS URL."""
