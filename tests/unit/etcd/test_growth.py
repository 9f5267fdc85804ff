"""The work and the memory of the etcd API grow no faster than the job, and end at stated limits."""

from __future__ import annotations

import asyncio
import math
import random
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import count
from typing import Any

import pytest

from kvraft.api import errors
from kvraft.etcd import limits, snapshots, txn, watch_streams
from kvraft.etcd.errors import EtcdError
from kvraft.etcd.v3 import election_pb2, lock_pb2, rpc_pb2
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys as row_keys
from kvraft.machine import kv
from kvraft.node.settings import NodeSettings
from kvraft.node.watches.watching import WatchHub
from kvraft.rpc.kv import kv_service, lease_service
from kvraft.storage.state.history import History
from tests.unit.etcd.conftest import Etcd, Tell, refusal
from tests.unit.etcd.test_compaction import enable_auth
from tests.unit.etcd.test_services import places
from tests.unit.etcd.test_txn import KEYS, Op, Txn, delete, put, read
from tests.unit.etcd.test_watches import Stream, told
from tests.unit.rpc.fake_node import Rows, put_rows

Range = rpc_pb2.RangeRequest
Delete = rpc_pb2.DeleteRangeRequest
TOO_LARGE = "RESOURCE_EXHAUSTED", "kvraft: a response has at most 1 MiB; request fewer keys"


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts the keys that the node scans, and the changes that it reads from its history."""
    counted, scan, read_history = Counter[str](), Rows.scan, Rows.read_history
    start, end = row_keys.kv_range(b"", b"")

    def counting_scan(rows: Rows, *bounds: Any, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        for row in scan(rows, *bounds, **options):
            counted["keys"] += start <= row[0] < end
            yield row

    def counting_read(rows: Rows, *position: int) -> Any:
        revisions = read_history(rows, *position)
        counted["changes"] += sum(len(changes) for _, changes in revisions)
        return revisions

    monkeypatch.setattr(Rows, "scan", counting_scan)
    monkeypatch.setattr(Rows, "read_history", counting_read)
    return counted


def turn_page(request: Range, page: rpc_pb2.RangeResponse) -> None:
    if request.sort_order == Range.DESCEND:
        request.range_end = page.kvs[-1].key
    else:
        request.key = page.kvs[-1].key + b"\0"


@pytest.mark.parametrize("is_pinned", [False, True])
@pytest.mark.parametrize("written", [b"key", b"other"])
@pytest.mark.parametrize("options", [{}, {"sort_order": Range.DESCEND}, {"min_mod_revision": 1}])
def test_a_paged_listing_reads_each_key_and_each_change_a_few_times(
    tell: Tell, work: Counter[str], *, is_pinned: bool, written: bytes, options: dict[str, Any]
) -> None:
    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 1_000)
        request, counts = Range(**KEYS, limit=50, **options), []
        while (page := await etcd.kv.Range(request)).more:
            counts.append(page.count)
            turn_page(request, page)
            request.revision = request.revision or is_pinned * page.header.revision
            put_rows(etcd.served.node, 10, prefix=written)
        assert [*counts, page.count] == list(range(1_000, 0, -50))

    tell(story)
    assert work["keys"] <= 3_500
    assert work["changes"] <= 200


@pytest.mark.parametrize("expiring", [b"key000000", b"key000150"])
@pytest.mark.parametrize("turns_page", [False, True])
def test_an_expired_key_is_subtracted_from_a_kept_count_once(
    tell: Tell, expiring: bytes, *, turns_page: bool
) -> None:
    """Reads miss the key from its deadline on, and the history has its deletion only later."""

    async def story(etcd: Etcd) -> None:
        node, request = etcd.served.node, Range(**KEYS, limit=10)

        async def write(**command: Any) -> None:
            await node.write(command_pb2.Command(**command).SerializeToString(), grows_state=False)

        put_rows(node, 200)
        await write(put={"key": expiring, "ttl_ms": 1_000})
        if turns_page:
            turn_page(request, await etcd.kv.Range(request))
        node.wall_ms += 1_000
        await etcd.kv.Range(request)
        await write(expire={"term": 1, "user_data": True})
        assert kv.get(node.state, expiring) is None
        remaining = list(kv.scan(node.state, request.key, request.range_end))
        assert (await etcd.kv.Range(request)).count == len(remaining)

    tell(story)


@pytest.mark.parametrize("kept_max", [0, snapshots.KEPT_MAX])
def test_interleaved_listings_return_the_keys_and_counts_of_their_revisions(
    tell: Tell, monkeypatch: pytest.MonkeyPatch, kept_max: int
) -> None:
    """Every read of the node is preceded by a write, so that a count never has the revision of its page."""
    monkeypatch.setattr(snapshots, "KEPT_MAX", kept_max)
    rng = random.Random(3)

    async def story(etcd: Etcd) -> None:
        node, states = etcd.served.node, {}

        async def write(*_: object) -> None:
            key = b"key%06d" % rng.randrange(220)
            if rng.random() < 0.5:
                command = {"put": {"key": key, "value": b"%d" % node.revision}}
            else:
                command = {"delete_range": {"start": key, "end": b"kez", "limit": rng.choice([1, 1, 12])}}
            await node.write(command_pb2.Command(**command).SerializeToString(), grows_state=False)
            states[node.revision] = [(key, record.value) for key, record in kv.scan(node.state, b"", b"")]

        put_rows(node, 200)
        await write()
        node.fresh = node.at_least = write  # type: ignore[method-assign, assignment]
        listings = [
            (Range(**KEYS, limit=rng.randrange(15, 30), sort_order=order), is_pinned)
            for order in (Range.NONE, Range.DESCEND)
            for is_pinned in (False, True, True)
        ]
        while listings:
            request, is_pinned = listing = rng.choice(listings)
            page = await etcd.kv.Range(request)
            revision = request.revision or page.header.revision
            expected = [each for each in states[revision] if request.key <= each[0] < request.range_end]
            expected.sort(reverse=request.sort_order == Range.DESCEND)
            assert [(each.key, each.value) for each in page.kvs] == expected[: request.limit]
            assert (page.count, page.more) == (len(expected), len(expected) > request.limit)
            if page.more:
                turn_page(request, page)
                request.revision = is_pinned * revision
            else:
                listings.remove(listing)

    tell(story)


def test_a_listing_that_alternates_between_proxies_counts_only_the_skipped_keys(
    tell: Tell, work: Counter[str]
) -> None:
    async def story(etcd: Etcd) -> None:
        keys = put_rows(etcd.served.node, 1_000)
        for at in range(0, 1_000, 50):
            assert (await etcd.kv.Range(Range(key=keys[at], range_end=b"kez", limit=25))).count == 1_000 - at

    tell(story)
    assert work["keys"] <= 3_000


def test_a_streamed_range_keeps_its_revision_when_its_node_fails(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(etcd: Etcd) -> None:
        keys, send, pages = put_rows(etcd.served.node, 350), kv_service.send, count()

        async def failing(*arguments: Any) -> None:
            if next(pages) == 2:
                put_rows(etcd.served.node, 400, value=b"later")
                raise errors.slow_reader(1)
            await send(*arguments)

        monkeypatch.setattr(kv_service, "send", failing)
        found = [
            each async for part in etcd.kv.RangeStream(Range(**KEYS)) for each in part.range_response.kvs
        ]
        assert [(each.key, each.value) for each in found] == [(key, b"v") for key in keys]

    tell(story)


def test_a_response_beyond_the_limit_is_refused_and_changes_nothing(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RESPONSE_BYTES_MAX", 1 << 20)

    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 120, value=bytes(10_000))
        half = read(**KEYS, limit=60, revision=etcd.served.node.revision)
        newest = Range(**KEYS, sort_target=Range.MOD, sort_order=Range.DESCEND)
        assert await refusal(etcd.kv.Range(Range(**KEYS))) == TOO_LARGE
        assert await refusal(etcd.kv.RangeStream(newest).read()) == TOO_LARGE
        assert await refusal(etcd.kv.Txn(Txn(success=[half, half, put(b"key")]))) == TOO_LARGE
        assert await refusal(etcd.kv.DeleteRange(Delete(**KEYS, prev_kv=True))) == TOO_LARGE
        newest.limit = 5
        assert (await etcd.kv.Range(newest)).count == 120
        assert sum([len(part.range_response.kvs) async for part in etcd.kv.RangeStream(Range(**KEYS))]) == 120

    tell(story)


def test_the_overlap_check_of_a_transaction_looks_at_each_write_once(monkeypatch: pytest.MonkeyPatch) -> None:
    converted, key_range = [], txn.key_range
    monkeypatch.setattr(txn, "key_range", lambda *bounds: converted.append(bounds) or key_range(*bounds))
    nested = [Op(request_txn=Txn(success=[put(b"p%d" % n), delete(b"d%d" % n)])) for n in range(40)]
    txn._check_writes(nested)
    assert len(converted) == 40


def test_a_put_is_a_duplicate_if_any_of_several_deletions_covers_it() -> None:
    rng, letters = random.Random(5), [bytes([each]) for each in b"abcdefghij"]
    for _ in range(200):
        ranges = [(rng.choice(letters), rng.choice([*letters, b"", b"\0"])) for _ in range(3)]
        key = rng.choice(letters)
        is_covered = any(
            key == start if not end else start <= key and (end == b"\0" or key < end) for start, end in ranges
        )
        with pytest.raises(EtcdError, match="duplicate key") if is_covered else nullcontext():
            txn._check_writes([put(key), *(delete(*each) for each in ranges)])


def test_watches_share_streams_and_resume_together(tell: Tell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_streams, "STREAM_WATCHES_MAX", 10)

    async def story(etcd: Etcd) -> None:
        stream = Stream(etcd)
        for _ in range(25):
            await stream.create(key=b"key000000")
        assert len(etcd.served.node.watches._streams) == 3
        for value in (b"1", b"2"):
            await etcd.served.servers.pop().stop(None)
            put_rows(etcd.served.node, 1, value=value)
            await etcd.served.serve(etcd.served.addresses[0])
            responses = [await stream.read() for _ in range(25)]
            assert {each.watch_id: told(each) for each in responses} == {
                watch_id: [("PUT", b"key000000", value, b"")] for watch_id in range(25)
            }

    tell(story)


def test_progress_requests_and_cancellations_cost_a_few_reports_per_watch(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    reports, report = count(), WatchHub.progress
    monkeypatch.setattr(WatchHub, "progress", lambda *arguments: (next(reports), report(*arguments)))

    async def story(etcd: Etcd) -> None:
        stream = Stream(etcd)
        for _ in range(50):
            await stream.create(key=b"a")
        await stream.ask(progress_request={})
        for watch_id in range(49):
            await stream.ask(cancel_request={"watch_id": watch_id})
        assert {(await stream.read()).watch_id for _ in range(50)} == {-1, *range(49)}

    tell(story)
    assert next(reports) <= 50


def test_one_watch_of_a_stream_has_periodic_progress_and_the_others_follow(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story(etcd: Etcd) -> None:
        stream = Stream(etcd)
        for key in (b"a", b"b", b"c"):
            await stream.create(key=key, progress_notify=key == b"c")
        await stream.ask(cancel_request={"watch_id": 0})
        await stream.read()
        await stream.create(key=b"d")
        (at_node,) = etcd.served.node.watches._streams
        assert sum(watch.order.progress for watch in at_node.watches.values()) == 1
        put_rows(etcd.served.node, 1)
        monkeypatch.setattr(watch_streams, "PROGRESS_INTERVAL_S_MIN", 0)
        monkeypatch.setattr(watch_streams, "_PROGRESS_PER_SECOND", math.inf)
        for _ in range(2):
            at_node.notify_quiet()
        progress = await stream.read()
        assert (progress.watch_id, progress.header.revision) == (2, etcd.served.node.revision)

    tell(story)


def test_a_watch_beyond_the_limit_is_refused_until_another_ends(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "WATCHES_MAX", 2)
    monkeypatch.setattr(limits, "STREAMS_MAX", 2)

    async def story(etcd: Etcd) -> None:
        first, second = Stream(etcd), Stream(etcd)
        await first.create(key=b"a")
        await second.create(key=b"a")
        refused = await second.create(key=b"a")
        assert refused.cancel_reason == "kvraft: a proxy has at most 2 watches; use another"
        no_stream = "RESOURCE_EXHAUSTED", "kvraft: a proxy has at most 2 open streams; use another"
        assert await refusal(Stream(etcd).read()) == no_stream
        await second.ask(cancel_request={"watch_id": 0})
        await second.read()
        assert not (await second.create(key=b"a")).canceled
        first.leave()
        while (await second.create(key=b"a")).canceled:
            pass

    tell(story)


def test_a_denied_or_compacted_watch_leaves_the_others_on_its_stream(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        node = etcd.served.node
        put_rows(node, 1, prefix=b"pass")
        tokens = await enable_auth(etcd)
        node.state.history = History(None)
        node.state.history.begin(node.revision, NodeSettings().history_limits)
        stream = Stream(etcd, **dict(tokens["tenant"]))
        await stream.create(key=b"pass000000")
        assert (await stream.create(key=b"secret")).cancel_reason == "etcdserver: permission denied"
        for _ in range(2):
            assert (await stream.create(key=b"pass", start_revision=1)).created
            assert (await stream.read()).compact_revision == node.revision + 1
        put_rows(node, 1, prefix=b"pass")
        response = await stream.read()
        assert (response.watch_id, len(response.events)) == (0, 1)

    tell(story, addresses=3)


def test_waiters_and_observers_do_not_read_the_queue_again(tell: Tell, work: Counter[str]) -> None:
    async def story(etcd: Etcd) -> None:
        observed = etcd.election.Observe(election_pb2.LeaderRequest(name=b"l"))
        waiting = []
        for number in range(30):
            waiting.append(asyncio.ensure_future(etcd.lock.Lock(lock_pb2.LockRequest(name=b"l"))))
            before = work["keys"]
            await places(etcd, b"l/", number + 1)
            work["keys"] = before
        for number, waiter in enumerate(waiting):
            key = (await waiter).key
            assert (await observed.read()).kv.key == key
            assert not any(later.done() for later in waiting[number + 1 :])
            await etcd.lock.Unlock(lock_pb2.UnlockRequest(key=key))

    tell(story)
    assert work["keys"] <= 30


def test_the_keys_of_a_lease_are_listed_whole_or_not_at_all(
    tell: Tell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease_service, "KEYS_MAX", 2)

    async def story(etcd: Etcd) -> None:
        lease = (await etcd.lease.LeaseGrant(rpc_pb2.LeaseGrantRequest(TTL=10))).ID
        await etcd.kv.Txn(Txn(success=[put(key, lease=lease) for key in (b"a", b"b", b"c")]))
        refused = await refusal(
            etcd.lease.LeaseTimeToLive(rpc_pb2.LeaseTimeToLiveRequest(ID=lease, keys=True))
        )
        assert refused == ("RESOURCE_EXHAUSTED", "kvraft: the lease has more than 2 keys, too many to list")

    tell(story)
