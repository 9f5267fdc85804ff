"""A gateway takes new certificates and another policy while it serves."""

from __future__ import annotations

import asyncio
import signal
import ssl
from collections.abc import Iterator
from contextlib import aclosing, closing
from functools import partial
from pathlib import Path

import grpc.aio
import pytest

from kvraft.client import Client, KeyRange, TlsFiles
from kvraft.local.certs import HOSTS
from kvraft.testing import LocalCluster
from kvraft.tls.authority import Authorities
from kvraft.tls.credentials import CallerCredentials
from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.cluster.fronts import Front, secured_front
from tests.cluster.harness import PATIENCE_S

pytestmark = pytest.mark.slow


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


@pytest.mark.acceptance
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


def test_a_policy_is_read_again_unless_it_is_wrong(cluster: LocalCluster, tmp_path: Path) -> None:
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
