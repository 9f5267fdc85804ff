"""A rollout must not replace a working gateway with one that cannot serve."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import grpc.aio
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from structlog.testing import capture_logs

from kvraft.gateway import readiness
from kvraft.gateway.app import application
from kvraft.gateway.commands import gateway as command
from kvraft.gateway.settings import GatewaySettings
from kvraft.local.certs import LocalCertificates
from kvraft.proxy.routing import NodeRoute, Nodes
from kvraft.tls.credentials import PortCredentials
from kvraft.tls.files import TlsFiles
from tests.support.settings import from_flags
from tests.unit.gateway.test_overload import Exchange, body
from tests.unit.proxy.test_batch_calls import until


class Node:
    def __init__(self, tls: TlsFiles | None = None, *, is_client_port: bool = True) -> None:
        self.server, self._health = grpc.aio.server(), health.aio.HealthServicer()
        if is_client_port:
            health_pb2_grpc.add_HealthServicer_to_server(self._health, self.server)
        if tls is None:
            port = self.server.add_insecure_port("127.0.0.1:0")
        else:
            port = self.server.add_secure_port("127.0.0.1:0", PortCredentials(tls).credentials)
        self.address = f"127.0.0.1:{port}"
        self._health.node, self.delay_s, self.checks = self, 0.3, 0  # see `busy`

    async def set_leader(self, *, is_known: bool) -> None:
        status = health_pb2.HealthCheckResponse
        await self._health.set("", status.SERVING if is_known else status.NOT_SERVING)


@asynccontextmanager
async def gateway_of(nodes: list[Node], *flags: str, has_served: bool = False):
    """Yields a function that returns the status of /readyz. `has_served`: a leader was reached earlier."""
    async with AsyncExitStack() as stack, asyncio.timeout(60):
        for node in nodes:
            await node.server.start()
            stack.push_async_callback(node.server.stop, None)
        endpoints = ",".join(node.address for node in nodes)
        settings = from_flags(GatewaySettings, command, f"--endpoints={endpoints}", *flags)
        gateway, events = application(settings), asyncio.Queue()
        gateway._shared.readiness._has_reached_leader = has_served
        events.put_nowait({"type": "lifespan.startup"})
        living = asyncio.create_task(gateway({"type": "lifespan"}, events.get, asyncio.Queue().put))

        async def probe() -> int:
            return (await Exchange(gateway, "GET /readyz", {}, body()).response())[0]

        probe.readiness, probe.cells = gateway._shared.readiness, gateway._shared.backend.cells
        try:
            yield probe
        finally:
            events.put_nowait({"type": "lifespan.shutdown"})
            await living


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readiness, "FIRST_WARNING_S", 0.01)
    monkeypatch.setattr("kvraft.proxy.health.HEAD_START_S", 20)
    monkeypatch.setattr("kvraft.proxy.health.BUSY_S", 40)


def warnings(logs: list) -> list[dict]:
    return [each for each in logs if each["event"].startswith("not ready")]


def test_a_gateway_that_reaches_only_an_isolated_node_is_not_ready_and_logs_why(tmp_path) -> None:
    async def story() -> None:
        ours, _ = (LocalCertificates(tmp_path / name, [1]) for name in ("ours", "theirs"))
        files = [
            TlsFiles(cert_file=each / "node1/server.pem", key_file=each / "node1/server-key.pem")
            for each in (tmp_path / "ours", tmp_path / "theirs")
        ]
        nodes = {
            "has no leader": (isolated := Node(files[0])),
            "does not use TLS": Node(),
            "certificate is not trusted": Node(files[1]),
            "not the client port": Node(files[0], is_client_port=False),
        }
        await isolated.set_leader(is_known=False)
        with capture_logs() as logs:
            async with gateway_of(list(nodes.values()), f"--ca-file={ours.caller.ca_file}") as probe:
                assert await probe() == 503
                await until(lambda: warnings(logs))
                for cause, node in nodes.items():
                    assert cause in warnings(logs)[0]["nodes"][node.address]
                await isolated.set_leader(is_known=True)
                await probe()  # it may share a check that the node has already answered
                assert await probe() == 200

    asyncio.run(story())


def test_a_gateway_that_has_worked_is_ready_while_a_node_responds() -> None:
    async def story() -> None:
        node = Node()
        with capture_logs() as logs:
            async with gateway_of([node]) as probe:
                await until(lambda: probe.readiness._has_reached_leader)  # without any probe
                await node.set_leader(is_known=False)
                assert (await probe(), warnings(logs)) == (200, [])
                await node.server.stop(None)
                assert [await probe(), await probe()] == [503, 503]
                assert [list(each["nodes"]) for each in warnings(logs)] == [[node.address]]

    asyncio.run(story())


@pytest.fixture
def busy(monkeypatch: pytest.MonkeyPatch) -> list[Node]:
    """Nodes in this list respond to a health check slowly. All others hang."""
    check, nodes = health.aio.HealthServicer.Check, []

    async def slowly(servicer, *arguments):
        node = servicer.node
        node.checks += 1
        if node not in nodes:
            await asyncio.Event().wait()
        await asyncio.sleep(node.delay_s)
        return await check(servicer, *arguments)

    monkeypatch.setattr(health.aio.HealthServicer, "Check", slowly)
    monkeypatch.setattr("kvraft.proxy.health.HEAD_START_S", 0.1)
    monkeypatch.setattr("kvraft.proxy.health.BUSY_S", 3_600)
    return nodes


@pytest.mark.parametrize("has_served", [False, True])
def test_one_busy_node_among_hung_ones_makes_a_gateway_ready(busy: list[Node], has_served: bool) -> None:
    """The probe waits for no hung node, however many there are, and moves users' calls away from them."""

    async def story() -> None:
        busy.append(Node())
        async with gateway_of([*(Node() for _ in range(4)), *busy], has_served=has_served) as probe:
            assert await probe() == 200
            assert probe.cells.default.current.endpoint.address == busy[0].address

    asyncio.run(story())


def test_a_stream_is_assigned_to_a_busy_node_among_hung_ones(busy: list[Node]) -> None:
    async def story() -> None:
        busy.append(Node())
        async with gateway_of([Node(), Node(), *busy], has_served=True) as probe:
            nodes = probe.cells.default
            assert await NodeRoute(nodes, nodes.streams, ()).find_address(60) == busy[0].address

    asyncio.run(story())


def test_a_probe_waits_for_no_hung_node_after_quorum_loss(busy: list[Node]) -> None:
    async def story() -> None:
        busy.append(Node())
        await busy[0].set_leader(is_known=False)
        async with gateway_of([Node(), Node(), *busy], has_served=True) as probe:
            assert await probe() == 200

    asyncio.run(story())


def test_a_busy_node_makes_a_new_gateway_ready_beside_an_isolated_one(busy: list[Node]) -> None:
    async def story() -> None:
        busy.extend([isolated := Node(), Node()])
        isolated.delay_s = 0
        await isolated.set_leader(is_known=False)
        async with gateway_of(busy) as probe:
            assert await probe() == 200

    asyncio.run(story())


@asynccontextmanager
async def cells_of(*nodes: Node):
    """Yields the gateway's view of a cell for each node."""
    async with AsyncExitStack() as stack, asyncio.timeout(20):
        cells = [Nodes(node.address, None, 5) for node in nodes]
        for node, cell in zip(nodes, cells, strict=True):
            await node.server.start()
            stack.push_async_callback(node.server.stop, None)
            stack.push_async_callback(cell.close)
        yield cells


@pytest.mark.parametrize("has_served", [False, True])
def test_a_probe_does_not_wait_for_hung_cells_in_turn(busy: list[Node], has_served: bool) -> None:
    """A load balancer's timeout allows for only one wait."""

    async def story() -> None:
        busy.append(Node())
        busy[0].delay_s = 0
        async with cells_of(Node(), *busy) as others, gateway_of([Node()], has_served=has_served) as probe:
            probe.cells._others = lambda: others
            assert await probe() == 200

    asyncio.run(story())


def test_a_gateway_is_ready_if_the_substitute_fails_and_a_home_node_responds() -> None:
    async def story() -> None:
        home, other = Node(), Node()
        await home.set_leader(is_known=False)
        async with cells_of(other) as cells, gateway_of([home], has_served=True) as probe:
            probe.cells.default = cells[0]
            await other.server.stop(None)
            assert await probe() == 200

    asyncio.run(story())


def test_a_gateway_starts_if_only_its_second_cell_has_a_leader() -> None:
    async def story() -> None:
        cells = [Node(), Node()]
        await cells[0].set_leader(is_known=False)
        async with gateway_of(cells) as probe:
            assert await probe() == 200

    asyncio.run(story())


def test_a_new_gateway_is_not_ready_without_a_leader() -> None:
    async def story() -> None:
        await (node := Node()).set_leader(is_known=False)
        async with gateway_of([node]) as probe:
            assert await probe() == 503

    asyncio.run(story())
