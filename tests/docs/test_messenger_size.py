"""`examples/browser` with a large account. The tests count DOM work instead of timing it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import pytest

from tests.docs.messenger import NEEDS_CHROMIUM, Browser, Device, expect
from tests.docs.scripted_gateway import ScriptedGateway

pytestmark = NEEDS_CHROMIUM

COUNT_MUTATIONS = """() => {
    window.mutations = 0;
    const options = { subtree: true, childList: true, attributes: true, characterData: true };
    new MutationObserver((records) => (window.mutations += records.length)).observe(document.body, options);
}"""
FRAMES = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
VISIBLE_TEXTS = """() => [...document.querySelectorAll(".message")]
    .filter((row) => row.offsetTop >= scroller.scrollTop)
    .slice(0, 3)
    .map((row) => [row.querySelector(".text").textContent, row.offsetTop - scroller.scrollTop])"""


def browse(story: Callable[[Browser], Awaitable[None]]) -> None:
    async def main() -> None:
        async with AsyncExitStack() as stack:
            browser = await Browser.launch(stack)
            await story(browser)
            assert browser.faults == []

    asyncio.run(main())


async def account(browser: Browser, conversations: int, messages: int) -> tuple[ScriptedGateway, Device]:
    """Returns a page that shows the end of the conversation with Bob."""
    gateway = ScriptedGateway(conversations)
    ann = await gateway.open(await browser.new_profile())
    await ann.has_status("Connected")
    await ann.start_chat("bob")
    await receive(gateway, ann)  # she is now watching, so the others get no divider
    await receive(gateway, ann, messages - 1)
    return gateway, ann


async def receive(gateway: ScriptedGateway, ann: Device, count: int = 1) -> None:
    await expect(ann.texts.last).to_have_text(await gateway.deliver("bob", count))
    await ann.has_unread("bob", 0)


async def work(gateway: ScriptedGateway, ann: Device) -> dict[str, int]:
    """Counts what messages to the open conversation and to the oldest ones cost."""
    await ann.page.evaluate(COUNT_MUTATIONS)
    for number in range(1, 6):
        await receive(gateway, ann)
        await gateway.deliver(f"user{number}")
        await ann.has_unread(f"user{number}", 2)
    return {
        "mutations": await ann.page.evaluate("mutations"),
        "elements": await ann.page.locator("*").count(),
        "watched users": len(gateway.watched),
    }


@pytest.mark.release(covered_by="test_a_first_login_shows_the_first_page_of_conversations")
def test_a_message_costs_a_large_account_at_most_twice_as_much() -> None:
    async def story(browser: Browser) -> None:
        small = await work(*await account(browser, conversations=100, messages=100))
        gateway, ann = await account(browser, conversations=3_000, messages=3_000)
        for name, count in (await work(gateway, ann)).items():
            assert 0 < count <= 2 * small[name], name
        await expect(ann.page).to_have_title("(3005) ann · kvraft messenger")

        await ann.page.locator("#conversations").evaluate("(list) => list.scrollTo(0, list.scrollHeight)")
        await expect(ann.row("user6")).to_be_in_viewport()
        assert await ann.page.locator("*").count() <= 2 * small["elements"]

    browse(story)


@pytest.mark.release(covered_by="test_a_first_login_shows_the_first_page_of_conversations")
def test_scrolling_reaches_every_message_and_keeps_the_position() -> None:
    async def story(browser: Browser) -> None:
        gateway, ann = await account(browser, conversations=0, messages=400)
        log, seen = ann.page.get_by_role("log"), set[str]()

        async def scroll_until(text: str, position: int) -> None:
            for _ in range(20):
                seen.update(texts := await ann.texts.all_text_contents())
                if text in texts:
                    return
                await log.evaluate(f"(log) => log.scrollTo(0, {position})")
                await ann.page.evaluate(FRAMES)
            raise AssertionError(f"{text} was not reached")

        await scroll_until("1", 0)
        assert seen == {str(number) for number in range(1, 401)}
        reading = await ann.page.evaluate(VISIBLE_TEXTS)
        await gateway.deliver("bob", 200)
        await ann.has_unread("bob", 200)
        assert await ann.page.evaluate(VISIBLE_TEXTS) == reading
        await scroll_until("401", 1_000_000)
        await expect(ann.page.locator(".divider + .message .text")).to_have_text("401")
        await ann.press("Newest messages")
        await expect(ann.message("600")).to_be_in_viewport()
        await ann.has_unread("bob", 0)

        await ann.page.go_back()
        await expect(ann.page.locator("#welcome")).to_be_visible()
        await gateway.deliver("bob", 400)
        await ann.select("bob")
        await expect(ann.page.locator(".divider + .message .text")).to_have_text("601")
        await expect(ann.page.locator(".divider")).to_be_in_viewport()
        await log.press("End")
        await expect(ann.message("1000")).to_be_in_viewport()

        await expect(ann.message("1")).to_have_count(0)
        await ann.quote(await gateway.deliver("bob", reply_to=1)).click()
        await expect(ann.message("1")).to_be_in_viewport()

    browse(story)


def test_a_first_login_shows_the_first_page_of_conversations() -> None:
    async def story(browser: Browser) -> None:
        gateway = ScriptedGateway(10_000)
        gateway.later_pages.clear()
        ann = await gateway.open(await browser.new_profile())
        await expect(ann.titles.first).to_have_text("user10000")
        await ann.has_status("Updating…")

    browse(story)
