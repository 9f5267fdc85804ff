"""Routes, readiness and the choice of a substitute cell while nodes hang, in virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any
from unittest.mock import AsyncMock, Mock

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckResponse
from starlette.websockets import WebSocket

from kvraft.api.shards import SHARDS, shard_of
from kvraft.client.errors import KvraftError, Unavailable
from kvraft.client.wire.endpoint import Endpoint, answer, failed
from kvraft.gateway import relay
from kvraft.gateway.calls import Shared
from kvraft.gateway.metrics import METHOD
from kvraft.gateway.readiness import Readiness
from kvraft.gateway.rest import Rest
from kvraft.gateway.streaming import sockets
from kvraft.proxy.backend import Backend
from kvraft.proxy.changes import Changes
from kvraft.proxy.pool import NodeChannel, headers_for
from kvraft.proxy.problems import Problem
from kvraft.proxy.routing import NodeRoute
from kvraft.v1 import auth_pb2, backup_pb2, cell_pb2, cluster_pb2, kv_pb2, media_pb2, message_pb2
from tests.support.fakes.skipping_loop import SkippingLoop

HOME, OTHER = CELLS = [[f"127.0.0.1:{cell}{node}" for node in range(3)] for cell in (1, 2)]


class Site:
    """A gateway, and a fake of the network behind it. With two cells, the other one owns Bob."""

    def __init__(self) -> None:
        self.backend = Backend(",".join(HOME), None, 5.0)
        self.shared, self.cells = Shared(self.backend), self.backend.cells
        self.map = cell_pb2.ShardMap()
        self.paused: dict[str, asyncio.Event] = {}
        self.dead, self.leaderless = set[str](), set[str]()
        self.latency_s = 0.001
        self.connect_error = "Connection refused"
        self.leader = ""
        self.hung_rpcs = set[str]()
        self.checks = Counter[str]()

    async def respond(self, address: str, path: str) -> bytes:
        self.checks[address] += path.endswith("/Check")
        await asyncio.sleep(0.001 if address in self.dead else self.latency_s)
        if address in self.dead:
            raise failed(grpc.StatusCode.UNAVAILABLE, self.connect_error)
        if address in self.paused:
            await self.paused[address].wait()
        rpc = path.rpartition("/")[2]
        if rpc in self.hung_rpcs:
            await asyncio.Future()
        if rpc == "GetLease" and address in self.leaderless:
            raise failed(grpc.StatusCode.UNAVAILABLE, "no leader")
        header = {"member_id": 2 if address == self.leader else 1, "leader_id": 2}
        responses = {
            "Check": HealthCheckResponse(status="NOT_SERVING" if address in self.leaderless else "SERVING"),
            "GetShardMap": cell_pb2.GetShardMapResponse(
                header=header, shard_map=self.map, cell_id=int(address in OTHER)
            ),
            "GetMedia": media_pb2.GetMediaResponse(media={"ref": {"size_bytes": 1}}),
            "Status": cluster_pb2.StatusResponse(header=header),
        }
        response = responses.get(rpc)
        return b"" if response is None else response.SerializeToString()

    async def start(self, cells: int) -> None:
        self.caller = await self.backend.caller("a.b.c")
        if cells > 1:
            self.map = cell_pb2.ShardMap(version=1, owners=[0] * SHARDS)
            self.map.owners[shard_of("bob")] = 1
            for cell_id, addresses in enumerate(CELLS):
                members = [{"client_address": each} for each in addresses]
                self.map.cells.add(cell_id=cell_id, state=cell_pb2.CELL_STATE_OPEN, members=members)
        self.cells.refresh_if_due(())
        await asyncio.sleep(2)

    def pause(self, *addresses: str) -> None:
        self.paused |= {each: asyncio.Event() for each in addresses}

    def resume(self, *addresses: str) -> None:
        for each in addresses:
            self.paused.pop(each).set()

    async def stream(self, user_id: str = "", deadline_s: float = 2) -> str | None:
        """Returns the node of a new stream, whose client leaves at its deadline."""
        with suppress(TimeoutError):
            async with asyncio.timeout(deadline_s):
                return await self.caller.route(user_id).find_address()
        return None


class SilentCall:
    """A stream whose node accepts requests and never responds."""

    def __init__(self, *_: Any, **__: Any) -> None:
        self._ended = asyncio.get_running_loop().create_future()
        self.cancel, self.add_done_callback = self._ended.cancel, self._ended.add_done_callback
        self.initial_metadata, self.write = AsyncMock(return_value=()), AsyncMock()

    async def read(self) -> None:
        await self._ended

    async def __aiter__(self) -> AsyncIterator[None]:
        yield await self._ended


Story = Callable[[Site], Awaitable[None]]
Run = Callable[..., None]


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    site = Site()

    async def unary(channel: NodeChannel, method: Any, _request: Any, **options: Any) -> Any:
        response = await answer(site.respond(channel._address, method[0]), options.get("timeout", 3_600))
        return method[2](response) if method[1:] else response

    async def run_story(story: Story, cells: int) -> None:
        async with asyncio.timeout(600):
            await site.start(cells)
            await story(site)
        await site.backend.close()
        await asyncio.sleep(0.001)  # a cancelled search for the leader ends
        assert asyncio.all_tasks() == {asyncio.current_task()}

    monkeypatch.setattr(NodeChannel, "_unary", unary)
    monkeypatch.setattr(NodeChannel, "get_state", Mock(return_value=grpc.ChannelConnectivity.READY))
    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        monkeypatch.setattr("kvraft.proxy.cells.time", Mock(monotonic=runner.get_loop().time))
        yield lambda story, cells=1: runner.run(run_story(story, cells))


@pytest.mark.parametrize("pause_s", [1.5, 2.5, 4, 5.1, 20])
@pytest.mark.parametrize("hung", range(3))
@pytest.mark.parametrize("cells", [1, 2])
def test_streams_open_as_soon_as_nodes_return_from_a_pause(
    run: Run, cells: int, hung: int, pause_s: float
) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME, *OTHER)
        streams = []
        for _ in range(round(pause_s * 10)):
            streams.append(asyncio.create_task(site.stream("bob")))
            await asyncio.sleep(0.1)
        returned = [each for cell in CELLS for each in cell if each != cell[hung]]
        site.resume(*returned)
        async with asyncio.timeout(0.3):
            assert set(await asyncio.gather(*streams[-15:])) <= set(returned)
        for _ in range(30):
            assert await site.stream("bob", deadline_s=0.6) in returned
            await asyncio.sleep(0.2)

    run(story, cells)


def test_a_check_outlives_callers_with_short_deadlines(run: Run) -> None:
    async def story(site: Site) -> None:
        site.pause(HOME[1])
        streams = [await site.stream(deadline_s=0.2) for _ in range(3)]
        assert streams[-1] in (HOME[0], HOME[2])

    run(story)


@pytest.mark.parametrize("timeout_s", [0.3, 2, 5])
@pytest.mark.parametrize(
    "message",
    [auth_pb2.WhoAmIRequest(), message_pb2.SendMessageRequest(ephemeral=True)],
    ids=["any cell", "leader"],
)
def test_no_call_outlasts_its_timeout(run: Run, message: Any, timeout_s: float) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME, *OTHER)
        with pytest.raises(KvraftError) as failure:
            await asyncio.wait_for(site.caller.call(message, timeout_s), timeout_s)
        assert failure.value.applied == "no"

    run(story, 2)


@pytest.mark.parametrize(("header", "timeout_s"), [(b"0S", 0.01), (b"1S", 1), (b"1H", 5)])
@pytest.mark.parametrize("rpc", ["KvService/Watch", "MessageService/ReceiveMessages"])
def test_a_grpc_stream_is_refused_within_its_timeout(
    run: Run, rpc: str, header: bytes, timeout_s: float
) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME)
        scope = {"path": f"/kvraft.v1.{rpc}", "headers": [(b"grpc-timeout", header)], METHOD: ""}
        sent = asyncio.Queue[Any]()
        await asyncio.wait_for(relay.serve(site.shared, scope, asyncio.Future, sent.put), timeout_s)
        headers = [each for _ in range(sent.qsize()) for each in sent.get_nowait().get("headers", ())]
        assert int(dict(headers)[b"grpc-status"]) == grpc.StatusCode.UNAVAILABLE.value[0]

    run(story)


@pytest.mark.parametrize("rpc", ["KvService/Watch", "LeaseService/KeepAliveLeases"])
def test_a_grpc_stream_ends_if_its_node_hangs(run: Run, monkeypatch: pytest.MonkeyPatch, rpc: str) -> None:
    monkeypatch.setattr(NodeChannel, "_stream", SilentCall)
    monkeypatch.setattr(Endpoint, "unshared", lambda endpoint: endpoint)
    monkeypatch.setattr(Endpoint, "close", AsyncMock())

    async def story(site: Site) -> None:
        address, send = await site.stream(), AsyncMock()
        site.pause(address)
        scope = {"path": f"/kvraft.v1.{rpc}", "headers": [], METHOD: ""}
        await asyncio.wait_for(relay.serve(site.shared, scope, asyncio.Future, send), 3.1)
        assert b"stalled" in dict(send.call_args.args[0]["headers"])[b"grpc-message"]

    run(story)


@pytest.mark.parametrize("pause_s", [0, 0.5, 60])
@pytest.mark.parametrize(
    ("path", "header_ms"),
    [("bob:export", None), ("bob:export", 1_000), ("bob:export", 9_000), ("bob/media/m/content", 1_000)],
)
def test_a_streamed_response_begins_or_fails_within_its_timeout(
    run: Run, monkeypatch: pytest.MonkeyPatch, path: str, header_ms: int | None, pause_s: float
) -> None:
    monkeypatch.setattr(NodeChannel, "_stream", SilentCall)

    async def story(site: Site) -> None:
        loop, send, url = asyncio.get_running_loop(), AsyncMock(), f"/v1/users/{path}"
        site.pause(*HOME)
        loop.call_later(pause_s, site.resume, *HOME)
        headers = [(b"connect-timeout-ms", b"%d" % header_ms)] if header_ms else []
        scope = {"type": "http", "method": "GET", "path": url, "raw_path": url.encode(), "query_string": b""}
        receive, began_s = AsyncMock(return_value={"type": "http.request"}), loop.time()
        await Rest(site.shared, ())(scope | {"headers": headers}, receive, send)
        assert 0.85 <= (loop.time() - began_s) * 1_000 / (header_ms or 5_000) <= 1.01
        assert send.call_args_list[0].args[0]["status"] in (503, 504)

    run(story)


def test_a_streamed_response_that_has_begun_may_outlast_its_timeout(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    parts = [kv_pb2.StreamRangeResponse(compact_revision=each) for each in range(3)]
    responses = iter([*parts, grpc.aio.EOF])

    async def read() -> Any:
        return await asyncio.sleep(4, next(responses))

    async def story(site: Site) -> None:
        assert [each async for each in site.caller.stream(backup_pb2.BackupRequest())] == parts

    monkeypatch.setattr(NodeChannel, "_stream", Mock(return_value=Mock(read=read)))
    run(story)


def test_the_status_of_a_follower_is_returned_in_time_if_the_leader_hangs(run: Run) -> None:
    async def story(site: Site) -> None:
        site.pause(HOME[1])
        await asyncio.wait_for(site.caller.call(cluster_pb2.StatusRequest(), 0.5), 0.5)

    run(story)


@pytest.mark.parametrize(("user_id", "hung", "healthy"), [("", HOME, OTHER), ("bob", OTHER, HOME)])
def test_a_route_leaves_a_hung_cell_and_returns(
    run: Run, user_id: str, hung: list[str], healthy: list[str]
) -> None:
    async def story(site: Site) -> None:
        site.pause(*hung)
        assert await site.stream(user_id, deadline_s=3) in healthy
        site.resume(*hung)
        await site.stream(user_id)
        await asyncio.sleep(0.3)
        await site.stream(user_id)
        await asyncio.sleep(0.1)
        assert await site.stream(user_id) in hung

    run(story, 2)


def test_a_busy_cell_stands_in_without_any_request(run: Run) -> None:
    async def story(site: Site) -> None:
        site.dead, site.latency_s = set(HOME), 1.5
        await asyncio.sleep(2)
        assert list(site.cells.default.calls.addresses) == OTHER

    run(story, 2)


@pytest.mark.parametrize("latency_s", [0.6, 1.1, 2.3])
def test_calls_stay_in_place_while_all_nodes_are_equally_busy(run: Run, latency_s: float) -> None:
    async def story(site: Site) -> None:
        site.latency_s = latency_s
        for _ in range(20):
            await site.shared.readiness.check()
            assert site.cells.default.current.endpoint.address == HOME[0]
            await asyncio.sleep(0.3)

    run(story, 2)


def test_a_rolling_restart_interrupts_no_stream_of_other_nodes(run: Run) -> None:
    async def story(site: Site) -> None:
        with site.caller.route().on_outage(interrupt := Mock()):
            for address in HOME * 2:
                site.dead = {address}
                await asyncio.sleep(3)
                assert await site.stream(deadline_s=0.01) in set(HOME) - site.dead
        interrupt.assert_not_called()

    run(story, 2)


def test_after_quorum_loss_a_stream_goes_to_the_node_that_responds(run: Run) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME[1:])
        site.leaderless = set(HOME)
        assert await site.stream(deadline_s=1.1) == HOME[0]

    run(story)


@pytest.mark.parametrize("cells", [1, 2])
@pytest.mark.parametrize(
    "error",
    [
        "connection attempt timed out before receiving SETTINGS frame",
        "Handshake read failed (Endpoint closing)",
    ],
    ids=["plaintext", "TLS"],
)
def test_a_probe_fails_in_time_and_the_first_after_a_hang_passes(run: Run, cells: int, error: str) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME, *OTHER)
        for _ in range(5):
            with pytest.raises(Problem):
                await asyncio.wait_for(site.shared.readiness.check(), 2.51)
        site.dead = {*HOME, *OTHER}  # gRPC refuses calls until it has reconnected
        site.connect_error = error
        await asyncio.sleep(5)
        site.resume(*HOME, *OTHER)
        asyncio.get_running_loop().call_later(0.1, site.dead.clear)
        await site.shared.readiness.check()

    run(story, cells)


def test_a_probe_that_another_cell_passes_still_moves_calls_off_a_hung_node(run: Run) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME)
        await site.shared.readiness.check()
        await asyncio.sleep(0.5)  # the head start of the current node
        site.resume(HOME[2])
        await asyncio.sleep(0.01)
        assert site.cells.default.current.endpoint.address == HOME[2]

    run(story, 2)


def test_waiting_routes_share_checks_and_do_not_poll(run: Run) -> None:
    async def story(site: Site) -> None:
        site.pause(*HOME)
        nodes = site.cells.home
        choose = Mock(return_value=nodes)
        routes = [NodeRoute(nodes, nodes.streams, (), choose) for _ in range(100)]
        await asyncio.gather(*(each.find_address(60) for each in routes), return_exceptions=True)
        assert choose.call_count <= (2 + len(HOME)) * len(routes), "at first, per node and for the cell"
        assert max(site.checks.values()) <= 25

    run(story)


@pytest.mark.parametrize(("cells", "checks_per_s"), [(1, 0), (2, 4)])
def test_an_idle_gateway_checks_only_a_home_cell_that_has_a_substitute(
    run: Run, cells: int, checks_per_s: int
) -> None:
    async def story(site: Site) -> None:
        await site.stream("bob")
        site.checks.clear()
        await asyncio.sleep(10)
        assert site.checks.total() <= 10 * checks_per_s

    run(story, cells)


@pytest.mark.parametrize("cells", [1, 2])
def test_probes_and_streamed_responses_fail_at_once_if_all_nodes_are_dead(run: Run, cells: int) -> None:
    async def story(site: Site) -> None:
        site.dead = {*HOME, *OTHER}
        for pause_s in (0, 0.05, 0.3, 5):
            with pytest.raises(Problem):
                await asyncio.wait_for(site.shared.readiness.check(), 0.01)
            await asyncio.sleep(pause_s)
            with pytest.raises(Unavailable):
                await asyncio.wait_for(anext(site.caller.stream(backup_pb2.BackupRequest())), 0.01)
        site.dead.remove(CELLS[cells - 1][2])
        await site.shared.readiness.check()

    run(story, cells)


@pytest.mark.parametrize("fault", ["dead", "leaderless"])
def test_checks_are_paced_while_every_cell_is_down(run: Run, fault: str) -> None:
    async def story(site: Site) -> None:
        setattr(site, fault, {*HOME, *OTHER})
        site.checks.clear()
        readiness = Readiness(site.backend, site.shared.streams)
        waiting = asyncio.create_task(readiness.wait_for_leader())
        await asyncio.sleep(10)
        assert max(site.checks.values()) <= 100
        getattr(site, fault).remove(OTHER[1])
        await asyncio.sleep(0.3)
        assert waiting.done()
        assert list(site.cells.default.calls.addresses) == OTHER

    run(story, 2)


def test_the_steps_that_open_a_key_watch_share_a_timeout(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NodeChannel, "_stream", Mock(return_value=Mock(read=asyncio.Future)))

    async def story(site: Site) -> None:
        site.pause(*HOME)
        asyncio.get_running_loop().call_later(3, site.resume, *HOME)
        with pytest.raises(KvraftError):
            await asyncio.wait_for(anext(Changes(site.caller, kv_pb2.KeyRange(start=b"a")).follow()), 5)

    run(story)


def test_the_steps_that_open_a_socket_share_a_timeout(run: Run) -> None:
    async def story(site: Site) -> None:
        site.leader, site.hung_rpcs = HOME[0], {"WhoAmI"}
        site.pause(*HOME)
        asyncio.get_running_loop().call_later(3, site.resume, *HOME)
        received, send = asyncio.Queue[Any](), AsyncMock()
        received.put_nowait({"type": "websocket.connect"})
        received.put_nowait({"type": "websocket.receive", "text": '{"authorization": "Bearer a.b.c"}'})
        socket = WebSocket({"type": "websocket", "headers": []}, received.get, send)
        await asyncio.wait_for(sockets.serve(site.shared, socket), 5.01)
        assert send.call_args.args[0]["reason"] == "DEADLINE_EXCEEDED"

    run(story)


@pytest.mark.parametrize("election_s", [0.1, 0.7, 1.9, 2.2])
def test_a_hung_node_does_not_delay_the_discovery_of_its_successor(run: Run, election_s: float) -> None:
    async def story(site: Site) -> None:
        site.pause(HOME[0])
        site.leaderless = set(HOME)
        route = site.caller.route()
        reaching = asyncio.create_task(relay.reached(route.to_leader(), route.failover))
        await asyncio.sleep(election_s)
        site.leader, site.leaderless = HOME[1], set()
        assert (await asyncio.wait_for(reaching, 0.6)).address == HOME[1]

    run(story)


def test_streams_at_the_leader_share_the_lookup_of_a_successor(run: Run) -> None:
    async def story(site: Site) -> None:
        site.leader, nodes = HOME[0], site.cells.home
        route = nodes.to_leader(headers_for("token", "socket"))
        endpoint = await route.find()
        nodes.leader.find = find = AsyncMock(wraps=nodes.leader.find)
        streams = [asyncio.create_task(route.wait_for_successor(endpoint)) for _ in range(100)]
        await asyncio.sleep(10)
        assert not any(each.done() for each in streams)
        site.leader = HOME[1]
        await asyncio.wait_for(asyncio.gather(*streams), 3)
        await asyncio.sleep(60)
        assert find.call_count == 4
        assert "socket" not in dict(find.call_args.args[0]).values(), "it could undo the renewal of a token"

    run(story)
