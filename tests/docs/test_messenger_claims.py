"""`examples/browser` keeps a logout, and shows only what has happened.

The tests share a cluster, a login service and a browser. Each has users of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from kvraft.client import Client, NotFound
from tests.cluster.support.fronts import bearer
from tests.cluster.support.harness import Cluster, eventually
from tests.compat.releases import unpack
from tests.docs.messenger import NEEDS_CHROMIUM, PHOTO, Device, WebApp, expect
from tests.docs.network import Network
from tests.docs.scripted_gateway import ScriptedGateway
from tests.docs.test_messenger_offline import STORED, has_stored

pytestmark = NEEDS_CHROMIUM

MIDI = b"MThd\0\0\0\6\0\0\0\1\0\x60MTrk\0\0\0\4\0\xff\x2f\0"
SCRIPT = b"<script>alert(1)</script>"
POST_WITH_COOKIES = "(url) => fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include' })"
CAN_READ = "(url) => fetch(url, { credentials: 'include' }).then(() => true, () => false)"
SHOW_CHANNEL = """async ([token, groupId]) => {
    const { connect } = await import("/released.js");
    window.chat = await connect({ getToken: () => token });
    window.channel = chat.conversation({ groupId });
    window.errors = new Set();
    chat.status.subscribe(({ error }) => error && errors.add(error.reason));
    channel.timeline.subscribe(({ messages }) => document.body.replaceChildren(messages.map((m) => m.text)));
    channel.members.subscribe(() => {});
    channel.typing();
}"""
_NUMBERS = count()


@dataclass
class Scene:
    site: WebApp
    network: Network
    client: Client
    ann: str = ""
    bob: str = ""
    """The IDs of the current test's users."""

    async def pair(self, ann_url: str = "") -> tuple[Device, Device]:
        """Returns Ann's and Bob's pages, each with the other's conversation."""
        ann, bob = await asyncio.gather(self.site.open(self.ann, url=ann_url), self.site.open(self.bob))
        await asyncio.gather(ann.start_chat(self.bob), bob.start_chat(self.ann))
        return ann, bob

    async def with_a_chat(self, device: str = "browser", url: str = "") -> Device:
        """Returns Ann's page, which shows the message "private"."""
        ann = await self.site.open(self.ann, device=device, url=url)
        await self.client.messages.send(self.bob, to=self.ann, text="private", keep_history=True)
        await ann.select(self.bob)
        await has_stored(ann, "private")
        return ann

    async def device_ids(self) -> list[str]:
        return sorted(each.device_id for each in (await self.client.sessions.list_devices(self.ann)).devices)


Play = Callable[[Callable[[Scene], Awaitable[None]]], None]


@pytest.fixture(scope="module")
def play(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Play]:
    directory, stack = tmp_path_factory.mktemp("messenger"), AsyncExitStack()

    async def start() -> Scene:
        flags = [f"--media-store={directory / 'media'}"]
        cluster = await stack.enter_async_context(
            Cluster(directory / "cluster", nodes=1, auth=True, flags=flags)
        )
        site = WebApp(cluster, directory, stack)
        network = await site.start_with_a_network()
        await site.start_browser()
        return Scene(site, network, await stack.enter_async_context(cluster.client()))

    async def perform(story: Callable[[Scene], Awaitable[None]]) -> None:
        number = next(_NUMBERS)
        scene.ann, scene.bob = f"ann{number}", f"bob{number}"
        try:
            await story(scene)
            assert scene.site.browser.faults == []
        finally:
            scene.network.restore()
            await scene.site.browser.close_profiles()

    with asyncio.Runner() as runner:
        try:
            scene = runner.run(start())
            yield lambda story: runner.run(perform(story))
        finally:
            runner.run(stack.aclose())


async def another_tab(device: Device) -> Device:
    tab = Device(await device.page.context.new_page())
    await tab.page.goto(device.page.url)
    return tab


async def stays_logged_out(device: Device, address: str) -> None:
    """Checks the page, the one before it, and the address of its chat."""
    await device.is_logged_out()
    await device.page.go_back()
    await device.is_logged_out()
    await device.page.goto(address)
    await device.page.reload()
    await device.is_logged_out()
    assert "cHJpdmF0ZQ" not in await device.page.evaluate(STORED)


async def downloaded(device: Device, click: Awaitable[Any]) -> tuple[str, bytes]:
    async with device.page.expect_download() as started:
        await click
    download = await started.value
    return download.suggested_filename, (await download.path()).read_bytes()


def test_a_logout_holds_against_back_a_reload_and_other_tabs(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann = await scene.with_a_chat()
        address, tab = ann.page.url, await another_tab(ann)
        await expect(tab.texts).to_have_text(["private"])
        token_url = f"{scene.site.url}token?user={scene.ann}&device=browser"
        token = (await (await ann.page.request.get(token_url)).json())["token"]
        (cookie,) = await ann.page.context.cookies()

        await ann.press("Settings")
        await ann.press("Log out")
        await tab.is_logged_out()
        await stays_logged_out(ann, address)
        await ann.page.context.add_cookies([cookie])
        assert (await ann.page.request.get(token_url)).status == 401
        conversations = f"http://127.0.0.1:{scene.site.gateway_ports[0]}/v1/users/{scene.ann}/conversations"
        refusal = await (await ann.page.request.get(conversations, headers=bearer(token))).json()
        assert refusal["reason"] == "SESSION_REVOKED"

        await ann.log_in(scene.site.url, scene.ann)
        await expect(ann.titles).to_have_text([scene.bob])

    play(story)


@pytest.mark.release(covered_by="test_a_logout_holds_against_back_a_reload_and_other_tabs")
def test_a_logout_without_a_network_holds_and_completes_later(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann = await scene.with_a_chat(url=scene.site.url_behind_network)
        address = ann.page.url
        await ann.page.route("**/logout?*", lambda route: route.abort())
        await scene.network.disconnect()
        await ann.has_status("Offline")
        await ann.press("Settings")
        await ann.press("Log out")
        await expect(ann.page.locator("#login .error")).to_contain_text("Logged out here")
        await ann.page.goto(address)
        await ann.page.reload()
        await ann.is_logged_out()

        await ann.page.unroute("**/logout?*")
        scene.network.restore()
        await ann.page.reload()

        async def is_complete() -> bool:
            (device,) = (await scene.client.sessions.list_devices(scene.ann)).devices
            return device.revoke_time is not None and not await ann.page.context.cookies()

        await eventually(is_complete, "the cluster and the login service know of the logout")

    play(story)


def test_an_expired_login_keeps_the_outbox_for_the_next_one(play: Play) -> None:
    async def story(scene: Scene) -> None:
        await scene.client.sessions.register_device(scene.ann, "tablet")
        ann = Device(await scene.site.browser.new_page())
        await ann.page.goto(scene.site.url_behind_network)
        await ann.page.get_by_label("Device", exact=True).fill("phone")
        await ann.page.get_by_label("User name").first.fill(scene.ann)
        await ann.press("Log in")
        await ann.has_status("Connected")
        bob = await scene.site.open(scene.bob)
        await ann.start_chat(scene.bob)
        await scene.network.disconnect()
        await ann.has_status("Offline")
        await ann.say("unsent")
        await has_stored(ann, "unsent")

        await ann.page.context.clear_cookies()
        await scene.client.sessions.remove_device(scene.ann, "tablet")  # the phone now needs a new token
        scene.network.restore()
        await ann.page.evaluate("dispatchEvent(new Event('online'))")
        await expect(ann.page.locator("#login .error")).to_contain_text("Your login has ended.")
        await expect(ann.page.get_by_label("Device", exact=True)).to_have_value("phone")
        await ann.page.keyboard.type(f"{scene.ann}\n")
        await bob.has_unread(scene.ann, 1)

    play(story)


def test_the_next_person_does_not_see_the_chats_of_an_expired_login(play: Play) -> None:
    async def story(scene: Scene) -> None:
        device = await scene.with_a_chat()
        await device.page.context.clear_cookies()
        await device.page.reload()
        await device.is_logged_out()
        assert "private" not in await device.page.content()
        await device.log_in(scene.site.url, f"other-{scene.ann}")
        await device.has_status("Connected")
        await expect(device.titles).to_have_count(0)

    play(story)


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1"], ids=["same-site", "cross-site"])
def test_another_origin_cannot_use_the_login_service(play: Play, host: str) -> None:
    async def story(scene: Scene) -> None:
        profile, service = await scene.site.browser.new_profile(bypass_csp=True), scene.site.url
        query = f"?user={scene.ann}&device=browser"
        await profile.request.post(f"{service}login{query}")
        cookies, other = await profile.cookies(), await profile.new_page()
        await other.goto(scene.site.url_behind_network.replace("localhost", host))
        for path in (f"logout{query}", "login?user=eve&device=browser"):
            await other.evaluate(POST_WITH_COOKIES, service + path)
        assert not await other.evaluate(CAN_READ, f"{service}token{query}")
        assert await profile.cookies() == cookies
        assert (await profile.request.get(f"{service}token{query}")).ok

    play(story)


@pytest.mark.parametrize(
    "is_open", [True, pytest.param(False, marks=pytest.mark.release)], ids=["open", "closed"]
)
def test_a_removed_device_stays_removed(play: Play, is_open: bool) -> None:
    async def story(scene: Scene) -> None:
        await scene.client.sessions.register_device(scene.ann, "laptop")
        phone = await scene.with_a_chat("phone")
        address = phone.page.url
        if not is_open:
            await phone.page.goto(f"{scene.site.url}icon.svg")
        await scene.client.sessions.remove_device(scene.ann, "phone")
        if not is_open:
            await phone.page.goto(address)
        await expect(phone.page.locator("#login .error")).to_have_text(
            "This device was logged out or removed."
        )
        await phone.page.goto(address)
        await phone.is_logged_out()
        assert "cHJpdmF0ZQ" not in await phone.page.evaluate(STORED)
        assert await scene.device_ids() == ["laptop"]

    play(story)


@pytest.mark.release(covered_by="test_a_removed_device_stays_removed")
def test_a_user_lists_and_removes_devices_also_from_a_seventh(play: Play) -> None:
    async def story(scene: Scene) -> None:
        phone = await scene.site.open(scene.ann, device="phone")
        for number in range(5):
            await scene.client.sessions.register_device(scene.ann, f"old{number}")
        ann = await Device(await scene.site.browser.new_page()).log_in(scene.site.url, scene.ann, "new")
        listed = ann.page.locator("#devices bdi")
        await ann.press("Remove a device")
        await expect(listed).to_have_count(6)
        await ann.press("Remove old0")
        await ann.press("Remove device")
        await ann.has_status("Connected")
        await ann.press("Close")

        await ann.press("Settings")
        await ann.press("Devices")
        await ann.press("Remove phone")
        await ann.press("Remove device")
        await phone.is_logged_out()
        await expect(listed).to_have_count(5)
        await expect(ann.page.locator("#devices .error")).to_be_empty()
        await ann.has_status("Connected")
        assert await scene.device_ids() == ["new", "old1", "old2", "old3", "old4"]

    play(story)


def test_two_browsers_of_one_user_get_different_devices(play: Play) -> None:
    async def story(scene: Scene) -> None:
        browsers = [Device(await scene.site.browser.new_page()) for _ in range(2)]
        for each in browsers:
            await each.page.goto(f"{scene.site.url}?user={scene.ann}&device=laptop")
            await each.is_logged_out()
            await each.page.keyboard.type(f"{scene.ann}\n")
            await each.has_status("Connected")
        assert len(await scene.device_ids()) == 2

    play(story)


def test_a_message_that_a_block_has_dropped_stays_sent(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann, bob = await scene.pair()
        await bob.say("before")
        await bob.has_receipt("before", "Read")
        await ann.choose("Details", "Block this user")
        await bob.say("dropped")
        await bob.has_receipt("dropped", "Sent")
        await ann.choose("Details", "Block this user", checked=False)
        await bob.say("after")
        await bob.has_receipt("after", "Read")
        tablet = await scene.site.open(scene.bob, device="tablet")
        await tablet.select(scene.ann)
        for device in (bob, tablet):
            for text, receipt in {"after": "Read", "dropped": "Sent", "before": "Read"}.items():
                await device.has_receipt(text, receipt)

    play(story)


@pytest.mark.release(covered_by="test_a_message_that_a_block_has_dropped_stays_sent")
def test_another_device_follows_a_block_and_its_end(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann, phone = await scene.with_a_chat(), await scene.site.open(scene.ann, device="phone")
        await phone.select(scene.bob)
        await ann.choose("Details", "Block this user")
        await expect(phone.page.locator("#obstacle")).to_have_text(f"You have blocked {scene.bob}.")
        await expect(phone.page.locator("#composer")).to_be_hidden()
        await ann.choose("Details", "Block this user", checked=False)
        await expect(phone.page.locator("#composer")).to_be_visible()

    play(story)


def test_changes_made_offline_survive_a_reload_and_are_sent(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann, bob = await scene.pair(scene.site.url_behind_network)
        await ann.queue(["tpyo", "mistake", "same"])
        await ann.has_receipt("same", "Read")
        await ann.act("same", "Edit")
        await ann.page.keyboard.press("Enter")
        await scene.network.disconnect()
        await ann.has_status("Offline")
        await ann.act("tpyo", "Edit")
        await ann.say("typo")
        await ann.act("mistake", "Delete")
        await ann.press("Delete for everyone")
        await ann.choose("Details", "Mute notifications")
        await ann.choose("Details", "Block this user")

        await ann.page.reload()
        await expect(ann.page.locator("#notices p")).to_have_text(
            [f"{scene.bob}: your {each} is not sent yet." for each in ("edit", "deletion", "mute", "block")]
        )
        await ann.has_receipt("typo", "Sending")
        await ann.has_receipt("Deleting this message…", "Sending")
        scene.network.restore()
        await ann.page.evaluate("dispatchEvent(new Event('online'))")
        await expect(ann.page.locator("#obstacle")).to_have_text(f"You have blocked {scene.bob}.")
        await expect(bob.texts).to_have_text(["typo", "same"])
        await expect(bob.message("same")).not_to_contain_text("edited")
        assert [each.user_id async for each in scene.client.contacts.all_blocked(scene.ann)] == [scene.bob]
        assert (
            await scene.client.history.conversation(scene.ann, peer=scene.bob)
        ).conversation.settings.mute_until

    play(story)


@pytest.mark.release(covered_by="test_changes_made_offline_survive_a_reload_and_are_sent")
def test_a_change_that_an_overloaded_cluster_delays_shows_as_not_sent(play: Play) -> None:
    async def story(scene: Scene) -> None:
        gateway = ScriptedGateway(conversations=1)
        ann = await gateway.open(await scene.site.browser.new_profile())
        await ann.select("user1")
        gateway.overloaded.add("UpdateConversationSettings")
        await ann.press("Details")
        await ann.dialog.get_by_label("Mute notifications").check()
        notices = ann.page.locator("#notices")
        await expect(notices).to_have_text("user1: your mute is not sent yet.")
        gateway.overloaded.clear()
        await expect(notices).to_be_empty()

    play(story)


@pytest.mark.release(covered_by="test_changes_made_offline_survive_a_reload_and_are_sent")
def test_an_offline_edit_that_is_refused_keeps_its_text(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann = await scene.with_a_chat(url=scene.site.url_behind_network)
        await scene.client.messages.send(
            scene.ann, to=scene.ann, text="note", message_id="m", keep_history=True
        )
        await ann.select(scene.ann)
        await scene.network.disconnect()
        await ann.has_status("Offline")
        await ann.act("note", "Edit")
        await ann.say("a long revision")
        await scene.client.messages.delete(scene.ann, "m", to=scene.ann)
        scene.network.restore()
        await ann.page.evaluate("dispatchEvent(new Event('online'))")
        notices = ann.page.locator("#notices")
        await expect(notices).to_contain_text("no longer available. You wrote: a long revision")
        await ann.press("Dismiss")
        await expect(notices).to_be_empty()

    play(story)


def test_a_file_that_the_browser_cannot_show_is_a_download(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann, bob = await scene.pair()
        files = [
            ("tune.mid", "audio/midi", MIDI, "a document"),
            ("scan.png", "image/png", PHOTO.read_bytes(), "a document"),
            ("film.avi", "video/x-msvideo", b"RIFF\4\0\0\0AVI ", "a photo or video"),
            ("page.html", "text/html", SCRIPT, "a document"),
            ("logo.svg", "image/svg+xml", SCRIPT, "a photo or video"),
        ]
        for name, mime_type, content, kind in files:
            await ann.attach(name, mime_type, content, kind)
            assert await downloaded(bob, bob.page.locator(".document", has_text=name).click()) == (
                name,
                content,
            )

    play(story)


def test_a_long_text_arrives_whole_or_stays_in_the_field(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann, bob = await scene.pair()
        field = ann.page.get_by_label("Message", exact=True)
        for length in (20_000, 70_000):
            await field.focus()
            await ann.page.keyboard.insert_text("word " * (length // 5 - 1) + "final")
            await ann.page.keyboard.press("Enter")
        await expect(ann.page.locator("#toast")).to_contain_text("too long")
        assert len(await field.input_value()) == 70_000
        assert len(await bob.texts.text_content()) == 20_000

    play(story)


@pytest.mark.release(covered_by="test_a_channel_is_created_followed_and_left")
def test_a_group_has_a_name_also_after_leaving_it(play: Play) -> None:
    async def story(scene: Scene) -> None:
        await scene.client.sessions.register_device(scene.bob, "phone")
        ann = await scene.site.open(scene.ann)
        await ann.press("New group")
        for title, members, refusal in [
            ("   ", "", "Enter a title."),
            ("\u200b", "", "Enter a title."),
            ("x" * 257, "", "That title is too long."),
            ("Hike", f"{scene.bob}, zoe", "No such user: zoe. They need to log in once first."),
        ]:
            await ann.dialog.get_by_label("Title").fill(title)
            await ann.dialog.get_by_label("Members").fill(members)
            await ann.press("Create group")
            await expect(ann.dialog.locator(".error")).to_have_text(refusal)
        await ann.press("Cancel")

        await ann.create_group("Hike", scene.bob)
        await ann.press("Details")
        for action in (f"Remove {scene.bob}", "Leave group"):
            await ann.press(action)
            await ann.press("Cancel")
        await ann.press("Leave group")
        await ann.press("Leave")
        await expect(ann.events).to_have_text(
            ["You created the group", f"You made {scene.bob} owner", "You left"]
        )
        tablet = await scene.site.open(scene.ann, device="tablet")
        await expect(tablet.titles).to_have_text(["Hike"])

    play(story)


def test_a_channel_is_created_followed_and_left(play: Play) -> None:
    async def story(scene: Scene) -> None:
        name = f"<i>news of {scene.ann}"
        ann, bob = await asyncio.gather(scene.site.open(scene.ann), scene.site.open(scene.bob))
        await bob.submit_channel(name, "Follow")
        await expect(bob.dialog.locator(".error")).to_have_text("There is no such group or channel.")
        await ann.submit_channel(name, "Create")
        await expect(ann.subtitle).to_have_text("1 subscriber")
        await ann.queue(["first", "second"])
        await ann.has_receipt("second", "Sent")

        await bob.press("Create")
        await expect(bob.dialog.locator(".error")).to_have_text("That name is taken.")
        await bob.press("Follow")
        await expect(bob.texts).to_have_text(["first", "second"])
        await expect(bob.subtitle).to_have_text("2 subscribers")
        await expect(bob.page.locator("#obstacle")).to_contain_text("Only admins can send")
        await bob.choose("Details", "Mute notifications")
        await bob.page.go_back()
        await bob.has_unread(name, 0)

        await ann.act("first", "Edit")
        await ann.say("corrected")
        await ann.act("second", "Delete")
        await ann.press("Delete for everyone")
        await ann.attach("photo.png", "image/png", PHOTO.read_bytes())
        await bob.has_unread(name, 1)
        await bob.select(name)
        await expect(bob.page.get_by_alt_text(f"Photo from {scene.ann}")).to_have_js_property(
            "naturalWidth", 1_100
        )
        await expect(bob.texts).to_have_text(["corrected"])
        await expect(bob.page.locator("#chat-muted").get_by_label("Muted")).to_be_visible()
        await bob.has_unread(name, 0)

        await bob.press("Details")
        await bob.press("Leave channel")
        await bob.press("Leave")
        await expect(bob.page.locator("#obstacle")).to_contain_text("no longer a member of this channel")
        await ann.say("missed")
        await ann.has_receipt("missed", "Sent")
        await bob.submit_channel(name, "Follow")
        await expect(bob.texts).to_have_text(["corrected", "missed"])
        await ann.has_receipt("corrected", "Sent")
        for device in (ann, bob):
            await expect(device.page.locator("#connection")).to_have_text("Connected")

    play(story)


@pytest.mark.release(covered_by="test_a_channel_is_created_followed_and_left")
def test_a_closed_channel_and_an_owners_departure_are_explained(play: Play) -> None:
    async def story(scene: Scene) -> None:
        name = f"news of {scene.ann}"
        ann, bob = await asyncio.gather(scene.site.open(scene.ann), scene.site.open(scene.bob))
        await ann.submit_channel(name, "Create")
        await expect(ann.subtitle).to_have_text("1 subscriber")
        await scene.client.groups.update(name, open=False)
        await bob.submit_channel(name, "Follow")
        await expect(bob.dialog.locator(".error")).to_have_text("Only an admin can add you to that channel.")
        await ann.press("Details")
        await ann.press("Leave channel")
        await expect(ann.page.locator("#confirm")).to_contain_text("this deletes the channel")

    play(story)


def test_only_the_owner_can_delete_a_channel(play: Play) -> None:
    async def story(scene: Scene) -> None:
        name = f"news of {scene.ann}"
        ann, bob = await asyncio.gather(scene.site.open(scene.ann), scene.site.open(scene.bob))
        await ann.submit_channel(name, "Create")
        await expect(ann.subtitle).to_have_text("1 subscriber")
        await bob.submit_channel(name, "Follow")
        await expect(bob.subtitle).to_have_text("2 subscribers")
        await bob.press("Details")
        await expect(bob.page.locator("#delete-channel")).to_be_hidden()
        await ann.press("Details")
        await ann.press("Delete channel")
        await ann.press("Delete for everyone")
        await expect(ann.page.locator("#obstacle")).to_contain_text("no longer a member")
        with pytest.raises(NotFound):
            await scene.client.groups.get(name)

    play(story)


def test_a_former_group_without_a_known_title_does_not_show_its_id(play: Play) -> None:
    async def story(scene: Scene) -> None:
        group_id = f"group-of-{scene.ann}"
        for user_id in (scene.ann, scene.bob):
            await scene.client.sessions.register_device(user_id, "phone")
        await scene.client.groups.create(group_id, scene.bob, member_ids=[scene.ann], title="Hike")
        await scene.client.messages.send(scene.bob, group=group_id, text="hi", keep_history=True)
        await scene.client.groups.remove(group_id, [scene.ann])
        ann = await scene.site.open(scene.ann)
        await expect(ann.titles).to_have_text(["Unknown group"])

    play(story)


@pytest.mark.needs("releases")
def test_the_sdk_of_0_9_shows_a_channel_without_an_error(play: Play, tmp_path: Path) -> None:
    bundle = "kvraft/gateway/static/chat.js"
    unpack("0.9.0", tmp_path, bundle)

    async def story(scene: Scene) -> None:
        client, name = scene.client, f"news of {scene.ann}"
        for user_id in (scene.ann, scene.bob):
            await client.sessions.register_device(user_id, "phone")
        await client.groups.create(name, scene.ann, broadcast=True)
        await client.messages.send(scene.ann, group=name, text="first", keep_history=True)
        await client.groups.add(name, [scene.bob])

        page = await (await scene.site.browser.new_profile(bypass_csp=True)).new_page()
        await page.route("**/released.js", lambda route: route.fulfill(path=tmp_path / bundle))
        await page.goto(f"http://localhost:{scene.site.gateway_ports[0]}/livez")
        await page.evaluate(SHOW_CHANNEL, [scene.site.cluster.user_token(scene.bob), name])
        await expect(page.locator("body")).to_have_text("first")
        await client.messages.send(scene.ann, group=name, text="second", keep_history=True)
        await expect(page.locator("body")).to_have_text("first,second")
        await page.evaluate("channel.mute().then(() => channel.leave())")
        assert await page.evaluate("[...errors]") == []

    play(story)


@pytest.mark.release(covered_by="test_a_file_that_the_browser_cannot_show_is_a_download")
def test_a_photo_opens_and_can_be_saved(play: Play) -> None:
    async def story(scene: Scene) -> None:
        ann, bob = await scene.pair()
        await ann.attach("photo.png", "image/png", PHOTO.read_bytes())
        photo, expected = (
            bob.page.get_by_alt_text(f"Photo from {scene.ann}"),
            ("photo.png", PHOTO.read_bytes()),
        )
        await expect(photo).to_have_js_property("naturalWidth", 1_100)
        await photo.click()
        await expect(bob.dialog.locator("img")).to_have_js_property("naturalWidth", 1_100)
        assert await downloaded(bob, bob.press("Download", bob.dialog)) == expected
        await bob.press("Message actions")
        assert await downloaded(bob, bob.press("Download", bob.dialog)) == expected

    play(story)
