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
    service              the base class of `client.kv` and its like
    header               the metadata of a response
    results, listing     shared result types and pagination
    *_results            the types of each service that `make protos` generates
    result_names         the list of all generated types
    conversion           conversion of protobuf messages to hand-written types
    consistency          read consistency levels
    arguments            argument validation based on type annotations
    lazily, releases     import of services on first use; release of held resources
    cluster, rates       status, membership, maintenance and throughput
    alarms               the alarms in a status
    cells, shard_map     cells and shard moves
    cell_health          alarms that follow from the statuses of all cells
    cell_restore         the outcome of restoring one cell
    backup_stream        backup downloads
    auth, grants         authentication, RBAC and permissions
    grant_kinds          access levels and resources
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

from kvraft.client import result_names

# Before gRPC is imported, which reads it then: its own handlers of forks end children by SIGSEGV, and without
# them nothing of gRPC runs in a child.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")

_NAMES = {
    "alarms": ("Alarm",),
    "auth": ("CreateTokenResult", "user_id_of"),
    "backup_stream": ("BackupChunk", "BackupStream"),
    "client": ("Client",),
    "consistency": ("AtLeast", "Consistency", "LINEARIZABLE", "Linearizable", "STALE", "Stale"),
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
        "OutOfRange",
        "OutcomeUnknown",
        "PermissionDenied",
        "RefusedError",
        "ResourceExhausted",
        "Unauthenticated",
        "Unavailable",
    ),
    "grants": ("Grant", "Users"),
    "header": ("Header",),
    "kv.compare": ("Compare",),
    "kv.follow": ("KeySnapshot",),
    "kv.keys": ("KeyRange",),
    "kv.operations": ("Delete", "DeleteRange", "Get", "Put", "Range"),
    "kv.range_stream": ("RangeStream",),
    "kv.txn": ("RangeResult", "Txn", "TxnOperation", "TxnOperationResult", "TxnResult"),
    "kv.watch": ("Event", "EventBatch", "EventKind", "Watch"),
    "leases.lease": ("GrantLeaseResult", "Lease"),
    "leases.leases": ("HeldLease",),
    "listing": ("Listing",),
    "messaging.changes": ("ChangeBatch", "ChangeResult", "LeaseChangesResult"),
    "messaging.history_entry": ("HistoryEntry",),
    "messaging.message": ("Delivery", "Message", "OutgoingMessage", "Receipt", "SendResult"),
    "messaging.push": (
        "LeasePushResult",
        "PushEntry",
        "PushOutcome",
        "PushResult",
        "PushToken",
        "PushTokenList",
    ),
    "messaging.reactions": ("ReactResult", "Reactions"),
    "messaging.receiver": ("ReceivedMessage", "Receiver"),
    "messaging.worker": ("Job", "Worker"),
    "rates": ("Rates",),
    "recipes.barrier": ("Barrier",),
    "recipes.election": ("Election", "Leader", "Leadership"),
    "recipes.lock": ("Lock",),
    "shard_map": ("Cell", "CellStatus", "CellUsage", "HoldResult", "RegionRange", "ShardMap", "ShardMove"),
    "sync.client": ("SyncClient",),
    "sync.iterating": ("SyncIterator",),
    "sync.lease": ("SyncHeldLease",),
    "sync.receiver": ("SyncReceivedMessage", "SyncReceiver"),
    "sync.worker": ("SyncJob", "SyncWorker"),
    "sync.recipes": ("SyncBarrier", "SyncElection", "SyncLeadership", "SyncLock"),
    "sync.session_watch": ("SyncPresenceWatch", "SyncSessionWatch"),
    "sync.sessions": ("SyncGateway",),
    "sync.watch": ("SyncWatch",),
    "users.admin": ("Erasure", "StateCheck", "UserExport"),
    "users.contacts": ("ContactChanges", "ContactUpdate"),
    "users.keep": ("KEEP", "Keep"),
    "users.lookup": ("DeviceOutcome", "MessageLookup", "MessageOutcome", "UndeliveredMessages"),
    "users.prekeys": ("PrekeySet",),
    "users.presence_watch": ("PresenceBatch", "PresenceWatch"),
    "users.retention": ("Retention",),
    "users.session_watch": ("SessionEventBatch", "SessionWatch"),
    "users.sessions": ("Gateway",),
    "wire.links": ("TlsFiles",),
}
"""The exports of each hand-written module."""
_MODULES = {name: module for module, names in (_NAMES | result_names.NAMES).items() for name in names}
"""The module of each export, which is imported on first use. `make docs` generates `__init__.pyi` from it."""

__all__ = sorted(_MODULES)  # noqa: PLE0605 - `__init__.pyi` has the list


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(importlib.import_module(f"{__name__}.{_MODULES[name]}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return __all__
