"""Removed and stolen phones with the chat SDK's default options, and tokens without a `dev` claim."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import shutil
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import jwt
import pytest

from kvraft.client import Client
from tests.clients.chat.device import Device
from tests.clients.chat.network import Network
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import bearer, front
from tests.cluster.support.harness import eventually, tls_flags
from tests.compat.releases import ROOT, extract
from tests.unit.rpc.auth.test_end_users import AUDIENCE, ISSUER, PUBLIC, SECRET

pytestmark = pytest.mark.needs("node", "releases")

BUNDLE = Path("kvraft/gateway/static/chat.js")
SUPPORT = "peerId", "support"
REMOVED = "stopped DEVICE_NOT_FOUND"


class Login:
    """A login at the identity provider, which issues a new token for each request."""

    def __init__(self, time_s: int | None) -> None:
        self.claims = {"auth_time": time_s} if time_s else {}
        self.issue_s = 0
        """If it is set, the provider returns the token of that time instead of a new one."""

    def __call__(self, user_id: str, **_: object) -> str:
        now_s = self.issue_s or int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user_id, "iat": now_s, "exp": now_s + 3_600}
        return jwt.encode(claims | self.claims, SECRET, algorithm="ES256", headers={"kid": "1"})


class Story:
    def __init__(self, cells: Cells, admin: Client, directory: Path, stack: AsyncExitStack) -> None:
        self.cells, self.admin, self._directory, self._stack = cells, admin, directory, stack
        self.gateway = self.start_gateway()

    def start_gateway(self, *flags: str):
        return self._stack.enter_context(front(self.cells.endpoints, *tls_flags(self.cells[0].tls), *flags))

    async def install(self, user_id: str, name: str, login: Login, bundle=ROOT / BUNDLE, port=0) -> Device:
        """Returns a device that is online, and has chosen its own ID."""
        (directory := self._directory / f"{user_id}-{name}").mkdir()
        shutil.copy(bundle, directory / "chat.mjs")
        network = await self._stack.enter_async_context(Network(port or self.gateway.port))
        device = Device(user_id, "", directory, network, login)
        await device.start()
        self._stack.push_async_callback(device.kill)
        await device.has_status("online")
        await device.do("setPushToken", None, {"provider": "apns", "token": f"{user_id}-{name}"})
        return device

    async def device_ids(self, user_id: str) -> list[str]:
        return [each.device_id for each in (await self.admin.sessions.list_devices(user_id)).devices]

    def status_of(self, token: str, verb: str, path: str) -> int:
        return self.gateway.ask(verb, path, None, bearer(token)).status

    async def receives(self, device: Device, text: str) -> None:
        async def is_shown() -> bool:
            return text in [each["text"] for each in await device.do("view", SUPPORT)]

        await self.admin.messages.send("support", to=device.user_id, text=text, keep_history=True)
        await eventually(is_shown, f"{device} shows {text}")

    async def remove_offline_phone(self, user_id: str, login: Login, **app: object) -> Device:
        phone = await self.install(user_id, "phone", login, **app)
        await self.admin.sessions.register_device(user_id, "laptop")
        await phone.network.go_down()
        path = f"/v1/users/{user_id}/devices/{(await self.device_ids(user_id))[0]}"
        assert await asyncio.to_thread(self.status_of, login(user_id), "DELETE", path) == 200
        await self.admin.messages.send("support", to=user_id, text="secret", keep_history=True)
        return phone

    async def removal(self, user_id: str, login_s: int | None, **app: object) -> tuple[Device, Login]:
        login = Login(login_s)
        phone = await self.remove_offline_phone(user_id, login, **app)
        phone.network.repair()
        await stops(phone, phone.do("reconnect"))
        return phone, login

    async def return_with_new_token(self, user_id: str, **app: object) -> None:
        """An app for 0.7.0: its tokens have no login time, and it logs in again without calling `logout`."""
        login = Login(None)
        login.issue_s = int(time.time())
        phone = await self.remove_offline_phone(user_id, login, **app)
        phone.network.repair()
        await stops(phone, phone.do("reconnect"))
        await stops(phone, restart(phone))
        login.issue_s = 0
        await phone.do("reconnect")
        await phone.has_status("online")
        await self.receives(phone, "welcome back")

    async def return_after_login(self, phone: Device, login: Login) -> None:
        await stops(phone, phone.do("reconnect"))
        await stops(phone, restart(phone))
        assert await self.device_ids(phone.user_id) == ["laptop"]
        assert "secret" not in json.dumps(await phone.do("list"))
        if login.claims:
            login.claims["auth_time"] = int(time.time())
        else:
            await phone.do("logout")
        await restart(phone)
        await phone.has_status("online")
        await self.receives(phone, "welcome back")

    async def theft(self, user_id: str, login_s: int | None) -> None:
        stolen = Login(login_s)
        phone = await self.install(user_id, "phone", stolen)
        laptop = await self.install(user_id, "laptop", Login(login_s and login_s - 60))
        phone_id, laptop_id = await self.device_ids(user_id)
        await phone.network.go_down()
        tokens = [stolen(user_id)]

        phone.can_log_in = bool(login_s)
        for command in procedure():
            names = {"alice": user_id, "phone": phone_id}
            await kvctl(self.cells, *(names.get(word, word) for word in shlex.split(command)))

        tokens += [stolen(user_id)] if login_s else []
        for token in tokens:
            for verb, path in (("GET", "conversations"), ("PUT", "devices/other")):
                assert self.status_of(token, verb, f"/v1/users/{user_id}/{path}") == 401
        await self.receives(laptop, "after the theft")
        assert not any(each.startswith("stopped") for each in laptop.statuses)
        assert await self.device_ids(user_id) == [laptop_id]
        await self.receives(await self.install(user_id, "new", Login(login_s and int(time.time()))), "hello")


def procedure() -> list[str]:
    section = (ROOT / "docs/guides/sessions.md").read_text().partition("### A stolen phone")[2]
    return re.findall(r"\$ kvctl ([^#\n]*)", section.partition("\n## ")[0])


async def restart(device: Device) -> None:
    await device.kill()
    await device.start()


async def stops(device: Device, cause) -> None:
    async def has_settled() -> bool:
        return device.status in ("stopped", "online") and bool(device.statuses)

    device.statuses.clear()
    await cause
    await eventually(has_settled, f"{device} has connected or stopped")
    assert device.statuses[-1] == REMOVED


def released_bundle(version: str) -> Path:
    return extract(version).path / BUNDLE


@asynccontextmanager
async def started(directory: Path, cell_count: int) -> AsyncIterator[Story]:
    cells = Cells(directory / "cluster", cells=cell_count, nodes=1, auth=True)
    async with cells, cells.admin() as admin, AsyncExitStack() as stack:
        keys = json.dumps({"keys": [PUBLIC]})
        await admin.auth.update_issuer(ISSUER, keys, audience=AUDIENCE, login_time_claim="auth_time")
        yield Story(cells, admin, directory, stack)


async def play(directory: Path) -> None:
    async with started(directory, cell_count=2) as story:
        cells, login_s = story.cells, int(time.time()) - 3_600
        await cells.move("dan", 1)
        strict = story.start_gateway("--defaults=0.8")
        *removed, _ = await asyncio.gather(
            story.removal("ann", login_s),
            story.removal("bob", None, bundle=released_bundle("0.8.0"), port=strict.port),
            story.removal("cyd", None, bundle=released_bundle("0.7.0"), port=strict.port),
            story.return_with_new_token("fay"),
        )
        await story.theft("dan", login_s)
        await story.theft("eve", None)
        await cells.move("ann", 1)
        await cells[0].kill(1)
        cells[0].start(1)
        await asyncio.gather(*(story.return_after_login(*each) for each in removed))


def test_removed_and_stolen_phones_stay_out(tmp_path: Path) -> None:
    asyncio.run(play(tmp_path))


@pytest.mark.release(covered_by="test_removed_and_stolen_phones_stay_out")
def test_released_sdks_and_gateways_keep_their_rules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def oldest_sdk_registers_again(story: Story) -> None:
        phone = await story.remove_offline_phone("eve", Login(None), bundle=released_bundle("0.7.0"))
        phone.network.repair()
        await restart(phone)
        await phone.has_status("online")
        await story.receives(phone, "welcome back")

    async def scenario() -> None:
        async with started(tmp_path, cell_count=1) as story:
            strict = story.start_gateway("--keep-removed-out")
            with monkeypatch.context() as patch:
                for name, value in extract("0.8.0").environment.items():
                    patch.setenv(name, value)
                released = story.start_gateway("--keep-removed-out")
            removed = await asyncio.gather(
                story.removal("ann", int(time.time()) - 3_600, bundle=released_bundle("0.8.0")),
                story.removal("bob", None, port=strict.port),
                story.removal("cyd", None, port=released.port),
            )
            await asyncio.gather(
                *(story.return_after_login(*each) for each in removed),
                story.return_with_new_token("dan", bundle=released_bundle("0.8.0")),
                oldest_sdk_registers_again(story),
            )

    asyncio.run(scenario())
