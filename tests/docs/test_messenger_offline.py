"""`examples/browser` on a bad network, on a phone, in several tabs, and with untrusted text."""

from __future__ import annotations

import asyncio
import base64
import random
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.support.fronts import bearer
from tests.cluster.support.harness import Cluster, eventually
from tests.docs.messenger import CONTRASTS, NEEDS_CHROMIUM, PHONE, PHOTO, Device, WebApp, expect
from tests.docs.network import Network

pytestmark = NEEDS_CHROMIUM

EMOJI = ["👍", "❤️", "😂", "😮", "😢", "🙏"]
MARKUP = "<img src=x onerror=alert(1)>"
OFFLINE = "Offline. Messages are sent when you reconnect."
SUSPENDED = "Suspended. Messages are sent when the suspension ends."
SMALL_TARGETS = """() => [...document.querySelectorAll("button, textarea, select, .choice")]
    .filter((each) => each.checkVisibility({ opacityProperty: true }))
    .filter((each) => Math.min(each.offsetWidth, each.offsetHeight) < 44)
    .map((each) => each.ariaLabel ?? each.textContent)"""
OVERFLOWS = """() => [...document.querySelectorAll("html, #scroller, #conversations, dialog[open]")]
    .filter((each) => each.scrollWidth > each.clientWidth)
    .map((each) => each.id)"""
STORED = """async () => {
    const resultOf = (request) => new Promise((done) => (request.onsuccess = () => done(request.result)));
    const values = [];
    for (const { name } of await indexedDB.databases()) {
        const database = await resultOf(indexedDB.open(name));
        for (const store of database.objectStoreNames)
            values.push(...(await resultOf(database.transaction(store).objectStore(store).getAll())));
        database.close();
    }
    return values.join();
}"""


async def has_stored(device: Device, text: str) -> None:
    """A page shows a message or a reaction before it has stored it, and would lose it if it closed then."""

    async def has_it() -> bool:
        stored = await device.page.evaluate(STORED)
        return text in stored or base64.b64encode(text.encode()).decode() in stored

    await eventually(has_it, f"the page has stored {text}")


@dataclass
class Scene:
    """Ann and Bob have each other's conversation open. Only Ann is behind `network`."""

    site: WebApp
    network: Network
    ann: Device
    bob: Device

    async def api(self, method: str, path: str, body: Any = None) -> Any:
        url = f"http://127.0.0.1:{self.site.gateway_ports[0]}{path}"
        headers = bearer(self.site.cluster.admin_token)
        response = await self.bob.page.request.fetch(url, method=method, headers=headers, data=body)
        assert response.ok, await response.text()
        return await response.json()

    async def has_only(self, texts: list[str], *devices: Device) -> None:
        """Checks the pages, and that the cluster has stored each message once."""
        for device in (*devices, self.bob):
            await expect(device.texts).to_have_text(texts)
            await device.has_sent_all()
        assert len((await self.api("GET", "/v1/users/bob/history?peerId=ann"))["entries"]) == len(texts)


def play(directory: Path, *stories: Callable[[Scene], Awaitable[None]]) -> None:
    async def main() -> None:
        flags = [f"--media-store={directory / 'media'}"]
        async with (
            Cluster(directory / "cluster", nodes=1, auth=True, flags=flags) as cluster,
            AsyncExitStack() as stack,
        ):
            site = WebApp(cluster, directory, stack)
            network = await site.start_with_a_network()
            await site.start_browser()
            ann, bob = await asyncio.gather(site.open("ann", url=site.url_behind_network), site.open("bob"))
            await ann.start_chat("bob")
            await bob.start_chat("ann")
            for story in stories:
                await story(Scene(site, network, ann, bob))
            assert site.browser.faults == []

    asyncio.run(main())


def test_a_message_typed_offline_survives_a_reload_and_arrives_once(tmp_path: Path) -> None:
    async def story(scene: Scene) -> None:
        ann, bob = scene.ann, scene.bob
        await ann.say("before")
        await ann.has_receipt("before", "Read")
        await scene.network.disconnect()
        await ann.has_status("Offline")
        await bob.say("meanwhile")
        await bob.has_sent_all()
        await ann.say("typed offline")
        await ann.has_receipt("typed offline", "Sending")
        await has_stored(ann, "typed offline")

        await ann.page.reload()
        await ann.has_status("Offline")
        await expect(ann.texts).to_have_text(["before", "typed offline"])
        await ann.say("after the reload")
        await ann.has_receipt("after the reload", "Sending")
        scene.network.restore()
        await ann.has_status("Connected")
        texts = ["before", "meanwhile", "typed offline", "after the reload"]
        await scene.has_only(texts, ann)

        await ann.page.reload()
        await ann.say("last")
        await scene.has_only([*texts, "last"], ann)

    play(tmp_path, story)


@pytest.mark.release(covered_by="test_a_message_typed_offline_survives_a_reload_and_arrives_once")
def test_a_phone_shows_a_silent_network_loss(tmp_path: Path) -> None:
    async def story(scene: Scene) -> None:
        ann = scene.ann
        await ann.page.set_viewport_size(PHONE)
        await expect(ann.subtitle).to_have_text("online")
        scene.network.drop_packets()
        await ann.say("into the void")
        await expect(ann.page.get_by_role("status")).to_have_text(OFFLINE)
        await expect(ann.page.get_by_text(OFFLINE)).to_be_in_viewport(ratio=1)
        await expect(ann.subtitle).to_be_empty()
        await ann.has_receipt("into the void", "Sending")
        assert await ann.page.evaluate(CONTRASTS) == []

        scene.network.restore()  # the first attempt now arrives too
        await expect(ann.page.get_by_role("status")).to_have_text("Connected")
        await ann.say("back")
        await scene.has_only(["into the void", "back"], ann)

    play(tmp_path, story)


@pytest.mark.release(covered_by="test_a_message_typed_offline_survives_a_reload_and_arrives_once")
def test_tabs_share_a_device_and_outlive_the_connected_one(tmp_path: Path) -> None:
    async def story(scene: Scene) -> None:
        first, bob = scene.ann, scene.bob
        second = Device(await first.page.context.new_page())
        await second.page.goto(first.page.url)
        await second.has_status("Connected")
        await expect(second.subtitle).to_have_text("online")
        texts = ["first tab", "second tab", "to both"]
        for device, text in zip((first, second, bob), texts, strict=True):
            await device.say(text)
            await device.has_receipt(text, "Read")
        await second.attach("photo.png", "image/png", PHOTO.read_bytes())
        for device in (first, second, bob):
            await expect(device.texts).to_have_text(texts)
            await expect(device.page.get_by_alt_text("Photo from ann")).to_have_js_property(
                "naturalWidth", 1_100
            )

        await scene.network.disconnect()
        await second.has_status("Offline")
        await first.say("left behind")
        await second.has_receipt("left behind", "Sending")
        await has_stored(first, "left behind")
        await first.page.close()
        scene.network.restore()
        await second.has_status("Connected")
        await second.has_receipt("left behind", "Read")

        third = Device(await second.page.context.new_page())
        await third.page.goto(second.page.url)
        await third.has_status("Connected")
        await second.page.close()  # this time with an open connection
        await third.say("still here")
        await third.has_receipt("still here", "Read")
        await bob.say("good")
        for device in (third, bob):
            await expect(device.texts).to_have_text([*texts, "left behind", "still here", "good"])

    play(tmp_path, story)


async def markup_stays_text(scene: Scene) -> None:
    bob, title = scene.bob, "<b>Hike</b> &amp;"
    eve = await scene.site.open(MARKUP)
    await eve.create_group(title, "bob")
    await eve.say(f"<script>alert(1)</script>{MARKUP}")
    await expect(bob.row(title).locator(".preview")).to_have_text(
        f"{MARKUP}: <script>alert(1)</script>{MARKUP}"
    )
    await bob.select(title)
    await expect(bob.events).to_have_text([f"{MARKUP} created the group"])
    await expect(bob.page.locator(".sender")).to_have_text([MARKUP])
    await expect(bob.texts).to_have_text([f"<script>alert(1)</script>{MARKUP}"])
    await expect(bob.subtitle).to_have_text(f"{MARKUP}, bob")
    await bob.press("Details")
    await expect(bob.page.locator("#members bdi")).to_have_text([MARKUP, "bob"])
    await bob.press("Done")
    await expect(eve.page.locator("#me-name")).to_have_text(MARKUP)
    for device in (eve, bob):
        await expect(device.page.locator("body :is(script, b, img[src=x])")).to_have_count(0)
    await bob.start_chat("ann")


async def only_web_addresses_are_links(scene: Scene) -> None:
    links = {
        "see https://example.com/a?b=1&c=2#d.": ["https://example.com/a?b=1&c=2#d"],
        "(http://example.com/x), HTTPS://example.com/A_(b)!": [
            "http://example.com/x",
            "HTTPS://example.com/A_(b)",
        ],
        '<a href="https://example.com/"onclick="alert(1)">': ["https://example.com/"],
        "https://example.com/\u202egpj.exe": ["https://example.com/"],
        "javascript:alert(1) data:text/html,x ftp://example.com //example.com https://... http://[": [],
    }
    await scene.ann.queue(list(links))
    await expect(scene.bob.texts).to_have_text(list(links))
    read = "(text) => [...text.children].map((link) => [link.text, link.getAttribute('href'), link.rel])"
    for text, expected in zip(await scene.bob.texts.all(), links.values(), strict=True):
        assert await text.evaluate(read) == [[url, url, "noreferrer"] for url in expected]


def test_user_text_is_not_rendered_as_html(tmp_path: Path) -> None:
    play(tmp_path, markup_stays_text, only_web_addresses_are_links)


async def the_divider_precedes_the_first_unread_message(scene: Scene) -> None:
    ann, bob = scene.ann, scene.bob
    divider = ann.page.locator(".divider")
    await bob.say("seen")
    await bob.has_receipt("seen", "Read")
    await expect(divider).to_have_count(0)
    await ann.page.go_back()
    await expect(ann.page.locator("#welcome")).to_be_visible()
    await bob.queue([f"unread {number}" for number in range(55)])  # more than a page
    await ann.has_unread("bob", 55)
    await ann.page.reload()
    await ann.select("bob")
    await expect(ann.page.locator(".divider + .message .text")).to_have_text("unread 0")
    await expect(divider).to_be_in_viewport()
    await ann.has_unread("bob", 55)
    await ann.page.get_by_role("log").press("End")
    await ann.has_unread("bob", 0)
    await expect(divider).to_have_count(1)
    await ann.say("caught up")
    await expect(divider).to_have_count(0)


async def the_divider_stays_in_view_while_photos_load(scene: Scene) -> None:
    ann, released = scene.ann, asyncio.Event()

    async def delay(route: Any) -> None:
        await released.wait()
        await route.continue_()

    await ann.page.route("**/*ticket=*", delay)
    await ann.page.evaluate("location.hash = ''")
    await expect(ann.page.locator("#welcome")).to_be_visible()
    for _ in range(3):
        await scene.bob.attach("photo.png", "image/png", PHOTO.read_bytes())
    await ann.has_unread("bob", 3)
    await ann.select("bob")
    await expect(ann.page.locator(".divider")).to_be_in_viewport()
    released.set()
    for photo in await ann.page.get_by_alt_text("Photo from bob").all():
        await expect(photo).to_have_js_property("naturalWidth", 1_100)
    await ann.page.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    await expect(ann.page.locator(".divider")).to_be_in_viewport(timeout=1_000)


async def a_new_device_pages_back(scene: Scene) -> None:
    phone = await scene.site.open("ann", device="phone")
    await phone.select("bob")
    await expect(phone.message("unread 53")).to_have_count(1)
    await expect(phone.message("seen")).to_have_count(0)
    await phone.press("Load earlier messages")
    await expect(phone.texts).to_have_text(await scene.bob.texts.all_text_contents())
    await expect(phone.page.locator("#earlier")).to_be_hidden()
    await phone.page.close()


async def a_mute_is_stored_and_leaves_the_title_quiet(scene: Scene) -> None:
    ann, path = scene.ann, "/v1/users/ann/conversation?peerId=bob"
    await ann.choose("Details", "Mute notifications")
    assert "muteUntil" in (await scene.api("GET", path))["conversation"]["settings"]
    await ann.page.goto(ann.page.url.partition("#")[0])
    await scene.bob.say("psst")
    await ann.has_unread("bob", 1)
    await expect(ann.row("bob").get_by_role("img", name="Muted")).to_be_visible()
    await expect(ann.page).to_have_title("ann · kvraft messenger")
    await ann.select("bob")
    await ann.choose("Details", "Mute notifications", checked=False)
    await expect(ann.page.get_by_role("img", name="Muted")).to_have_count(0)
    assert "muteUntil" not in (await scene.api("GET", path))["conversation"].get("settings", {})


async def a_quote_pages_back_to_its_original(scene: Scene) -> None:
    await scene.bob.act("seen", "Reply")
    await scene.bob.say("as I said")
    tablet = await scene.site.open("ann", device="tablet")
    await tablet.select("bob")
    await expect(tablet.quote("as I said")).to_have_text("bobseen")
    await expect(tablet.message("seen")).to_have_count(0)
    await tablet.quote("as I said").click()
    await expect(tablet.message("seen")).to_be_in_viewport()
    await tablet.page.close()


async def messages_disappear_for_both(scene: Scene) -> None:
    ann, bob = scene.ann, scene.bob
    await ann.press("Details")
    await ann.dialog.get_by_label("Disappearing messages").select_option(label="1 day")
    await ann.close_dialog()
    await expect(bob.page.locator("#disappearing")).to_have_text("New messages disappear after 1 day")
    await ann.say("until tomorrow")
    await expect(bob.message("until tomorrow").get_by_role("img", name="Disappears")).to_be_visible()

    settings = {"peerId": "ann", "settings": {"disappearAfter": "3s"}}
    await scene.api("PATCH", "/v1/users/bob/conversationSettings", settings)
    await expect(ann.page.locator("#disappearing")).to_have_text("New messages disappear after 3 seconds")
    await ann.say("secret")
    await expect(bob.texts.last).to_have_text("secret")
    for device, title in ((ann, "bob"), (bob, "ann")):
        await expect(device.texts.last).to_have_text("until tomorrow")
        await expect(device.row(title)).to_contain_text("until tomorrow")


@pytest.mark.nightly(
    covered_by="docs/test_messenger_size.py::test_scrolling_reaches_every_message_and_keeps_the_position"
)
def test_unread_divider_paging_mute_and_disappearing_messages_work(tmp_path: Path) -> None:
    play(
        tmp_path,
        the_divider_precedes_the_first_unread_message,
        a_new_device_pages_back,
        a_mute_is_stored_and_leaves_the_title_quiet,
        a_quote_pages_back_to_its_original,
        the_divider_stays_in_view_while_photos_load,
        messages_disappear_for_both,  # last: every later message would disappear after 3 s
    )


async def an_upload_shows_progress_and_can_be_canceled(scene: Scene) -> None:
    ann = scene.ann
    scene.network.stall_uploads()
    await ann.attach("large.png", "image/png", PHOTO.read_bytes() + random.Random(1).randbytes(12_000_000))
    await ann.say("after the photo")

    async def is_partly_uploaded() -> bool:
        return 0 < await ann.page.get_by_role("progressbar", name="Upload").evaluate("(bar) => bar.value") < 1

    await eventually(is_partly_uploaded, "the progress bar has moved")
    await ann.page.get_by_role("button", name="Cancel upload").press("Enter")
    await expect(ann.page.get_by_label("Message", exact=True)).to_be_focused()
    await ann.has_receipt("after the photo", "Read")
    scene.network.restore()
    await expect(ann.page.locator(".message")).to_have_count(1)
    await scene.has_only(["after the photo"], ann)


async def a_failed_message_survives_a_reload_and_can_be_retried(scene: Scene) -> None:
    ann = scene.ann
    await ann.start_chat("cid")
    await ann.queue(["hello", "never mind"])
    await ann.has_receipt("never mind", "Not sent")
    await ann.page.reload()
    await expect(ann.message("hello")).to_contain_text("No such user")
    await ann.press("Discard", ann.message("never mind"))
    cid = await scene.site.open("cid")
    await ann.press("Retry")
    await cid.select("ann")
    await ann.has_receipt("hello", "Read")
    for device in (ann, cid):
        await expect(device.texts).to_have_text(["hello"])


@pytest.mark.release(covered_by="test_a_message_typed_offline_survives_a_reload_and_arrives_once")
def test_sends_can_be_canceled_and_retried(tmp_path: Path) -> None:
    play(
        tmp_path,
        an_upload_shows_progress_and_can_be_canceled,
        a_failed_message_survives_a_reload_and_can_be_retried,
    )


async def a_suspension_is_named_and_an_edit_waits_for_its_end(scene: Scene) -> None:
    ann = scene.ann
    await ann.say("draft")
    await ann.has_receipt("draft", "Read")
    end_time = datetime.now(UTC) + timedelta(hours=1)
    await scene.api("POST", "/v1/users/ann:suspend", {"endTime": end_time.isoformat()})
    await ann.has_status("Suspended")
    await expect(ann.page.get_by_role("status")).to_have_text(SUSPENDED)
    await ann.act("draft", "Edit")
    await ann.say("final")
    await ann.has_receipt("final", "Sending")

    await scene.api("POST", "/v1/users/ann:suspend", {})
    await ann.has_status("Connected")
    await scene.has_only(["final"], ann)


async def a_touch_screen_opens_a_conversation_without_its_keyboard(scene: Scene) -> None:
    page = await (await scene.site.browser.new_profile(has_touch=True, viewport=PHONE)).new_page()
    phone = await Device(page).log_in(scene.site.url, "bob", "phone")
    await phone.select("ann")
    await expect(page.get_by_role("log")).to_be_focused()
    await phone.press("Back")

    await scene.api("DELETE", "/v1/users/bob/devices/phone")
    await phone.is_logged_out()


@pytest.mark.release(covered_by="test_a_message_typed_offline_survives_a_reload_and_arrives_once")
def test_messenger_handles_a_suspension_and_a_touch_screen(tmp_path: Path) -> None:
    play(
        tmp_path,
        a_suspension_is_named_and_an_edit_waits_for_its_end,
        a_touch_screen_opens_a_conversation_without_its_keyboard,
    )


async def fits_a_finger(phone: Device) -> None:
    assert await phone.page.evaluate(SMALL_TARGETS) == []
    assert await phone.page.evaluate(OVERFLOWS) == []
    assert await phone.page.evaluate(CONTRASTS) == []


async def a_tap_or_the_keyboard_opens_a_messages_actions(phone: Device) -> None:
    field = phone.page.get_by_label("Message", exact=True)
    assert (await field.bounding_box())["width"] > PHONE["width"] * 2 / 3
    await phone.say("tpyo")
    await phone.has_receipt("tpyo", "Read")
    actions = phone.page.get_by_role("button", name="Message actions")
    await expect(actions).to_have_css("opacity", "0")
    await phone.texts.tap()
    await expect(phone.dialog.get_by_role("button")).to_have_text(
        [*EMOJI, "Reply", "Edit", "Copy", "Delete", "Cancel"]
    )
    await fits_a_finger(phone)
    await phone.dialog.get_by_role("button", name="Edit").tap()
    await expect(field).to_have_value("tpyo")
    await phone.say("typo")
    await expect(phone.texts).to_have_text(["typo"])

    await phone.page.get_by_role("log").press("Tab")
    await expect(actions).to_have_css("opacity", "1")
    for key in ("Enter", "Tab", "Tab", "Tab", "Enter"):
        await phone.page.keyboard.press(key)
    await phone.press("Delete for everyone")
    await expect(phone.message("This message was deleted")).to_have_count(1)


async def a_document_has_its_name_and_size(phone: Device, bob: Device) -> None:
    name, content = f"Größenübersicht_{'x' * 40}.pdf", random.Random(1).randbytes(123_400)
    await phone.attach(name, "application/pdf", content, "a document")
    await expect(bob.page.locator(".document")).to_contain_text("123.4 kB")
    async with bob.page.expect_download() as started:
        await bob.page.locator(".document").click()
    download = await started.value
    assert (await download.path()).read_bytes() == content
    assert download.suggested_filename == name
    for device in (phone, bob):
        await expect(device.page.locator(".document strong")).to_have_text(name)
    await fits_a_finger(phone)
    for event in ("pointerdown", "contextmenu"):  # a long press
        await phone.page.locator(".document").dispatch_event(event, {"pointerType": "touch"})
    await expect(phone.dialog.get_by_role("button")).to_have_text(
        [*EMOJI, "Reply", "Download", "Delete", "Cancel"]
    )
    await phone.page.touchscreen.tap(10, 10)
    await expect(phone.dialog).to_have_count(0)


async def replies_and_reactions_work_offline_and_by_keyboard(scene: Scene, phone: Device) -> None:
    bob, keyboard, question = scene.bob, phone.page.keyboard, f"{MARKUP} {'W' * 60}?"
    await bob.say(question)
    await expect(phone.texts.last).to_have_text(question)
    revision = (await scene.api("GET", "/v1/users/bob/history?peerId=ann"))["entries"][0]["revision"]
    reaction = {"peerId": "ann", "revision": revision, "value": base64.b64encode(MARKUP.encode()).decode()}
    await scene.api("POST", "/v1/users/bob/history:react", reaction)
    await phone.has_reactions(question, [f"{MARKUP} 1"])

    await scene.network.disconnect()
    await phone.has_status("Offline")
    actions = phone.message(question).get_by_role("button", name="Message actions")
    await actions.press("Enter")
    for key in ("Shift+Tab", "Enter"):
        await keyboard.press(key)
    await phone.has_reactions(question, [f"{MARKUP} 1", "🙏 1"], own="🙏 1")
    await has_stored(phone, "🙏")
    await actions.press("Enter")
    await keyboard.press("Enter")
    await expect(phone.page.get_by_label("Message", exact=True)).to_be_focused()
    await phone.page.reload()
    await expect(phone.page.get_by_role("group", name="Replying to")).to_contain_text(question)
    await fits_a_finger(phone)
    await phone.say("yes")
    await expect(phone.page.get_by_role("group", name="Replying to")).to_be_hidden()
    await phone.act("yes", "Reply")  # it has no revision yet
    await phone.say("really")
    await phone.quote("yes").press("Enter")
    await expect(phone.message(question)).to_be_focused()
    await phone.act(question, "Who reacted")
    await expect(phone.dialog.get_by_role("alert")).to_contain_text("You are offline")

    scene.network.restore()
    await phone.page.evaluate("dispatchEvent(new Event('online'))")
    await expect(bob.quote("yes")).to_have_text(f"You{question}")
    await expect(bob.quote("really")).to_have_text("annyes")
    await bob.has_reactions(question, [f"{MARKUP} 1", "🙏 1"], own=f"{MARKUP} 1")
    await phone.press("Try again")
    await expect(phone.dialog.locator("bdi")).to_have_text(["You", "🙏", "bob", MARKUP])
    await fits_a_finger(phone)
    await keyboard.press("Escape")
    await phone.page.get_by_role("button", name="🙏 1").press("Enter")
    await expect(actions).to_be_focused()
    await bob.has_reactions(question, [f"{MARKUP} 1"], own=f"{MARKUP} 1")

    for user, peer, value in (("ann", "bob", "👍"), ("bob", "ann", "👍\ufe0f")):
        reaction = {"peerId": peer, "revision": revision, "value": base64.b64encode(value.encode()).decode()}
        await scene.api("POST", f"/v1/users/{user}/history:react", reaction)
    await phone.has_reactions(question, ["👍\ufe0f 2"], own="👍\ufe0f 2")
    await phone.message(question).get_by_role("button", pressed=True).press("Enter")
    await phone.has_reactions(question, ["👍\ufe0f 1"])

    await phone.act(question, "Reply")
    await bob.act(question, "Delete")
    await bob.press("Delete for everyone")
    await expect(phone.quote("yes")).to_have_text("Original message unavailable")
    assert "WWW" not in await phone.page.content()
    await phone.say("too late")
    await expect(bob.quote("too late")).to_have_text("Original message unavailable")


async def long_names_and_failures_fit(phone: Device) -> None:
    await phone.press("Back")
    await phone.start_chat("W" * 64)
    await phone.say("anyone?")
    await phone.has_receipt("anyone?", "Not sent")
    await fits_a_finger(phone)
    await phone.press("Details")
    await fits_a_finger(phone)
    await phone.press("Done")
    await phone.press("Back")
    await expect(phone.titles).to_have_text(["W" * 64, "bob"])
    await fits_a_finger(phone)


async def a_draft_lasts_until_it_is_sent_or_the_user_logs_out(phone: Device) -> None:
    field = phone.page.get_by_label("Message", exact=True)
    await phone.select("bob")
    await field.fill("first line\nsecond")
    await phone.page.reload()
    await expect(field).to_have_value("first line\nsecond")
    await phone.press("Send")
    await phone.page.reload()
    await expect(field).to_be_visible()
    await expect(field).to_have_value("")
    await field.fill("private")
    await phone.press("Back")
    await phone.select("W" * 64)
    await expect(field).to_have_value("")
    await phone.press("Back")
    await phone.press("Settings")
    await phone.press("Log out")
    await expect(phone.page.get_by_role("button", name="Log in", exact=True)).to_be_visible()
    assert "private" not in await phone.page.evaluate("JSON.stringify(localStorage)")


@pytest.mark.release(covered_by="test_a_message_typed_offline_survives_a_reload_and_arrives_once")
def test_a_phone_has_space_for_text_and_keeps_drafts_and_documents(tmp_path: Path) -> None:
    async def story(scene: Scene) -> None:
        profile = await scene.site.browser.new_profile(has_touch=True, is_mobile=True, viewport=PHONE)
        phone = Device(await profile.new_page())
        await phone.log_in(scene.site.url_behind_network, "ann", "phone", "#peerId=bob")
        await phone.has_status("Connected")
        await a_tap_or_the_keyboard_opens_a_messages_actions(phone)
        await a_document_has_its_name_and_size(phone, scene.bob)
        await replies_and_reactions_work_offline_and_by_keyboard(scene, phone)
        await long_names_and_failures_fit(phone)
        await a_draft_lasts_until_it_is_sent_or_the_user_logs_out(phone)

    play(tmp_path, story)
