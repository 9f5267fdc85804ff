"""What Range answers, with every option, now and at earlier revisions."""

from __future__ import annotations

import random
from typing import Any

import pytest

from kvraft.etcd.v3 import rpc_pb2
from kvraft.node.settings import NodeSettings
from kvraft.storage.state.history import History
from tests.unit.etcd.conftest import Etcd, Tell, refusal
from tests.unit.rpc.fake_node import put_rows

Range = rpc_pb2.RangeRequest
Put = rpc_pb2.PutRequest
Delete = rpc_pb2.DeleteRangeRequest
EVERY = {"key": b"\0", "range_end": b"\0"}


async def put(etcd: Etcd, **values: bytes) -> int:
    """Returns the revision of the last one."""
    revision = 0
    for key, value in values.items():
        revision = (await etcd.kv.Put(Put(key=key.encode(), value=value))).header.revision
    return revision


@pytest.mark.parametrize(
    ("options", "keys", "more", "count"),
    [
        ({}, "abcd", False, 4),
        ({"limit": 2}, "ab", True, 4),
        ({"limit": 4}, "abcd", False, 4),
        ({"sort_order": Range.DESCEND}, "dcba", False, 4),
        ({"sort_order": Range.DESCEND, "limit": 1}, "d", True, 4),
        ({"sort_target": Range.VALUE}, "dbca", False, 4),
        (
            {"sort_target": Range.VALUE, "sort_order": Range.DESCEND, "limit": 1, "keys_only": True},
            "a",
            True,
            4,
        ),
        ({"sort_target": Range.MOD, "sort_order": Range.DESCEND, "limit": 2}, "ad", True, 4),
        ({"sort_target": Range.CREATE, "sort_order": Range.ASCEND, "limit": 1}, "a", True, 4),
        ({"sort_target": Range.VERSION, "sort_order": Range.DESCEND, "limit": 1}, "a", True, 4),
        ({"min_mod_revision": 4}, "acd", False, 4),
        ({"max_mod_revision": 3}, "b", False, 4),
        ({"min_create_revision": 3, "max_create_revision": 4, "limit": 1}, "b", True, 4),
        ({"count_only": True}, "", False, 4),
        ({"count_only": True, "limit": 1}, "", False, 4),
        ({"serializable": True}, "abcd", False, 4),
        ({"key": b"b", "range_end": b"d"}, "bc", False, 2),
        ({"key": b"c"}, "cd", False, 2),
        ({"key": b"c", "range_end": b""}, "c", False, 1),
        ({"key": b"x", "range_end": b""}, "", False, 0),
        ({"key": b"d", "range_end": b"a"}, "", False, 0),
    ],
)
def test_range_options_behave_as_in_etcd(
    tell: Tell, options: dict[str, Any], keys: str, more: bool, count: int
) -> None:
    async def story(etcd: Etcd) -> None:
        # The client's registration is revision 1.
        await put(etcd, a=b"1", b=b"2", c=b"3", d=b"0")
        await put(etcd, a=b"4")
        answer = await etcd.kv.Range(Range(**{**EVERY, **options}))
        found = "".join(kv.key.decode() for kv in answer.kvs)
        assert (found, answer.more, answer.count) == (keys, more, count)
        assert all(bool(kv.value) != bool(options.get("keys_only")) for kv in answer.kvs)

    tell(story)


def test_range_at_an_earlier_revision_returns_historical_values(tell: Tell) -> None:
    """Every revision of a random history is read again at the end, as a whole, in pages and key by key."""

    async def story(etcd: Etcd) -> None:
        rng = random.Random(7)
        keys = [b"%d" % number for number in range(8)]
        past: dict[int, rpc_pb2.RangeResponse] = {}
        for step in range(20):
            key = rng.choice(keys)
            if rng.random() < 0.3:
                end = rng.choice([b"", b"9"])
                await etcd.kv.DeleteRange(Delete(key=key, range_end=end))
            else:
                await etcd.kv.Put(Put(key=key, value=b"%d" % step))
            now = await etcd.kv.Range(Range(**EVERY))
            past[now.header.revision] = now
        for revision, then in past.items():
            whole = await etcd.kv.Range(Range(**EVERY, revision=revision))
            assert (whole.kvs, whole.count) == (then.kvs, len(then.kvs)), revision
            backwards = Range(**EVERY, revision=revision, sort_order=Range.DESCEND, limit=3)
            assert (await etcd.kv.Range(backwards)).kvs == then.kvs[::-1][:3]
            newest = Range(**EVERY, revision=revision, sort_target=Range.VERSION, sort_order=Range.DESCEND)
            expected = sorted(then.kvs, key=lambda kv: (-kv.version, kv.key))
            assert list((await etcd.kv.Range(newest)).kvs) == expected
            counted = await etcd.kv.Range(Range(**EVERY, revision=revision, count_only=True, limit=1))
            assert (counted.count, counted.more) == (len(then.kvs), False)
            start, pages = b"\0", []
            while True:
                page = await etcd.kv.Range(Range(key=start, range_end=b"\0", revision=revision, limit=2))
                pages += page.kvs
                if not page.more:
                    break
                start = page.kvs[-1].key + b"\0"
            assert pages == list(then.kvs)
            key = rng.choice(keys)
            one = await etcd.kv.Range(Range(key=key, revision=revision))
            assert list(one.kvs) == [kv for kv in then.kvs if kv.key == key]

    tell(story)


def test_compacted_or_future_revision_returns_etcds_error(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        await put(etcd, a=b"1")
        last = await put(etcd, a=b"2")
        to_come = "OUT_OF_RANGE", "etcdserver: mvcc: required revision is a future revision"
        assert await refusal(etcd.kv.Range(Range(**EVERY, revision=last + 1))) == to_come
        assert await refusal(etcd.kv.Range(Range(key=b"a", revision=last + 1))) == to_come
        etcd.served.node.state.history = History(None)
        etcd.served.node.state.history.begin(last, NodeSettings().history_limits)
        forgotten = "OUT_OF_RANGE", "etcdserver: mvcc: required revision has been compacted"
        assert await refusal(etcd.kv.Range(Range(**EVERY, revision=1))) == forgotten
        assert await refusal(etcd.kv.Range(Range(key=b"a", revision=1))) == forgotten
        assert (await etcd.kv.Range(Range(key=b"a", revision=last))).kvs[0].value == b"2"

    tell(story)


def test_streamed_range_parts_add_up_to_the_whole(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        put_rows(etcd.served.node, 2_100)
        whole = rpc_pb2.RangeResponse()
        parts = 0
        async for part in etcd.kv.RangeStream(Range(**EVERY)):
            whole.MergeFrom(part.range_response)
            parts += 1
        assert parts > 1
        assert whole == await etcd.kv.Range(Range(**EVERY))
        assert whole.count == len(whole.kvs) == 2_100

    tell(story)


def test_a_request_that_etcd_refuses_is_refused(tell: Tell) -> None:
    async def story(etcd: Etcd) -> None:
        no_key = "INVALID_ARGUMENT", "etcdserver: key is not provided"
        assert await refusal(etcd.kv.Range(Range())) == no_key
        order = "INVALID_ARGUMENT", "etcdserver: invalid sort option"
        assert await refusal(etcd.kv.Range(Range(key=b"a", sort_order=7))) == order

    tell(story)


@pytest.mark.parametrize(
    "options", [{"limit": 2}, {"limit": 2, "sort_order": Range.DESCEND}, {"count_only": True}]
)
def test_the_count_at_a_past_revision_omits_later_changes(tell: Tell, options: dict[str, Any]) -> None:
    async def story(etcd: Etcd) -> None:
        revision = await put(etcd, **{f"k{number:03}": b"" for number in range(107)})  # more than a page
        await put(etcd, k000=b"changed", w=b"", x=b"", y=b"", z=b"")
        for key in (b"k001", b"k106", b"z"):
            await etcd.kv.DeleteRange(Delete(key=key))
        await put(etcd, k106=b"again")
        assert (await etcd.kv.Range(Range(revision=revision, **EVERY, **options))).count == 107

    tell(story)
