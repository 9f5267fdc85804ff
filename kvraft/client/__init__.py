"""The library an application imports to use a kvraft cluster.

    async with Client("10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001") as client:
        written = await client.kv.put(b"greeting", b"hello")
        answer = await client.kv.get(b"greeting")

    with SyncClient("127.0.0.1:7001") as client:
        client.kv.put(b"greeting", b"hello")

Its rooms:

    client, errors       what a program begins with, and how a call can fail
    results, consistency, listing    what answers and reads have in common
    arguments            checks what a caller gives, by the annotations that the caller sees
    coercions            other argument types, accepted for compatibility
    lazily, releases     what a client is made of, and what it holds until it is closed
    cluster, rates       what the nodes say about themselves, and how much they do
    backup_stream        all that they hold, as a file
    auth                 who may do what
    kv/                  keys and values: reads, writes, transactions, watches
    leases/              leases, and how one is held while a block runs
    users/               devices and sessions, prekeys, contacts, groups, and users as a whole
    messaging/           messages: sent, received, and left in queues
    recipes/             locks, elections and barriers, made of keys and leases
    sync/                all of it for code without an event loop
    wire/                how calls reach a node, whatever becomes of the nodes

A call flows through a few files. `kv.keyspace` turns arguments into a message of `kvraft.v1` and the answer
into the dataclasses of `results`; `wire.pipeline` sends it together with others, as part of one of the
`wire.batches`. What is no single command or key (ranges, leases, the status) takes a call of its own:
`wire.failover` carries it to an endpoint, and to the next one if that is safe. `wire.status` turns a failed
attempt into one of `errors`. A module is imported with the first use of what it has (`lazily`).

What a caller may rely on:

- Every call ends within `timeout_s`, with a result or with a `KvraftError`. A stream may take
  as long as it likes, but is never without progress for longer than that.
- `KvraftError.applied` says "no" or "unknown", never a guess.
- Reads and writes are repeated, here or at another endpoint, until the deadline. Writes are numbered
  (`wire.registration`), so however often one is sent, it is applied once. `OutcomeUnknown` is left for a
  write that was sent and got no answer before its deadline.
- Calls that run at the same time travel together (`wire.pipeline`): call concurrently, and do not batch.
- One endpoint is used for as long as it works, the leader if it is among them, so that a client's reads
  do not jump between nodes that have come differently far.

One client serves any number of concurrent calls; make one per process and event loop, after
any fork.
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
    ),
    "backup_stream": ("BackupChunk", "BackupStream"),
    "client": ("Client",),
    "cluster": (
        "AddMemberResult",
        "Alarm",
        "AlarmKind",
        "FinalizeUpgradeResult",
        "Load",
        "LogHash",
        "Member",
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
    "messaging.message": ("ContentType", "Delivery", "Media", "Message", "OutgoingMessage", "Receipt"),
    "messaging.receiver": ("ReceivedMessage", "Receiver"),
    "messaging.results": (
        "AcknowledgeResult",
        "DeadLetter",
        "DeadLetterPage",
        "DeleteDeadLettersResult",
        "DeviceResult",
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
    "sync.client": ("SyncClient",),
    "sync.iterating": ("SyncIterator",),
    "sync.lease": ("SyncHeldLease",),
    "sync.messages": ("SyncReceivedMessage", "SyncReceiver"),
    "sync.recipes": ("SyncBarrier", "SyncElection", "SyncLeadership", "SyncLock"),
    "sync.sessions": ("SyncGateway", "SyncSessionWatch"),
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
        "DevicePrekeys",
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
    "wire.links": ("TlsFiles",),
}
"""What each module exports here. It is imported when one of its names is first asked for, so that a program
waits only for what it uses. (`__init__.pyi` says the same to type checkers.)"""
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
