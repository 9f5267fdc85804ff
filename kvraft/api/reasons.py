"""Error reasons, shared by the server, the client library, kvctl and docs/reference/errors.md.

A reason is sent by name in `google.rpc.ErrorInfo` and stored by number in responses kept for deduplication.
Names and numbers are never reused.
"""

from __future__ import annotations

from kvraft.api import limits
from kvraft.api.reason_rows import Action, Applied, ReasonRow, Row
from kvraft.api.reason_rows import row as _row

__all__ = ["DOMAIN", "LAST_TAG", "UNREAD", "Action", "Applied", "Reason", "Row", "stored_reason"]

DOMAIN = "kvraft"
"""The domain of `google.rpc.ErrorInfo`."""
UNREAD = "unread"
"""`ErrorInfo` metadata key, set when a stream was rejected before any of its requests was processed."""
LAST_TAG = "last_tag"
"""`ErrorInfo` metadata key: the tag of the last request that a Pipeline started before it failed, or 0."""


class Reason(ReasonRow):
    """Why a call failed."""

    # --- any call -------------------------------------------------------------------------------

    INVALID_ARGUMENT = _row("INVALID_ARGUMENT", "a request field is invalid or exceeds a limit", number=90)
    NO_LEADER = _row(
        "UNAVAILABLE",
        "no leader was found in time, so nothing was proposed",
        "retry, and if the error persists check for quorum loss with `kvctl status`",
        action="repeat elsewhere",
        retry_after_ms=200,
    )
    NOT_LEADER = _row(
        "FAILED_PRECONDITION",
        "only the leader serves this request",
        "send it to the leader named in the error",
        action="repeat elsewhere",
    )
    NOT_APPLIED = _row(
        "UNAVAILABLE",
        "the leader changed before the write was committed",
        "retry",
        action="repeat",
        retry_after_ms=50,
    )
    OUTCOME_UNKNOWN = _row(
        "UNAVAILABLE",
        "the write was proposed, but its outcome is unknown",
        "read before you write again",
        applied="unknown",
        action="repeat",
    )
    SHUTTING_DOWN = _row(
        "UNAVAILABLE",
        "this node is stopping",
        "retry on another node",
        action="repeat elsewhere",
        retry_after_ms=50,
    )
    DIVERGED = _row(
        "UNAVAILABLE",
        "this node's state is damaged or has diverged, so it rejects requests until it is reseeded",
        "retry on another node; `kvctl status` shows which node to reseed",
        action="repeat elsewhere",
        retry_after_ms=50,
    )
    OVERLOADED = _row(
        "RESOURCE_EXHAUSTED",
        "too many requests are queued",
        "reduce the load or retry later",
        retry_after_ms=200,
    )
    NO_SPACE = _row(
        "RESOURCE_EXHAUSTED",
        "a node is nearly full, so writes that grow the state are refused",
        "free disk space or delete keys or messages (see `kvctl alarm list`); reads, deletes and "
        "acknowledgements still work, and writes resume automatically",
        retry_after_ms=1_000,
    )
    DEADLINE_EXCEEDED = _row(
        "DEADLINE_EXCEEDED",
        "the call timed out, and no node reported a more specific reason",
        action="repeat elsewhere",
    )
    REVISION_NOT_REACHED = _row(
        "DEADLINE_EXCEEDED",
        "this node did not reach `min_revision` in time",
        "increase the timeout, try another node or use a linearizable read",
        action="repeat elsewhere",
    )
    SLOW_READER = _row(
        "UNAVAILABLE",
        "the client did not read the next page in time, and an idle stream holds disk space",
        "resume after the last key and read pages promptly",
        action="repeat",
    )
    UNIMPLEMENTED = _row(
        "UNIMPLEMENTED",
        "this port has no such method",
        "upgrade the cluster, or use a node's client address: this may be a peer port or another program",
        action="repeat elsewhere",
    )
    INTERNAL = _row(
        "INTERNAL",
        "internal error (a bug or disk failure), see the node's log",
        "read before you write again",
        applied="unknown",
    )

    FEATURE_LEVEL = _row(
        "FAILED_PRECONDITION",
        "the request needs a higher feature level than the cluster has",
        "upgrade every node, then run `kvctl upgrade finalize`",
    )

    # --- members of the cluster -----------------------------------------------------------------

    NODE_NOT_FOUND = _row(
        "NOT_FOUND", "the cluster has no member with this id", "`kvctl member list` shows its members"
    )
    NODE_ADDRESS_TAKEN = _row(
        "ALREADY_EXISTS", "another member has this address", "remove that member first, or use another port"
    )
    MEMBERS_CHANGING = _row(
        "UNAVAILABLE",
        "another membership change is in progress",
        "retry",
        action="repeat",
        retry_after_ms=200,
    )
    NODE_BEHIND = _row(
        "FAILED_PRECONDITION",
        "the member is unreachable or too far behind the leader",
        "check that it is running, and try again once it has caught up",
    )
    NODE_RUNS = _row(
        "FAILED_PRECONDITION", "the member is still running", "stop it, and move its data directory aside"
    )
    MAJORITY_AT_RISK = _row(
        "FAILED_PRECONDITION",
        "the change would cause quorum loss: too few of the resulting voters are up and caught up",
        "first start or remove the members that are down",
    )

    MEMBER_TOO_OLD = _row(
        "FAILED_PRECONDITION",
        "a member does not support the feature level or has not reported its version",
        "upgrade or remove the member; `kvctl upgrade status` lists the versions",
    )

    # --- numbered writes ------------------------------------------------------------------------

    UNKNOWN_CLIENT = _row(
        "FAILED_PRECONDITION",
        "client {subject} is not registered, or its registration expired",
        "register again; an earlier attempt with the same request ID may have been applied",
        action="register again",
        number=1,
    )
    STALE_SEQUENCE = _row(
        "FAILED_PRECONDITION",
        "sequence number {subject} is below `first_unacknowledged`, so its response was discarded",
        "use higher sequence numbers; an earlier attempt with this one may have been applied",
        number=2,
    )
    TOO_MANY_UNACKNOWLEDGED = _row(
        "RESOURCE_EXHAUSTED",
        "client {subject} has too many unacknowledged responses",
        "advance `first_unacknowledged` to the lowest sequence number still in flight",
        number=3,
    )
    REQUEST_ID_REUSED = _row(
        "INVALID_ARGUMENT",
        "sequence number {subject} was used for another request",
        "use a new sequence number for each write",
        number=8,
    )
    IDEMPOTENCY_KEY_REUSED = _row(
        "INVALID_ARGUMENT",
        "the idempotency key was used for another request",
        "use a new key for each write",
        number=67,
    )
    ANSWER_TOO_LARGE = _row(
        "RESOURCE_EXHAUSTED",
        "the write was applied, but its response is too large to send or store",
        "read the written data, and request less data per call",
        applied="unknown",
        action="repeat",
        number=7,
    )

    ANSWER_ERASED = _row(
        "FAILED_PRECONDITION",
        "the request was already processed, but an erasure or a shard move removed its stored response",
        "read the data to determine the outcome",
        applied="unknown",
        number=68,
    )

    # --- keys, transactions, watches, leases ----------------------------------------------------

    RANGE_TOO_LARGE = _row(
        "RESOURCE_EXHAUSTED",
        "the transaction or batch compares, removes or reads too much data",
        "use smaller ranges, or fewer operations",
        number=6,
    )
    TOO_MUCH_WORK = _row(
        "RESOURCE_EXHAUSTED",
        f"earlier commands reached the batch limit of {limits.LIST_WORK_MAX:,} work units or "
        f"{limits.LIST_ANSWER_BYTES_MAX >> 10} KiB of responses",
        "retry the command in a separate batch",
        action="repeat",
        number=9,
    )
    CANCELED = _row("CANCELLED", "the client canceled the watch")
    COMPACTED = _row(
        "OUT_OF_RANGE",
        "the requested revision is older than the retained history",
        "read the range again and watch from the response's revision + 1, or try another node",
        action="repeat elsewhere",
    )
    SLOW_CONSUMER = _row(
        "ABORTED",
        "the stream was closed because the client read it too slowly",
        "resume from the last item received and read faster",
        action="repeat",
    )
    TOO_MANY_WATCHES = _row(
        "RESOURCE_EXHAUSTED",
        f"limit of {limits.STREAM_WATCHES_MAX:,} watches per stream "
        f"or {limits.NODE_WATCHES_MAX:,} ranges per node reached",
        "open another stream or use another node",
    )
    LEASE_NOT_FOUND = _row(
        "NOT_FOUND", "lease {subject} does not exist or has expired", "grant a new lease", number=4
    )
    LEASE_EXISTS = _row("ALREADY_EXISTS", "lease {subject} already exists", "choose another ID", number=5)
    KEY_NOT_FOUND = _row(
        "NOT_FOUND", "the key does not exist, so it has no expiry to keep", "create it with a TTL", number=10
    )
    KEY_HAS_LEASE = _row(
        "FAILED_PRECONDITION",
        "the key expires with lease {subject}",
        "renew the lease, or write the key with a TTL",
        number=11,
    )
    NOT_A_COUNTER = _row(
        "FAILED_PRECONDITION",
        "the key's value is not a signed 64-bit number in decimal",
        "use another key, or delete this one",
        number=12,
    )
    COUNTER_OVERFLOW = _row(
        "FAILED_PRECONDITION", "the sum does not fit a signed 64-bit number", "reset the counter", number=13
    )

    # --- users, devices, sessions ---------------------------------------------------------------

    USER_NOT_FOUND = _row("NOT_FOUND", "there is no such user", "register a device for them first", number=20)
    DEVICE_NOT_FOUND = _row(
        "NOT_FOUND", "the user has no such device", "check the ID, or register it", number=21
    )
    TOO_MANY_DEVICES = _row(
        "RESOURCE_EXHAUSTED",
        f"limit of {limits.DEVICES_MAX} devices per user reached",
        "remove a device first",
        number=22,
    )
    LAST_DEVICE = _row(
        "FAILED_PRECONDITION",
        "the user's last device cannot be removed",
        "erase the user instead, or add another device",
        number=23,
    )
    LEASE_EXPIRED = _row(
        "FAILED_PRECONDITION",
        "the session's lease does not exist or has expired",
        "grant a new lease",
        number=24,
    )
    SESSION_OPEN = _row(
        "ALREADY_EXISTS", "the device already has a session", "take it over, or close it first", number=25
    )
    SESSION_NOT_FOUND = _row("NOT_FOUND", "the device has no session: it is not connected, or not registered")
    SESSION_SUPERSEDED = _row(
        "ABORTED",
        "the epoch is missing, or its session has ended or was taken over",
        "continue in the device's current session, if it has one; a new session would displace it",
        number=26,
    )
    SESSION_CLOSED = _row("ABORTED", "the session was closed")
    SESSION_EXPIRED = _row("ABORTED", "the session's lease expired or was revoked", "open a new session")
    SESSION_REVOKED = _row("UNAUTHENTICATED", "the user was logged out", "sign in again")
    USER_SUSPENDED = _row(
        "PERMISSION_DENIED", "the user is suspended", "wait until the suspension ends", number=29
    )
    ERASURE_IN_PROGRESS = _row(
        "UNAVAILABLE",
        "the previous owner of the user ID, or the backlog of the removed device, is still being erased",
        "retry",
        action="repeat",
        number=112,
        retry_after_ms=1_000,
    )

    # --- prekeys --------------------------------------------------------------------------------

    IDENTITY_KEY_MISSING = _row(
        "FAILED_PRECONDITION", "the device has no identity key yet", "upload it first", number=27
    )
    TOO_MANY_PREKEYS = _row(
        "RESOURCE_EXHAUSTED",
        f"the device would have more than {limits.PREKEYS_MAX} one-time prekeys per algorithm, or more than "
        f"{limits.PREKEY_ALGORITHMS_MAX} algorithms",
        "upload fewer; `CountPrekeys` returns the current counts",
        number=28,
    )

    # --- contacts -------------------------------------------------------------------------------

    CONTACT_NOT_FOUND = _row("NOT_FOUND", "the user has no such contact", number=30)
    ETAG_MISMATCH = _row(
        "ABORTED",
        "the resource has changed since its etag was read",
        "read it again and retry with the new etag",
        number=31,
    )
    TOO_MANY_CONTACTS = _row(
        "RESOURCE_EXHAUSTED",
        f"the user would have more than {limits.CONTACTS_MAX:,} contacts",
        "delete some first",
        number=32,
    )
    TOO_MANY_BLOCKED = _row(
        "RESOURCE_EXHAUSTED",
        f"the user would have blocked more than {limits.BLOCKED_MAX:,} others",
        "unblock some first",
        number=33,
    )
    TOO_MANY_SETTINGS = _row(
        "RESOURCE_EXHAUSTED",
        f"the user would have settings for more than {limits.CONVERSATION_SETTINGS_MAX:,} conversations",
        "unmute some first",
        number=70,
    )
    TOO_MANY_REACTIONS = _row(
        "RESOURCE_EXHAUSTED",
        "the group's reactions would exceed an eighth of `group_history_bytes`",
        "remove some first, raise the quota, or enable `evict_reactions`",
        number=110,
    )
    HISTORY_FULL = _row(
        "RESOURCE_EXHAUSTED",
        "the history of the sender, the recipient or the group has reached its quota",
        "clear a conversation, shorten the retention, or raise the quota with `kvctl quota set`",
        number=111,
    )
    RESYNC_REQUIRED = _row(
        "OUT_OF_RANGE",
        "deletions since that revision are no longer retained",
        "list everything again and resume from the new revision",
    )

    # --- groups ---------------------------------------------------------------------------------

    GROUP_NOT_FOUND = _row("NOT_FOUND", "there is no such group", number=40)
    GROUP_EXISTS = _row(
        "ALREADY_EXISTS", "a group with this ID already exists", "choose another ID", number=41
    )
    GROUP_FULL = _row(
        "RESOURCE_EXHAUSTED",
        f"a group can have {limits.MEMBERS_MAX:,} members, and a channel {limits.CHANNEL_MEMBERS_MAX:,}",
        number=42,
    )
    CHANNEL_UNSUPPORTED = _row("FAILED_PRECONDITION", "a channel does not support this", number=200)
    CHANNEL_BUSY = _row(
        "RESOURCE_EXHAUSTED",
        f"the channel is still delivering {limits.BROADCASTS_MAX} posts, or its own deletion",
        "retry",
        number=201,
        retry_after_ms=1_000,
    )
    NOT_ADMIN = _row("PERMISSION_DENIED", "the actor's role in the group does not allow it", number=43)
    NOT_MEMBER = _row("PERMISSION_DENIED", "the actor or sender is not a member of the group", number=44)
    LAST_OWNER = _row(
        "FAILED_PRECONDITION",
        "the group would be left without an owner",
        "make another member an owner first",
        number=45,
    )
    MEMBER_NOT_FOUND = _row("NOT_FOUND", "the user is not a member of the group", number=46)
    TOO_MANY_GROUPS = _row(
        "RESOURCE_EXHAUSTED", f"a user would be in more than {limits.GROUPS_MAX:,} groups", number=47
    )

    # --- media ----------------------------------------------------------------------------------

    MEDIA_NOT_FOUND = _row("NOT_FOUND", "the file does not exist or is not shared with this user", number=150)
    MEDIA_ID_REUSED = _row("ALREADY_EXISTS", "another file has this media ID", "use a new ID", number=151)
    MEDIA_QUOTA_EXCEEDED = _row(
        "RESOURCE_EXHAUSTED",
        f"the user's files would exceed the media quota or the limit of {limits.MEDIA_FILES_MAX:,} files",
        "delete some first; `ListMedia` returns the usage and quota",
        number=152,
    )
    MEDIA_UPLOAD_ABORTED = _row(
        "ABORTED", "the upload stalled, was deleted or was replaced by a retry", "upload again", number=153
    )
    MEDIA_REF_MISMATCH = _row("INVALID_ARGUMENT", "`message.media` has a wrong size or SHA-256", number=154)
    TOO_MANY_MEDIA_REFERENCES = _row(
        "RESOURCE_EXHAUSTED", "too many messages reference the file", "upload a copy", number=155
    )
    MEDIA_TOO_LARGE = _row("INVALID_ARGUMENT", "the file exceeds the node's `media_file_bytes_max`")
    MEDIA_SIZE_MISMATCH = _row("INVALID_ARGUMENT", "the content is shorter or longer than declared")
    MEDIA_CHECKSUM_MISMATCH = _row("INVALID_ARGUMENT", "the content does not match the declared SHA-256")
    MEDIA_LOST = _row(
        "FAILED_PRECONDITION", "the content is missing or damaged", "restore the media store, or upload again"
    )
    MEDIA_STORE_UNAVAILABLE = _row(
        "UNAVAILABLE",
        "the media store cannot be reached or has refused a request",
        "retry, and if the error persists see the node's log",
        action="repeat elsewhere",
        retry_after_ms=1_000,
    )
    MEDIA_STORE_MISCONFIGURED = _row(
        "FAILED_PRECONDITION", "the node lacks the cluster's media store", "see docs/operating/media-store.md"
    )

    # --- auth -----------------------------------------------------------------------------------

    CREDENTIALS_MISSING = _row(
        "UNAUTHENTICATED",
        "the request has no credentials",
        "send a token (`authorization: Bearer ...`) or use a principal's client certificate",
    )
    CREDENTIALS_INVALID = _row(
        "UNAUTHENTICATED", "the token is invalid, expired or revoked", "obtain a new token"
    )
    JWKS_UNAVAILABLE = _row(
        "UNAVAILABLE",
        "the token's signing key is unknown, and the download of its issuer's keys is slow or has failed",
        "retry with the same token",
        action="repeat",
        retry_after_ms=1_000,
    )
    AUTH_DISABLED = _row(
        "UNAVAILABLE",
        "auth is not enabled, which `require_auth` demands, by default beyond loopback",
        "run `kvctl auth enable` through a node's admin socket; or, to serve anonymous callers, set "
        "`require_auth = false` on the nodes and gateways",
        action="repeat elsewhere",
        retry_after_ms=1_000,
    )
    FORBIDDEN = _row(
        "PERMISSION_DENIED",
        "the caller lacks the required permission",
        "check its roles with `kvctl auth whoami`",
        number=83,
    )
    HOOK_REFUSED = _row("PERMISSION_DENIED", "the application does not allow this request")
    HOOK_UNAVAILABLE = _row(
        "UNAVAILABLE",
        "the gateway's authorization hook returned no decision",
        "retry",
        action="repeat",
        retry_after_ms=1_000,
    )
    RIGHTS_CHANGED = _row(
        "UNAVAILABLE",
        "the caller's permissions have changed since the stream was opened",
        "reopen the stream and check the outcome of in-flight writes",
        applied="unknown",
        action="repeat",
        retry_after_ms=50,
    )
    CALLER_CHANGED = _row(
        "UNAVAILABLE",
        "the caller's permissions changed before the write was applied",
        "retry",
        action="repeat",
        number=65,
        retry_after_ms=50,
    )
    RATE_LIMITED = _row(
        "RESOURCE_EXHAUSTED",
        "the caller exceeded its rate limit",
        "reduce the load, or raise `operations_per_second` of the principal or issuer, or the daily quota",
        retry_after_ms=200,
    )
    ISSUER_CONFLICT = _row(
        "FAILED_PRECONDITION",
        "the issuer would share users with another one, or give its own users other IDs",
        "see `kvctl issuer set --help`",
        number=69,
    )
    ISSUER_NOT_FOUND = _row("NOT_FOUND", "there is no such issuer", number=66)
    PRINCIPAL_NOT_FOUND = _row("NOT_FOUND", "there is no such principal", number=60)
    ROLE_NOT_FOUND = _row("NOT_FOUND", "there is no such role", number=61)
    TOKEN_NOT_FOUND = _row("NOT_FOUND", "there is no such token", number=62)
    TOO_MANY_RIGHTS = _row(
        "RESOURCE_EXHAUSTED",
        "limit of {subject} reached (roles, principals, tokens, issuers or bytes of issuers' keys)",
        "delete unused ones",
        number=63,
    )
    CLUSTER_OPEN = _row(
        "FAILED_PRECONDITION",
        "auth is disabled, so finalizing the upgrade would lock out the anonymous clients beyond loopback",
        "run `kvctl auth enable`, or restart the nodes with `require_auth = false`; gateways, etcd proxies "
        "and consoles need that setting too",
    )
    NO_ADMIN = _row(
        "FAILED_PRECONDITION",
        "no valid token with permission to manage auth would remain",
        "first create a principal with the admin role and a token for it",
        number=64,
    )

    # --- messages -------------------------------------------------------------------------------

    MESSAGE_ID_REUSED = _row(
        "INVALID_ARGUMENT",
        "the sender used this ID for another message to the same destination within "
        f"{limits.REMEMBERED_MS * 24 // limits.DAY_MS} hours",
        "use a unique ID for each message",
        number=50,
    )
    QUEUE_FULL = _row(
        "RESOURCE_EXHAUSTED",
        f"all recipient queues are full ({limits.QUEUE_MESSAGES_MAX:,} messages or "
        f"{limits.QUEUE_BYTES_MAX >> 20} MiB each), the sender or group has used up its share of them, "
        "or their backlog of jobs is at its limit",
        "retry after the recipient has acknowledged messages",
        number=51,
    )
    BACKLOG_TOO_LARGE = _row(
        "FAILED_PRECONDITION",
        f"the write would remove more than {limits.QUEUE_MESSAGES_MAX:,} jobs or "
        f"{limits.QUEUE_BYTES_MAX >> 20} MiB at once",
        "acknowledge fewer at a time, or purge the queue",
        number=160,
    )
    JOBS_LEASED = _row(
        "FAILED_PRECONDITION",
        "workers have leased messages of the device, or at least 1,000 wait for a retry",
        "stop the workers, and open the session when their leases and delays have ended",
        number=161,
    )
    SEQ_NOT_GIVEN = _row(
        "INVALID_ARGUMENT", "the acknowledged sequence number has not been assigned yet", number=52
    )
    TIME_NOT_AHEAD = _row(
        "INVALID_ARGUMENT",
        "by the cluster's clock, an expiry or end time has passed, or a message's time is more than "
        f"{limits.AHEAD_MS_MAX // limits.DAY_MS} days ahead",
        number=53,
    )
    MESSAGE_NOT_FOUND = _row(
        "NOT_FOUND",
        "the user has no such message in this conversation",
        "it may be gone, or its revision is wrong or, after 24 hours, missing",
        number=54,
    )
    DEVICE_LIST_STALE = _row(
        "FAILED_PRECONDITION",
        "the payloads or the directory version do not match the devices of the conversation",
        "read the device directory, or add the missing devices and remove the extra ones, and send again",
        number=55,
    )
    CONVERSATION_NOT_FOUND = _row("NOT_FOUND", "the user has no history in this conversation", number=56)
    IMPORT_REFUSED = _row(
        "FAILED_PRECONDITION",
        "the conversation was changed outside the import, a user was erased, or messages would be lost",
        number=57,
    )

    # --- the change feed ------------------------------------------------------------------------

    SUBSCRIPTION_NOT_FOUND = _row("NOT_FOUND", "the subscription does not exist", number=75)
    TOO_MANY_SUBSCRIPTIONS = _row(
        "FAILED_PRECONDITION",
        f"the limit of {limits.SUBSCRIPTIONS_MAX} subscriptions is reached",
        "delete unused ones",
        number=76,
    )

    # --- sharding -------------------------------------------------------------------------------

    SHARD_MOVED = _row("UNAVAILABLE", "another cell owns the data", "retry", action="repeat", number=100)
    SHARD_MOVING = _row("UNAVAILABLE", "the shard is moving", "retry", action="repeat", number=101)
    OUTBOX_FULL = _row(
        "RESOURCE_EXHAUSTED", "the outbox for another cell is full", "retry", number=102, retry_after_ms=1_000
    )
    CELL_CHANGE_REFUSED = _row("FAILED_PRECONDITION", "the change of cells or shards is unsafe", number=103)

    # --- said by the client library -------------------------------------------------------------

    CONNECT_FAILED = _row(
        "UNAVAILABLE",
        "the node could not be reached",
        "check the address and that the node is running",
        action="repeat elsewhere",
    )
    CONNECTION_LOST = _row(
        "UNAVAILABLE",
        "the connection was lost before the response arrived",
        "read before you write again",
        applied="unknown",
        action="repeat elsewhere",
    )
    MESSAGE_TOO_LARGE = _row(
        "RESOURCE_EXHAUSTED",
        "the request is too large to be sent",
        f"send at most {limits.REQUEST_BYTES_MAX >> 20} MiB in one call",
    )


_OF_NUMBER = {reason.number: reason for reason in Reason if reason.number}


def stored_reason(number: int) -> Reason:
    """Returns the reason with the on-disk code `number`."""
    return _OF_NUMBER[number]
