"""Media through node failures, a misconfigured or damaged store, and a restore."""

from __future__ import annotations

import asyncio
import http.client
import shutil
import socket
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import grpc.aio
import pytest

from bench.processes import resident_bytes
from kvraft.client import AlarmKind, Client, SyncClient
from kvraft.local.child_nodes import environment, loopback_members, serve_command
from kvraft.local.ports import free_ports
from kvraft.machine import features
from kvraft.proxy.pool import FIXED_WINDOW
from kvraft.rpc.admission.sending import READER_TIMEOUT_S
from kvraft.testing import LocalCluster
from kvraft.v1 import media_pb2, media_pb2_grpc
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import PATIENCE_S, Cluster, eventually, restore, run, until
from tests.cluster.support.media_site import (
    MIB,
    Tus,
    content,
    files_in,
    first_request,
    post,
    reason_of,
    refusal,
    stub_of,
)
from tests.cluster.support.slow_link import SLOW_BYTES_PER_S, Link

DATA = content(5 * MIB)


def metric(address: str, name: str) -> float:
    with closing(http.client.HTTPConnection(address, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    (value,) = (float(line.split()[1]) for line in lines if line.startswith(f"kvraft_media_{name} "))
    return value


def register(endpoints: str) -> None:
    with SyncClient(endpoints, timeout_s=PATIENCE_S) as client:
        client.sessions.register_device("ann", "phone")


def test_a_leader_killed_during_an_upload_leaves_nothing(tmp_path: Path) -> None:
    with LocalCluster(flags=[f"--media-store={tmp_path}", "--media-upload-timeout-ms=2000"]) as cluster:
        register(cluster.endpoints)
        leader = cluster.leader()
        with stub_of(cluster, leader) as dying, stub_of(cluster, leader % 3 + 1) as survivor:
            dying.upload("ann", b"kept", media_id="kept")
            kept = files_in(tmp_path)
            with dying.paused_upload(first_request("ann", DATA), DATA[:-1]) as call:
                until(lambda: files_in(tmp_path) > kept, "a part is being stored")
                cluster.kill(leader)
                assert call.exception() is not None
            Path(min(files_in(tmp_path) - kept)).with_name("1#1").write_bytes(
                b"a part that was being written"
            )
            until(lambda: files_in(tmp_path) == kept, "the parts are deleted")
            until(lambda: not survivor.has_garbage(), "the garbage list is empty")
            assert (survivor.listed("ann").used_bytes, survivor.download("ann", "kept")) == (4, b"kept")
            assert survivor.findings() == []


def test_a_stalled_upload_is_aborted(tmp_path: Path) -> None:
    with LocalCluster(1, flags=[f"--media-store={tmp_path}", "--media-upload-timeout-ms=500"]) as cluster:
        register(cluster.endpoints)
        with stub_of(cluster, 1) as stub, stub.paused_upload(first_request("ann", DATA), DATA[:-1]) as call:
            assert reason_of(call.exception()) == "MEDIA_UPLOAD_ABORTED"
            assert (stub.listed("ann").used_files, files_in(tmp_path)) == (0, set())


def test_a_resumable_upload_survives_its_gateway_its_leader_and_a_move(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=1, nodes=3) as cells, cells.client() as client:
            await client.sessions.register_device("ann", "phone")
            await at_latest_level(cells[0])
            leader = await cells[0].leader()
            with front(cells[0].members[leader].client_address) as gateway:
                tus = Tus(gateway)
                url = tus.create("ann", len(DATA))
                with tus.unfinished(url, 0, DATA[:MIB]):
                    until(lambda: tus.offset(url) == MIB, "the content is stored")
                    gateway.process.kill()
                    await cells[0].kill(leader)
            await cells[0].leader(among=set(cells[0].node_ids) - {leader})
            with front(cells.endpoints, f"--timeout={PATIENCE_S / 2}") as gateway:
                tus = Tus(gateway)
                assert tus.offset(url) == MIB
                assert tus.append(url, MIB, DATA[MIB : 2 * MIB]).status == 204
                cells[0].start(leader)
                await cells.start(1, nodes=1)
                await cells.add(1)
                await cells.move("ann", 1)
                assert tus.offset(url) == 2 * MIB
                assert tus.append(url, 2 * MIB, DATA[2 * MIB :]).status == 204
                assert gateway.ask("GET", url).body == DATA

                lost, kept = tus.create("ann", 2), files_in(tmp_path / "media")
                assert tus.append(lost, 0, b"a").status == 204
                await asyncio.to_thread(Path(*files_in(tmp_path / "media") - kept).unlink)
                assert (tus.append(lost, 1, b"b").status, tus.ask("HEAD", lost).status) == (404, 404)

    asyncio.run(story())


def test_transfers_survive_the_failure_of_other_nodes(tmp_path: Path) -> None:
    large = content(64 * MIB)
    with LocalCluster(flags=[f"--media-store={tmp_path}"]) as cluster, front(cluster.endpoints) as gateway:
        register(cluster.endpoints)
        leader = cluster.leader()
        first = first_request("ann", large, media_id="f")
        with stub_of(cluster, leader % 3 + 1) as stub:
            with stub.paused_upload(first, large[:MIB], large[MIB:]) as call:
                cluster.kill(leader)
            assert call.result().media.media_id == "f"
        cluster.start(leader)
        with closing(gateway.connection()) as connection:
            connection.request("GET", "/v1/users/ann/media/f/content")
            response = connection.getresponse()
            received = response.read(MIB)
            for node_id in cluster.node_ids:  # one of them is serving the download
                cluster.leader()
                cluster.kill(node_id)
                cluster.start(node_id)
            assert received + response.read() == large


def test_unshared_media_directories_are_reported(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path)
        cluster.own_flags = {each: [f"--media-store={tmp_path / f'disk{each}'}"] for each in (1, 2)}
        async with cluster, cluster.client() as client:
            await client.sessions.register_device("ann", "phone")
            await at_latest_level(cluster)
            with stub_of(cluster, 1) as first, stub_of(cluster, 2) as second, stub_of(cluster, 3) as unset:
                assert refusal(unset.upload, "ann", DATA) == "MEDIA_STORE_MISCONFIGURED"
                first.upload("ann", DATA, media_id="f")
                for other in (second, unset):
                    assert refusal(other.download, "ann", "f") == "MEDIA_STORE_MISCONFIGURED"
                    assert refusal(other.upload, "ann", b"new") == "MEDIA_STORE_MISCONFIGURED"
                assert (first.download("ann", "f"), second.listed("ann").used_files) == (DATA, 1)
            await cluster.said(2, "media store misconfigured")
            await cluster.said(3, "media uploads are disabled")
            await alarmed(client, {2, 3})

    asyncio.run(story())


async def alarmed(client: Client, node_ids: set[int]) -> None:
    async def is_so() -> bool:
        alarms = await client.cluster.alarms()
        return {each.member_id for each in alarms if each.kind is AlarmKind.MEDIA_STORE_UNUSABLE} == node_ids

    await eventually(is_so, f"the nodes {node_ids} report their media store")


def test_an_unusable_store_raises_an_alarm_before_the_first_upload(tmp_path: Path) -> None:
    (store := tmp_path / "store").touch()

    async def story() -> None:
        cluster = Cluster(tmp_path, nodes=1, flags=[f"--media-store={store}"])
        async with cluster, cluster.client() as client:
            await alarmed(client, {1})
            await cluster.said(1, f"{store} is not a writable directory")
            store.unlink()
            await alarmed(client, set())

    asyncio.run(story())


def test_a_node_stops_while_its_bucket_hangs(tmp_path: Path) -> None:
    variables = {name: value for name, value in environment().items() if not name.startswith("AWS_")}
    variables |= {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "hidden"}
    command = serve_command(
        node_id=1, cluster_name="c", data_directory=tmp_path / "node", members=loopback_members(1)
    )
    with socket.create_server(("127.0.0.1", 0)) as bucket:
        bucket.settimeout(PATIENCE_S)
        flags = [
            "--media-store=s3://bucket",
            f"--media-s3-endpoint=http://127.0.0.1:{bucket.getsockname()[1]}",
        ]
        with subprocess.Popen([*command, *flags], env=variables) as node:
            try:
                with bucket.accept()[0]:
                    node.terminate()
                    assert node.wait(15) == 0  # the request would time out after 20 s
            finally:
                node.kill()


async def at_latest_level(cluster: Cluster) -> None:
    async def is_reached() -> bool:
        levels = [each.feature_level for each in await cluster.statuses()]
        return levels == [features.LATEST] * len(cluster.members)

    await eventually(is_reached, "every node is at the latest feature level")


def test_damage_is_reported_and_never_served_as_complete(tmp_path: Path) -> None:
    async def story() -> None:
        ops = f"127.0.0.1:{free_ports(1)[0]}"
        cluster = Cluster(tmp_path, nodes=1, flags=[f"--ops-address={ops}"])
        async with cluster, cluster.client() as client:
            await client.sessions.register_device("ann", "phone")
            await at_latest_level(cluster)
            store, path = cluster.data_directory(1) / "media", "/v1/users/ann/media/f/content"
            with stub_of(cluster, 1) as stub, front(cluster.endpoints) as gateway:
                assert post(gateway, "ann", DATA, "mediaId=f").status == 200
                first, second = sorted(map(Path, files_in(store)))
                second.write_bytes(bytes(MIB))
                assert refusal(stub.download, "ann", "f") == "MEDIA_LOST"
                with pytest.raises(http.client.IncompleteRead):
                    gateway.ask("GET", path)
                second.write_bytes(b"short")
                assert refusal(stub.download, "ann", "f", offset=4 * MIB + 10) == "MEDIA_LOST"
                first.unlink()
                lost = gateway.ask("GET", path)
                assert (lost.status, lost.json["reason"]) == (410, "MEDIA_LOST")

                counted = (
                    "files",
                    "bytes",
                    'transferred_bytes_total{direction="upload"}',
                    "store_errors_total",
                )
                assert [metric(ops, each) for each in counted] == [1, len(DATA), len(DATA), 4]

                shutil.rmtree(store)
                assert refusal(stub.upload, "ann", b"new") == "MEDIA_STORE_MISCONFIGURED"
                stub.adopt()
                assert stub.download("ann", stub.upload("ann", b"new").media.media_id) == b"new"

    asyncio.run(story())


def test_a_restored_cluster_changes_the_store_only_after_adopting_it(tmp_path: Path) -> None:
    saved, store = tmp_path / "monday.kvraft", tmp_path / "media"
    flag = f"--media-store={store}"

    async def story() -> None:
        async with Cluster(tmp_path / "old", nodes=1, flags=[flag]) as old, old.client() as client:
            await client.sessions.register_device("ann", "phone")
            await at_latest_level(old)
            with stub_of(old, 1) as original:
                for name in ("kept", "gone", "contested"):
                    original.upload("ann", name.encode(), media_id=name)
                await run("kvctl", "--endpoints", old.endpoints, "backup", "create", saved)
                original.upload("ann", b"later", media_id="later")
                original.delete("ann", "gone")
                until(lambda: not original.has_garbage(), "the original has deleted the object")

                template = Cluster(tmp_path / "template", nodes=1)  # at other addresses
                new, _ = await restore(saved, template, tmp_path / "new", "--accept-resurrection")
                new.flags.append(flag)
                async with new:
                    with stub_of(new, 1) as restored:
                        assert restored.download("ann", "kept") == b"kept"
                        assert refusal(restored.download, "ann", "gone") == "MEDIA_LOST"
                        assert restored.delete("ann", "contested")
                        await new.said(1, "media garbage not collected")
                        assert original.download("ann", "contested") == b"contested"
                        assert refusal(restored.upload, "ann", b"new") == "MEDIA_STORE_MISCONFIGURED"

                        assert restored.adopt(delete_unknown=True) >= 1
                        assert (len(files_in(store)), restored.download("ann", "kept")) == (1, b"kept")
                        assert not restored.upload("ann", b"new").duplicate
                        assert refusal(original.upload, "ann", b"new") == "MEDIA_STORE_MISCONFIGURED"
                        assert restored.findings() == []

    asyncio.run(story())


def test_paused_downloads_hold_little_of_the_gateways_memory() -> None:
    large, path = content(40 * MIB), "/v1/users/ann/media/f/content"
    with LocalCluster(1) as cluster, front(cluster.endpoints) as gateway, ExitStack() as stack:
        register(cluster.endpoints)
        assert post(gateway, "ann", large, "mediaId=f").status == 200
        assert gateway.ask("GET", path).body == large
        before = resident_bytes(gateway.process.pid)
        for _ in range(30):
            connection = stack.enter_context(closing(gateway.connection()))
            connection.request("GET", path)
            paused = stack.enter_context(connection.getresponse())
        for _ in range(3):  # meanwhile the paused ones fill their buffers
            assert gateway.ask("GET", path).body == large
        documented = (8 * 8 + 22 * 2.5) * MIB  # wide windows for all would take twice as much
        assert resident_bytes(gateway.process.pid) - before < 1.5 * documented
        assert paused.read() == large


def test_the_library_transfers_at_256_kbit_with_its_default_timeout() -> None:
    data = content(700_000)

    async def story(port: int) -> None:
        link = Link(0.1, SLOW_BYTES_PER_S)
        # With several endpoints, an attempt has only half of the timeout.
        async with link.to(port) as first, link.to(port) as second, Client([first, second]) as client:
            assert await client.media.read(await client.media.upload("ann", data)) == data

    with LocalCluster(1) as cluster:
        register(cluster.endpoints)
        asyncio.run(story(int(cluster.endpoints.rpartition(":")[2])))


@pytest.mark.release(
    covered_by="unit/proxy/test_pool.py::test_only_the_first_http_downloads_get_a_window_for_a_distant_node"
)
def test_a_grpc_download_through_the_gateway_survives_a_reader_at_256_kbit() -> None:
    """The node must see the progress, because the gateway cannot resume a call that it only relays."""
    large = content(20 * MIB)

    async def download(address: str) -> bytes:
        clock, received = asyncio.get_running_loop().time, bytearray()
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0), *FIXED_WINDOW]) as link:
            request = media_pb2.DownloadMediaRequest(user_id="ann", media_id="f", viewer_id="ann")
            slow_until_s = clock() + READER_TIMEOUT_S + 10
            async for part in media_pb2_grpc.MediaServiceStub(link).DownloadMedia(request):
                received += part.data
                await asyncio.sleep(len(part.data) / SLOW_BYTES_PER_S if clock() < slow_until_s else 0)
        return bytes(received)

    with LocalCluster(1) as cluster, front(cluster.endpoints) as gateway:
        register(cluster.endpoints)
        assert post(gateway, "ann", large, "mediaId=f").status == 200
        assert asyncio.run(download(gateway.address)) == large
