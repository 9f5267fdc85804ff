"""No fan-out takes much of one iteration of the event loop, and none grows faster than its size.

Work is counted in calls of functions, and the node's clock advances with it.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from typing import Any

import pytest

from kvraft.api.shards import SHARDS
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.core.space import Touched
from kvraft.node import pacing
from kvraft.node.connection_limits import CONNECTION
from kvraft.node.deliveries import delivery
from kvraft.node.reads.read_turns import TURN_S, ReadTurns
from kvraft.node.settings import NodeSettings
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.core import watch_responses
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.kv.watch_service import WatchService
from kvraft.rpc.users.delivery.pulling import pull
from kvraft.rpc.users.delivery.receive_service import ReceiveService
from kvraft.rpc.users.sessions import presence_watch
from kvraft.rpc.users.sessions.presence_watch import PresenceWatch
from kvraft.rpc.users.sessions.session_watch import SessionWatch
from kvraft.v1 import kv_pb2, message_pb2, session_pb2
from tests.unit.rpc.fake_node import FakeNode, Rows, put_rows
from tests.unit.rpc.secured_port import until

TURN_CALLS = 1_000
"""The budgets are scaled down, so that a few hundred receivers need many iterations."""
ITERATION_CALLS_MAX = 6 * TURN_CALLS
RECEIVERS = 300


class Clients:
    """Calls on a node without a transport, and the work that they cause."""

    def __init__(self) -> None:
        self.node = node = FakeNode()
        self.calls = 0
        self.iterations: list[int] = []
        node.lead()
        node.cells.now_s = lambda: self.calls * TURN_S / TURN_CALLS
        node.cells.read_turns = ReadTurns(node.cells.now_s)
        self.headers = ResponseHeaders(node, 1)
        self.watches = WatchService(node, self.headers)
        self.responses: list[bytes] = []
        self.tasks: list[asyncio.Task[Any]] = []
        self.may_read = asyncio.Event()
        self.may_read.set()
        CALL.set(Call(Calls(), "test"))

    async def write(self, response: bytes) -> None:
        self.responses.append(response)
        await self.may_read.wait()

    def start(self, call: Any) -> None:
        self.tasks.append(asyncio.create_task(call))

    async def settle(self) -> None:
        """Waits until the loop is idle, and records the work of each iteration."""
        loop, counts = asyncio.get_running_loop(), [self.calls]
        while True:
            await asyncio.sleep(0)
            counts.append(self.calls)
            if not loop._ready:
                break
        self.iterations += [after - before for before, after in pairwise(counts)]

    async def measure(self, cause: Callable[[], object]) -> None:
        """Counts the work from a cause on, and keeps only the responses after it."""
        await self.settle()
        self.responses.clear()
        self.iterations.clear()
        asyncio.get_running_loop().call_soon(cause)
        with self._counting():
            await self.settle()

    @contextmanager
    def _counting(self) -> Iterator[None]:
        def count(_frame: object, event: str, _argument: object) -> None:
            self.calls += event in ("call", "c_call")

        before = sys.getprofile()
        sys.setprofile(count)
        try:
            yield
        finally:
            sys.setprofile(before)

    async def apply_unseen(self, **command: Any) -> Callable[[], None]:
        """Applies a command, and returns a function that publishes it. Only that counts here."""
        await self.settle()
        self.node.publish = lambda: None
        await self.do(**command)
        del self.node.publish
        return self.node.publish

    async def do(self, **command: Any) -> Any:
        return (await self.node.write(Command(**command).SerializeToString(), grows_state=True)).result

    async def devices(self) -> list[dict[str, Any]]:
        """Creates members of the group `all`, each with a session on lease 7."""
        await self.do(grant_lease={"lease_id": 7, "ttl_ms": 1 << 30})
        devices = [{"user_id": f"user{number}", "device_id": "phone"} for number in range(RECEIVERS)]
        for device in devices:
            await self.do(user_data={"register_device": device})
            opened = await self.do(user_data={"open_session": {**device, "lease_id": 7}})
            device["epoch"] = opened.response.session.epoch
        owner_id, *members = [device["user_id"] for device in devices]
        group = {"group": {"group_id": "all"}, "owner_id": owner_id, "member_ids": members}
        await self.do(user_data={"create_group": group})
        return devices

    def watch(self, streams: int, watches: int, **create: Any) -> None:
        """Creates watches whose ranges differ and overlap."""
        for stream in range(streams):
            ranges = [{"start": b"k", "end": b"l%d/%d" % (stream, each)} for each in range(watches)]
            creates = [{"watch_id": at, "range": each, **create} for at, each in enumerate(ranges)]
            requests = sent(*(kv_pb2.WatchRequest(create=each) for each in creates))
            self.start(self.watches.serve(requests, self))

    def receive(self, devices: list[dict[str, Any]], streams: int) -> None:
        service = ReceiveService(self.node, self.headers, None)
        for stream in range(streams):
            attaches = [{"attachment_id": at, **each} for at, each in enumerate(devices[stream::streams], 1)]
            request = message_pb2.ReceiveMessagesRequest(commands=[{"attach": each} for each in attaches])
            self.start(service.serve(sent(request), self))

    def parsed(self, message: Any, field: str) -> list[Any]:
        return [each for response in self.responses for each in getattr(message.FromString(response), field)]


async def sent(*requests: Any) -> AsyncIterator[Any]:
    for request in requests:
        yield request
    await asyncio.Event().wait()


def run(story: Callable[[Clients], Awaitable[None]]) -> list[int]:
    """Returns the work of each iteration of a story's last measurement."""

    async def main() -> list[int]:
        clients = Clients()
        await story(clients)
        for task in clients.tasks:
            task.cancel()
        await asyncio.gather(*clients.tasks, return_exceptions=True)
        return clients.iterations

    return asyncio.run(main())


@pytest.fixture(autouse=True)
def small_budgets(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pacing, "WORK_MAX", TURN_CALLS // 10)
    monkeypatch.setattr(watch_responses, "RESPONSE_EVENTS_MAX", 50)
    # No timer adds a response, however slowly the test runs.
    monkeypatch.setattr(watch_responses, "READ_BYTES_PER_S", 1)
    monkeypatch.setattr(presence_watch, "IDLE_INTERVAL_S", 600)


def delete_under_watches(streams: int, watches: int, keys: int, *, is_replay: bool = False) -> list[int]:
    async def story(it: Clients) -> None:
        put_rows(it.node, keys)
        if not is_replay:
            it.watch(streams, watches)
        publish = await it.apply_unseen(delete_range={"start": b"k", "end": b"l", "limit": keys})
        if is_replay:
            publish()
            it.watch(streams, watches, start_revision=2)
            it.may_read.clear()
        await it.measure(it.may_read.set if is_replay else publish)
        assert len(it.parsed(kv_pb2.WatchResponse, "events")) == streams * watches * keys

    return run(story)


@pytest.mark.parametrize(("streams", "watches"), [(1, RECEIVERS), (RECEIVERS, 1)])
def test_a_range_is_deleted_under_many_watches(streams: int, watches: int) -> None:
    assert max(delete_under_watches(streams, watches, 100)) < ITERATION_CALLS_MAX


@pytest.mark.parametrize("is_replay", [False, True])
def test_ten_times_the_watches_or_keys_cost_at_most_twelve_times_the_work(is_replay: bool) -> None:
    work = sum(delete_under_watches(1, 20, 100, is_replay=is_replay))
    for size in ((10, 20, 100), (1, 200, 100), (1, 20, 1_000)):
        assert sum(delete_under_watches(*size, is_replay=is_replay)) <= 12 * work, size


@pytest.mark.parametrize("cause", ["shutdown", "snapshot"])
@pytest.mark.parametrize(("streams", "watches"), [(1, RECEIVERS), (RECEIVERS, 1)])
def test_many_watches_end(cause: str, streams: int, watches: int) -> None:
    async def story(it: Clients) -> None:
        it.watch(streams, watches)
        hub, state = it.node.watches, Rows()
        state.history.begin(9, NodeSettings().history_limits)
        await it.measure(hub.shut_down if cause == "shutdown" else lambda: hub.replace_state(state, 9))
        ends = [kv_pb2.WatchResponse.FromString(each).canceled for each in it.responses]
        assert [end.resume_revision for end in ends] == [1] * RECEIVERS

    assert max(run(story)) < ITERATION_CALLS_MAX


def test_few_large_responses_are_in_transit_at_once() -> None:
    async def story(it: Clients) -> None:
        it.watch(100, 1)
        publish = await it.apply_unseen(put={"key": b"key", "value": bytes(1 << 20)})
        it.may_read.clear()
        await it.measure(publish)
        assert len(it.responses) == watch_responses.LARGE_RESPONSES_MAX
        it.may_read.set()
        await it.settle()
        assert len(it.responses) == 100

    run(story)


def test_stalled_readers_do_not_hold_up_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_responses, "READ_BYTES_PER_S", 1 << 40)

    async def story(it: Clients) -> None:
        it.watch(100, 1)
        publish = await it.apply_unseen(put={"key": b"key", "value": bytes(100_000)})
        it.may_read.clear()
        await it.measure(publish)
        await until(lambda: len(it.responses) == 100)

    run(story)


def test_a_stalled_client_does_not_hold_up_another() -> None:
    async def story(it: Clients) -> None:
        for connection in ("stalled", "other"):
            CONNECTION.set(connection)
            it.watch(watch_responses.LARGE_RESPONSES_MAX, 1)
        publish = await it.apply_unseen(put={"key": b"key", "value": bytes(100_000)})
        it.may_read.clear()
        await it.measure(publish)
        await until(lambda: len(it.responses) == 2 * watch_responses.LARGE_RESPONSES_MAX)

    run(story)


def test_a_lease_ends_under_session_watches_and_presence_subscriptions() -> None:
    async def story(it: Clients) -> None:
        await it.devices()
        sessions = SessionWatch(it.node, it.headers, progress_interval_s=600)
        presence = PresenceWatch(it.node, it.headers, None)
        for number in range(RECEIVERS):
            it.start(sessions.serve(session_pb2.WatchSessionsRequest(user_ids=["user0"]), it))
            request = session_pb2.WatchPresenceRequest(viewer_id=f"user{number}", user_ids=["user0"])
            it.start(presence.serve(request, it))
        await it.measure(await it.apply_unseen(revoke_lease={"lease_id": 7}))
        assert len(it.responses) == 2 * RECEIVERS

    assert max(run(story)) < ITERATION_CALLS_MAX


GROUP_MESSAGE = {"message_id": "m", "group_id": "all", "content_type": "CONTENT_TYPE_TEXT", "payload": b"hi"}


@pytest.mark.parametrize("cause", ["send", "shutdown"])
def test_many_pulls_are_woken(cause: str) -> None:
    async def story(it: Clients) -> None:
        for device in await it.devices():
            del device["epoch"]
            it.start(
                pull(it.node, it.headers, message_pb2.PullMessagesRequest(wait={"seconds": 60}, **device))
            )
        message = {**GROUP_MESSAGE, "sender_id": "user0"}
        publish = await it.apply_unseen(user_data={"send_message": {"message": message}})
        it.node.is_stopping = cause == "shutdown"
        await it.measure(publish if cause == "send" else it.node.queue_waiters.wake_all)
        assert all(task.done() for task in it.tasks[1:])

    assert max(run(story)) < ITERATION_CALLS_MAX


def test_a_group_message_reaches_many_receivers() -> None:
    async def story(it: Clients) -> None:
        it.receive(await it.devices(), RECEIVERS)
        message = {**GROUP_MESSAGE, "sender_id": "user0"}
        await it.measure(await it.apply_unseen(user_data={"send_message": {"message": message}}))
        assert len(it.parsed(message_pb2.ReceiveMessagesResponse, "events")) == RECEIVERS

    assert max(run(story)) < ITERATION_CALLS_MAX


def test_many_unstored_events_are_handed_over_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """As those of a changed key. A later entry's event does not overtake them."""
    monkeypatch.setattr(delivery, "UNPACED_RECEIPTS_MAX", 10)
    events = [message_pb2.Message(message_id=str(number)).SerializeToString() for number in range(5)]

    async def story(it: Clients) -> None:
        it.receive(devices := await it.devices(), 1)
        many, one = Touched(), Touched()
        many.receipts = [((each["user_id"], "phone"), event) for event in events[:-1] for each in devices]
        one.receipts = [(("user0", "phone"), events[-1])]
        await it.measure(lambda: [it.node.deliveries.publish(each) for each in (many, one)])
        received = it.parsed(message_pb2.ReceiveMessagesResponse, "events")
        assert len(received) == 4 * RECEIVERS + 1
        ids = [each.delivery.message.message_id for each in received if each.attachment_id == 1]
        assert ids == list("01234")

    assert max(run(story)) < ITERATION_CALLS_MAX


@pytest.mark.parametrize("streams", [3, RECEIVERS])
@pytest.mark.parametrize("cause", ["lease", "leader", "shards", "shutdown"])
def test_many_attachments_end(cause: str, streams: int) -> None:
    async def story(it: Clients) -> None:
        it.receive(await it.devices(), streams)
        hub, touched = it.node.deliveries, Touched()
        touched.lost_shards = True

        def lose_shards() -> None:
            it.node.machine.shards = bytes(SHARDS)
            hub.publish(touched)

        causes = {"leader": lambda: hub.lose_leadership(2), "shards": lose_shards, "shutdown": hub.shut_down}
        await it.measure(causes.get(cause) or await it.apply_unseen(revoke_lease={"lease_id": 7}))
        reason = {"lease": "SESSION_EXPIRED", "shutdown": "SHUTTING_DOWN"}.get(cause, "NOT_LEADER")
        events = it.parsed(message_pb2.ReceiveMessagesResponse, "events")
        assert [event.closed.reason for event in events] == [reason] * RECEIVERS

    assert max(run(story)) < ITERATION_CALLS_MAX
