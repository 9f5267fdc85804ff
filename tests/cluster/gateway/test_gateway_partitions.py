"""A gateway whose leader works only in part. `-s` prints the delays."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import grpc
import pytest

from kvraft.api.authorization import RELAY
from kvraft.client import SyncClient
from kvraft.local.ports import free_ports
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1 import kv_pb2, kv_pb2_grpc, lease_pb2, lease_pb2_grpc, message_pb2_grpc
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import Front, front, secured_front
from tests.cluster.support.harness import PATIENCE_S, eventually, tls_flags, until
from tests.cluster.support.partitions import CALLER, FAULTS, Partitions

DETACHED, UNREACHABLE = "kvraft_gateway_detached_devices", "kvraft_gateway_unreachable_leaders"


class Site:
    """Cell 0 has three nodes and the faults. Cell 1 has one node."""

    def __init__(self, runner: asyncio.Runner, stack: ExitStack, directory: Path) -> None:
        self.run, self.enter, self.log = runner.run, stack.enter_context, directory / "gateway.log"
        self.cells = Cells(directory, cells=1, nodes=3, auth=True)
        self.cells._nodes = 1
        self.cells._configure(1)
        self.cluster, self.network = self.cells[0], self.enter(Partitions())
        self.network.prepare(self.cluster)
        self.run(self.cells.__aenter__())
        stack.callback(lambda: self.run(self.cells.__aexit__(None, None, None)))
        self.run(self.cells.move("far", 1))
        (port,) = free_ports(1)
        self.gateway = self.enter(
            secured_front(self.cluster, f"--metrics-address=127.0.0.1:{port}", log=self.log)
        )
        self.probes = Front(port, self.gateway.process)
        self.network.place(self.gateway.process.pid, CALLER)
        self.numbers = itertools.count()

    def phone(self, user_id: str) -> Device:
        device = self.enter(Device(self.gateway.address, self.cluster.user_token(user_id, device_id="phone")))
        device.ready()
        return device

    def chat(self, sender: Device, recipient: Device, payload: bytes = b"hello") -> None:
        name = str(next(self.numbers))
        sender.call(text(recipient.ready().user_id, name, payload=payload))
        assert recipient.receive().message.message_id == name

    def metric(self, name: str) -> float:
        return float(self.probes.ask("GET", "/metrics").body.decode().partition(f"\n{name} ")[2].split()[0])

    def elect(self) -> bool:
        self.run(self.network.elect())
        return True


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with asyncio.Runner() as runner, ExitStack() as stack:
        yield Site(runner, stack, tmp_path_factory.mktemp("cells"))


def test_a_follower_relays_devices_until_the_leader_is_reachable(site: Site) -> None:
    def is_direct() -> bool:
        time.sleep(0.5)
        before = site.network.direct_bytes
        site.chat(ann, bob, b"x" * 50_000)
        return site.network.direct_bytes - before > 100_000

    site.elect()
    ann, bob = site.phone("ann"), site.phone("bob")
    with site.network.fault("unreachable"):
        site.chat(ann, bob)
        site.chat(site.phone("cyd"), ann)
        until(lambda: site.elect() and site.metric(UNREACHABLE) == 1, "the metric reports the leader")
        until(lambda: "the leader is unreachable" in site.log.read_text(), "the log reports it")
        with Device(site.gateway.address, "kvr1_unknown") as stranger:
            assert stranger.closed().reason == "CREDENTIALS_INVALID"
        # A library behind the gateway receives through the relay, also for a user of another cell.
        with SyncClient(
            site.gateway.address, token=site.cluster.service_token, timeout_s=PATIENCE_S
        ) as client:
            client.sessions.register_device("far", "laptop")
            ann.call(text("far", "afar"))
            with client.messages.receive("far", "laptop") as receiver:
                assert next(iter(receiver)).message.message_id == "afar"
    until(lambda: site.elect() and is_direct(), "the gateway leaves its relay")
    until(lambda: not site.metric(UNREACHABLE), "the metric is cleared")


def test_a_follower_relays_only_on_request_and_with_the_permissions_of_its_client(site: Site) -> None:
    def send(*headers: tuple[str, str], sender_id: str = "dan", tls: object = site.cluster.tls) -> str:
        site.elect()
        request = text("dan", "typing", ephemeral=True)
        request.message.sender_id = sender_id
        address = site.cluster.members[2].client_address
        with grpc.secure_channel(address, CallerCredentials(tls).current) as channel:
            stub = message_pb2_grpc.MessageServiceStub(channel)
            return stub.SendMessage.future(request, PATIENCE_S, headers).code().name

    site.phone("dan")
    token = ("authorization", f"Bearer {site.cluster.user_token('dan')}")
    until(lambda: send(token) == "FAILED_PRECONDITION", "a follower refuses")
    until(lambda: send(token, *RELAY) == "OK", "a token is passed on")
    until(lambda: send(*RELAY, tls=site.cluster.auth.admin_tls) == "OK", "a certificate is passed on")
    assert send(*RELAY) == "UNAUTHENTICATED"
    assert send(token, *RELAY, sender_id="ann") == "PERMISSION_DENIED"


def test_a_relayed_stream_ends_when_the_leader_changes(site: Site) -> None:
    async def ends_with_the_leader() -> bool:
        await site.network.elect()
        async with site.cluster.channel(site.cluster.members[2].client_address) as channel:
            stub = message_pb2_grpc.MessageServiceStub(channel)
            call = stub.ReceiveMessages(metadata=RELAY, timeout=PATIENCE_S)
            await call.initial_metadata()
            await site.network.elect(3)
            return "the relay to the leader has ended" in await call.details()

    site.run(eventually(ends_with_the_leader, "the follower ends the stream"))


def test_watches_and_event_streams_leave_an_unreachable_follower(site: Site) -> None:
    until(lambda: "has stalled" in end_of_watch(site, f"hal{next(site.numbers)}"), "a probe ends the watch")


def end_of_watch(site: Site, user_id: str) -> str:
    """On a busy machine, the streams may begin at another node, or a ping may fail before a probe."""
    site.run(site.network.elect(2))
    cluster, token = site.cluster, site.cluster.service_token
    first, *others = cluster.endpoints.split(",")
    endpoints = f",{first},".join(others)  # a gateway opens its first streams at the second endpoint
    with (
        front(endpoints, *tls_flags(cluster.tls), f"--timeout={2 * PATIENCE_S}") as gateway,
        SyncClient(others, tls=cluster.tls, token=token, timeout_s=PATIENCE_S) as writer,
        grpc.insecure_channel(gateway.address) as channel,
    ):
        gateway.token = token
        site.network.place(gateway.process.pid, CALLER)
        writer.sessions.register_device(user_id, "phone")
        create = kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"start": b"chat/a", "end": b"chat/b"}})
        headers = [("authorization", f"Bearer {token}")]
        watch = kv_pb2_grpc.KvServiceStub(channel).Watch(iter([create]), PATIENCE_S, headers)
        assert next(watch).created
        with (
            gateway.events(f"/v1/users/{user_id}/devices/phone/messages") as events,
            site.network.fault("unreachable"),
        ):
            for name in ("first", "second"):
                writer.messages.send(user_id, to=user_id, message_id=name, text=name)
                assert name in str(events.get(timeout=PATIENCE_S))
            writer.kv.put(b"chat/a", b"")
            with suppress(grpc.RpcError):
                next(watch)
        watch.cancel()
        return watch.details()


def test_a_dead_cell_is_reported_and_leaves_the_gateway_ready(site: Site) -> None:
    near, _ = site.phone("fay"), site.phone("far")
    site.run(site.cells[1].kill(1))
    until(lambda: site.metric(DETACHED) == 1, "the metric reports the device")
    until(lambda: "devices are detached" in site.log.read_text(), "the log reports it")
    until(lambda: site.probes.ask("GET", "/readyz").status == 200, "the gateway is ready")
    site.chat(site.phone("gus"), near)
    site.cells[1].start(1)
    until(lambda: not site.metric(DETACHED), "the metric is cleared")


@pytest.mark.release(covered_by="test_a_follower_relays_devices_until_the_leader_is_reachable")
@pytest.mark.parametrize("fault", FAULTS)
def test_devices_outlast_a_lasting_fault(site: Site, fault: str) -> None:
    site.elect()
    sender, recipient = site.phone(f"{fault}1"), site.phone(f"{fault}2")
    until(lambda: not site.metric(UNREACHABLE), "the route is direct")
    site.chat(sender, recipient)
    with site.network.fault(fault):
        began_s = time.monotonic()
        site.chat(sender, recipient)
        print(f"devices {fault} {time.monotonic() - began_s:.1f} s")


def test_probes_do_not_use_up_a_rate_limit(site: Site, tmp_path: Path) -> None:
    (policy := tmp_path / "policy.toml").write_text("requests_per_second = 1")
    with SyncClient(site.cluster.endpoints, tls=site.cluster.auth.admin_tls, timeout_s=PATIENCE_S) as admin:
        admin.auth.update_principal("limited", roles=["admin"], operations_per_second=1)
        token = [("authorization", f"Bearer {admin.auth.create_token('limited').token}")]
    with (
        secured_front(site.cluster, f"--policy-file={policy}") as gateway,
        grpc.insecure_channel(gateway.address) as channel,
    ):

        def read(lease_id: int) -> str:
            call = lease_pb2_grpc.LeaseServiceStub(channel).GetLease
            return call.future(lease_pb2.GetLeaseRequest(lease_id=lease_id), PATIENCE_S, token).code().name

        assert {read(1) for _ in range(20)} == {"NOT_FOUND"}
        until(lambda: read(2) == "RESOURCE_EXHAUSTED", "other reads are limited")


def test_a_gateway_without_nodes_does_not_report_disabled_auth() -> None:
    with front(f"127.0.0.1:{free_ports(1)[0]}", "--require-auth") as gateway:
        refused = gateway.ask("GET", "/v1/users/ann/devices")
        assert (refused.status, refused.json["reason"]) == (503, "CONNECT_FAILED")
        assert gateway.ask("GET", "/readyz").status == 503
