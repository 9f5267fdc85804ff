"""The interfaces of kvraft, and the clients of its peers."""

from __future__ import annotations

from functools import partial

from bench.features import (
    commands,
    devices,
    go_clients,
    life_cycle,
    python_kvraft,
    python_peers,
    python_works,
    servers,
)
from bench.features.rows import Client

_go, _python = go_clients.driver, python_works.driver

GRPC = Client("gRPC", servers.KVRAFT, partial(_go, "grpc"))
GO = Client("Go", servers.KVRAFT, partial(_go, "library"))
REST = Client("REST", servers.GATEWAY, partial(_go, "rest"))
PROXY = Client("proxy", servers.PROXY, partial(_go, "proxy"))
ASYNC = Client("async Python", servers.KVRAFT, partial(_python, python_kvraft.asynchronous, "grpc"))
SYNC = Client("SyncClient", servers.KVRAFT, partial(_python, python_kvraft.blocking, "grpc"))
KVCTL = Client("kvctl", servers.KVRAFT, partial(commands.driver, commands.KVCTL))
WORKERS = Client("Go", servers.KVRAFT, partial(go_clients.worker_pool, "kvraft"))
START = Client("program", None, life_cycle.start_kvraft)
RESTORE = Client("program", servers.KVRAFT, life_cycle.restore_kvraft)

# These use mTLS and RBAC. Their peers use neither.
SECURE_GRPC = Client("gRPC with mTLS and RBAC", servers.SECURED, GRPC.driver)
SECURE_GO = Client("Go with mTLS and RBAC", servers.SECURED, GO.driver)
SECURE_ASYNC = Client("async Python with mTLS and RBAC", servers.SECURED, ASYNC.driver)
SECURE_KVCTL = Client("kvctl with mTLS and RBAC", servers.SECURED, KVCTL.driver)
DEVICE = Client("device protocol with JWTs", None, partial(devices.driver, "device"))

ETCD = Client("etcd", servers.ETCD, partial(_go, "etcd"))
ETCD_JSON = Client("etcd's JSON", servers.ETCD, partial(_go, "etcd-json"))
AETCD = Client("aetcd", servers.ETCD, partial(_python, python_peers.aetcd, "etcd"))
ETCD_STUB = Client("etcd's Python stub", servers.ETCD, partial(_python, python_peers.etcd_stub, "etcd"))
ETCDCTL = Client("etcdctl", servers.ETCD, partial(commands.driver, commands.ETCDCTL))
ETCD_START = Client("etcd", None, life_cycle.start_etcd)
ETCDUTL = Client("etcdutl", servers.ETCD, life_cycle.restore_etcd)
JETSTREAM = Client("JetStream", servers.JETSTREAM, partial(_go, "jetstream"))
JETSTREAM_WORKERS = Client("JetStream", servers.JETSTREAM, partial(go_clients.worker_pool, "jetstream"))
NATS_PY = Client("JetStream", servers.JETSTREAM, partial(_python, python_peers.jetstream, "jetstream"))
REDIS = Client("Redis", servers.REDIS, partial(_go, "redis"))
REDIS_PY = Client("Redis", servers.REDIS, partial(_python, python_peers.redis_streams, "redis"))
CENTRIFUGO = Client("Centrifugo", None, partial(devices.driver, "centrifugo"))
