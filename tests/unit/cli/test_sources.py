"""Keys come from other stores as they are there."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from redis import RedisCluster

from kvctl.commands import import_
from kvraft.local.ports import free_ports
from kvraft.tls.authority import Authorities
from tests.unit.cli.served import Served
from tests.unit.cli.stores import EtcdServer, RedisServer, etcd_server, redis_cluster, redis_server

KEYS = {b"a": b"1", b"b\xff": b"\x00\x01", b"c": b"", b"ends": b"soon"}


def _stored(served: Served) -> dict[bytes, tuple[bytes, float | None]]:
    """Values, and the TTL of each key that has one."""
    now_s = served.node.node.wall_ms / 1_000
    with served.client() as client:
        return {
            kv.key: (kv.value, kv.expire_time and kv.expire_time.timestamp() - now_s)
            for kv in client.kv.stream_range()
        }


def _assert_taken(served: Served) -> None:
    stored = _stored(served)
    assert {key: value for key, (value, _) in stored.items()} == KEYS
    ends = {key: remaining_s for key, (_, remaining_s) in stored.items() if remaining_s is not None}
    assert ends.keys() == {b"ends"}
    assert 9_900 < ends[b"ends"] <= 10_001


def _between_batches(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    """Imports one key at a time, and runs `action` after each."""
    store = import_._store
    monkeypatch.setattr(import_, "_store", lambda *arguments: (store(*arguments), action()))
    monkeypatch.setattr(import_, "BATCH_KEYS", 1)
    monkeypatch.setattr("kvctl.import_export.sources.etcd.PAGE_KEYS", 1)


def _certificates(directory: Path) -> tuple[Path, list[str]]:
    """A server's directory, and the flags of a client whose files are in UTF-16."""
    authorities = Authorities.create(directory / "certs", "source")
    server, client = authorities.certify_node(1, ["127.0.0.1"]), authorities.certify_caller("root")
    for name in ("ca", "cert", "key"):
        (directory / name).write_text(getattr(client, f"{name}_file").read_text(), encoding="utf-16")
    return server, [f"--source-{name}-file={directory / name}" for name in ("ca", "cert", "key")]


def _import_ttl(served: Served, days: float, *flags: str) -> int:
    line = json.dumps({"key": "k", "value": "", "ttl_s": days * 86_400}).encode()
    return served.run("import", "-", *flags, stdin=line).exit_code


@pytest.mark.parametrize("days", [0.5, 366, 3_660])
def test_no_key_expires_early(served: Served, days: float) -> None:
    _import_ttl(served, days)
    assert round(_stored(served)[b"k"][1] / 86_400, 2) == days


def test_a_ttl_beyond_the_limit_is_refused(served: Served) -> None:
    assert _import_ttl(served, 4_000) == 2
    assert _stored(served) == {}


@pytest.mark.parametrize(("policy", "days"), [("persist", None), ("cap", 3_660)])
def test_a_long_ttl_is_changed_on_request(served: Served, policy: str, days: int | None) -> None:
    _import_ttl(served, 4_000, f"--long-ttl={policy}")
    ttl_s = _stored(served)[b"k"][1]
    assert (ttl_s and round(ttl_s / 86_400, 2)) == days


def test_an_exported_key_still_expires_after_its_import(served: Served) -> None:
    with served.client() as client:
        client.kv.put(b"k", b"v", lease_id=client.lease.grant(600).lease_id)
    exported = served.run("export").stdout_bytes
    served.run("del", "k")
    served.run("import", "-", stdin=exported)
    assert 590 <= _stored(served)[b"k"][1] <= 600


@pytest.mark.parametrize("command", [["export"], ["ls", "-o", "json"]])
def test_an_import_keeps_the_deadline_of_each_exported_key(served: Served, command: list[str]) -> None:
    served.node.node.wall_ms = (int(time.time()) - 1_000) * 1_000
    for key, ttl in (("ended", "15"), ("short", "1600"), ("long", "4600")):
        served.run("put", key, "v", "--ttl", ttl)
    exported = served.run(*command).stdout_bytes
    served.run("del", "--prefix", "", "--yes")
    served.node.node.wall_ms += 1_000_000
    assert served.run("import", "-", stdin=exported).stdout == "2 keys stored, 0 skipped, 1 expired\n"
    ttls_s = {key: ttl_s for key, (_, ttl_s) in _stored(served).items()}
    assert ttls_s == pytest.approx({b"short": 600, b"long": 3_600}, abs=30)


def test_a_listed_key_with_a_lease_becomes_permanent_only_on_request(served: Served) -> None:
    with served.client() as client:
        client.kv.put(b"k", b"v", lease_id=client.lease.grant(600).lease_id)
    listed = served.run("ls", "-o", "json").stdout_bytes
    served.run("del", "k")
    refused = served.run("import", "-", stdin=listed)
    assert (refused.exit_code, _stored(served)) == (2, {})
    assert "kvctl export" in refused.stderr
    served.run("import", "-", "--ignore-field", "lease_id", stdin=listed)
    assert _stored(served) == {b"k": (b"v", None)}


# --- Redis ----------------------------------------------------------------------------------------


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RedisServer]:
    with redis_server(tmp_path) as server:
        for key, value in KEYS.items():
            server.set(key, value, ex=10_000 if key == b"ends" else None)
        yield server


@pytest.mark.needs("redis")
def test_a_redis_cluster_is_copied_whole_or_the_import_fails(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected = {b"key%d" % number: (b"%d" % number, None) for number in range(300)}
    with redis_cluster(tmp_path) as shards, RedisCluster("127.0.0.1", shards[0].port) as cluster:
        first, second, third = shards
        for key, (value, _) in expected.items():
            cluster.set(key, value)
        assert all(each.dbsize() for each in shards)

        def fails(login: str = "") -> str:
            result = served.run("import", second.url(login), "--bad-lines=skip", "--dry-run")
            assert (result.exit_code, result.stdout) == (2, "")
            return result.stderr

        for each in shards:
            each.do("ACL", "SETUSER", "reader", "on", ">pw", "~*", "+@read")
        assert "needs +cluster|slots" in fails("reader:pw@")
        for each in shards:
            each.do("ACL", "SETUSER", "reader", "+cluster|slots", "+cluster|nodes")
        assert served.run("import", second.url("reader:pw@")).stdout == "300 keys stored, 0 skipped\n"
        assert _stored(served) == expected

        target = third.do("CLUSTER", "MYID")
        _between_batches(monkeypatch, lambda: first.do("CLUSTER", "SETSLOT", 0, "MIGRATING", target))
        assert "resharding" in fails()
        first.do("CLUSTER", "SETSLOT", 0, "STABLE")
        third.config_set("bind", "")
        assert f"127.0.0.1:{third.port}" in fails()


@pytest.mark.needs("redis")
def test_a_redis_key_that_expires_after_the_scan_is_skipped(
    served: Served, redis: RedisServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    scan = RedisServer.scan
    redis.set("gone", "x")
    monkeypatch.setattr("redis.Redis.scan", lambda *a, **k: (scan(*a, **k), redis.pexpire("gone", 0))[0])
    assert served.run("import", redis.url()).exit_code == 0
    _assert_taken(served)


@pytest.mark.needs("redis")
def test_renewing_one_imported_session_renews_no_other(served: Served, tmp_path: Path) -> None:
    with redis_server(tmp_path) as redis:
        for number in range(100):
            redis.set(f"session/{number}", "v", ex=120)
        assert served.run("import", redis.url()).stdout == "100 keys stored, 0 skipped\n"
    assert served.run("touch", "session/7", "--ttl", "1h").exit_code == 0
    served.node.node.wall_ms += 120_000
    assert _stored(served) == {b"session/7": (b"v", pytest.approx(3_480))}


@pytest.mark.needs("redis")
def test_forbidden_keys_and_other_databases_are_reported(served: Served, redis: RedisServer) -> None:
    redis.do("ACL", "SETUSER", "reader", "on", ">pw", "~[abc]*", "+@read")
    result = served.run("import", redis.url("reader:pw@"))
    assert (result.exit_code, "key b'ends' is forbidden by the Redis ACL" in result.stderr) == (2, True)
    redis.move("a", 3)
    unnamed = served.run("import", redis.url())
    assert unnamed.exit_code == 2
    assert "also has keys in db3" in unnamed.stderr
    assert served.run("import", redis.url() + "/3").stdout == "1 keys stored, 0 skipped\n"


@pytest.mark.needs("redis")
def test_redis_import_supports_mtls_and_a_prefix(served: Served, tmp_path: Path) -> None:
    (server, flags), (port,) = _certificates(tmp_path), free_ports(1)
    tls = ["--tls-port", port, "--tls-ca-cert-file", server / "client-ca.pem"]
    tls += ["--tls-cert-file", server / "server.pem", "--tls-key-file", server / "server-key.pem"]
    with redis_server(tmp_path, *tls) as redis:
        redis.mset({"[a]*1": "x", "a1": "y"})
        assert served.run("import", f"rediss://127.0.0.1:{port}").exit_code == 2
        assert served.run("import", f"rediss://127.0.0.1:{port}", *flags, "--prefix=[a]*").stderr == ""
    assert _stored(served) == {b"[a]*1": (b"x", None)}


@pytest.mark.needs("redis")
def test_redis_import_copies_strings_and_reports_other_types(served: Served, redis: RedisServer) -> None:
    url = redis.url() + "/0"
    redis.lpush("list", "x")
    stopped = served.run("import", url)
    assert (stopped.exit_code, "key b'list' has the unsupported type list" in stopped.stderr) == (2, True)
    assert served.run("import", url, "--from-line", "2").exit_code == 2
    taken = served.run("import", url, "--bad-lines", "skip", "-o", "json")
    assert json.loads(taken.stdout) == {
        "lines": 5,
        "stored": 4,
        "skipped": 1,
        "leased": 0,
        "expiring": 1,
        "expired": 0,
        "dry_run": False,
    }
    _assert_taken(served)


def test_unreachable_import_source_is_reported(served: Served) -> None:
    (port,) = free_ports(1)
    for scheme in ("redis", "etcd"):
        refused = served.run("import", f"{scheme}://127.0.0.1:{port}")
        assert refused.exit_code == 2
        assert "refused" in refused.stderr.lower()


def test_invalid_import_source_is_reported(served: Served) -> None:
    for url, told in (
        (
            f"etcd://{served.node.endpoints}",
            "is not an etcd JSON gateway",
        ),  # it speaks gRPC alone
        (f"redis://{served.node.endpoints}/users", "not a database number"),
        (f"etcd://{served.node.endpoints}/config/", "no path or query"),
        ("etcd://127.0.0.1:99999", "invalid address"),
        ("redis://127.0.0.1:many", "invalid address"),
    ):
        refused = served.run("import", url)
        assert (refused.exit_code, told in refused.stderr) == (2, True), refused.stderr


def test_an_etcd_import_resumes_only_at_its_revision(served: Served) -> None:
    result = served.run("import", f"etcd://{served.node.endpoints}", "--from-line=3")
    assert "needs the --source-revision" in result.stderr


# --- etcd -----------------------------------------------------------------------------------------


def _fill(etcd: EtcdServer) -> None:
    lease = etcd.call("lease/grant", TTL=10_000)["ID"]
    for key, value in KEYS.items():
        etcd.call("kv/put", key=key, value=value, lease=lease if key == b"ends" else 0)


@pytest.mark.needs("etcd")
def test_etcd_is_read_at_one_revision(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with etcd_server(tmp_path) as etcd:
        _fill(etcd)

        def write() -> str:
            etcd.call("kv/deleterange", key=b"c")
            return etcd.call("kv/put", key=b"ends", value=b"changed")["header"]["revision"]

        _between_batches(monkeypatch, write)
        assert served.run("import", etcd.url()).stdout == "4 keys stored, 0 skipped\n"
        resumed = served.run("import", etcd.url(), "--from-line=3", "--source-revision=5")
        assert resumed.stdout == "2 keys stored, 0 skipped\n"
        _assert_taken(served)
        assert served.run("import", etcd.url(), "--prefix=b").stdout == "1 keys stored, 0 skipped\n"

        _between_batches(monkeypatch, lambda: etcd.call("kv/compaction", revision=write()))
        result = served.run("import", etcd.url())
        assert (result.exit_code, "etcd has compacted revision" in result.stderr) == (2, True)


@pytest.mark.parametrize("mutual", [False, True], ids=["tls", "mtls"])
@pytest.mark.needs("etcd")
def test_etcd_import_survives_token_invalidation(
    served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mutual: bool
) -> None:
    server, flags = _certificates(tmp_path)
    tls = [f"--cert-file={server}/server.pem", f"--key-file={server}/server-key.pem"]
    if mutual:
        tls += ["--client-cert-auth", f"--trusted-ca-file={server}/client-ca.pem"]
    flags = flags if mutual else flags[:1]
    with etcd_server(tmp_path, *tls) as etcd:
        _fill(etcd)
        etcd.enable_auth("se cret")
        url = f"etcds://root:se%20cret@127.0.0.1:{etcd.tls_port}"
        assert "certificate verify failed" in served.run("import", url).stderr
        assert "authentication failed" in served.run("import", url.replace("%20", ""), *flags).stderr
        by_certificate = served.run("import", f"etcds://127.0.0.1:{etcd.tls_port}", *flags, "--dry-run")
        assert by_certificate.exit_code == (0 if mutual else 2)
        _between_batches(monkeypatch, lambda: etcd.invalidate_tokens("se cret"))
        assert served.run("import", url, *flags).stderr == ""
    _assert_taken(served)
