"""Connected devices while leaders and gateways fail."""

from __future__ import annotations

import asyncio
import itertools
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from kvraft.client import SyncClient
from kvraft.local.ports import free_ports
from kvraft.v1 import group_pb2, history_pb2, message_pb2
from kvraft.v1.device_pb2 import DeviceError
from tests.cluster.support.cell_chat import running
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import Front, front, secured_front
from tests.cluster.support.harness import PATIENCE_S, Cluster, until


class DeviceCluster:
    """A secured cluster of three nodes, and a gateway."""

    def __init__(self, runner: asyncio.Runner, stack: ExitStack, directory: Path) -> None:
        self.run, self._stack = runner.run, stack
        self.cluster = self.run(Cluster(directory, auth=True).__aenter__())
        stack.callback(lambda: self.run(self.cluster.__aexit__(None, None, None)))
        tls = self.cluster.auth.admin_tls
        self.admin = stack.enter_context(SyncClient(self.cluster.endpoints, tls=tls, timeout_s=PATIENCE_S))
        self.gateway = stack.enter_context(secured_front(self.cluster))
        self._numbers = itertools.count()
        until(lambda: not any(each.learner for each in self.admin.cluster.status().members), "all nodes vote")

    def phone(self, user_id: str = "", gateway: Front | None = None, **hello: Any) -> Device:
        token = self.cluster.user_token(user_id or f"user{next(self._numbers)}", device_id="phone")
        device = self._stack.enter_context(Device((gateway or self.gateway).address, token, **hello))
        device.ready()
        return device

    def sessions(self, device: Device) -> list[Any]:
        return list(self.admin.sessions.list(user_id=device.ready().user_id).sessions)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DeviceCluster]:
    with asyncio.Runner() as runner, ExitStack() as stack:
        yield DeviceCluster(runner, stack, tmp_path_factory.mktemp("cluster"))


@contextmanager
def chatting(sender: Device, recipient: Device) -> Iterator[None]:
    """Sends throughout, four messages at a time. All must succeed, and arrive once and in order."""
    stop, names = threading.Event(), (str(number) for number in itertools.count())

    def chat() -> None:
        is_last = False
        while not is_last:
            is_last, batch = stop.is_set(), list(itertools.islice(names, 4))
            for call_id in [sender.start(text(recipient.ready().user_id, name)) for name in batch]:
                assert isinstance(result := sender.result(call_id), message_pb2.SendMessageResponse), result
            assert [recipient.receive().message.message_id for _ in batch] == batch

    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(chat)
        try:
            yield
        finally:
            stop.set()
        done.result()


@pytest.mark.parametrize(
    "fault", ["kill", "stop", "transfer", pytest.param("hang", marks=pytest.mark.nightly)]
)
def test_a_connection_survives_a_failover(site: DeviceCluster, fault: str) -> None:
    cluster, (ann, bob, idle) = site.cluster, (site.phone() for _ in range(3))
    idle_id = idle.ready().user_id
    ann.call(text(idle_id, "before"))
    idle.receive(acknowledge=False)
    ann.frame(watch_presence={"user_ids": [idle_id]})
    epochs = [site.sessions(each)[0].epoch for each in (ann, bob, idle)]
    leader, followers = site.run(cluster.leader()), site.run(cluster.followers())
    with chatting(ann, bob):
        bob.wait(lambda: bob.state.deliveries)
        if fault == "transfer":
            site.admin.cluster.transfer_leadership(followers[0])
        else:
            cluster.signal(
                leader, {"kill": signal.SIGKILL, "stop": signal.SIGTERM, "hang": signal.SIGSTOP}[fault]
            )
        site.run(cluster.leader(among=followers))
    if fault == "hang":
        cluster.signal(leader, signal.SIGCONT)
    elif fault != "transfer":
        site.run(cluster.ended(leader))
        cluster.start(leader)
    ann.call(text(idle_id, "after"))
    assert idle.receive().message.message_id == "after"
    until(lambda: not site.admin.messages.queue(idle_id, "phone").queue.live, "both are acknowledged")
    assert [site.sessions(each)[0].epoch for each in (ann, bob, idle)] == epochs
    assert all(each.online for each in ann.state.presences)
    idle.close()
    ann.wait(lambda: ann.is_online(idle_id) is False)
    site.run(cluster.assert_equal_states())


def test_ephemeral_read_receipts_converge_after_a_failover(site: DeviceCluster) -> None:
    ann, bob = site.phone(ephemeral_read_receipts=True), site.phone()
    ann_id, bob_id = ann.ready().user_id, bob.ready().user_id

    def send(message_id: str) -> int:
        request = text(bob_id, message_id)
        request.keep_history = True
        return ann.call(request).header.revision

    def read(revision: int) -> None:
        bob.call(history_pb2.MarkReadRequest(user_id=bob_id, peer_id=ann_id, through_revision=revision))

    first, second = send("first"), send("second")
    read(first)
    receipt = ann.receive()
    assert (receipt.seq, receipt.ephemeral, receipt.message.event.read.through_revision) == (0, True, first)
    cursor = ann.call(history_pb2.SynchronizeRequest(user_id=ann_id)).cursor
    site.admin.cluster.transfer_leadership(site.run(site.cluster.followers())[0])
    read(second)
    ann.wait(lambda: any(each.message.event.HasField("synchronize") for each in ann.state.deliveries))
    (change,) = ann.call(history_pb2.SynchronizeRequest(user_id=ann_id, cursor=cursor)).changes
    assert [(each.user_id, each.read_revision) for each in change.read_markers] == [(bob_id, second)]
    assert site.admin.messages.queue(ann_id, "phone").queue.next_seq == 1
    assert not any(each.ephemeral for each in bob.state.deliveries)


def test_a_write_without_a_key_is_not_repeated(site: DeviceCluster) -> None:
    """A second CreateGroup would fail with GROUP_EXISTS, and claim that nothing was applied."""
    cluster, ann = site.cluster, site.phone()
    leader, followers = site.run(cluster.leader()), site.run(cluster.followers())
    entries = site.run(cluster.status(leader)).last_log_index
    for follower in followers:
        cluster.signal(follower, signal.SIGSTOP)
    call_id = ann.start(
        group_pb2.CreateGroupRequest(group={"group_id": "once"}, owner_id=ann.ready().user_id)
    )
    until(lambda: site.run(cluster.status(leader)).last_log_index > entries, "the write is proposed")
    site.run(cluster.kill(leader))
    for follower in followers:
        cluster.signal(follower, signal.SIGCONT)
    result = ann.result(call_id)
    cluster.start(leader)
    assert isinstance(result, DeviceError)
    assert result.applied == "unknown"
    ann.call(text(ann.ready().user_id, "still connected"))
    site.run(cluster.assert_equal_states())


def test_invalid_tokens_do_not_delay_a_failover(site: DeviceCluster) -> None:
    ann, stop = site.phone(), threading.Event()
    expired = site.cluster.user_token("eve", device_id="phone", issued_s=time.time() - 7_200)

    def knock() -> None:
        while not stop.is_set():
            with Device(site.gateway.address, expired) as eve:
                eve.closed()

    with ThreadPoolExecutor(10) as pool:
        knocking = [pool.submit(knock) for _ in range(10)]
        try:
            for number in range(3):
                site.admin.cluster.transfer_leadership(site.run(site.cluster.followers())[0])
                ann.call(text(ann.ready().user_id, str(number)))
        finally:
            stop.set()
    assert [each.result() for each in knocking] == [None] * 10


def test_a_stopping_gateway_sends_no_call_that_it_reports_as_not_applied(site: DeviceCluster) -> None:
    """The first devices fill the slots of admission control, so that the calls of the others are queued."""
    cluster = site.cluster
    with secured_front(cluster) as gateway:
        busy, queued = ([site.phone(gateway=gateway) for _ in range(count)] for count in (6, 8))
        leader = site.run(cluster.leader())
        cluster.signal(leader, signal.SIGSTOP)
        try:
            for device in busy:
                for number in range(15):
                    device.start(text(device.ready().user_id, str(number)))
                device.frame(ping=1)
                device.wait(lambda device=device: device.state.pong)
            for device in queued:
                device.start(text(device.ready().user_id, "queued"))
                device.frame(ping=1)
                device.wait(lambda device=device: device.state.pong)
            gateway.process.terminate()
            verdicts = {each.ready().user_id: each.closed().applied for each in queued}
            gateway.process.wait(PATIENCE_S)
        finally:
            cluster.signal(leader, signal.SIGCONT)
    site.run(cluster.assert_equal_states())
    for user_id, applied in verdicts.items():
        assert applied == "unknown" or not site.admin.messages.queue(user_id, "phone").queue.live


def test_devices_and_readers_share_one_lease(site: DeviceCluster) -> None:
    devices = [site.phone() for _ in range(3)]
    site.admin.sessions.register_device("reader", "phone")
    with site.gateway.events("/v1/users/reader/devices/phone/messages?online=true"):
        until(lambda: bool(site.admin.sessions.list(user_id="reader").sessions), "the reader is online")
        (reader,) = site.admin.sessions.list(user_id="reader").sessions
        assert {site.sessions(each)[0].lease_id for each in devices} == {reader.lease_id}


def test_a_reader_goes_online_through_a_gateway_that_cannot_reach_the_leader(tmp_path: Path) -> None:
    """The nodes advertise ports on which nothing listens, as behind a port mapping."""
    ports = free_ports(9)
    members = [f"--initial-member={n + 1}=127.0.0.1:{ports[n]},127.0.0.1:{ports[n + 3]}" for n in range(3)]
    addresses = [f"127.0.0.1:{port}" for port in ports[6:9]]
    with ExitStack() as stack:
        for number, address in enumerate(addresses, 1):
            flags = (
                f"--node-id={number}",
                f"--data-dir={tmp_path / str(number)}",
                f"--client-address={address}",
            )
            command = [sys.executable, "-m", "kvraft", "serve", "--cluster-name=mapped", *flags, *members]
            stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        client = stack.enter_context(SyncClient(addresses, timeout_s=PATIENCE_S))
        client.sessions.register_device("ann", "phone")
        follower = addresses[client.cluster.status().header.leader_id % 3]
        with front(follower) as gateway, gateway.events("/v1/users/ann/devices/phone/messages?online=true"):
            until(lambda: client.sessions.list(user_id="ann").sessions, "she is online")


def test_a_device_continues_at_another_gateway(site: DeviceCluster) -> None:
    ann = site.phone()
    with secured_front(site.cluster) as other:
        bob = site.phone(gateway=other)
        bob_id = bob.ready().user_id
        ann.frame(watch_presence={"user_ids": [bob_id]})
        ann.call(text(bob_id, "first"))
        seq = bob.receive(acknowledge=False).seq
    assert (bob.closed().reason, bob.closed().retry_after_ms > 0) == ("SHUTTING_DOWN", True)
    ann.call(text(bob_id, "second"))
    bob = site.phone(bob_id, processed_through_seq=seq, device_revision=bob.ready().device_revision)
    assert bob.receive().message.message_id == "second"
    assert all(each.online for each in ann.state.presences)


def test_the_sessions_of_a_killed_gateway_expire_and_idle_ones_do_not(site: DeviceCluster) -> None:
    idle = site.phone()
    with secured_front(site.cluster) as other:
        lost = site.phone(gateway=other)
        other.process.kill()
    until(lambda: not site.sessions(lost), "its session expires")
    assert site.sessions(idle)
    assert idle.close_error is None


def test_a_device_that_leaves_during_an_outage_goes_offline(site: DeviceCluster) -> None:
    cluster, stays, leaves = site.cluster, site.phone(), site.phone()
    site.run(cluster.kill(*cluster.node_ids))
    leaves.close()
    for node_id in cluster.node_ids:
        cluster.start(node_id)
    until(lambda: not site.sessions(leaves), "its session is closed")
    stays.call(text(stays.ready().user_id, "note"))
    assert site.sessions(stays)


@pytest.mark.parametrize("is_hanging", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_users_log_in_and_chat_while_cell_0_is_down(tmp_path: Path, is_hanging: bool) -> None:
    with running(Cells(tmp_path, auth=True)) as site, ExitStack() as stack:
        site.run(site.cells.move_shards(0, 1, 64))
        ann, bob, eve, lost = site.new_id(1), site.new_id(1), site.new_id(1), site.new_id(0)

        def phone(user_id: str) -> Device:
            token = site.cells[0].user_token(user_id, device_id="phone")
            return stack.enter_context(Device(site.gateway.address, token))

        anns = phone(ann)
        anns.ready()
        site.cells[0].signal(1, signal.SIGSTOP if is_hanging else signal.SIGKILL)
        stack.callback(site.cells[0].processes[1].kill)
        losts, began_s = phone(lost), time.monotonic()
        for user_id in (bob, eve):
            other = phone(user_id)
            other.call(text(ann, "question"))
            assert anns.receive().message.sender_id == user_id
            anns.call(text(user_id, "answer"))
            assert other.receive().message.payload == b"answer"
            time.sleep(max(0, began_s + 20 * is_hanging - time.monotonic()))  # outlasts a lease
        assert not losts.state.HasField("ready")
