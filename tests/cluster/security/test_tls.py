"""Encrypted links of real nodes: who is let in, and certificates that change while everybody writes."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from kvraft.client import Client, SyncClient, TlsFiles, Unavailable
from kvraft.local.certs import HOSTS
from kvraft.testing import LocalCluster, local_cluster
from kvraft.tls.authority import Authorities
from tests.cluster.support.harness import PATIENCE_S, eventually
from tests.support.certificates import SERVER, Issued, issue

WRITERS = 64


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with pytest.MonkeyPatch.context() as patch:
        # A stalled process must not cause the election that the rotation test rules out.
        patch.setattr(local_cluster, "_FLAGS", (*local_cluster._FLAGS, "--election-timeout-ms=3000"))
        with LocalCluster(secure=True) as cluster:
            yield cluster


def certificates(cluster: LocalCluster) -> Path:
    """Where those of all nodes and of the client lie."""
    assert cluster.tls is not None
    assert cluster.tls.ca_file is not None
    return cluster.tls.ca_file.parents[1]


def test_a_caller_without_a_certificate_is_refused_with_the_reason(cluster: LocalCluster) -> None:
    assert cluster.tls is not None
    node = certificates(cluster) / "node1"
    of_peer = TlsFiles(
        ca_file=cluster.tls.ca_file, cert_file=node / "peer.pem", key_file=node / "peer-key.pem"
    )
    for tls, why in (
        (None, "it may require TLS"),
        (TlsFiles(ca_file=cluster.tls.ca_file), "and a client certificate"),
        (TlsFiles(ca_file=node / "peer-ca.pem"), "the CA file may be another cluster's"),
        (of_peer, "and a client certificate"),
    ):
        with (
            SyncClient(cluster.endpoint(1), tls=tls, timeout_s=2) as client,
            pytest.raises(Unavailable, match=why),
        ):
            client.kv.get(b"key")


def test_a_peer_port_is_named_as_the_likely_cause(cluster: LocalCluster) -> None:
    with SyncClient(cluster.endpoint(1), tls=cluster.tls) as client:
        peer_address = client.cluster.status().members[0].peer_address
    with SyncClient(peer_address, tls=cluster.tls) as client, pytest.raises(Unavailable, match="peer port"):
        client.cluster.status(peer_address)


def test_all_cas_and_certificates_rotate_under_load(cluster: LocalCluster, tmp_path: Path) -> None:
    """As an operator does it: trust both authorities, show the new certificates, trust the new one alone."""
    directory = certificates(cluster)
    new = Authorities.create(tmp_path / "new", "local")
    trusted = [*directory.glob("node*/*-ca.pem"), directory / "client" / "ca.pem"]

    def name_of(path: Path) -> str:
        return "client-ca.pem" if path.name == "ca.pem" else path.name

    def trust_both() -> None:
        for path in trusted:
            path.write_bytes(path.read_bytes() + (tmp_path / "new" / name_of(path)).read_bytes())

    def show_new() -> None:
        made = [new.certify_node(node_id, HOSTS) for node_id in cluster.node_ids]
        new.certify_caller("client")
        for source in (*made, tmp_path / "new" / "client"):
            for file in source.glob("*.pem"):
                if file.name != "ca.pem" and not file.name.endswith("-ca.pem"):
                    file.replace(directory / source.name / file.name)

    def trust_new() -> None:
        for path in trusted:
            path.write_bytes((tmp_path / "new" / name_of(path)).read_bytes())
        for path in (tmp_path / "new").glob("*.pem"):  # they certify from now on
            path.replace(directory / path.name)

    async def all_renewed(times: int) -> bool:
        """Both ports of each node, and its way to the others."""
        return all(cluster.log(each).count("new certificate") >= 3 * times for each in cluster.node_ids)

    async def story() -> None:
        async with Client(cluster.endpoints, tls=cluster.tls, timeout_s=PATIENCE_S) as client:
            written = [0] * WRITERS
            term = (await client.cluster.status()).header.term

            async def write(writer: int) -> None:
                while True:
                    await client.kv.put(b"writer/%d" % writer, b"%d" % (written[writer] + 1))
                    written[writer] += 1

            async with asyncio.TaskGroup() as tasks:
                writers = [tasks.create_task(write(number)) for number in range(WRITERS)]
                for number, step in enumerate((trust_both, show_new, trust_new), 1):
                    step()
                    await eventually(partial(all_renewed, number), "every node has taken what is new")
                for each in writers:
                    each.cancel()
            for writer, count in enumerate(written):
                found = (await client.kv.get(b"writer/%d" % writer)).kv
                assert found is not None
                assert int(found.value) in (count, count + 1)  # the last one was cancelled
            assert (await client.cluster.status()).header.term == term, "nobody had to elect a leader"
        async with Client(cluster.endpoints, tls=cluster.tls, timeout_s=PATIENCE_S) as newcomer:
            await newcomer.kv.put(b"after", b"it")

    asyncio.run(story())


def test_a_bad_renewal_on_all_nodes_is_rejected_and_elections_still_work(cluster: LocalCluster) -> None:
    directory = certificates(cluster)
    for node_id in cluster.node_ids:
        issue(Issued.read(directory, "peer-ca"), usages=[SERVER]).write(directory / f"node{node_id}", "peer")

    async def story() -> None:
        async with Client(cluster.endpoints, tls=cluster.tls, timeout_s=PATIENCE_S) as client:

            async def alarms_are(count: int) -> bool:
                return [each.kind for each in await client.cluster.alarms()].count(
                    "tls-misconfigured"
                ) == count

            await eventually(partial(alarms_are, 3), "every node reports the rejected renewal")
            await client.cluster.transfer_leadership()
            await client.kv.put(b"still", b"serving")
            for node_id in cluster.node_ids:
                Authorities(directory).certify_node(node_id, HOSTS)
            await eventually(partial(alarms_are, 0), "the alarms clear")

    asyncio.run(story())


def test_member_with_another_hosts_certificate_is_refused(cluster: LocalCluster) -> None:
    authorities = Authorities(certificates(cluster))
    others = [node_id for node_id in cluster.node_ids if node_id != 3]
    cluster.kill(3)  # a running node would reject the certificate itself
    issue(Issued.read(certificates(cluster), "peer-ca"), host="10.9.9.9").write(
        certificates(cluster) / "node3", "peer"
    )
    cluster.start(3)

    async def is_refused() -> bool:
        return any("its certificate does not name" in cluster.log(each) for each in others)

    asyncio.run(eventually(is_refused, "the others refuse node 3"))
    with SyncClient(cluster.endpoint(1), tls=cluster.tls, timeout_s=PATIENCE_S) as client:
        client.kv.put(b"the others", b"go on")
        authorities.certify_node(3, HOSTS)
        with SyncClient(cluster.endpoint(3), tls=cluster.tls, timeout_s=PATIENCE_S) as returned:
            assert returned.kv.get(b"the others").kv is not None
