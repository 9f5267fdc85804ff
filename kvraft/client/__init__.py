"""The Python client library for kvraft.

    async with Client("10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001") as client:
        await client.kv.put(b"greeting", b"hello")
        result = await client.kv.get(b"greeting")

    with SyncClient("127.0.0.1:7001") as client:
        client.kv.put(b"greeting", b"hello")

Create one client per process and event loop, after any fork, and share it between concurrent calls.

- Every call returns or raises `KvraftError` within `timeout_s`. For streams, the timeout limits the time
  without progress.
- `KvraftError.applied` is "no" only if the call certainly had no effect; otherwise it is "unknown".
- Calls are retried, with failover, until the timeout. The cluster deduplicates writes by request ID. A write
  that was sent but has no response by the deadline raises `OutcomeUnknown`.
- Concurrent calls are batched automatically.
- The client stays on one endpoint while it works, preferring the leader, so that reads do not alternate
  between nodes with different replication lag.

Modules:

    client, errors       `Client` and its exceptions
    results, listing     shared result types and pagination
    conversion           conversion of protobuf messages to results
    consistency          read consistency levels
    arguments            argument validation based on type annotations
    lazily, releases     import of services on first use; release of held resources
    cluster, rates       status, membership, maintenance and throughput
    cells, shard_map     cells and shard moves
    cell_health          alarms that follow from the statuses of all cells
    cell_restore         the outcome of restoring one cell
    backup_stream        backup downloads
    auth                 authentication and RBAC
    kv/                  reads, writes, transactions and watches
    leases/              leases and automatic renewal
    users/               devices, sessions, prekeys, contacts, groups, settings, quotas and administration
    messaging/           sending, receiving, queues, history and push
    media/               uploads and downloads of media files
    recipes/             locks, elections and barriers
    sync/                the blocking client
    wire/                connections, batching, retries and failover

A service such as `kv.keyspace` converts arguments to `kvraft.v1` messages and responses to dataclasses.
`wire.pipeline` batches writes and single-key reads; other calls go through `wire.failover` as separate RPCs.
`wire.status` converts failures to exceptions.
"""

from __future__ import annotations

import importlib
import os

# Before gRPC is imported, which reads it then: its own handlers of forks end children by SIGSEGV, and without
# them nothing of gRPC runs in a child.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")

_NAMES = {
    "auth": (
        "Access",
        "AuthRole",
        "AuthState",
        "CreateTokenResult",
        "Grant",
        "Issuer",
        "Principal",
        "Resource",
        "Token",
        "Users",
        "WhoAmIResult",
        "user_id_of",
    ),
    "backup_stream": ("BackupChunk", "BackupStream"),
    "client": ("Client",),
    "cluster": (
        "AddMemberResult",
        "Alarm",
        "AlarmKind",
        "FinalizeUpgradeResult",
        "LargestOwners",
        "Load",
        "LogHash",
        "Member",
        "OwnerSize",
        "Role",
        "Status",
        "UpdateMemberResult",
    ),
    "consistency": ("LINEARIZABLE", "STALE", "AtLeast", "Consistency", "Linearizable", "Stale"),
    "errors": (
        "Aborted",
        "AlreadyExists",
        "ClientClosed",
        "Compacted",
        "DeadlineExceeded",
        "DeviceListStaleError",
        "FailedPrecondition",
        "FieldViolation",
        "InternalError",
        "InvalidArgument",
        "KvraftError",
        "LeaseExists",
        "LeaseLost",
        "LeaseNotFound",
        "NotFound",
        "OutcomeUnknown",
        "OutOfRange",
        "PermissionDenied",
        "RefusedError",
        "ResourceExhausted",
        "Unauthenticated",
        "Unavailable",
    ),
    "kv.compare": ("Compare",),
    "kv.keys": ("KeyRange",),
    "kv.operations": ("Delete", "DeleteRange", "Get", "Put", "Range"),
    "kv.range_stream": ("RangeStream",),
    "kv.results": (
        "BatchWriteResult",
        "CompareAndSetResult",
        "CountResult",
        "DeleteRangeResult",
        "DeleteResult",
        "RangePage",
    ),
    "kv.txn": ("RangeResult", "Txn", "TxnOperation", "TxnOperationResult", "TxnResult"),
    "kv.watch": ("Event", "EventBatch", "EventKind", "Watch"),
    "leases.leases": ("HeldLease",),
    "leases.results": (
        "GetLeaseResult",
        "GrantLeaseResult",
        "KeepAliveResult",
        "Lease",
        "LeasePage",
        "RevokeLeaseResult",
    ),
    "listing": ("Listing",),
    "media.results": ("AdoptMediaStoreResult", "DeleteMediaResult", "MediaFile", "MediaPage", "MediaResult"),
    "messaging.changes": (
        "AcknowledgeChangesResult",
        "ChangeBatch",
        "ChangeEvent",
        "ChangeKind",
        "ChangeResult",
        "LeaseChangesResult",
        "SubscribeResult",
        "Subscription",
        "SubscriptionList",
        "SubscriptionStatus",
        "UnsubscribeResult",
    ),
    "messaging.events": (
        "ConversationCleared",
        "DirectoryChanged",
        "GroupUpdated",
        "LowPrekeys",
        "MembershipChange",
        "MembershipChanged",
        "MessageDeleted",
        "MessageEdited",
        "MessageEvent",
        "MessagesRead",
        "ReactionChanged",
        "SettingsChanged",
        "SynchronizeRequired",
        "UnknownEvent",
    ),
    "messaging.history": (
        "ClearConversationResult",
        "Conversation",
        "ConversationChange",
        "ConversationPage",
        "ConversationResult",
        "GroupSummary",
        "HistoryEntry",
        "HistoryPage",
        "MarkReadResult",
        "ReadMarker",
        "SynchronizeResult",
        "UnreadTotal",
    ),
    "messaging.message": (
        "ContentType",
        "Delivery",
        "Media",
        "Message",
        "OutgoingMessage",
        "Receipt",
        "Unread",
    ),
    "messaging.reactions": ("ReactResult", "Reaction", "ReactionCount", "ReactionPage", "Reactions"),
    "messaging.push": (
        "AcknowledgePushResult",
        "DeletePushTokenResult",
        "LeasePushResult",
        "LostPushToken",
        "PushAlert",
        "PushEntry",
        "PushOutcome",
        "PushResult",
        "PushState",
        "PushToken",
        "PushTokenKind",
        "PushTokenList",
        "SetPushTokenResult",
    ),
    "messaging.receiver": ("ReceivedMessage", "Receiver"),
    "messaging.results": (
        "AcknowledgeResult",
        "DeadLetter",
        "DeadLetterPage",
        "DeleteDeadLettersResult",
        "DeleteMessageResult",
        "DeviceResult",
        "EditMessageResult",
        "PullResult",
        "PurgeQueueResult",
        "Queue",
        "QueuePage",
        "QueueResult",
        "RedriveResult",
        "SendOutcome",
        "SendResult",
    ),
    "recipes.barrier": ("Barrier",),
    "recipes.election": ("Election", "Leader", "Leadership"),
    "recipes.lock": ("Lock",),
    "rates": ("Rates",),
    "results": ("GetResult", "Header", "KeyValue", "PutResult"),
    "shard_map": (
        "Cell",
        "CellMember",
        "CellState",
        "CellStatus",
        "CellUsage",
        "HoldResult",
        "MovePhase",
        "MoveProgress",
        "RegionRange",
        "ShardMap",
        "ShardMove",
        "ShardUsage",
    ),
    "cell_restore": ("CellLoss", "CellRestore"),
    "sync.client": ("SyncClient",),
    "sync.iterating": ("SyncIterator",),
    "sync.lease": ("SyncHeldLease",),
    "sync.messages": ("SyncReceivedMessage", "SyncReceiver"),
    "sync.recipes": ("SyncBarrier", "SyncElection", "SyncLeadership", "SyncLock"),
    "sync.sessions": ("SyncGateway", "SyncPresenceWatch", "SyncSessionWatch"),
    "sync.watch": ("SyncWatch",),
    "users.admin": (
        "AuditAction",
        "AuditEntry",
        "AuditPage",
        "CheckProgress",
        "EraseUserResult",
        "Erasure",
        "Finding",
        "StateCheck",
        "SuspendUserResult",
        "UserExport",
    ),
    "users.contacts": (
        "BlockedPage",
        "BlockedUser",
        "BlockResult",
        "BlockScope",
        "Contact",
        "ContactChanges",
        "ContactPage",
        "ContactUpdate",
        "DeleteContactResult",
        "GetContactResult",
        "UnblockResult",
        "UpdateContactResult",
        "UpdateContactsResult",
    ),
    "users.conversation_settings": (
        "ConversationSettings",
        "ConversationSettingsItem",
        "ConversationSettingsPage",
        "ConversationSettingsResult",
    ),
    "users.groups": (
        "AddMembersResult",
        "DeleteGroupResult",
        "Group",
        "GroupMember",
        "GroupResult",
        "GroupRole",
        "MemberPage",
        "RemoveMembersResult",
        "SetRoleResult",
        "UserGroup",
        "UserGroupPage",
    ),
    "users.keep": ("KEEP", "Keep"),
    "users.prekeys": (
        "DeviceDirectory",
        "DevicePrekeys",
        "DirectoryEntry",
        "Prekey",
        "PrekeyBundle",
        "PrekeyConflict",
        "PrekeyCount",
        "PrekeyCountsResult",
        "PrekeySet",
        "TakenPrekey",
        "TakePrekeysResult",
        "UploadPrekeysResult",
    ),
    "users.presence_watch": ("PresenceBatch", "PresenceWatch"),
    "users.lookup": ("DeviceOutcome", "MessageLookup", "MessageOutcome", "UndeliveredMessages"),
    "users.policy": ("LifetimePolicy", "LifetimePolicyPreview", "LifetimePolicyResult"),
    "users.quotas": ("Quotas", "QuotasResult", "UpdateQuotasResult", "UserStatus"),
    "users.session_results": (
        "CloseSessionResult",
        "Device",
        "DeviceList",
        "GetSessionResult",
        "OpenMode",
        "OpenSessionResult",
        "Presence",
        "PresenceResult",
        "RegisterDeviceResult",
        "RemoveDeviceResult",
        "RevokeSessionsResult",
        "Session",
        "SessionPage",
    ),
    "users.session_watch": ("SessionEvent", "SessionEventBatch", "SessionEventKind", "SessionWatch"),
    "users.sessions": ("Gateway",),
    "users.settings": ("PresenceVisibility", "Retention", "SettingsResult", "UserSettings"),
    "wire.links": ("TlsFiles",),
}
"""The exports of each module, imported on first use. `make docs` generates `__init__.pyi` from this table."""
_MODULES = {name: module for module, names in _NAMES.items() for name in names}

__all__ = sorted(_MODULES)  # noqa: PLE0605 - `__init__.pyi` has the list


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(importlib.import_module(f"{__name__}.{_MODULES[name]}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return __all__
