"""Key rotation as an end user meets it: through the gateway, with a provider on loopback."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from kvraft.client import Grant, user_id_of
from kvraft.testing import LocalCluster
from kvraft.v1 import session_pb2
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device
from tests.cluster.support.fronts import bearer, secured_front
from tests.cluster.support.harness import Cluster, run, tls_flags, until
from tests.unit.cli.served import run_at
from tests.unit.rpc.auth.test_end_users import ISSUER, OTHER, SECRET, signed
from tests.unit.rpc.auth.test_jwks_refresh import NEW, key_set, providing, rsa_keys

PHONE = "7c9e6679-7425-40de-944b-e07fc1f90ae7"


def token(key: Any, kid: str, user_id: str, audience: str) -> str:
    now_s = int(time.time())
    return signed(key, headers={"kid": kid}, sub=user_id, dev=PHONE, aud=audience, iat=now_s, exp=now_s + 600)


def check(flags: list[str]) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "kvctl", *flags, "status", "--check"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("cell_count", "nodes"), [pytest.param(1, 3, marks=pytest.mark.release), (2, 1)])
def test_jwks_refresh_survives_a_slow_1000_key_rotation_and_an_outage(
    tmp_path: Path, cell_count: int, nodes: int
) -> None:
    async def story() -> None:
        cells = Cells(tmp_path, cells=cell_count, nodes=nodes, auth=True)
        last = cells[cell_count - 1]
        async with cells:
            kvctl = [f"--endpoints={last.endpoints}", *tls_flags(cells[0].auth.admin_tls)]
            if cell_count > 1:
                await cells.move_shards(0, 1, 64)
            ann = await cells.user_in(1) if cell_count > 1 else "ann"
            audiences = ["--audience=web", "--audience=ios"]
            await run("kvctl", *kvctl, "issuer", "set", ISSUER, *audiences, f"--jwks-url={provider.url}")
            old, new = token(SECRET, "1", ann, "web"), token(OTHER, "2", ann, "ios")
            path = f"/v1/users/{ann}/devices"
            with (
                secured_front(last, "--timeout=3") as gateway,
                Device(gateway.address, old) as refreshing,
                Device(gateway.address, token(SECRET, "1", "bob", "ios")) as withdrawn,
            ):
                refreshing.ready()
                withdrawn.ready()
                provider.responds.clear()
                provider.body = key_set(*rsa_keys(998), NEW, json.loads(provider.body)["keys"][0])
                refreshing.frame(refresh_token=new)
                slow = gateway.ask("GET", path, headers=bearer(new))
                assert (slow.status, slow.json["reason"]) == (503, "JWKS_UNAVAILABLE")
                with Device(gateway.address, token(OTHER, "2", "eve", "web")) as connecting:
                    closed = connecting.closed()
                    assert (closed.reason, closed.retry_after_ms > 0) == ("JWKS_UNAVAILABLE", True)
                provider.responds.set()
                until(lambda: gateway.ask("GET", path, headers=bearer(new)).status == 200, "the key arrives")
                refreshing.wait(lambda: refreshing.state.HasField("refreshed"))
                refreshing.call(session_pb2.ListDevicesRequest(user_id=ann))
                assert "1,000 keys" in await run("kvctl", *kvctl, "issuer", "list")

                def is_reported() -> bool:
                    unknown = gateway.ask("GET", path, headers=bearer(token(OTHER, "3", ann, "web")))
                    # An election during the rotation raises the same alarm, with another cause.
                    return unknown.status == 503 and "HTTP status 500" in check(kvctl).stdout

                provider.status = 500
                until(is_reported, "a refresh fails")
                with (
                    secured_front(last, "--timeout=3") as restarted,
                    Device(restarted.address, token(OTHER, "3", ann, "web")) as unknown,
                    Device(restarted.address, token(OTHER, "2", "eve", "web")) as known,
                ):
                    assert unknown.closed().reason == "JWKS_UNAVAILABLE"
                    known.ready()  # the lookup of the leader does not depend on the first device's token
                status = check(kvctl)
                assert status.returncode == 3
                assert "auth: enabled" in status.stdout
                assert "jwks-refresh-failed" in status.stdout
                assert "HTTP status 500" in status.stdout
                if cell_count > 1:
                    await run("kvctl", *kvctl, "shard", "move", "64", "--to=1")

                provider.status, provider.body = 200, key_set(NEW)
                assert withdrawn.closed().reason == "CREDENTIALS_INVALID"
                until(lambda: gateway.ask("GET", path, headers=bearer(old)).status == 401, "it is withdrawn")
                refreshing.call(session_pb2.ListDevicesRequest(user_id=ann))
                until(lambda: check(kvctl).returncode == 0, "it recovers")

    with providing() as provider:
        asyncio.run(story())


def test_kvctl_says_why_no_keys_were_downloaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvctl.commands.issuer.DOWNLOAD_WAIT_S", 0)
    with providing() as provider, LocalCluster(nodes=1) as cluster:
        provider.status = 404
        command = ("issuer", "set", ISSUER, "--audience=web", f"--jwks-url={provider.url}")
        assert run_at(cluster.endpoints, *command).exit_code == 1
        until(lambda: "status 404" in run_at(cluster.endpoints, "alarm", "list").stdout, "the download fails")
        failed = run_at(cluster.endpoints, *command)
    assert (failed.exit_code, f"{ISSUER}: HTTP status 404" in failed.stderr) == (1, True), failed.stderr


def test_a_new_cell_receives_more_than_4_mib_of_auth_rows(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True, joined=False) as cells, cells.admin() as admin:
            grants = [Grant.parse(f"read:keys:{number:0470}") for number in range(100)]
            for number in range(90):
                await admin.auth.update_role(f"role{number}", grants)
            await admin.auth.update_issuer(
                "large", key_set(*rsa_keys(1_000)), audience="web", shared_users=True
            )
            await cells.add(1)
            for credentials in (cells[0].service_token, cells[0].user_token("ann")):
                async with cells.client(1, token=credentials) as client:
                    assert (await client.auth.who_am_i()).principal

    asyncio.run(story())


def test_a_user_whose_id_is_not_the_subject_reaches_their_cell(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, auth=True) as cells, cells.admin() as admin:
            await admin.auth.update_issuer(ISSUER, key_set(NEW), audience="web", user_id_prefix="partner:")
            subjects = ["1042", "https://id.example.org/a b?c#d:e", "samlp|" + "é" * 124]
            for subject in subjects:
                await cells.move(user_id_of(subject, "partner:"), 1)
            assert await cells.owner("1042") == 0
            with secured_front(cells[0]) as gateway:
                for subject in subjects:
                    own, user_id = token(OTHER, "2", subject, "web"), user_id_of(subject, "partner:")
                    with Device(gateway.address, own) as device:
                        assert device.ready().user_id == user_id
                    assert gateway.ask("GET", "/v1/me", headers=bearer(own)).json["userId"] == user_id
                    path = f"/v1/users/{quote(user_id, safe='')}/devices"
                    assert len(gateway.ask("GET", path, headers=bearer(own)).json["devices"]) == 1
                partner = bearer(token(OTHER, "2", "1042", "web"))
                assert gateway.ask("GET", "/v1/users/partner:1042/devices", headers=partner).status == 200
                assert gateway.ask("GET", "/v1/users/1042/devices", headers=partner).status == 403

    asyncio.run(story())


def test_a_local_cluster_gets_its_issuer_back_beside_another(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, nodes=1, auth=True) as cluster, cluster.admin() as admin:
            await admin.auth.update_issuer(ISSUER, key_set(NEW), audience="web")
            await admin.auth.delete_issuer("kvraft-dev")
            await cluster.provision()
            async with cluster.client(token=cluster.user_token("ann")) as ann:
                assert (await ann.auth.who_am_i()).user_id == "ann"

    asyncio.run(story())
