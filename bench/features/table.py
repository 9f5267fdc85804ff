"""What is measured. `bench/README.md` says what the peers do where they lack a feature."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from bench.features import clients as via
from bench.features.rows import Work
from kvraft.api import limits

_GRPC = {via.GRPC: via.ETCD}
_GO = {via.GO: via.ETCD}
_PROXY = {via.PROXY: via.ETCD}
_REST = {via.REST: via.ETCD_JSON}
_ASYNC = {via.ASYNC: via.AETCD}
_SYNC = {via.SYNC: via.ETCD_STUB}
_KVCTL = {via.KVCTL: via.ETCDCTL}
_SECURE = {via.SECURE_GRPC: via.ETCD}
_REDIS = {via.GRPC: via.REDIS}
_JETSTREAM = {via.GRPC: via.JETSTREAM, via.GO: via.JETSTREAM}
_FILES = {via.GRPC: via.JETSTREAM, via.REST: via.JETSTREAM}
_DEVICE = {via.DEVICE: via.CENTRIFUGO}

_ALONE_AND_MANY = (1, 64)
_MANY = (64,)
_PAGE = limits.PAGE_SIZE_MAX
_ETCD_TXN_MAX = 128
_PRESENCE_MAX = 100
_FIND_USERS_MAX = 1_000

_ON_ONE_KEY = _GRPC | _GO | _PROXY | _REST | _ASYNC | _SECURE
_BLOCKING = _SYNC | _KVCTL

FEATURES: Mapping[str, Sequence[Work]] = {
    "keys": (
        Work("put", "Put", _ON_ONE_KEY, callers=_ALONE_AND_MANY),
        Work("get", "Get", _ON_ONE_KEY, callers=_ALONE_AND_MANY),
        Work("put", "Put", _BLOCKING),
        Work("get", "Get", _BLOCKING | {via.SECURE_KVCTL: via.ETCDCTL}),
        Work("put", "Put", {via.SECURE_GO: via.ETCD, via.SECURE_ASYNC: via.AETCD}, callers=_MANY),
        Work("compare-and-set", "Compare and set", _GRPC | _GO, callers=_MANY),
        Work("txn", "Txn", _GRPC | _GO | _PROXY, callers=_MANY),
        Work("batch", "Batch of {} puts", _GRPC | _GO, (100,), size_max=_ETCD_TXN_MAX),
        Work("put-owned", "Put with an owner", _GRPC | _GO, callers=_MANY),
        Work("list-owned", "Range of an owner's {} keys", _GRPC, (10, 1_000)),
        Work("delete-range", "Delete a range of {} keys", _GRPC, (10_000,)),
        Work("put", "Put of 1 MB", _GRPC | _REST, value_bytes=1_000_000),
        Work("get", "Get of 1 MB", _GRPC | _REST, value_bytes=1_000_000),
    ),
    "ranges": (
        Work("range", "Range of {} keys", _GRPC, (10, 1_000, 100_000)),
        Work("range", "Range of {} keys", _PROXY, (10, 100_000)),
        Work("range", "Range of {} keys", _REST, (10, 1_000)),
        Work("range", "Range of {} keys", _GO | _SECURE, (1_000,)),
        Work("range", "Range of {} keys", _ASYNC | _SYNC, (10_000,)),
        Work("range", "`ls` of {} keys", _KVCTL, (100_000,)),
        Work("stream-range", "StreamRange of {} keys", _GRPC, (100_000,)),
        Work("count", "Count of {} keys", _GRPC | _PROXY, (100_000,)),
        Work("first-page", "First 500 of {} keys", _GRPC | _PROXY, (100_000,)),
    ),
    "watches": (
        Work("watchers", "Event to {} watchers", _GRPC, (1, 1_000)),
        Work("watchers", "Event to {} watchers", _GO | _PROXY, (200,)),
        Work(
            "watches",
            "Event to {} watches on one stream",
            _GRPC,
            (1_000,),
            size_max=limits.STREAM_WATCHES_MAX,
        ),
        Work("catch-up", "Watch catch-up of {} events", _GRPC | _PROXY, (10_000,)),
        Work("follow", "Follow {} keys until an event", _ASYNC, (10, 10_000)),
    ),
    "leases": (
        Work("lease", "Grant and revoke a lease", _GRPC | _GO | _PROXY, callers=_MANY),
        Work("keep-alive", "Keep-alive", _GRPC, callers=(1, 200)),
        Work("keep-alive", "Keep-alive", _PROXY, callers=(200,)),
        Work("lock", "Lock and unlock", _GO | _PROXY, callers=(1, 8)),
        Work("session", "Open and close a session", _GRPC, callers=_ALONE_AND_MANY),
        Work("lookup", "Look up a session", _GRPC, callers=_ALONE_AND_MANY),
    ),
    "expiry": (
        Work("put-ttl", "Put with a TTL", _REDIS, callers=_ALONE_AND_MANY),
        Work("put-ttl", "Put with a TTL", _GRPC | _GO, callers=_MANY),
        Work("touch", "Touch", _REDIS, callers=_ALONE_AND_MANY),
        Work("touch", "Touch", _GRPC | _GO, callers=_MANY),
        Work("increment", "Increment", _REDIS, callers=_ALONE_AND_MANY),
        Work("increment", "Increment", {via.GO: via.REDIS, via.REST: via.REDIS}, callers=_MANY),
    ),
    "users": (
        Work("presence", "Presence of {} users", _REDIS, (1, 100), size_max=_PRESENCE_MAX),
        Work("find-users", "FindUsers of {} IDs", _REDIS, (10, 1_000), size_max=_FIND_USERS_MAX),
        Work("list-contacts", "List of {} contacts", _REDIS, (20, 2_000), size_max=limits.CONTACTS_MAX),
        Work("upload-contacts", "Upload of {} contacts", _REDIS, (20, 2_000), size_max=limits.CONTACTS_MAX),
        Work("sync-contacts", "Sync of 1 in {} contacts", _GRPC, (2_000,), size_max=limits.CONTACTS_MAX),
        Work("history", "History page of {}", _REDIS, (50, 500), size_max=_PAGE),
        Work("history", "History page of {}", _REST, (50,), size_max=_PAGE),
        Work("conversations", "List of {} conversations", _REDIS, (50,), size_max=_PAGE),
    ),
    "messages": (
        Work("send", "Send", _JETSTREAM, callers=(1, 64, 1_000)),
        Work("send", "Send", {via.ASYNC: via.NATS_PY} | _REST, callers=_ALONE_AND_MANY),
        Work("send", "Send", {via.SECURE_GRPC: via.JETSTREAM}, callers=_MANY),
        Work("deliver", "Send and receive", _JETSTREAM),
        Work("drain", "Receive and acknowledge {}", _JETSTREAM | {via.ASYNC: via.NATS_PY}, (3_000,)),
        Work("drain", "Receive and `ack_soon` {}", {via.SYNC: via.REDIS_PY}, (3_000,)),
        Work("group", "Send to a group of {}", _JETSTREAM, (10, 500), size_max=limits.MEMBERS_MAX - 1),
        Work("channel", "Post to a channel of {}", {via.GRPC: via.JETSTREAM}, (5_000,)),
        Work(
            "jobs",
            "Send, lease and acknowledge {} jobs",
            {via.WORKERS: via.JETSTREAM_WORKERS},
            (2_000,),
            (4, 64),
        ),
    ),
    "media": (
        Work("upload", "Upload of {} bytes", _FILES, (100_000, 16_000_000)),
        Work("download", "Download of {} bytes", _FILES, (100_000, 16_000_000)),
    ),
    "devices": (
        Work("direct", "{} direct messages with read receipts", _DEVICE, (50,)),
        Work("direct", "{} direct messages with read receipts", _DEVICE, (500,), _MANY),
        Work("group", "Message to {} online members", _DEVICE, (250,), size_max=limits.MEMBERS_MAX - 1),
        Work("channel", "Post to {} online subscribers", _DEVICE, (500,)),
    ),
    "programs": (
        Work("export", "Export of {} keys", _KVCTL, (100_000,)),
        Work("backup", "Backup of {} keys", _KVCTL, (100_000,)),
        Work("restore", "Restore of {} keys", {via.RESTORE: via.ETCDUTL}, (100_000,)),
        Work("import", "Import of {} keys", {via.KVCTL: via.ETCD}, (100_000,)),
    ),
    "start": (
        Work("dev", "`kvraft dev` until a write", {via.START: via.ETCD_START}),
        Work("serve", "One node until a write", {via.START: via.ETCD_START}),
    ),
}
