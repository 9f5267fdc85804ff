"""The feature level that introduces each change in how an existing command is applied.

An entry is applied at the level of the last configuration before it in the log, which is the same on every
node and in every replay. A command tests `space.level >= features.NAME`; below that level it must write,
return and cost exactly what earlier releases did. Released values never change.

The levels below `SERVED` are replay rules. A node applies old logs and archives by them, but takes no new
work until its cluster is finalized, so no client can observe them. Code outside the state machine, restores
and migrations therefore tests only the levels above `SERVED`.
"""

from __future__ import annotations

LATEST = 9
"""The highest level that this state machine implements."""
SERVED = 8
"""The lowest level at which a node serves clients."""

DURABLE_REVOCATION = 2
"""Token revocations outlive the device or user that they name."""
MONOTONIC_SEQUENCES = 2
"""A queue never reuses the sequence numbers of a deleted queue."""
SENDER_COLLAPSE_KEYS = 2
"""An end user's collapse key replaces only that user's messages."""
BLOCKED_INVITATIONS = 2
"""A user is not added to a group by someone they have blocked."""
MESSENGER_OPTIONS = 2
"""Sends, groups and roles accept the fields for history, sender copies, events and the push feed."""
MEDIA = 2
"""A message with a `kvraft://media/` URI needs access to that file, and grants it to the recipients."""
PUSH_FEED_RETRIES = 3
"""A cell stores the result of a push lease or acknowledgement that has a `shard_key`."""
DIRECT_REVOCATION = 3
"""Revocation records no longer enter the outbox, because every cell sends its own to the others."""
MOVED_BODIES = 3
"""A cell stores a group message once, and a move carries it along instead of copying it into each entry."""
MOVES_WITHOUT_REWRITE = 3
"""The destination of a move rewrites its files only if the copy may hold data of an erased user."""
CAUSAL_REVISIONS = 3
"""A command's revision exceeds those of the cells that it read. A send with copies reads its sender's."""
URGENT_DELIVERY = 3
"""An outbox entry that a client waits for is pending or applied early while its channel is paused."""
INCARNATIONS = 3
"""An effect for an erased user does not reach the next owner of the ID."""
UNNUMBERED_ENTRIES = 3
"""A late history entry does not renumber those after it."""
DROP_COUNTS = 3
"""A queue counts the messages that skip it, and a group send reports its members in other cells."""
CROSS_CELL_MEDIA = 3
"""A file grant excludes blockers in other cells, and a file briefly outlives its last grant."""
GATEWAY_LEASES = 3
"""Each cell holds leases for gateways, and the sessions of any lease end in small steps."""
UNREAD_COUNTS = 3
"""Direct conversations store their unread counts and each user's sum, and groups `Thread.messages_from`."""
BATCHED_PROPOSALS = 3
"""The nodes of all cells serve `ProposeAll`, and a send with foreign rows need not be in a list."""
REMOVAL_REVOKES = 3
"""Removing a device or erasing a user revokes the tokens that name it."""
MESSAGE_LIFETIME = 3
"""Deletion, expiry and retention reach every copy of a message, and later edits skip those who left."""
QUOTAS = 3
"""Queues and history have `Quotas`, and a device that misses an entry receives a `synchronize` event."""
CONVERSATION_CONTROLS = 3
"""Moderation, suspension, admins-only groups, muting, clearing and disappearing messages."""
PUSH_OWNERSHIP = 3
"""A push token belongs to one device, and alerts honor read markers and muting."""
RECEIPTS_ACROSS_GAPS = 3
"""A read receipt also reaches the senders from before entries that the reader has missed."""
CHANGE_FEED = 3
"""Changes are recorded for the subscriptions of the back end."""
SYNCHRONIZATION = 3
"""Each user has a journal of changed conversations."""
PACKED_HISTORY = 3
"""Older history entries are packed into blocks."""
TARGETED_REWRITES = 3
"""An erasure makes only the cells that held the user's data rewrite their files."""
CELL_RESTORE = 3
"""A cell can be restored or recovered alone: its channels resume under a new incarnation."""
REGIONS = 3
"""Cells and shard ranges have region labels."""
LARGE_KEY_SETS = 3
"""An issuer may have more than 10 keys, keys with the same `kid`, and several audiences."""
LIFETIME_POLICY = 4
"""A cluster records its `LifetimePolicy`."""
FORWARDED_FILE_DELETION = 4
"""The URI of a forward can delete the file itself."""
SCANLESS_DEADLINES = 4
"""Every new deadline of a queue has a row in the index of slots."""
EPHEMERAL_RECEIPTS = 4
"""A device can choose that its read receipts are not queued."""
MERGED_SENDER_EFFECTS = 4
"""A sender's copy and history entry travel to another cell as one outbox entry."""
RESTORED_COPIES = 4
"""After a cell is restored, deletions reach every copy, logouts stay in effect and timelines reload."""
QUEUED_DELETION = 4
"""A message without history can be deleted while a copy is queued in the cell of its destination."""
FORMER_MEMBER_NOTICE = 4
"""The deletion of a group reaches the views of its former members at once."""
CALENDAR_TIME = 4
"""A batch can correct the time by which tokens, logouts, suspensions and moves are judged."""
ISSUER_USERS = 4
"""An issuer can have its own users, and one that would share them by accident is refused."""
OUTCOME_LOGS = 4
"""Each device has a log of the messages that it did not acknowledge."""
REACTIONS = 4
"""Messages have reactions, which an erasure removes and a subscription can select."""
GROUP_NOTICES = 4
"""Connected devices learn at once of a change to a group that has no membership events."""
LOGIN_TIME = 4
"""A revocation can cover the tokens that are refreshed from an earlier login, and is then kept longer."""
DEVICE_DIRECTORY = 4
"""Conversations have versioned device directories, and devices learn of changed keys and low prekeys."""
LONG_DEVICE_IDS = 4
"""A device ID may exceed 32 bytes."""
RESUMABLE_UPLOADS = 4
"""An upload can be continued, a file can be empty, and a message can carry the name of its file."""
DEVICE_ACTIVITY = 4
"""Devices record when they were last seen, and can be fenced, replaced and unreachable while connected."""
DROPPED_PUSH_ENTRIES = 4
"""A push entry can be dropped, by its worker or because its token takes only alerts."""
MESSAGE_ROLES = 4
"""A message can be a reply, silent or a system message, and no two of a conversation share a revision."""
WIDENED_BLOCKS = 4
"""A block records when it came to cover groups, so its user learns of the deletion of earlier messages."""
SKEWED_EDITS = 4
"""A block does not hide an earlier edit from a cell whose clock is ahead."""
RETURNING_ISSUERS = 5
"""An issuer may return beside those with which it has shared users, and `kvraft-dev` never conflicts."""
HISTORY_IDS = 5
"""A new cluster records a random ID, so that one with the same name and members has another log archive."""
ORIGINAL_ERASURE_TIME = 5
"""An erasure that a rejoin repeats keeps its time, so it never covers a later owner of the ID."""
LEAD_IN_HISTORY = 5
"""A cell that is ahead also postpones the deadlines of a sender's own copy and of an edit from another
cell."""
LATE_EVICTION = 5
"""Synchronize reports the entries that a pending effect evicts when it is finally applied."""
UPLOAD_METADATA = 5
"""A resumable upload keeps its `metadata`."""
REQUIRED_CLAIMS = 5
"""An issuer can require claim values, and an update without any keeps them."""
REACTION_EVICTION = 5
"""A cluster can choose that a group's oldest reactions make room for new ones."""
FORMER_MEMBER_REACTIONS = 5
"""A former member can remove their reactions."""
CANCELED_BY_BLOCK = 5
"""A user is not told of the deletion of a scheduled message that their block has canceled."""
LATE_ATTEMPTS = 5
"""A routed send that arrives again after its sender's ID got a new owner is still a duplicate."""
ABSENT_DEVICES = 6
"""Queue entries record whether history can replace them, and a cluster can omit those for absent devices."""
LEASE_READS = 6
"""A node with `lease_reads` stores the duration of its promises in its log (`kvraft.raft.lease`)."""
PUSH_PER_CONVERSATION = 6
"""A push worker can have each conversation announced, and muted ones omitted from the badge."""
RECENT_MESSAGES = 6
"""A member's view lists the newest messages of a group in another cell, so read markers need no other
rows."""
JOURNAL_WATCHES = 6
"""A connected device can ask for an event when its conversations change without a delivery."""
LABELS_AFTER_COMMIT = 6
"""A committed move does not block a change of region labels."""
RECEIPT_MARKERS = 7
"""A device can choose that delivery receipts and its user's `read` events are not queued."""
ADVANCING_CURSORS = 7
"""A cursor of Synchronize can have an older position for the reactions in groups."""
REMOVED_DEVICES = 7
"""Removals and the login times of devices are recorded, so a removed or stolen device can be kept out."""
DELETION_RECORDS = 8
"""A direct message without a deduplication record counts as deleted before its sender's history shows it."""
COMPARED_IMPORTS = 8
"""An import compares known messages and groups with the stored ones, and can update them and avoid eviction.
A deleted message no longer ends it."""
COUNTED_FAILURES = 8
"""A negative acknowledgement can count against a message that is not the first in its queue."""
MEDIA_DEFAULT_TTL = 8
"""An upload can choose that the default TTL of a message without history ends its access to the file."""
PARTIAL_UPDATES = 9
"""An update of a contact or a group without a mask changes only the fields that are set."""
LASTING_HISTORY = 9
"""History has no default retention, and its quotas refuse writes, unless the operator chooses otherwise."""
SAFE_IMPORTS = 9
"""An import undoes no user's change, evicts only on request, and reports a read time that it cannot place."""
ISSUER_DEFAULTS = 9
"""A new issuer never shares users by accident, and has a rate limit, which an update without one keeps."""
REVOKED_LOGINS = 9
"""A device's logout or removal revokes its login, and an end user cannot register a removed device again."""
MISSED_MESSAGES = 9
"""A device gets a `synchronize` event, with a count, also for a missed message that history lacks."""
ALL_FAILURES = 9
"""Every negative acknowledgement counts against its message, without `Nack.always_count`."""
KEPT_DEAD_LETTERS = 9
"""Dead letters count toward the limits of their queue, and a new one never displaces another."""
PRIVATE_COLLAPSE_KEYS = 9
"""A service's collapse key replaces only a message of the same sender."""
FINISHED_ERASURES = 9
"""A deletion or a move records which erasures it concerns, so that it does not reopen the others."""
HELD_IDS = 9
"""In a sharded cluster, an erased ID is held back until no clock can confuse its owners."""
REPLACEMENT_KEEPS_MESSAGES = 9
"""A login does not replace a recently used device that holds a message which history cannot supply."""
OWNED_KEYS = 9
"""A key can have an owner."""
EXPIRING_KEYS = 9
"""A key can have a deadline of its own."""
CONTACT_UPLOADS = 9
"""An update that leaves a contact unchanged writes nothing, and devices learn of changes to the account."""
DROPPED_MESSAGES = 9
"""When a block ends, the sender learns which messages it has dropped."""
DEPARTURE_TITLES = 9
"""The event of a member's departure has the group's title."""
DEPARTURES_IN_FLIGHT = 9
"""A user whose departure from a group has not reached them yet keeps seeing the earlier edits."""
PENDING_READS = 9
"""An unread count omits a pending message that is gone, and one that was read before a restore."""
BUDGETS = 9
"""Work counts the bytes that a command removes or replaces, and large deletions take several commands."""
JOB_QUEUES = 9
"""Workers can lease messages, and a service's jobs have their own limit."""
AUDITED_DELETIONS = 9
"""The audit log records deletions of data, logouts and revocations of leases."""
BOUNDED_PURGES = 9
"""A purge can spare the messages that arrived after its caller read the queue."""
CONDITIONAL_UPDATES = 9
"""An update of a principal or subscription can require that it has not changed since it was read."""
CHANNELS = 9
"""A group can be a channel."""
