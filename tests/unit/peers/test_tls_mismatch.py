"""A node says so if its peers use TLS and it does not, or the reverse."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest
from structlog.testing import capture_logs

from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import loopback_members
from kvraft.peers import founding
from kvraft.peers.port import PeerPort
from kvraft.peers.tls_mismatch import TlsMismatch
from kvraft.raft.ready import Role, RoleChange
from kvraft.raft.types import Term
from kvraft.tls.credentials import CallerCredentials, PortCredentials
from kvraft.tls.files import TlsFiles
from tests.unit.peers.test_founding import founder
from tests.unit.peers.test_network import SELF, Node, members, network_of
from tests.unit.proxy.test_batch_calls import until

MODES = pytest.mark.parametrize("uses_tls", [True, False])


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> TlsFiles:
    directory = tmp_path_factory.mktemp("peers") / "certs"
    LocalCertificates(directory, [1])
    node = directory / "node1"
    return TlsFiles(ca_file=node / "peer-ca.pem", cert_file=node / "peer.pem", key_file=node / "peer-key.pem")


@asynccontextmanager
async def peer_port(files: TlsFiles | None, transport: str = "auto"):
    address = loopback_members(1)[1].peer_address
    port = PeerPort(address, files and PortCredentials(files), transport)
    await port.open()
    try:
        yield address
    finally:
        await port.close()


def reports(logs: list) -> list[str]:
    return [each["event"] for each in logs if "restart them together" in each["event"]]


@MODES
@pytest.mark.parametrize("transport", ["auto", "grpcio"])
def test_only_the_other_mode_is_reported_and_not_at_every_failure(files, uses_tls, transport) -> None:
    async def story() -> None:
        with capture_logs() as logs:
            async with peer_port(None if uses_tls else files, transport) as address:
                await TlsMismatch(uses_tls=not uses_tls).check(2, address)
                assert reports(logs) == []
                mismatch = TlsMismatch(uses_tls=uses_tls)
                await mismatch.check(2, address)
                await mismatch.check(2, address)
            await mismatch.check(3, address)  # it is down
        (report,) = reports(logs)
        assert f"a peer uses {'plaintext' if uses_tls else 'TLS'}" in report

    asyncio.run(story())


@MODES
def test_a_member_checks_a_peer_that_it_cannot_call(files, uses_tls) -> None:
    async def story() -> None:
        async with peer_port(None if uses_tls else files) as address:
            node = Node(members(1, 2, port=int(address.rpartition(":")[2])))
            with capture_logs() as logs:
                network = network_of(node, CallerCredentials(files) if uses_tls else None)
                network.on_role_change(RoleChange(role=Role.LEADER, term=Term(1), leader=SELF))
                await until(lambda: reports(logs))
                await network.close()
            assert node.failures == []

    asyncio.run(story())


def test_an_initial_member_checks_one_that_does_not_respond(files, monkeypatch) -> None:
    monkeypatch.setattr(founding, "ANSWER_TIMEOUT_S", 0.05)

    async def story() -> None:
        async with peer_port(files) as address:
            own = loopback_members(1)[1].peer_address
            port = PeerPort(own, None)
            with capture_logs() as logs:
                meeting = asyncio.create_task(founder(1, {1: own, 2: address}).meet(port))
                await until(lambda: reports(logs))
            assert not meeting.done()
            meeting.cancel()
            await asyncio.wait((meeting,))
            await port.close()

    asyncio.run(story())
