"""WatchPresence, through a real channel."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.machine import features
from kvraft.node.connection_limits import ConnectionLimit
from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.watches import presence as subscriptions
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.sessions import presence_watch
from kvraft.v1 import session_pb2
from tests.unit.rpc.conftest import Service
from tests.unit.rpc.secured_port import until
from tests.unit.rpc.users.sessions.test_session_watch import Story

ONLINE, OFFLINE, UNSEEN = "online", "offline", "unseen"


def states(response: Any) -> dict[str, str]:
    return {
        each.user_id: ONLINE if each.online else OFFLINE if each.HasField("last_seen_day") else UNSEEN
        for each in response.presences
    }


class Viewer(Story):
    """The user `viewer`, who watches others."""

    async def subscribe(self, *user_ids: str, viewer_id: str = "viewer") -> dict[str, str]:
        self.end()
        request = session_pb2.WatchPresenceRequest(viewer_id=viewer_id, user_ids=user_ids)
        self._call = self._service.session.WatchPresence(request)
        return states(await self.read())

    async def sees(self, **expected: str) -> None:
        """Checks the next response, and that GetPresence agrees."""
        assert states(await self.read()) == expected
        request = session_pb2.GetPresenceRequest(viewer_id="viewer", user_ids=expected)
        assert states(await self._service.session.GetPresence(request)) == expected

    async def show_to(self, audience: str) -> None:
        settings = {"presence_visibility": f"PRESENCE_VISIBILITY_{audience}"}
        await self.do("update_user_settings", user_id="ann", settings=settings)

    async def _write(self, command: Any) -> Any:
        """Lets the subscription run after each write, so that no change is hidden by coalescing."""
        command_result = await super()._write(command)
        for _ in range(5):
            await asyncio.sleep(0)
        return command_result


def run(service: Service, story: Callable[[Viewer, int], Awaitable[None]]) -> None:
    async def main() -> None:
        viewer = Viewer(service)
        for user_id, device_id in (("ann", "phone"), ("ann", "laptop"), ("bob", "phone")):
            await viewer.device(user_id, device_id)
        await story(viewer, await viewer.lease())
        viewer.end()
        await until(lambda: not service.node.watches.is_used)

    service.node.told.feature_level = features.LATEST
    service.node.machine.clock_ms = 3 * 86_400_000
    service.runner.run(main())


def test_the_current_state_is_followed_by_changes_only(service: Service) -> None:
    async def story(it: Viewer, lease_id: int) -> None:
        await it.open(lease_id, "bob")
        first = await it.subscribe("nobody", "bob", "ann", "bob")
        assert list(first.items()) == [("nobody", UNSEEN), ("bob", ONLINE), ("ann", UNSEEN)]
        await it.open(lease_id, "ann")
        await it.sees(ann=ONLINE)
        await it.open(lease_id, "ann", "laptop")
        epoch = await it.open(lease_id, "ann")
        await it.do("close_session", user_id="ann", device_id="phone", epoch=epoch)
        await it.end_lease(lease_id)
        await it.sees(ann=OFFLINE, bob=OFFLINE)

    run(service, story)


def test_blocks_contacts_privacy_and_erasure_apply_at_once(service: Service) -> None:
    async def story(it: Viewer, lease_id: int) -> None:
        epoch = await it.open(lease_id, "ann")
        assert await it.subscribe("ann") == {"ann": ONLINE}
        await it.do("block_user", user_id="ann", blocked_id="viewer")
        await it.sees(ann=UNSEEN)
        await it.do("unblock_user", user_id="ann", blocked_id="viewer")
        await it.sees(ann=ONLINE)
        await it.show_to("CONTACTS")
        await it.sees(ann=UNSEEN)
        await it.do("update_contact", user_id="ann", update={"contact": {"contact_id": "viewer"}})
        await it.sees(ann=ONLINE)
        await it.do("delete_contact", user_id="ann", contact_id="viewer")
        await it.sees(ann=UNSEEN)
        await it.do("close_session", user_id="ann", device_id="phone", epoch=epoch)
        await it.show_to("EVERYONE")
        await it.sees(ann=OFFLINE)
        await it.do("erase_user", user_id="ann")
        await it.sees(ann=UNSEEN)

    run(service, story)


def test_a_hidden_user_causes_no_response_but_sees_themselves(service: Service) -> None:
    async def story(it: Viewer, lease_id: int) -> None:
        await it.do("update_contact", user_id="ann", update={"contact": {"contact_id": "viewer"}})
        await it.show_to("NOBODY")
        await it.subscribe("ann", "bob")
        await it.open(lease_id, "ann")
        await it.do("revoke_sessions", user_id="ann")
        await it.open(lease_id, "ann")
        await it.open(lease_id, "bob")
        await it.sees(bob=ONLINE)
        assert await it.subscribe("ann", viewer_id="ann") == {"ann": ONLINE}

    run(service, story)


def test_an_idle_stream_gets_empty_responses(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(presence_watch, "IDLE_INTERVAL_S", 0.01)

    async def story(it: Viewer, _: int) -> None:
        await it.subscribe("ann")
        assert states(await it.read()) == {}

    run(service, story)


def test_a_snapshot_is_compared_and_a_shutdown_ends_the_stream(service: Service) -> None:
    async def story(it: Viewer, lease_id: int) -> None:
        await it.open(lease_id, "ann")
        await it.subscribe("ann", "bob")
        service.node.replace_state()
        await it.sees(ann=UNSEEN)
        service.node.watches.shut_down()
        assert (await it.fails())[1].reason == "SHUTTING_DOWN"

    run(service, story)


@pytest.mark.parametrize("limit", ["connection", "viewer"])
def test_presence_subscriptions_are_limited(
    service: Service, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    if limit == "viewer":
        monkeypatch.setattr(subscriptions, "VIEWER_USERS_MAX", 3)
    else:
        service.node.watches.presence.limit = ConnectionLimit(6)

    async def story(it: Viewer, _: int) -> None:
        with pytest.raises(grpc.aio.AioRpcError):
            await it.subscribe(*"abcd")
        assert (await it.fails())[1].reason == "OVERLOADED"
        assert len(await it.subscribe(*"abc")) == 3

    run(service, story)


@pytest.mark.parametrize("count", [0, 501])
def test_presence_watch_validates_the_number_of_users(service: Service, count: int) -> None:
    async def story(it: Viewer, _: int) -> None:
        with pytest.raises(grpc.aio.AioRpcError, match="user_ids"):
            await it.subscribe(*map(str, range(count)))

    run(service, story)


def test_a_quiet_watch_sends_only_changes_and_ends_when_the_node_is_isolated(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(presence_watch, "IDLE_INTERVAL_S", 0.001)
    node, responses = service.node, list[bytes]()

    async def write(encoded: bytes) -> None:
        responses.append(encoded)

    async def story(viewer: Viewer, _lease_id: int) -> None:
        watch = presence_watch.PresenceWatch(node, ResponseHeaders(node, 1), None)
        request = session_pb2.WatchPresenceRequest(viewer_id="viewer", user_ids=["ann"])
        CALL.set(Call(Calls(), "test"))
        quiet = asyncio.create_task(watch.serve(request, SimpleNamespace(write=write), is_quiet=True))
        await viewer.subscribe("ann")
        for _ in range(20):
            assert states(await viewer.read()) == {}
        assert len(responses) == 1

        node.leader_id, node.failure = None, errors.no_leader(1)
        with pytest.raises(RequestError, match="leader"):
            await asyncio.wait_for(quiet, 10)

    run(service, story)


def test_a_node_does_other_work_while_all_subscriptions_are_woken(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As by a shard move. Each lookup takes 4 ms here, and a leader must send heartbeats meanwhile."""
    lookups, look_up = [], presence_watch.presence
    monkeypatch.setattr(presence_watch, "presence", lambda *given: lookups.append(given) or look_up(*given))
    monkeypatch.setattr(ReadTurns, "_now_s", property(lambda _: lambda: len(lookups) * 0.004), raising=False)

    async def story(_: Viewer, _lease_id: int) -> None:
        viewers = [Viewer(service) for _ in range(30)]
        for each in viewers:
            await each.subscribe("ann")
        counts = [len(lookups)]
        service.node.watches.presence.mark_all()
        while counts[-1] < counts[0] + len(viewers):
            await asyncio.sleep(0)
            counts.append(len(lookups))
        assert max(after - before for before, after in pairwise(counts)) < 10
        for each in viewers:
            each.end()

    run(service, story)
