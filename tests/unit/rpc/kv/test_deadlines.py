"""No read returns an expired key, although replicated time stands still between writes."""

from __future__ import annotations

import pytest

from kvraft.api.errors import no_space_to_commit
from kvraft.machine import keys
from kvraft.rpc.core import token_clock
from kvraft.rpc.kv import deadlines
from kvraft.storage.state import FIRST_GENERATION, open_state
from kvraft.v1 import common_pb2, kv_pb2, pipeline_pb2
from tests.unit.rpc.conftest import Failed

START_MS = 1_000_000
SECOND = {"seconds": 1}


def get(service, **fields):
    found = [service.call(service.kv.Get, kv_pb2.GetRequest(key=key, **fields)) for key in (b"a", b"b")]
    return [each.kv.key for each in found if each.HasField("kv")]


def batch(service, **fields):
    request = pipeline_pb2.PipelineRequest(reads={"keys": [b"a", b"b"], **fields})
    (response,) = service.call(service.pipeline.Pipeline, iter([request]))
    return [each.kv.key for each in response.values if each.HasField("kv")]


def page(service, **fields):
    request = kv_pb2.RangeRequest(keys_only=True, **fields)
    return [kv.key for kv in service.call(service.kv.Range, request).kvs]


def stream(service, **fields):
    pages = service.call(service.kv.StreamRange, kv_pb2.StreamRangeRequest(**fields))
    return [kv.key for each in pages for kv in each.kvs]


def count(service, **fields):
    counted = service.call(service.kv.Range, kv_pb2.RangeRequest(count_only=True, **fields)).count
    return [b"a", b"b"][2 - counted :]


READS = pytest.mark.parametrize("read", [get, batch, page, stream, count])


@pytest.fixture
def node(service, monkeypatch):
    """A follower with the key `a`, which expires after a second, and the permanent key `b`."""
    node = service.node
    node.wall_ms = START_MS
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: node.wall_ms)
    service.call(service.kv.Put, kv_pb2.PutRequest(key=b"a", value=b"v", ttl=SECOND))
    service.call(service.kv.Put, kv_pb2.PutRequest(key=b"b"))
    node.log.clear()
    return node


@READS
@pytest.mark.parametrize("consistency", [common_pb2.CONSISTENCY_LINEARIZABLE, common_pb2.CONSISTENCY_STALE])
def test_a_key_is_read_until_its_deadline(service, node, read, consistency):
    node.wall_ms += 500
    assert read(service, consistency=consistency) == [b"a", b"b"]
    assert not node.log
    node.wall_ms += 499
    assert read(service, consistency=consistency) == [b"a", b"b"]
    node.wall_ms += 1
    assert read(service, consistency=consistency) == [b"b"]
    assert node.revision == 2
    assert bool(node.log) == (consistency == common_pb2.CONSISTENCY_LINEARIZABLE)


@READS
def test_a_follower_with_a_fast_clock_hides_no_key_early(service, node, read, monkeypatch):
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: START_MS + 3_600_000)
    monkeypatch.setattr(node, "time_ms", lambda: START_MS + 3_600_000)
    assert read(service) == [b"a", b"b"]


@READS
def test_a_follower_that_applied_its_last_entry_late_returns_no_expired_key(service, node, read, monkeypatch):
    node.wall_ms += 60_000
    monkeypatch.setattr(node, "time_ms", lambda: START_MS)
    assert read(service) == [b"b"]


@READS
def test_a_restarted_leader_returns_no_key_that_expired_during_the_outage(service, node, read, monkeypatch):
    """A lease read can precede the leader's first look at the clocks."""
    node.leads = True
    node.wall_ms += 60_000
    monkeypatch.setattr(node, "time_ms", lambda: START_MS)
    assert read(service) == [b"b"]


@READS
def test_a_node_that_restarts_without_a_quorum_returns_no_expired_key(service, node, read, monkeypatch):
    node.leader_id = None
    node.wall_ms += 60_000
    monkeypatch.setattr(node, "time_ms", lambda: START_MS)
    assert read(service, consistency=common_pb2.CONSISTENCY_STALE) == [b"b"]


@READS
def test_a_fast_wall_clock_hides_no_key_from_a_stale_read(service, node, read, monkeypatch):
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: START_MS + 3_600_000)
    assert read(service, consistency=common_pb2.CONSISTENCY_STALE) == [b"a", b"b"]


@READS
@pytest.mark.parametrize("has_restarted", [False, True])
def test_keys_expire_while_full_disks_stop_the_log(service, node, read, has_restarted, monkeypatch):
    async def refuse(*_, **__):
        raise no_space_to_commit()

    monkeypatch.setattr(node, "write", refuse)
    if has_restarted:
        monkeypatch.setattr(node, "time_ms", lambda: START_MS)
    node.wall_ms += 1_000
    assert read(service) == [b"b"]


def test_a_range_does_not_wait_for_a_deadline_outside_it(service, node):
    node.wall_ms += 1_000
    assert page(service, range={"prefix": b"b"}) == [b"b"]
    assert not node.log


@pytest.mark.parametrize(("owner", "expired"), [(None, 30), ("ann", 30), (None, 150)])
def test_a_long_count_omits_expired_keys_that_are_still_stored(service, node, owner, expired, monkeypatch):
    monkeypatch.setattr(deadlines, "_EXAMINED_TIMERS_MAX", 100)
    for number in range(300):
        ttl = SECOND if number % 2 and number >= 300 - 2 * expired else {"seconds": 60}
        service.call(service.kv.Put, kv_pb2.PutRequest(key=b"k%03d" % number, ttl=ttl, owner=owner))
    service.call(service.kv.Put, kv_pb2.PutRequest(key=b"k299", ttl=SECOND, owner="bob"))
    service.call(service.kv.Put, kv_pb2.PutRequest(key=b"z", ttl=SECOND, owner=owner))
    node.wall_ms += 1_000
    request = kv_pb2.RangeRequest(
        range={"prefix": b"k"}, count_only=True, owner=owner, consistency=common_pb2.CONSISTENCY_STALE
    )
    assert service.call(service.kv.Range, request).count == 300 - expired


def test_the_search_for_timers_gives_up_among_many_deleted_ones(tmp_path):
    state = open_state(tmp_path, FIRST_GENERATION)
    timers = [keys.timer_key(keys.BACKGROUND + 1 + at, keys.KEY_TIMER, keys.KV + b"k") for at in range(2_000)]
    for timer in timers:
        state.put(timer, b"", None)
    state.mark_applied(1, 1)
    state.flush_now()  # only a stored row leaves a tombstone
    for timer in timers[1:]:
        state.delete(timer, b"")
    everything = keys.kv_range(b"", b"")
    assert deadlines.count_expiring(state, *everything, -1, 100) == 1
    assert deadlines.count_expiring(state, *everything, -1, 2_000) is None
    state.close()


def test_a_listing_without_values_has_the_deadline(service, node):
    first, _ = service.call(service.kv.Range, kv_pb2.RangeRequest(keys_only=True)).kvs
    assert (first.value, first.version, first.expire_time.ToMilliseconds()) == (b"", 1, START_MS + 1_000)


@pytest.mark.parametrize(
    ("method", "fields", "field"),
    [
        ("Put", {"ttl": {}}, "ttl"),
        ("Put", {"ttl": {"seconds": -1}}, "ttl"),
        ("Put", {"ttl": {"seconds": 5, "nanos": -1}}, "ttl"),
        ("Put", {"ttl": {"seconds": 2**62}}, "ttl"),
        ("Put", {"ttl": SECOND, "lease_id": 1}, "ttl"),
        ("Put", {"ttl": SECOND, "keep_expiry": True}, "ttl"),
        ("Put", {"keep_expiry": True, "lease_id": 1}, "keep_expiry"),
        ("CompareAndSet", {"delete": True, "ttl": SECOND}, "ttl"),
        ("CompareAndSet", {"value": b"", "ttl": {}}, "ttl"),
        ("Touch", {}, "ttl"),
        ("Increment", {"ttl": {}}, "ttl"),
    ],
)
def test_an_invalid_expiry_is_refused(service, node, method, fields, field):
    with pytest.raises(Failed, match=field) as refusal:
        service.call(getattr(service.kv, method), getattr(kv_pb2, f"{method}Request")(key=b"a", **fields))
    assert refusal.value.reason == "INVALID_ARGUMENT"
    assert not node.log
