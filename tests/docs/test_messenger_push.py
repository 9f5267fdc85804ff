"""The example messenger's notifications: two cells, `kvraft push`, a mock of Web Push, and Chromium."""

from __future__ import annotations

import asyncio
import runpy
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from kvraft.client import ContactUpdate
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually
from tests.docs.messenger import SERVER, Device, WebApp, expect
from tests.docs.web_push import SHOWN, PushService
from tests.support.settings import push_config
from tests.unit.push.mocks import Mocks, unb64

MARKUP = "<img src=x onerror=alert(1)> Grüße"


@pytest.mark.needs("chromium")
def test_a_closed_messenger_shows_notifications(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run(tmp_path, monkeypatch, messages=2)


@pytest.mark.needs("chromium")
@pytest.mark.release(covered_by="test_a_closed_messenger_shows_notifications")
def test_110_messages_leave_one_notification(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run(tmp_path, monkeypatch, messages=110)


def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, messages: int) -> None:
    async def story(stack: AsyncExitStack) -> None:
        async def has_token(expected: bool = True) -> bool:
            return bool((await client.push.tokens("bob")).tokens) == expected

        async def say(text: str, count: int, **destination: str) -> dict:
            await client.messages.send(
                "ann", **destination, text=text, message_id=f"m{count}", keep_history=True
            )
            return await service.received(f"m{count}")

        async def is_offline() -> bool:
            return (await client.push.tokens("bob")).tokens[0].state != "online"

        async def an_expired_login_ends_the_notifications(bob: Device) -> None:
            await bob.choose("Settings", "Notify me on this device")
            await eventually(has_token, "the page sets its subscription")
            await page.goto(f"{site.url}icon.svg")
            await eventually(is_offline, "the page has disconnected")
            cookies = await page.context.cookies()
            await page.context.clear_cookies()
            await service.deliver(page, await say("for Bob only", 900, to="bob"), unregisters=True)

            await client.push.delete_token("bob", "browser")
            await page.context.add_cookies(cookies)
            await page.goto(address)
            await bob.has_status("Connected")

        async def a_mute_and_a_logout_stop_pushes(bob: Device) -> None:
            """A push for another chat or device shows that the worker has passed each message."""

            def pushed() -> set[str]:
                return {each.get("messageId") for each in mocks.webpush.delivered[service.token]}

            await bob.choose("Settings", "Notify me on this device")
            await eventually(has_token, "the page sets its subscription")
            await bob.select("Ann Lee")
            await bob.choose("Details", "Mute notifications")
            await page.goto(f"{site.url}icon.svg")
            await eventually(is_offline, "the page has disconnected")
            await client.messages.send("ann", to="bob", text="psst", message_id="muted", keep_history=True)
            await say("to all", 1_000, group="team")
            assert "muted" not in pushed()

            witness = mocks.webpush.register(
                unb64((await (await page.request.get(f"{site.url}config.json")).json())["pushKey"])
            )
            await client.sessions.register_device("bob", "tablet")
            await client.push.set_token("bob", "tablet", witness, provider="webpush")
            await page.goto(address)
            await bob.has_status("Connected")
            await bob.press("Settings")
            await bob.press("Log out")
            await bob.is_logged_out()
            assert [each.device_id for each in (await client.push.tokens("bob")).tokens] == ["tablet"]
            assert await page.evaluate("navigator.serviceWorker.getRegistrations()") == []
            await client.messages.send("ann", group="team", text="late", message_id="late", keep_history=True)

            async def has_reached_the_tablet() -> bool:
                return any(each.get("messageId") == "late" for each in mocks.webpush.delivered[witness])

            await eventually(has_reached_the_tablet, "the other device has its push")
            assert "late" not in pushed()

        mocks = await Mocks(tmp_path, monkeypatch).start(stack)
        cells = await stack.enter_async_context(Cells(tmp_path / "cells", auth=True))
        await cells.move("bob", 1)
        client, data = await stack.enter_async_context(cells.client()), cells[0].directory
        site = WebApp(cells[0], tmp_path, stack)
        # The example keeps an existing file, so its worker can reach only the mock.
        file = runpy.run_path(str(SERVER), run_name="example")["write_push_config"](
            data, cells.endpoints, "mailto:a@b.test"
        )
        file.write_text(
            f'{file.read_text()}allowed_hosts = ["{mocks.webpush.url.removeprefix("https://")}"]\n'
        )
        assert list(push_config(file).providers) == ["webpush"]
        site.url = f"http://localhost:{site.page_port}/"
        site.start_gateway(0, f"--allow-origin={site.url[:-1]}")
        flags = [
            f"--data-dir={data}",
            f"--gateway=http://localhost:{site.gateway_ports[0]}",
            "--push=mailto:a@b.test",
        ]
        site.start("pages", [sys.executable, str(SERVER), *flags, f"--port={site.page_port}"], site.page_port)
        await site.start_browser(is_full=True)
        site.profile = await site.browser.new_profile()
        service = await PushService(mocks.webpush, site.profile).install()

        bob = await site.open("bob")
        address, page = bob.page.url, bob.page
        await bob.choose("Settings", "Notify me on this device")
        await eventually(has_token, "the page sets its subscription")
        await page.goto(f"{site.url}icon.svg")
        await eventually(is_offline, "the page has disconnected")
        await client.sessions.register_device("ann", "phone")
        await client.groups.create("team", "ann", member_ids=["bob"], title="Team")
        await client.contacts.update("bob", ContactUpdate(contact_id="ann", display_name="Ann Lee"))
        await service.deliver(page, deleted := await say("oops", 1, to="bob"))
        await service.shows(page, ["Ann Lee", "oops"])
        await client.messages.delete("ann", "m1", to="bob")
        await service.deliver(page, await service.received(""))
        await service.shows(page, ["kvraft messenger", "No new messages"])
        # Chromium dismisses a notification after 25 s, so the long series precedes the other chat's message.
        for number in range(1, messages):
            await service.deliver(page, await say("to all", 3 + number, group="team"))
        first = await say(MARKUP, 2, to="bob")
        for message in (deleted, first, first):
            await service.deliver(page, message)
        await service.deliver(page, await say("to all", 3, group="team"))
        chats = ["Ann Lee", MARKUP], [f"Team ({messages})", "Ann Lee: to all"]
        await service.shows(page, *chats)
        assert (await client.history.unread_total("bob")).unread_count == 1 + messages
        await service.deliver(page, {"userId": "bob", "messageId": "test"})
        await service.shows(page, *chats, ["kvraft messenger", "New message"])

        async def shows_only_the_group() -> bool:
            return await page.evaluate(SHOWN) == [chats[1]]

        await page.goto(address)
        await (bob := Device(page)).has_unread("Ann Lee", 1)
        await client.history.mark_read("bob", peer="ann", through_revision=int(first["revision"]))
        await eventually(shows_only_the_group, "the open page closes the notification of a read chat")
        await bob.has_status("Connected")
        await bob.press("Settings")
        await expect(checkbox := bob.dialog.get_by_label("Notify me on this device")).to_be_checked()
        await checkbox.uncheck()
        await eventually(lambda: has_token(False), "the page deletes its subscription")
        await bob.close_dialog()
        await an_expired_login_ends_the_notifications(bob)
        await a_mute_and_a_logout_stop_pushes(bob)
        assert site.browser.faults == []

    async def main() -> None:
        async with AsyncExitStack() as stack:
            await story(stack)

    asyncio.run(main())
