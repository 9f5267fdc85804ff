"""Real listeners on uvloop, as in a node: TLS, mTLS, certificate renewal, address families and shutdown."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
import tempfile
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
import pytest
from grpc import StatusCode

from kvraft.tls.files import Pem
from kvraft.tls.peer_names import ALTERNATIVE_NAMES
from kvraft.transport import connection, server_connection
from kvraft.transport.channel import Channel
from kvraft.transport.listeners import peer_name, split_address
from tests.faults.hostile.http2 import PREFACE, message
from tests.support.certificates import CLIENT, SERVER, issue
from tests.unit.transport.simulated import (
    INITIAL_WINDOW,
    LIMITS,
    Peer,
    serving,
    settings,
    status_of,
    window_update,
)

USES_SOCKETS = True
CA, OTHER_CA = issue(None, ca_name="ca"), issue(None, ca_name="other")


@pytest.fixture(autouse=True)
def _patient_close(monkeypatch):
    """A stalled test process must not lose the alert that explains a failed handshake."""
    monkeypatch.setattr(connection, "LINGER_S", 60)


def pem(issuer=CA, *, trusts=CA, **options) -> Pem:
    if issuer is None:
        return Pem(None, None, trusts.pem)
    leaf = issue(issuer, **options)
    return Pem(leaf.pem, leaf.key_pem, trusts and trusts.pem)


def has_ipv6() -> bool:
    with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


needs_ipv6 = pytest.mark.skipif(not has_ipv6(), reason="no IPv6 loopback address")


@asynccontextmanager
async def listening(tls=None, host="127.0.0.1", **limits):
    """Yields the port and its address. The method `who` returns the caller's address and names."""
    async with serving(**limits) as port:

        @port.method
        async def who(requests, context):
            names = {
                key: [each.decode() for each in values] for key, values in context.auth_context().items()
            }
            yield json.dumps([context.peer(), names]).encode()

        number = port.server.add_port(host if host.startswith("unix:") else f"{host}:0", tls)
        await port.server.start()
        yield port, f"{host}:{number}"


async def who(address: str, tls: Pem | None):
    async with Channel(address, tls, LIMITS) as channel:
        return json.loads(await channel.unary_unary("/test/who")(b""))


async def test_mtls_reports_the_verified_names():
    server = pem()
    client = pem(host="10.1.2.3", usages=[CLIENT])
    async with listening(lambda: server) as (_, address):
        peer, names = await who(address, client)
    assert client.certificate.decode().startswith(*names.pop("x509_pem_cert"))
    assert peer.startswith("ipv4:127.0.0.1:")
    assert names == {"x509_common_name": ["leaf"], ALTERNATIVE_NAMES: ["10.1.2.3"]}


async def test_without_a_client_ca_no_names_are_reported():
    server = pem(trusts=None)
    async with listening(lambda: server) as (_, address):
        assert (await who(address, pem()))[1] == {
            "x509_common_name": [],
            ALTERNATIVE_NAMES: [],
            "x509_pem_cert": [],
        }


REFUSED = {
    "no client certificate": (pem(), pem(None), "CERTIFICATE_REQUIRED"),
    "foreign client": (pem(), pem(OTHER_CA), "UNKNOWN_CA"),
    "expired client": (pem(), pem(hours=(-2, -1)), "CERTIFICATE_EXPIRED"),
    "server certificate as client": (pem(), pem(usages=[SERVER]), "UNSUPPORTED_CERTIFICATE"),
    "foreign server": (pem(OTHER_CA), pem(), "certificate"),
    "expired server": (pem(hours=(-2, -1)), pem(), "certificate has expired"),
    "wrong host": (pem(host="10.1.2.3"), pem(), "IP address mismatch"),
    "plaintext client": (pem(), None, "failed to connect"),
    "plaintext server": (None, pem(), "TLS failed"),
}


@pytest.mark.parametrize("name", REFUSED)
async def test_a_failed_handshake_starts_no_call(name):
    server, client, cause = REFUSED[name]
    async with (
        listening(server and (lambda: server)) as (port, address),
        Channel(address, client, LIMITS) as channel,
    ):
        code, details = await status_of(channel.unary_unary("/test/Echo")(b""))
    assert (code, port.service.batches) == (StatusCode.UNAVAILABLE, [])
    assert cause in details


async def test_renewal_applies_to_new_connections_and_keeps_open_ones():
    current = [pem()]
    async with listening(lambda: current[0]) as (_, address), Channel(address, pem(), LIMITS) as old:
        before = await old.unary_unary("/test/who")(b"")
        current[0] = pem(OTHER_CA, trusts=OTHER_CA)
        assert await old.unary_unary("/test/who")(b"") == before
        assert (await status_of(who(address, pem(OTHER_CA, trusts=OTHER_CA))))[0] is StatusCode.OK
        assert (await status_of(who(address, pem(trusts=OTHER_CA))))[0] is StatusCode.UNAVAILABLE


async def test_an_intermediate_ca_may_be_presented_or_trusted():
    intermediate = issue(CA, ca_name="intermediate")
    leaf = issue(intermediate)
    server = Pem(leaf.pem + intermediate.pem, leaf.key_pem, intermediate.pem)
    async with listening(lambda: server) as (_, address):
        assert (await who(address, pem(intermediate)))[1]["x509_common_name"] == ["leaf"]


def handshake(address: str, version: ssl.TLSVersion, ciphers: str = "DEFAULT") -> str | None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=CA.pem.decode())
    context.set_alpn_protocols(["http/1.1", "h2"])
    context.set_ciphers(ciphers)
    context.maximum_version = version
    try:
        with (
            socket.create_connection(split_address(address), timeout=60) as plain,
            context.wrap_socket(plain, server_hostname="127.0.0.1") as secured,
        ):
            return secured.selected_alpn_protocol()
    except ssl.SSLError as error:
        return error.reason


async def test_alpn_selects_http2_with_the_ciphers_that_it_requires():
    server = pem(trusts=None)
    async with listening(lambda: server) as (_, address):
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            assert await asyncio.to_thread(handshake, address, version) == "h2"
        cbc = await asyncio.to_thread(handshake, address, ssl.TLSVersion.TLSv1_2, "ECDHE-ECDSA-AES128-SHA256")
        assert "HANDSHAKE_FAILURE" in cbc


async def test_a_connection_counts_before_its_tls_handshake():
    server = pem()
    async with listening(lambda: server, connections_max=1, handshake_timeout_s=600) as (_, address):
        _, silent = await asyncio.open_connection(*split_address(address))
        assert (await status_of(who(address, pem())))[0] is StatusCode.UNAVAILABLE
        silent.close()
        async with Channel(address, pem(), LIMITS) as channel:
            assert await channel.unary_unary("/test/Echo")(b"hello", wait_for_ready=True) == b"hello"


async def test_a_missing_tls_handshake_times_out():
    server = pem()
    async with listening(lambda: server, handshake_timeout_s=0.01) as (_, address):
        reader, writer = await asyncio.open_connection(*split_address(address))
        assert await reader.read() == b""
        writer.close()


@needs_ipv6
async def test_mtls_over_ipv6_reports_the_peer_and_its_names():
    server = pem(host="::1")
    async with listening(lambda: server, "[::1]") as (_, address):
        peer, names = await who(address, pem(host="2001:db8::1"))
    assert (peer.rpartition(":")[0], names[ALTERNATIVE_NAMES]) == ("ipv6:%5B::1%5D", ["2001:db8::1"])


def test_peer_addresses_are_formatted_as_grpc_peer_names():
    assert peer_name(("::ffff:10.0.0.1", 5, 0, 0)) == "ipv4:10.0.0.1:5"
    assert peer_name(("fe80::1%eth0.7", 5, 0, 2)).startswith("ipv6:")
    assert peer_name(None) == "unknown"


async def test_a_unix_socket_serves_local_peers_and_is_removed():
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "socket")
        async with listening(host=f"unix:{path}"), grpc.aio.insecure_channel(f"unix:{path}") as channel:
            assert json.loads(await channel.unary_unary("/test/who")(b"")) == ["unix:", {}]
        assert not await asyncio.to_thread(path.exists)


async def test_an_address_in_use_is_an_error(tmp_path):
    (tmp_path / "file").touch()
    async with listening() as (_, address), serving() as second:
        for taken in (address, f"unix:{tmp_path}/file"):
            with pytest.raises(OSError, match=r"in use|too long"):
                second.server.add_insecure_port(taken)


async def test_a_graceful_close_waits_for_the_send_queue_of_the_kernel(monkeypatch):
    monkeypatch.setattr(connection, "LINGER_S", 0.01)
    monkeypatch.setattr(connection, "LINGER_ROUNDS", 10_000)
    monkeypatch.setattr(server_connection, "GOAWAY_WAIT_S", 0.01)
    peer = Peer(PREFACE + settings({INITIAL_WINDOW: 1 << 30}) + window_update(0, 1 << 30))
    async with listening() as (port, address):
        await asyncio.get_running_loop().create_connection(lambda: peer, *split_address(address))
        await peer.call("Hold", message(b""))
        await until(lambda: port.service.held)
        peer.socket.pause_reading()
        calls, stream = port.service.held[0]
        calls.respond(stream, bytes(1 << 20))
        stopping = asyncio.create_task(port.server.stop(60))
        await asyncio.sleep(0.2)
        peer.write(window_update(0, 1))  # resets a socket that was closed
        peer.socket.resume_reading()
        await stopping
        await until(lambda: peer.is_closed)
    assert (peer.streams[1].code, len(peer.streams[1].data)) == (StatusCode.OK, 5 + (1 << 20))


async def until(condition) -> None:
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.005)


@pytest.mark.parametrize("client", ["grpcio", "nghttp2"])
async def test_a_graceful_stop_under_load_answers_every_call_that_was_started(client):
    started, answered, busy = [], [], asyncio.Event()

    async def call_until_refused(call, caller):
        for number in range(100_000):
            request = b"%d %d" % (caller, number)
            code, _ = await status_of(call(request))
            if code is not StatusCode.OK:
                return code
            answered.append(request)
            if len(answered) >= 100:
                busy.set()
        return None

    async with listening() as (port, address):

        @port.method
        async def work(requests, context):
            started.append(await requests.read())
            await asyncio.sleep(0.002)
            yield bytes(20_000)

        channel = grpc.aio.insecure_channel(address) if client == "grpcio" else Channel(address, None, LIMITS)
        async with channel:
            callers = asyncio.gather(
                *(call_until_refused(channel.unary_unary("/test/work"), n) for n in range(16))
            )
            await busy.wait()
            await port.server.stop(60)
            assert set(await callers) == {StatusCode.UNAVAILABLE}
    assert sorted(answered) == sorted(started)
