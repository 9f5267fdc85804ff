"""Clusters with TLS whose auth is disabled: the warnings, and `require_auth` on nodes and the gateway."""

from __future__ import annotations

import asyncio
import tempfile
import urllib.request
from pathlib import Path
from urllib.error import HTTPError

import pytest

from kvraft.client import KvraftError
from kvraft.local.ports import free_ports
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device
from tests.cluster.support.fronts import bearer, secured_front
from tests.cluster.support.harness import Cluster, eventually, run, tls_flags, until

WARNING = "TLS is on but auth is disabled"


def readiness(port: int) -> str:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz") as response:
            return "ready" if response.status == 200 else ""
    except HTTPError as error:
        with error:
            return error.read().decode()


def test_an_open_cluster_warns_and_a_gateway_that_requires_auth_refuses(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, auth=True) as cluster, cluster.admin() as admin:
            token, log = cluster.user_token("ann", device_id="phone"), tmp_path / "gateway.log"
            await admin.sessions.register_device("ann", "phone")
            with (
                secured_front(cluster, "--require-auth") as strict,
                Device(strict.address, token) as device,
            ):
                assert strict.ask("GET", "/v1/users/ann/devices", headers=bearer(token)).status == 200
                until(lambda: device.state.HasField("ready"), "the device connects")
                await admin.auth.disable()
                await cluster.said(1, WARNING)
                until(lambda: strict.ask("GET", "/readyz").status == 503, "the gateway is not ready")
                until(lambda: device.close_error is not None, "the device is disconnected")
                refused = strict.ask("GET", "/v1/users/ann/devices", headers=bearer(token))
                assert (refused.status, refused.json["reason"]) == (503, "AUTH_DISABLED")
                with Device(strict.address, token, user_id="ann", device_id="phone") as late:
                    until(lambda: late.close_error is not None, "a new device is refused")
                    assert late.close_error.reason == "AUTH_DISABLED"
                with secured_front(cluster, log=log) as lenient:
                    assert lenient.ask("GET", "/v1/users/ann/devices").status == 200
                    until(lambda: WARNING in log.read_text(), "the gateway warns")
                await admin.auth.enable()
                until(lambda: strict.ask("GET", "/readyz").status == 200, "the gateway is ready")
                assert strict.ask("GET", "/v1/users/ann/devices", headers=bearer(token)).status == 200
            assert "method=Get " not in cluster.log(1), "the gateway's checks are not logged"

    asyncio.run(story())


def test_cells_that_require_auth_are_set_up_through_the_local_socket(tmp_path: Path) -> None:
    async def story(sockets: str) -> None:
        cells, ports = Cells(tmp_path, auth=True, flags=["--require-auth"]), free_ports(2)
        local, token_file = f"--endpoints=unix:{sockets}/0", tmp_path / "root.token"
        for cell_id, cluster in enumerate(cells):
            cluster.own_flags[1] = [
                f"--local-socket={sockets}/{cell_id}",
                f"--ops-address=127.0.0.1:{ports[cell_id]}",
            ]
        provision = cells[0].provision

        async def enable_auth() -> None:
            await cells[0].said(1, "refusing clients")
            assert "[-]auth" in readiness(ports[0])
            async with cells.admin(timeout_s=2) as client:
                with pytest.raises(KvraftError) as refused:
                    await client.kv.put(b"k", b"v")
            assert refused.value.reason == "AUTH_DISABLED"
            await run("kvctl", local, "principal", "set", "root", "admin")
            token_file.write_text(await run("kvctl", local, "token", "add", "root"))
            token_file.chmod(0o600)
            await run("kvctl", local, "auth", "enable")
            await provision()

        cells[0].provision = enable_auth
        async with cells, cells.admin() as admin:
            await cells.move_shards(0, 1, 64)
            ann = await cells.user_in(1)
            await admin.sessions.register_device(ann, "phone")

            async def all_are(state: str) -> bool:
                return all(state in readiness(port) for port in ports)

            await eventually(lambda: all_are("ready"), "both cells are ready")
            await admin.auth.disable()
            await eventually(lambda: all_are("[-]auth"), "no cell is ready")
            with secured_front(cells[1], "--timeout=1") as gateway:
                path, user = f"/v1/users/{ann}/devices", bearer(cells[0].user_token(ann))
                refused = gateway.ask("GET", path, headers=user)
                assert (refused.status, refused.json["reason"]) == (503, "AUTH_DISABLED")
                with Device(gateway.address, cells[0].user_token(ann, device_id="phone")) as device:
                    assert device.closed().reason == "AUTH_DISABLED"
                remote = [f"--endpoints={cells[1].endpoints}", *tls_flags(cells[0].tls)]
                await run("kvctl", *remote, f"--token-file={token_file}", "auth", "enable")
                await eventually(lambda: all_are("ready"), "both cells are ready again")
                assert gateway.ask("GET", path, headers=user).status == 200

    with tempfile.TemporaryDirectory() as sockets:
        asyncio.run(story(sockets))
