"""python -m tests.docs.messenger_picture    takes the screenshots for README.md

It needs an emoji font, such as Debian's fonts-noto-color-emoji.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.docs.blocks import ROOT
from tests.docs.messenger import PHONE, Device, WebApp, expect, secured_cluster
from tests.docs.network import Network

PICTURE = ROOT / "docs" / "clients" / "messenger.png"
PHONE_PICTURE = PICTURE.with_name("messenger-phone.png")
HEIGHT = 760
GROUP = "Weekend hike"
LANDSCAPE = """<svg xmlns="http://www.w3.org/2000/svg" width="280" height="130">
  <path fill="#bfe0f7" d="M0 0h280v130H0z"/><circle fill="#ffe08a" cx="232" cy="30" r="15"/>
  <path fill="#7f96b8" d="M0 100l62-62 40 36 42-54 66 70 28-24 42 38v26H0z"/>
  <path fill="#fff" d="M144 20l-19 24 13-4 8 9 8-9 14 5zM62 38L47 53l10-2 6 6 5-6 11 2z"/>
  <path fill="#5c9c6b" d="M0 104q70-22 140 0t140-4v30H0z"/></svg>"""


async def draw_photo(site: WebApp) -> bytes:
    page = await site.browser.new_page()
    await page.set_content(LANDSCAPE)
    return await page.locator("svg").screenshot()


async def converse(site: WebApp) -> Device:
    """Returns Ann's page, with the group open."""
    ann = await site.open("Ann", device="laptop", url=site.url_behind_network)
    bob, cid, dora = [await site.open(user, device="laptop") for user in ("Bob", "Cid", "Dora")]
    await ann.start_chat("Cid")
    await ann.say("Shall we go hiking on Saturday?")
    await cid.select("Ann")
    await ann.has_receipt("Shall we go hiking on Saturday?", "Read")
    await ann.start_chat("Bob")
    for device, texts in (
        (dora, ["Thanks for the book!"]),
        (cid, ["Yes! This is the route: https://example.com/trails/42", "Are you driving?"]),
    ):
        await device.start_chat("Ann")
        await device.queue(texts)
        await device.has_sent_all()
    await dora.page.goto("about:blank")
    await ann.select("Dora")
    await ann.choose("Details", "Mute notifications")
    await ann.start_chat("Bob")
    await ann.say("See you on Saturday")
    await ann.create_group(GROUP, "Bob, Cid")
    await asyncio.gather(bob.select(GROUP), cid.select(GROUP))
    await bob.attach("view.png", "image/png", await draw_photo(site))
    await expect(ann.page.get_by_alt_text("Photo from Bob")).to_have_js_property("complete", value=True)
    await ann.say("What a view! Where do we meet?")
    await ann.has_receipt("What a view! Where do we meet?", "Read by Bob and Cid")
    await ann.select("Bob")
    await cid.act("What a view! Where do we meet?", "Reply")
    await cid.share("Share your location")
    await cid.record("Record a voice note")
    await ann.has_unread(GROUP, 2)
    await ann.select(GROUP)
    await ann.has_unread(GROUP, 0)
    await expect(ann.page.get_by_alt_text("Photo from Bob")).to_have_js_property("naturalWidth", 280)
    await expect(ann.page.get_by_label("Voice note from Cid")).to_have_js_property("readyState", 4)
    for device, content, emoji in ((ann, "img", "❤️"), (cid, "img", "❤️"), (bob, ".location", "👍")):
        await device.press("Message actions", device.page.locator(f".message:has({content})"))
        await device.press(emoji, device.dialog)
    await expect(ann.page.locator(".reaction")).to_have_text(["❤️ 2", "👍 1"])
    await ann.page.get_by_label("Message", exact=True).focus()
    await bob.page.get_by_label("Message", exact=True).fill("Great")
    await expect(ann.subtitle).to_have_text("Bob is typing…")
    return ann


async def go_offline(ann: Device, network: Network) -> None:
    """Ann answers Cid's messages without a connection."""
    await ann.select("Cid")
    await ann.has_unread("Cid", 0)
    await ann.page.set_viewport_size(PHONE | {"height": HEIGHT})
    await network.disconnect()
    await ann.has_status("Offline")
    await ann.act("Yes! This is the route: https://example.com/trails/42", "👍")
    await ann.act("Are you driving?", "Reply")
    await ann.say("Yes, I can pick you up")
    await ann.has_receipt("Yes, I can pick you up", "Sending")


async def main() -> None:
    with TemporaryDirectory() as name:
        async with secured_cluster(Path(name, "cluster")) as cluster, AsyncExitStack() as stack:
            site = WebApp(cluster, Path(name), stack)
            network = await site.start_with_a_network()
            await site.start_browser(viewport={"width": 960, "height": HEIGHT}, locale="en-GB", is_full=True)
            ann = await converse(site)
            await ann.page.mouse.move(0, 0)
            await ann.page.screenshot(path=PICTURE)
            await go_offline(ann, network)
            await ann.page.mouse.move(0, 0)
            await ann.page.screenshot(path=PHONE_PICTURE)


if __name__ == "__main__":
    asyncio.run(main())
