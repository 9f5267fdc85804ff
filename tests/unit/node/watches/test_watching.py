"""Every watch is given exactly the events of the model, whatever the interleaving: of writes, watches that
begin in the past and in the future, slices of the history, flushes, trimmings, full queues and readers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node import pacing
from kvraft.node.pacing import Pacer
from kvraft.node.watches import batches, watching
from kvraft.node.watches.watched_keys import RowRange
from kvraft.node.watches.watching import (
    Canceled,
    Created,
    Delivery,
    Events,
    Progress,
    WatchHub,
    WatchOrder,
    WatchStream,
)
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, Term
from kvraft.storage.interfaces import NOT_KEPT, Change, HistoryLimits
from kvraft.storage.state import LayeredState, history
from tests.support.fakes.memory_engine import MemoryEngine
from tests.support.watch_events import revisions_of

EVERY_KEY: RowRange = (b"", b"\xff")
LIMITS = HistoryLimits(revisions_max=1_000, bytes_max=1 << 20, age_ms_max=1 << 40)


class World:
    """A hub over a state, and what was ever written."""

    def __init__(self, limits: HistoryLimits = LIMITS) -> None:
        self.limits = limits
        self.state = LayeredState(MemoryEngine(), configuration=Configuration.of((1,)))
        self.state.history.begin(0, limits)
        self.pacer, self.is_due = Pacer(), False
        self.pacer.start(lambda: setattr(self, "is_due", True))
        self.hub = WatchHub(self.state, 0, self.pacer)
        self.log: list[tuple[int, list[Change]]] = []
        self.rows: dict[bytes, bytes] = {}
        self.ready = 0

    def open_stream(self) -> WatchStream:
        def on_ready() -> None:
            self.ready += 1

        return self.hub.open_stream(on_ready)

    def write(self, *entry: dict[bytes, bytes | None]) -> None:
        """One entry of several revisions; an empty one is a revision that changes no key."""
        revisions = []
        revision = self.hub.revision
        for rows in entry:
            revision += 1
            changes: list[Change] = []
            for key, row in rows.items():
                previous = self.rows.pop(key, None)
                if row is not None:
                    self.rows[key] = row
                changes.append((key, row, previous))
            if changes:
                revisions.append((revision, changes))
        self.log += revisions
        self.state.history.record(revisions, 0)
        self.state.mark_applied(Index(self.state.applied.index + 1), Term(1))
        self.hub.publish(revisions, revision)

    def iterate(self) -> bool:
        """An iteration of the event loop. Returns whether it had work."""
        was_due, self.is_due = self.is_due, False
        self.pacer.resume()
        return was_due

    def settle(self) -> None:
        while self.iterate():
            pass

    def flush(self) -> None:
        if self.state.freeze():
            self.state.flush()
            self.state.flush_done()

    def wanted(self, order: WatchOrder, first: int) -> list[tuple[int, list[Change]]]:
        """What a watch that began at `first` must have been given by now."""
        found = []
        for revision, changes in self.log:
            mine = [
                change
                for change in changes
                if any(start <= change[0] < end for start, end in (order.bounds, *order.more_bounds))
                and (order.deletes if change[1] is None else order.puts)
            ]
            if mine and revision >= first:
                found.append((revision, mine))
        return found


def drain(stream: WatchStream) -> Iterator[Delivery]:
    while (delivery := stream.take()) is not None:
        yield delivery


def watch(world: World, **order: object) -> WatchStream:
    stream = world.open_stream()
    stream.create(WatchOrder(**{"watch_id": 1, "bounds": EVERY_KEY, **order}))
    return stream


def events(stream: WatchStream) -> list[tuple[int, list[Change]]]:
    return [revision for each in drain(stream) if isinstance(each, Events) for revision in revisions_of(each)]


class Reader:
    """A client that checks every delivery as it comes."""

    def __init__(self, world: World, order: WatchOrder, stream: WatchStream) -> None:
        self.world = world
        self.order = order
        self.stream = stream
        self.first = 0
        self.got: list[tuple[int, list[Change]]] = []
        self.canceled: Canceled | None = None

    def take(self, delivery: Delivery) -> None:
        assert self.canceled is None, "something came after the end"
        match delivery:
            case Created(revision=revision):
                assert not self.first
                self.first = self.order.start_revision or revision + 1
            case Events():
                assert self.first, "events before `Created`"
                self.got += revisions_of(delivery)
            case Progress(revision=revision):
                self.has_all(revision)
            case Canceled():
                self.canceled = delivery
                if self.first:
                    self.has_all(delivery.resume_revision - 1)

    def has_all(self, up_to: int) -> None:
        wanted = [each for each in self.world.wanted(self.order, self.first) if each[0] <= up_to]
        assert self.got == wanted


KEYS = st.sampled_from([b"a", b"b", b"ba", b"c"])
ENTRIES = st.lists(
    st.dictionaries(KEYS, st.none() | st.binary(min_size=1, max_size=40), max_size=3), min_size=1, max_size=3
)
RANGES = st.sampled_from(
    [
        (EVERY_KEY,),
        ((b"a", b"a\0"),),
        ((b"b", b"c"),),
        ((b"ba", b"\xff"),),
        ((b"c", b"c\0"), (b"a", b"a\0")),
        ((b"b", b"b\0"), (b"c", b"d"), (b"a", b"b")),
    ]
)
ORDERS = RANGES.flatmap(
    lambda ranges: st.builds(
        WatchOrder,
        watch_id=st.just(0),
        bounds=st.just(ranges[0]),
        more_bounds=st.just(ranges[1:]),
        start_revision=st.integers(0, 30),
        puts=st.booleans(),
        deletes=st.booleans(),
    )
)
STEPS = st.one_of(
    st.tuples(st.just("write"), ENTRIES),
    st.tuples(st.just("watch"), ORDERS),
    st.tuples(st.just("iterate"), st.none()),
    st.tuples(st.just("take"), st.integers(1, 6)),
    st.tuples(st.just("flush"), st.none()),
    st.tuples(st.just("progress"), st.none()),
    st.tuples(st.just("cancel"), st.integers(0, 20)),
    st.tuples(st.just("install"), st.integers(0, 5)),
)


@settings(max_examples=300)
@given(
    st.lists(STEPS, max_size=60),
    st.sampled_from([3, 12, 1_000]),
    st.sampled_from([500, 2_000, 1 << 20]),
    st.sampled_from([1, 3, 500]),
    st.sampled_from([1, 5, 30, 3_000]),
)
def test_any_interleaving_gives_each_watch_exactly_its_events(
    steps: list[tuple[str, object]], revisions_max: int, queue_bytes: int, slice_changes: int, work_max: int
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(watching, "STREAM_BYTES_MAX", queue_bytes)
        patch.setattr(watching, "BACKLOG_BYTES_MAX", queue_bytes)
        patch.setattr(batches, "BATCH_BYTES_MAX", 500 * slice_changes)
        patch.setattr(pacing, "WORK_MAX", work_max)
        patch.setattr(history, "SLICE_CHANGES", slice_changes)
        patch.setattr(history, "BLOCK_CHANGES", 2)
        patch.setattr(history, "PART_BYTES", 1)
        world = World(HistoryLimits(revisions_max=revisions_max, bytes_max=1 << 20, age_ms_max=1 << 40))
        stream = world.open_stream()
        readers: dict[int, Reader] = {}

        def take(count: int) -> None:
            for _ in range(count):
                delivery = stream.take()
                if delivery is None:
                    return
                readers[delivery.watch_id].take(delivery)

        for name, argument in steps:
            match name, argument:
                case "write", list() as entry:
                    world.write(*entry)
                case "watch", WatchOrder() as order:
                    numbered = WatchOrder(
                        watch_id=len(readers),
                        bounds=order.bounds,
                        more_bounds=order.more_bounds,
                        start_revision=order.start_revision,
                        puts=order.puts,
                        deletes=order.deletes,
                    )
                    readers[len(readers)] = Reader(world, numbered, stream)
                    stream.create(numbered)
                case "iterate", _:
                    world.iterate()
                case "take", int() as count:
                    take(count)
                case "flush", _:
                    world.flush()
                case "progress", _:
                    stream.progress()
                case "cancel", int() as watch_id:
                    stream.cancel(watch_id)
                case "install", int() as skipped:
                    # The state of another node that is ahead by so many revisions, of which this one never
                    # hears.
                    world.state = LayeredState(MemoryEngine(), configuration=Configuration.of((1,)))
                    revision = world.hub.revision + skipped
                    world.state.history.begin(revision, world.limits)
                    world.hub.replace_state(world.state, revision)

        while world.iterate() or stream._queue or stream.parked:
            take(1_000_000)
        for reader in readers.values():
            if reader.canceled is None:
                reader.has_all(world.hub.revision)
            elif reader.canceled.reason is Reason.COMPACTED:
                began = reader.first or reader.order.start_revision
                assert began < reader.canceled.oldest_revision


def test_caught_up_watch_gets_changes_immediately() -> None:
    world = World()
    stream = watch(world)
    world.write({b"a": b"1"}, {}, {b"b": b"2"})
    assert events(stream) == world.log
    assert not world.is_due


def test_lagging_watches_share_one_history_scan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "SLICE_CHANGES", 10)
    world = World()
    for number in range(100):
        world.write({b"%03d" % number: b"row"})
    slices, read = [], world.state.read_history
    monkeypatch.setattr(LayeredState, "read_history", lambda _, *at: slices.append(at) or read(*at))
    streams = [watch(world, start_revision=first) for first in (1, 1, 50, 99)]
    world.settle()
    assert len(slices) == 10
    assert [len(events(stream)) for stream in streams] == [100, 100, 51, 2]


def test_watches_canceled_or_added_during_catch_up_miss_no_events(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history, "SLICE_CHANGES", 10)
    world = World()
    for number in range(30):
        world.write({b"%03d" % number: b"row"})
    monkeypatch.setattr(pacing, "WORK_MAX", 1)
    world.iterate()
    first, other = watch(world, start_revision=1), watch(world, start_revision=1)
    while len(first._queue) < 2:
        world.iterate()
    late = watch(world, start_revision=5)
    first.cancel(1)
    *_, got, canceled = drain(first)
    assert isinstance(got, Events)
    assert isinstance(canceled, Canceled)
    assert (revisions_of(got)[-1][0], canceled.resume_revision) == (10, 11)
    world.settle()
    assert events(other) == world.log
    assert events(late) == world.log[4:]


def test_a_full_queue_holds_its_limit_and_one_revision_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching, "STREAM_BYTES_MAX", 10_000)
    monkeypatch.setattr(batches, "BATCH_BYTES_MAX", 0)
    world = World()
    slow, quick = watch(world), watch(world)
    for _ in range(100):
        world.write({b"a": bytes(1_000)})
        assert [revision for revision, _ in events(quick)] == [world.hub.revision]
        assert slow._queued_bytes < 10_000 + 2_700
    got = []
    while len(got) < 100:
        got += events(slow)
        world.iterate()
    assert got == world.log


def test_parked_watch_behind_the_history_is_canceled_as_compacted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching, "STREAM_BYTES_MAX", 100)
    monkeypatch.setattr(history, "BLOCK_CHANGES", 1)
    world = World(HistoryLimits(revisions_max=5, bytes_max=1 << 20, age_ms_max=1 << 40))
    stream = watch(world)
    for _ in range(20):
        world.write({b"a": bytes(200)})
    world.flush()
    _, first = stream.take(), stream.take()
    assert isinstance(first, Events)
    assert [revision for revision, _ in revisions_of(first)] == [1]
    assert stream.take() is None
    world.settle()
    (canceled,) = drain(stream)
    assert isinstance(canceled, Canceled)
    assert (canceled.reason, canceled.resume_revision, canceled.oldest_revision) == (
        Reason.COMPACTED,
        2,
        16,
    )


def test_a_pass_that_skips_compacted_revisions_cancels_the_watches_ahead_of_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history, "BLOCK_CHANGES", 1)
    world = World(HistoryLimits(revisions_max=5, bytes_max=1 << 20, age_ms_max=1 << 40))
    for _ in range(20):
        world.write({b"a": b"row"})
    streams = [watch(world, start_revision=first) for first in (1, 10, 18)]
    world.flush()
    world.settle()
    for stream, first in zip(streams, (1, 10), strict=False):
        _, canceled = drain(stream)
        assert (canceled.reason, canceled.resume_revision) == (Reason.COMPACTED, first)
    assert events(streams[2]) == world.log[17:]


def test_a_large_revision_is_read_in_parts_and_held_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "PART_BYTES", history.BLOCK_BYTES)
    world = World(HistoryLimits(revisions_max=5, bytes_max=1 << 30, age_ms_max=1 << 40))
    world.write({b"a": b"row"}, {b"%02d" % number: bytes(100_000) for number in range(30)}, {b"a": None})
    world.flush()
    counts, read = [], world.state.read_history

    def counted(_: object, *at: int) -> object:
        revisions = read(*at)
        counts.append(sum(len(changes) for _, changes in revisions))
        return revisions

    monkeypatch.setattr(LayeredState, "read_history", counted)
    streams = []
    for first in (2, 1):
        streams.append(watch(world, start_revision=first))
        world.settle()
    assert max(counts) <= 4
    assert streams[0]._queue[-1].batches[-1] is streams[1]._queue[-1].batches[-1]
    got = events(streams[1])
    world.settle()
    assert got + events(streams[1]) == world.log


def test_stalled_streams_share_one_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching, "NODE_BYTES_MAX", 100_000)
    world = World()
    streams = [watch(world) for _ in range(50)]
    for _ in range(30):
        world.write({b"a": b"row"})
        world.settle()
    assert sum(stream._queued_bytes for stream in streams) < 150_000


def test_snapshot_install_cancels_watches_that_would_miss_events() -> None:
    world = World()
    past, future = watch(world), watch(world, start_revision=30)
    world.write({b"a": b"1"})
    world.state = LayeredState(MemoryEngine(), configuration=Configuration.of((1,)))
    world.state.history.begin(9, LIMITS)
    world.hub.replace_state(world.state, 9)
    world.settle()
    *_, canceled = drain(past)
    assert isinstance(canceled, Canceled)
    assert (canceled.reason, canceled.resume_revision, canceled.oldest_revision) == (
        Reason.COMPACTED,
        2,
        10,
    )
    for _ in range(21):
        world.write({b"a": b"2"})
    assert [revision for revision, _ in events(future)] == [30]


def test_a_closed_stream_leaves_nothing_behind() -> None:
    world = World()
    world.write({b"a": b"1"})
    stream = world.open_stream()
    for number in range(3):
        stream.create(WatchOrder(watch_id=number, bounds=EVERY_KEY, start_revision=number))
    assert world.hub.limit.taken == 3
    stream.close()
    assert (world.hub.limit.taken, world.hub.busy_streams) == (0, 0)
    ready = world.ready
    world.write({b"a": b"2"})
    assert world.ready == ready


def test_ten_thousand_watches_of_other_keys_are_not_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watching, "STREAM_WATCHES_MAX", 10_000)
    world = World()
    stream = world.open_stream()
    for number in range(10_000):
        key = b"%d" % number
        stream.create(WatchOrder(watch_id=number, bounds=(key, key + b"\0")))
    list(drain(stream))

    class Counting(bytes):
        comparisons = 0

        __hash__ = bytes.__hash__

        def __eq__(self, other: object) -> bool:
            Counting.comparisons += 1
            return bytes.__eq__(self, other)

    world.settle()
    world.write({Counting(b"nobody's"): b"row"})
    assert Counting.comparisons < 10
    world.write({b"77": b"row"})
    assert [delivery.watch_id for delivery in drain(stream)] == [77]


def test_watch_id_in_use_is_refused() -> None:
    world = World()
    stream = watch(world)
    with pytest.raises(RequestError, match="watch_id is 1"):
        stream.create(WatchOrder(watch_id=1, bounds=EVERY_KEY))
    stream.cancel(1)
    stream.cancel(1)
    stream.create(WatchOrder(watch_id=1, bounds=EVERY_KEY))
    assert [type(each).__name__ for each in drain(stream)] == ["Created", "Canceled", "Created"]


def test_a_node_that_stops_ends_every_watch_and_begins_none() -> None:
    world = World()
    stream = watch(world)
    world.write({b"a": b"1"})
    world.hub.shut_down()
    _, _, canceled = drain(stream)
    assert isinstance(canceled, Canceled)
    assert (canceled.reason, canceled.resume_revision) == (Reason.SHUTTING_DOWN, 2)
    assert stream.has_ended
    late = watch(world)
    (refused,) = drain(late)
    assert isinstance(refused, Canceled)
    assert refused.reason is Reason.SHUTTING_DOWN


def test_only_idle_watches_get_progress_notifications() -> None:
    world = World()
    stream = world.open_stream()
    stream.create(WatchOrder(watch_id=1, bounds=(b"a", b"b"), progress=True))
    stream.create(WatchOrder(watch_id=2, bounds=(b"b", b"c"), progress=True))
    stream.create(WatchOrder(watch_id=3, bounds=(b"c", b"d")))
    stream.notify_quiet()
    world.write({b"a": b"1"})
    list(drain(stream))
    stream.notify_quiet()
    assert list(drain(stream)) == [Progress(2, 1)]
    stream.notify_quiet()
    assert list(drain(stream)) == [Progress(1, 1), Progress(2, 1)]


@pytest.mark.parametrize("is_live", [True, False])
def test_only_a_watch_that_needs_a_dropped_value_ends(*, is_live: bool) -> None:
    world = World()
    stream, key, other = world.open_stream(), b"\x01key", b"\x01other"
    orders = [
        WatchOrder(watch_id=1, bounds=EVERY_KEY, start_revision=1, previous=True),
        WatchOrder(watch_id=2, bounds=EVERY_KEY, start_revision=1),
        WatchOrder(watch_id=3, bounds=(other, b"\x02"), start_revision=1, previous=True),
    ]
    for order in orders if is_live else ():
        stream.create(order)
    world.rows[key] = NOT_KEPT
    world.write({key: None}, {other: b"row"})
    world.flush()
    for order in () if is_live else orders:
        stream.create(order)
    world.settle()
    deliveries = list(drain(stream))
    ended = [(each.watch_id, each.reason) for each in deliveries if isinstance(each, Canceled)]
    assert ended == [(1, Reason.COMPACTED)]
    assert {each.watch_id for each in deliveries if isinstance(each, Events)} == {2, 3}


def test_watches_that_catch_up_during_writes_get_each_revision_once() -> None:
    world = World()
    live = watch(world)
    for _ in range(3):
        world.write({b"k": b"v"})
    streams = [watch(world, start_revision=1) for _ in range(400)]
    for _ in range(12):
        world.write({b"k": b"v"})
        world.iterate()
        list(drain(live))
    world.settle()
    assert {tuple(revision for revision, _ in events(each)) for each in streams} == {tuple(range(1, 16))}
