"""A gateway takes new certificates and another policy while it serves, and refuses excess connections."""

from __future__ import annotations

import asyncio
import json
import signal
import ssl
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, aclosing, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import grpc.aio
import pytest
import websockets
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from kvraft.client import Client, KeyRange, TlsFiles
from kvraft.local.certs import HOSTS
from kvraft.testing import LocalCluster
from kvraft.tls.authority import Authorities
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.cluster.support.fronts import Front, secured_front
from tests.cluster.support.harness import PATIENCE_S, until


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True) as cluster:
        yield cluster


def context_of(files: TlsFiles) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=files.ca_file)
    if files.cert_file is not None:
        context.load_cert_chain(files.cert_file, files.key_file)
    return context


def shown(gateway: Front) -> bytes:
    with closing(gateway.connection()) as connection:
        connection.connect()
        return connection.sock.getpeercert(binary_form=True)


def test_certificates_are_asked_for_and_renewed_under_load(cluster: LocalCluster, tmp_path: Path) -> None:
    log = tmp_path / "log"
    authorities = Authorities.create(tmp_path / "certificates", "local")
    own, caller = authorities.certify_node(1, HOSTS), authorities.certify_caller("ann")
    flags = f"--tls-cert-file={own}/server.pem", f"--tls-key-file={own}/server-key.pem"

    async def story(gateway: Front) -> None:
        address = f"127.0.0.1:{gateway.port}"
        async with (
            asyncio.timeout(2 * PATIENCE_S),
            grpc.aio.secure_channel(address, CallerCredentials(caller).current) as channel,
            Client(address, tls=caller, token=gateway.token, timeout_s=PATIENCE_S) as client,
            aclosing(client.kv.watch(KeyRange.prefix(b"chat/a"), start_revision=1).batches()) as watch,
        ):
            put = partial(kv_pb2_grpc.KvServiceStub(channel).Put, metadata=[("authorization", gateway.token)])

            async def work() -> None:
                """Calls that nobody repeats, and a stream."""
                answers = await asyncio.gather(*(put(kv_pb2.PutRequest(key=b"chat/a")) for _ in range(16)))
                for revision in sorted(each.header.revision for each in answers):
                    assert (await anext(watch)).revision == revision

            first = shown(gateway)
            (own / "server.pem").write_text("half of one")
            while "certificate rejected" not in log.read_text():
                await work()
            assert shown(gateway) == first
            for _ in range(2):
                authorities.certify_node(1, HOSTS)
                while shown(gateway) != ssl.PEM_cert_to_DER_cert((own / "server.pem").read_text()):
                    await work()

    with secured_front(
        cluster, *flags, f"--tls-client-ca-file={caller.ca_file}", tls=context_of(caller), log=log
    ) as gateway:
        asyncio.run(story(gateway))
        assert not Front(
            gateway.port, gateway.process, context_of(TlsFiles(ca_file=caller.ca_file))
        ).is_there()


def test_only_a_valid_policy_file_takes_effect_on_reload(cluster: LocalCluster, tmp_path: Path) -> None:
    policy, log = tmp_path / "policy.toml", tmp_path / "log"
    policy.write_text('methods = ["Put"]')
    with secured_front(cluster, f"--policy-file={policy}", log=log) as gateway:
        assert gateway.ask("PUT", "/v1/keys/chat/b", "").status == 200
        for text, status in (('methods = ["Get"]', 403), ("methods = [", 403), ("", 200)):
            policy.write_text(text)
            before = log.read_text().count("reloaded")
            gateway.process.send_signal(signal.SIGHUP)
            while log.read_text().count("reloaded") == before:
                assert gateway.is_there()
            assert gateway.ask("PUT", "/v1/keys/chat/b", "").status == status


def hello(cluster: LocalCluster) -> Iterator[str]:
    """Returns the first message of a device, with one fragment for each character."""
    return iter(json.dumps({"hello": {"token": cluster.user_token("ann", device_id="phone")}}))


@contextmanager
def device(cluster: LocalCluster, gateway: Front):
    with connect(f"ws://{gateway.address}/v1/device", proxy=None, open_timeout=PATIENCE_S) as socket:
        socket.send(hello(cluster))
        assert "ready" in json.loads(socket.recv(PATIENCE_S))
        yield socket


def test_a_renewal_keeps_devices_unless_the_client_cas_change(cluster: LocalCluster, tmp_path: Path) -> None:
    authorities, ca_file = Authorities.create(tmp_path / "certificates", "local"), tmp_path / "ca.pem"
    own, caller = authorities.certify_node(1, HOSTS), authorities.certify_caller("ann")
    ca_file.write_bytes(caller.ca_file.read_bytes())
    tls = context_of(caller)
    flags = f"--tls-cert-file={own}/server.pem", f"--tls-key-file={own}/server-key.pem"

    async def story(gateway: Front) -> None:
        # The blocking client uses its TLS session in two threads, so OpenSSL can fail or drop the request
        # while it reads a session ticket.
        url = f"wss://{gateway.address}/v1/device"
        async with (
            asyncio.timeout(2 * PATIENCE_S),
            websockets.connect(url, ssl=tls, proxy=None, open_timeout=PATIENCE_S) as socket,
        ):
            await socket.send(hello(cluster))
            assert "ready" in json.loads(await socket.recv())
            first = shown(gateway)
            authorities.certify_node(1, HOSTS)
            await asyncio.to_thread(until, lambda: shown(gateway) != first, "the new certificate is used")
            await socket.send('{"ping": 1}')
            assert "pong" in json.loads(await socket.recv())

            other = Authorities.create(tmp_path / "other", "other").certify_caller("bob")
            ca_file.write_bytes(other.ca_file.read_bytes())
            while "close" not in (frame := json.loads(await socket.recv())):
                pass
            assert frame["close"]["reason"] == "SHUTTING_DOWN"
            assert int(frame["close"]["retryAfterMs"]) > 0

    with secured_front(cluster, *flags, f"--tls-client-ca-file={ca_file}", tls=tls) as gateway:
        asyncio.run(story(gateway))
        assert not gateway.is_there()


def test_a_gateway_at_its_connection_limit_refuses_and_stays_alive(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    with secured_front(cluster, "--connections-max=1", log=tmp_path / "log") as gateway:
        with ExitStack() as held:

            def is_admitted() -> bool:
                with suppress(InvalidStatus):
                    return bool(held.enter_context(device(cluster, gateway)))
                return False

            until(is_admitted, "the connection of the start-up probe is released")
            for _ in range(40):
                with pytest.raises(InvalidStatus, match="429"), device(cluster, gateway):
                    pass
                assert int(gateway.ask("GET", "/v1/keys/chat/none").headers["Retry-After"]) > 0
            with grpc.insecure_channel(gateway.address) as channel, pytest.raises(grpc.RpcError) as refusal:
                kv_pb2_grpc.KvServiceStub(channel).Put(kv_pb2.PutRequest(key=b"chat/a"), timeout=PATIENCE_S)
            assert refusal.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            assert gateway.is_there()
            until(lambda: "--connections-max" in (tmp_path / "log").read_text(), "the log names the limit")
        until(lambda: gateway.ask("GET", "/v1/keys/chat/none").status == 404, "callers are served again")


def test_a_gateway_at_its_open_file_limit_refuses_and_stays_alive(cluster: LocalCluster) -> None:
    with secured_front(cluster, open_files=600) as gateway:
        statuses, headers = Counter(), {"Authorization": f"Bearer {gateway.token}"}
        with ExitStack() as held:
            for _ in range(400):
                connection = held.enter_context(closing(gateway.connection()))
                connection.request("GET", "/v1/keys/chat/none", headers=headers)
                statuses[connection.getresponse().status] += 1
            assert gateway.is_there()
        assert statuses.keys() == {404, 429}
        until(lambda: gateway.ask("GET", "/v1/keys/chat/none").status == 404, "callers are served again")
