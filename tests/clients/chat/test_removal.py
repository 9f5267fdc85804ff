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
from tests.unit.rpc.auth.test_end_users import AUDIENCE, ISSUER, PUBLIC, SECRET

pytestmark = pytest.mark.needs("node")

ROOT = Path(__file__).parents[3]
BUNDLE = ROOT / "kvraft/gateway/static/chat.js"
SUPPORT = "peerId", "support"


class Login:
    """A login at the identity provider, which issues a new token for each request."""

    def __init__(self, time_s: int | None) -> None:
        self.claims = {"auth_time": time_s} if time_s else {}

    def __call__(self, user_id: str, **_: object) -> str:
        now_s = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user_id, "iat": now_s, "exp": now_s + 3_600}
        return jwt.encode(claims | self.claims, SECRET, algorithm="ES256", headers={"kid": "1"})


class Story:
    def __init__(self, cells: Cells, admin: Client, directory: Path, stack: AsyncExitStack) -> None:
        self.cells, self.admin, self._directory, self._stack = cells, admin, directory, stack
        self.gateway = stack.enter_context(front(cells.endpoints, *tls_flags(cells[0].tls)))

    async def install(self, user_id: str, name: str, login: Login) -> Device:
        """Returns a device that is online, and has chosen its own ID."""
        (directory := self._directory / f"{user_id}-{name}").mkdir()
        shutil.copy(BUNDLE, directory / "chat.mjs")
        network = await self._stack.enter_async_context(Network(self.gateway.port))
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

    async def remove_offline_phone(self, user_id: str, login: Login) -> Device:
        phone = await self.install(user_id, "phone", login)
        await self.admin.sessions.register_device(user_id, "laptop")
        await phone.network.go_down()
        path = f"/v1/users/{user_id}/devices/{(await self.device_ids(user_id))[0]}"
        assert await asyncio.to_thread(self.status_of, Login(None)(user_id), "DELETE", path) == 200
        await self.admin.messages.send("support", to=user_id, text="secret", keep_history=True)
        return phone

    async def removal(self, user_id: str, login_s: int | None) -> tuple[Device, Login]:
        login = Login(login_s)
        phone = await self.remove_offline_phone(user_id, login)
        phone.network.repair()
        await stops(phone, phone.do("reconnect"), login)
        return phone, login

    async def return_after_login(self, phone: Device, login: Login) -> None:
        await stops(phone, phone.do("reconnect"), login)
        await stops(phone, restart(phone), login)
        assert await self.device_ids(phone.user_id) == ["laptop"]
        assert "secret" not in json.dumps(await phone.do("list"))
        if login.claims:
            login.claims["auth_time"] = int(time.time())
        else:
            await phone.do("logout")
        await restart(phone)
        await phone.has_status("online")
        await self.receives(phone, "welcome back")

    async def stop_connected_phone(self, user_id: str, *, admin_does, reason: str) -> None:
        """It could refresh its token, which has no login time."""
        phone = await self.install(user_id, "phone", Login(None))
        await self.admin.sessions.register_device(user_id, "laptop")
        await admin_does(user_id, (await self.device_ids(user_id))[0])
        await phone.has_status("stopped")
        assert phone.statuses[-1] == f"stopped {reason}"

    async def logout(self, user_id: str, login_s: int | None) -> None:
        login = Login(login_s)
        phone = await self.install(user_id, "phone", login)
        laptop = await self.install(user_id, "laptop", Login(login_s and login_s - 60))
        token = login(user_id)
        await phone.do("logout")
        assert phone.statuses[-1] == "closed"
        assert self.status_of(token, "GET", f"/v1/users/{user_id}/conversations") == 401
        await self.receives(laptop, "after the logout")
        assert not any(each.startswith("stopped") for each in laptop.statuses)

        if login_s:
            login.claims["auth_time"] = int(time.time()) + 1
        await restart(phone)
        await phone.has_status("online")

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


async def stops(device: Device, cause, login: Login) -> None:
    async def has_settled() -> bool:
        return device.status in ("stopped", "online") and bool(device.statuses)

    device.statuses.clear()
    await cause
    await eventually(has_settled, f"{device} has connected or stopped")
    assert device.statuses[-1] == ("stopped SESSION_REVOKED" if login.claims else "stopped DEVICE_NOT_FOUND")


@asynccontextmanager
async def started(directory: Path, cell_count: int) -> AsyncIterator[Story]:
    cells = Cells(directory / "cluster", cells=cell_count, nodes=1, auth=True)
    async with cells, cells.admin() as admin, AsyncExitStack() as stack:
        keys = json.dumps({"keys": [PUBLIC]})
        await admin.auth.update_issuer(ISSUER, keys, audience=AUDIENCE)
        yield Story(cells, admin, directory, stack)


async def play(directory: Path) -> None:
    async with started(directory, cell_count=2) as story:
        cells, login_s = story.cells, int(time.time()) - 3_600
        await cells.move("dan", 1)
        removed = await asyncio.gather(story.removal("ann", login_s), story.removal("bob", None))
        await story.theft("dan", login_s)
        await story.theft("eve", None)
        await story.stop_connected_phone(
            "fay", admin_does=story.admin.sessions.revoke, reason="SESSION_REVOKED"
        )
        await story.stop_connected_phone(
            "gus", admin_does=story.admin.sessions.remove_device, reason="DEVICE_NOT_FOUND"
        )
        await cells.move("ann", 1)
        await cells[0].kill(1)
        cells[0].start(1)
        await asyncio.gather(*(story.return_after_login(*each) for each in removed))


def test_removed_and_stolen_phones_stay_out(tmp_path: Path) -> None:
    asyncio.run(play(tmp_path))


def test_a_logout_revokes_its_token_and_the_other_device_stays_logged_in(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with started(tmp_path, cell_count=1) as story:
            await asyncio.gather(story.logout("ann", int(time.time()) - 3_600), story.logout("bob", None))

    asyncio.run(scenario())
