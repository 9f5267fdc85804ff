"""The manual's recipe against a real Keycloak on loopback. It is one test, because a start is expensive."""

from __future__ import annotations

import asyncio
import html
import json
import os
import re
import shutil
import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import httpx
import pytest

from kvraft.local.ports import free_ports
from kvraft.v1 import message_pb2
from tests.cluster.support.devices import Device
from tests.cluster.support.fronts import Front, bearer, secured_front
from tests.cluster.support.harness import Cluster, eventually, run, tls_flags
from tests.support.requirements import program

pytestmark = pytest.mark.needs("keycloak")

START_S = 600
CLIENT, USER, PASSWORD = "chat-app", "1042", "password"
CALLBACK = "http://127.0.0.1/callback"
"""Never requested: the code is read from the redirect."""
REALM = {
    "enabled": True,
    "accessTokenLifespan": 1_800,
    "clients": [
        {
            "clientId": CLIENT,
            "publicClient": True,
            "redirectUris": [CALLBACK],
            "directAccessGrantsEnabled": True,
        }
    ],
    "users": [
        {
            "username": USER,
            "enabled": True,
            "email": "ann@example.org",
            "firstName": "Ann",
            "lastName": "Example",
            "credentials": [{"type": "password", "value": PASSWORD}],
        }
    ],
}


@contextmanager
def keycloak(home: Path, port: int, *realms: str) -> Iterator[subprocess.Popen[bytes]]:
    """Starts Keycloak with its data in `home`, and does not wait for it."""
    installed = Path(program("kc.sh")).resolve().parents[1]
    (home / "data" / "import").mkdir(parents=True)
    shutil.copytree(installed / "bin", home / "bin", ignore=shutil.ignore_patterns("client"))
    for name in ("conf", "lib", "providers", "themes"):
        (home / name).symlink_to(installed / name)
    for name in realms:
        (home / "data" / "import" / f"{name}-realm.json").write_text(json.dumps({"realm": name, **REALM}))
    flags = ["--db=dev-file", "--cache=local", "--import-realm", "--hostname-strict=false"]
    flags += ["--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={port}"]
    # The distribution is already built for this database. Building it again would double the time.
    options = {"JAVA_OPTS_APPEND": "-Dkc.config.built=true -XX:TieredStopAtLevel=1"}
    command = [str(home / "bin" / "kc.sh"), "start", *flags]
    with subprocess.Popen(
        command, env=os.environ | options, stdin=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


class Realm:
    """What an app does at one realm."""

    def __init__(self, port: int, name: str) -> None:
        self.issuer = f"http://127.0.0.1:{port}/realms/{name}"
        self.jwks_url = f"{self.issuer}/protocol/openid-connect/certs"

    def is_up(self) -> bool:
        with suppress(httpx.TransportError):
            return _request("GET", self.jwks_url).is_success
        return False

    def log_in(self) -> Any:
        """Fills in the login form of the authorization code flow, and returns the tokens."""
        query = {"client_id": CLIENT, "redirect_uri": CALLBACK, "response_type": "code", "scope": "openid"}
        page = _request("GET", f"{self.issuer}/protocol/openid-connect/auth", params=query)
        action = re.search(r'<form [^>]*action="([^"]+)"', page.text)
        assert action is not None, page.text
        # The cookies are `Secure`, which a browser also sends to loopback.
        cookies = {"Cookie": "; ".join(f"{name}={value}" for name, value in page.cookies.items())}
        form = {"username": USER, "password": PASSWORD}
        redirect = _request("POST", html.unescape(action[1]), data=form, headers=cookies)
        code = httpx.URL(redirect.headers["Location"]).params["code"]
        return self._grant("authorization_code", code=code, redirect_uri=CALLBACK)

    def grant_password(self) -> Any:
        return self._grant("password", username=USER, password=PASSWORD)

    def refresh(self, tokens: Any) -> Any:
        return self._grant("refresh_token", refresh_token=tokens["refresh_token"])

    def _grant(self, kind: str, **form: str) -> Any:
        url = f"{self.issuer}/protocol/openid-connect/token"
        return (
            _request("POST", url, data={"grant_type": kind, "client_id": CLIENT, **form})
            .raise_for_status()
            .json()
        )


def _request(verb: str, url: str, **options: Any) -> httpx.Response:
    return httpx.request(verb, url, timeout=START_S, trust_env=False, **options)


def connect(gateway: Front, tokens: Any) -> Device:
    return Device(gateway.address, tokens["access_token"], device_id=str(uuid.UUID(int=1)))


@pytest.mark.release(
    covered_by="cluster/security/test_jwks.py::test_a_user_whose_id_is_not_the_subject_reaches_their_cell"
)
def test_two_keycloak_realms_work_and_a_refresh_cannot_undo_a_revocation(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    own, partner = Realm(port, "own"), Realm(port, "partner")

    async def story() -> None:
        async def is_up() -> bool:
            assert process.poll() is None, "Keycloak has ended"
            await asyncio.sleep(0.5)
            return own.is_up() and partner.is_up()

        await eventually(is_up, "Keycloak starts", START_S)
        async with Cluster(tmp_path / "cluster", nodes=1, auth=True) as cluster, cluster.admin() as admin:
            kvctl = [f"--endpoints={cluster.endpoints}", *tls_flags(cluster.auth.admin_tls)]
            await admin.auth.delete_issuer("kvraft-dev")

            async def register(realm: Realm, *flags: str) -> None:
                recipe = [f"--jwks-url={realm.jwks_url}", "--audience-claim=azp", f"--audience={CLIENT}"]
                recipe += ["--require-claim=typ=Bearer", "--require-claim=auth_time=*"]
                recipe.append("--subject-claim=preferred_username")  # so that both realms sign 1042
                await run("kvctl", *kvctl, "issuer", "set", realm.issuer, *recipe, *flags)

            await register(own)
            with pytest.raises(AssertionError, match="ISSUER_CONFLICT"):
                await register(partner)
            await register(partner, "--user-id-prefix=partner:")

            with secured_front(cluster) as gateway:
                tokens, foreign = own.log_in(), partner.log_in()
                with connect(gateway, tokens) as first, connect(gateway, foreign) as second:
                    assert (first.ready().user_id, second.ready().user_id) == (USER, f"partner:{USER}")
                    message = {
                        "message_id": "1",
                        "user_id": USER,
                        "payload": b"hello",
                        "content_type": "CONTENT_TYPE_TEXT",
                    }
                    second.call(message_pb2.SendMessageRequest(message=message))
                    assert first.receive().message.sender_id == f"partner:{USER}"
                path = f"/v1/users/{USER}/devices"
                assert gateway.ask("GET", path, headers=bearer(foreign["access_token"])).status == 403
                for token in (tokens["id_token"], own.grant_password()["access_token"]):
                    assert gateway.ask("GET", path, headers=bearer(token)).status == 401

                for logout in (admin.sessions.revoke, admin.admin.erase_user):
                    await logout(USER)
                    with connect(gateway, own.refresh(tokens)) as refreshed:
                        assert refreshed.closed().reason == "SESSION_REVOKED"
                    tokens = own.refresh(own.log_in())
                    with connect(gateway, tokens) as device:
                        device.ready()
                with connect(gateway, partner.refresh(foreign)) as unaffected:
                    unaffected.ready()

    with keycloak(tmp_path / "keycloak", port, "own", "partner") as process:
        asyncio.run(story())
