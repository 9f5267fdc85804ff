"""Three users, one with two devices, use every feature of `examples/browser` on a secured cluster."""

from __future__ import annotations

import asyncio
import base64
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from bench.processes import running
from kvraft.local.ports import free_ports
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import bearer
from tests.cluster.support.harness import Cluster, eventually
from tests.docs.messenger import (
    BOTH_EXAMPLES,
    CONTRASTS,
    NEEDS_CHROMIUM,
    PHOTO,
    SERVER,
    Browser,
    Device,
    WebApp,
    expect,
    secured_cluster,
)

pytestmark = [*NEEDS_CHROMIUM]

GROUP = "Hike <i>&amp;"
MARKUP = "<img src=x onerror=alert(1)>"
OFF_CENTER = """(row) => {
    const [outer, inner] = [row, row.querySelector(".bubble")].map((each) => each.getBoundingClientRect());
    return inner.left - outer.left - (outer.right - inner.right);
}"""
CONFIRM_AS_SAFARI = """() => document.querySelector("#text").dispatchEvent(
    new KeyboardEvent("keydown", { key: "Enter", keyCode: 229, isComposing: false, cancelable: true }),
)"""
"""The Enter that confirms the text of an input method, and must not send it."""
PLAY = """async (player) => {
    player.muted = true;
    await player.play();
    await new Promise((resolve) => player.addEventListener("timeupdate", resolve));
    player.pause();
    return player.currentSrc;
}"""
SLOW_MICROPHONE = """() => {
    const slow = new MediaStreamTrackGenerator({ kind: "audio" });
    navigator.mediaDevices.getUserMedia = async () => new MediaStream([slow]);
    window.startMicrophone = () => {
        const tone = new AudioContext().createOscillator();
        const [track] = tone.connect(tone.context.createMediaStreamDestination()).stream.getTracks();
        tone.start();
        new MediaStreamTrackProcessor({ track }).readable.pipeTo(slow.writable).catch(() => {});
    };
}"""


class Story:
    """Ann has a laptop and a phone, which in the released example uses SSE. The others have one device."""

    ann: Device
    phone: Device
    bob: Device
    cid: Device

    def __init__(self, site: WebApp) -> None:
        self.site = site
        self.history: list[str] = []
        """The texts of the group."""

    async def api(self, token: str, method: str, path: str, body: Any = None) -> Any:
        url = f"http://127.0.0.1:{self.site.gateway_ports[0]}{path}"
        response = await self.bob.page.request.fetch(url, method=method, headers=bearer(token), data=body)
        return await response.json()

    async def log_in(self) -> None:
        self.ann = Device(await self.site.browser.new_page())
        await self.ann.page.goto(self.site.url)
        await expect(self.ann.page.get_by_label("User name").first).to_be_focused()
        await self.ann.page.keyboard.type("ann")
        if not self.site.release:
            await self.ann.page.keyboard.press("Tab")
            await self.ann.page.keyboard.type("laptop")
        await self.ann.page.keyboard.press("Enter")
        await self.ann.has_status("Connected")
        self.phone, self.bob, self.cid = await asyncio.gather(
            self.site.open("ann", "sse", "phone"), self.site.open("bob"), self.site.open("cid")
        )

    async def chat_directly(self) -> None:
        ann, phone, bob = self.ann, self.phone, self.bob
        await ann.start_chat("bob")
        await expect(ann.subtitle).to_have_text("online")
        if not self.site.release:
            await ann.page.get_by_label("Message", exact=True).fill("にほん")
            await ann.page.evaluate(CONFIRM_AS_SAFARI)
        await ann.say(MARKUP)
        await ann.say("second")
        await bob.has_unread("ann", 2)
        await ann.has_receipt("second", "Delivered")
        await bob.select("ann")
        await bob.has_unread("ann", 0)
        await ann.has_receipt("second", "Read")

        await bob.page.keyboard.type("hi")
        await expect(ann.subtitle).to_have_text("typing…")
        await ann.page.go_back()
        await expect(ann.page.locator("#welcome")).to_be_visible()
        await bob.page.keyboard.press("Enter")
        await asyncio.gather(ann.has_unread("bob", 1), phone.has_unread("bob", 1))
        await phone.select("bob")
        await expect(phone.texts).to_have_text([MARKUP, "second", "hi"])
        await ann.has_unread("bob", 0)
        await bob.has_receipt("hi", "Read")

    async def edit_and_delete(self) -> None:
        await self.ann.select("bob")
        await self.ann.act("second", "Edit")
        await self.ann.say("corrected")
        await self.ann.act(MARKUP, "Delete")
        await self.ann.press("Delete for everyone")
        for device in (self.ann, self.phone, self.bob):
            await expect(device.texts).to_have_text(["corrected", "hi"])
            await expect(device.message("corrected")).to_contain_text("edited")
            await expect(device.message("This message was deleted")).to_have_count(1)

    async def send_a_payload_per_device(self) -> None:
        def encoded(text: str) -> str:
            return base64.b64encode(text.encode()).decode()

        token = self.site.cluster.user_token("bob")
        message = {"messageId": "sealed", "userId": "ann", "contentType": "CONTENT_TYPE_TEXT"}
        devices = {("ann", "laptop"): self.ann, ("ann", "phone"): self.phone, ("bob", "browser"): self.bob}
        payloads = [
            {"userId": user, "deviceId": id_, "payload": encoded(f"for {id_}")} for user, id_ in devices
        ]
        stale = await self.api(
            token, "POST", "/v1/messages", {"message": message, "devicePayloads": payloads[1:]}
        )
        assert stale["reason"] == "DEVICE_LIST_STALE"
        assert "laptop" in stale["metadata"]["missing_devices"]
        await self.api(token, "POST", "/v1/messages", {"message": message, "devicePayloads": payloads})
        for (_, device_id), device in devices.items():
            await expect(device.texts).to_have_text(["corrected", "hi", f"for {device_id}"])

    async def form_a_group(self) -> None:
        ann, bob, cid = self.ann, self.bob, self.cid
        await ann.create_group(GROUP, "bob")
        await ann.say("before cid")
        await ann.has_sent_all()
        await ann.press("Details")
        await ann.dialog.get_by_label("New members").fill("cid")
        await ann.press("Add")
        await ann.close_dialog()
        await expect(bob.titles).to_have_text([GROUP, "ann"])
        await bob.has_unread(GROUP, 1)
        await asyncio.gather(*(device.select(GROUP) for device in (self.phone, bob, cid)))
        await expect(bob.events).to_have_text(["ann created the group", "ann added cid"])
        await expect(cid.events).to_have_text(["ann added you"])
        await cid.page.keyboard.type("hello")
        await expect(bob.subtitle).to_have_text("cid is typing…")
        await cid.page.keyboard.press("Enter")
        await cid.has_receipt("hello", "Read by ann and bob")
        await expect(cid.texts).to_have_text(["hello"])

    async def lose_the_leader(self) -> None:
        """Everyone keeps sending, and Ann uploads a photo, while the leader is killed."""
        cluster = self.site.cluster
        leader = await cluster.leader()
        senders = {"ann": self.ann, "phone": self.phone, "bob": self.bob, "cid": self.cid}
        sent = {name: [f"{name} {number}" for number in range(10)] for name in senders}
        await asyncio.gather(*(device.queue(sent[name][:6]) for name, device in senders.items()))
        await asyncio.gather(
            cluster.kill(leader), self.ann.attach("photo.png", "image/png", PHOTO.read_bytes())
        )
        await asyncio.gather(*(device.queue(sent[name][6:]) for name, device in senders.items()))
        for device in senders.values():
            await device.has_sent_all()
        await expect(self.bob.texts).to_have_count(42)
        self.history = await self.bob.texts.all_text_contents()
        for name, device in senders.items():
            assert [text for text in self.history if text.startswith(f"{name} ")] == sent[name]
            await expect(device.texts).to_have_text(self.history[1:] if device is self.cid else self.history)

        async def are_queues_drained() -> bool:
            queues = (await self.api(cluster.service_token, "GET", "/v1/queues"))["queues"]
            return [(queue["live"], queue["dead"]) for queue in queues] == [("0", "0")] * len(senders)

        await eventually(are_queues_drained, "every device has acknowledged everything")

    async def share_media(self) -> None:
        await self.bob.record("Record a voice note")
        await self.cid.record("Record a video")
        await self.phone.share("Share your location")
        await self.has_media(self.ann)
        source = await self.cid.page.get_by_label("Video from cid").evaluate(PLAY)
        assert source.startswith("blob:") or not self.site.release
        await expect(self.bob.page.get_by_alt_text("Photo from ann")).to_have_js_property(
            "naturalWidth", 1_100
        )

    async def has_media(self, device: Device) -> None:
        for label in ("Voice note from bob", "Video from cid"):
            assert "/media/" in await device.page.get_by_label(label).evaluate(PLAY)
        await expect(device.page.get_by_role("link", name="Location")).to_contain_text("46.55803, 7.83521")

    async def reload(self) -> None:
        ann = self.ann
        await ann.page.reload()
        await expect(ann.titles).to_have_text([GROUP, "bob"])
        if self.site.release:  # today's example has stored them
            await expect(ann.page.locator(".message")).to_have_count(30)
            await ann.press("Load earlier messages")
        await expect(ann.texts).to_have_text(self.history)
        await expect(ann.page.locator("#earlier")).to_be_hidden()
        await expect(ann.page.get_by_alt_text("Photo from ann")).to_have_js_property("naturalWidth", 1_100)
        await ann.has_receipt("ann 9", "Read by bob and cid")
        await self.has_media(ann)
        await ann.select("bob")
        stored = [] if self.site.release else ["for laptop"]  # it is not in the history
        await expect(ann.texts).to_have_text(["corrected", "hi", *stored])
        await expect(ann.message("This message was deleted")).to_have_count(1)

    async def reply_and_react(self) -> None:
        """Cid joined after the original. The back end posts a system message in Ann's name."""
        ann, bob, cid = self.ann, self.bob, self.cid
        await ann.select(GROUP)
        await bob.act("before cid", "Reply")
        await bob.say("agreed")
        await expect(self.phone.quote("agreed")).to_have_text("Youbefore cid")
        await expect(cid.quote("agreed")).to_have_text("Original message unavailable")
        await ann.quote("agreed").click()
        await expect(ann.message("before cid")).to_be_in_viewport()

        await cid.act("agreed", "👍")
        await ann.press("👍 1")
        await self.phone.has_reactions("agreed", ["👍 2"], own="👍 2")
        await bob.has_reactions("agreed", ["👍 2"])
        await bob.act("agreed", "Who reacted")
        await expect(bob.dialog.locator("bdi")).to_have_text(["ann", "👍", "cid", "👍"])
        await bob.press("Done")

        notice = {
            "messageId": "notice",
            "senderId": "ann",
            "system": True,
            "contentType": "CONTENT_TYPE_TEXT",
        }
        notice["groupId"] = parse_qs(urlsplit(ann.page.url).fragment)["groupId"][0]
        notice["payload"] = base64.b64encode(MARKUP.encode()).decode()
        await self.api(self.site.cluster.service_token, "POST", "/v1/messages", {"message": notice})
        for device in (ann, bob):
            await expect(device.row(GROUP).locator(".preview")).to_have_text(MARKUP)
            assert abs(await device.message(MARKUP).evaluate(OFF_CENTER)) < 1

    async def stay_usable(self) -> None:
        """Checks contrast in both color schemes, and the layout at the width of a phone."""
        page = self.phone.page
        for scheme in ("dark", "light"):
            await page.emulate_media(color_scheme=scheme)
            assert await page.evaluate(CONTRASTS) == []
        await page.set_viewport_size({"width": 320, "height": 560})
        await expect(page.locator("#sidebar")).to_be_hidden()
        widths = "[document.documentElement, scroller].map((each) => each.scrollWidth - each.clientWidth)"
        assert await page.evaluate(widths) == [0, 0]
        await self.phone.press("Back")
        await self.phone.select("bob")

    async def leave_the_group(self) -> None:
        await self.ann.select(GROUP)
        await self.ann.press("Details")
        await self.ann.press("Remove cid")
        if not self.site.release:
            await self.ann.press("Remove member")
        await expect(self.cid.events.last).to_have_text("ann removed you")
        await expect(self.cid.page.locator("#obstacle")).to_contain_text("no longer a member")
        await self.ann.press("Leave group")
        if not self.site.release:
            await self.ann.press("Leave")
        await expect(self.bob.events).to_contain_text(["ann removed cid", "ann made you owner", "ann left"])

    async def hide_presence(self) -> None:
        ann, phone, bob = self.ann, self.phone, self.bob
        await asyncio.gather(ann.select("bob"), bob.select("ann"))

        async def bob_appears(status: str) -> None:
            for device in (ann, phone):
                await expect(device.subtitle).to_have_text(status)

        await bob_appears("online")
        await bob.choose("Settings", "My contacts")
        await bob_appears("")
        await bob.choose("Details", "In my contacts")
        await bob_appears("online")
        await bob.choose("Details", "Block this user")
        await bob_appears("")
        await ann.say("while blocked")
        await ann.has_receipt("while blocked", "Sent")
        await bob.choose("Details", "Block this user", checked=False)
        await bob_appears("online")
        await ann.say("unblocked")
        await expect(bob.received).to_have_text(["corrected", "unblocked"])

    async def go_offline(self) -> None:
        ann, bob, cluster = self.ann, self.bob, self.site.cluster
        address = ann.page.url
        if not self.site.release:  # today's page sets only real subscriptions
            token = {"token": "ann/laptop"}
            await self.api(cluster.service_token, "PUT", "/v1/users/ann/devices/laptop/pushToken", token)
        await ann.page.goto("about:blank")

        async def is_only_the_phone_online() -> bool:
            found = await self.api(cluster.service_token, "GET", "/v1/sessions?userId=ann")
            sessions = [
                (each["deviceId"], each["gatewayAddress"] == "kvraft:sse") for each in found["sessions"]
            ]
            return sessions == [("phone", bool(self.site.release))]

        await eventually(is_only_the_phone_online, "the laptop's session has ended")
        await self.phone.press("Back")  # a message that she has read causes no alert
        await bob.say("wake up")
        await bob.has_receipt("wake up", "Delivered")
        await expect(bob.subtitle).to_have_text("online")
        feed = await self.api(cluster.admin_token, "POST", "/v1/pushEntries:lease", {})
        assert [(each["token"]["token"], each["alert"]["senderId"]) for each in feed["entries"]] == [
            ("ann/laptop", "bob")
        ]
        await self.phone.select("bob")
        await bob.has_receipt("wake up", "Read")
        await self.phone.page.close()
        await expect(bob.subtitle).to_have_text("last seen recently")
        await ann.page.goto(address)
        await expect(ann.texts.last).to_have_text("wake up")
        await expect(bob.subtitle).to_have_text("online")
        await ann.press("Settings")
        await ann.press("Log out")
        await expect(ann.page.get_by_role("button", name="Log in")).to_be_visible()
        await expect(bob.subtitle).to_have_text("last seen recently")


@asynccontextmanager
async def four_cells(directory: Path) -> AsyncIterator[Cluster]:
    """Yields cell 0, whose leader the story kills. Each user is in another cell."""
    async with Cells(directory, cells=1, nodes=3, auth=True) as cells:
        for cell_id in (1, 2, 3):
            await cells.start(cell_id, nodes=1)
            await cells.add(cell_id)
        await cells.spread()
        for cell_id, user in enumerate(("ann", "bob", "cid")):
            await cells.move(user, cell_id)
        yield cells[0]


@pytest.mark.nightly(covered_by="test_one_command_starts_everything")
@pytest.mark.parametrize("start", [secured_cluster, four_cells])
@BOTH_EXAMPLES
def test_three_users_use_everything_through_a_leader_kill(
    tmp_path: Path, start: Any, release: str | None
) -> None:
    async def main() -> None:
        async with start(tmp_path / "cluster") as cluster, AsyncExitStack() as stack:
            site = WebApp(cluster, tmp_path, stack, release)
            site.start_on_two_origins()
            await site.start_browser(is_full=True)
            story = Story(site)
            await story.log_in()
            await story.chat_directly()
            await story.edit_and_delete()
            await story.send_a_payload_per_device()
            await story.form_a_group()
            await story.lose_the_leader()
            await story.share_media()
            await story.reload()
            if not release:
                await story.reply_and_react()
            await story.stay_usable()
            await story.leave_the_group()
            await story.hide_presence()
            await story.go_offline()
            assert site.browser.faults == []

    asyncio.run(main())
    assert "Traceback" not in (tmp_path / "gateway0" / "0.log").read_text()


async def record_with_a_slow_microphone(device: Device) -> None:
    await device.page.evaluate(SLOW_MICROPHONE)
    await device.share("Record a voice note")
    await asyncio.sleep(1.5)  # longer than the shortest recording
    assert await device.page.get_by_role("button", name="Send recording").is_disabled()
    await device.page.evaluate("startMicrophone()")
    await device.press("Send recording")


def test_one_command_starts_everything(tmp_path: Path) -> None:
    port, base_port = free_ports(8)[:2]
    command = [sys.executable, str(SERVER), f"--data-dir={tmp_path / 'data'}"]
    command += [f"--port={port}", f"--base-port={base_port}"]

    async def main() -> None:
        async with AsyncExitStack() as stack:
            browser = await Browser.launch(stack)
            url = f"http://localhost:{port}/"
            device = await Device(await browser.new_page()).log_in(url, "ann")
            response = await device.page.request.get(url)
            assert "default-src 'none'" in response.headers["content-security-policy"]
            await device.start_chat("nobody")
            await device.say("hello")
            await expect(device.message("hello")).to_contain_text("No such user: nobody.")
            other = await Device(await browser.new_page()).log_in(url, "nobody")
            await other.has_status("Connected")
            await device.press("Retry")
            await other.has_unread("ann", 1)
            await record_with_a_slow_microphone(device)
            await other.has_unread("ann", 2)
            assert await device.page.get_by_label("Voice note from ann").evaluate(PLAY)
            duplicate = Device(await browser.new_page())
            await duplicate.page.goto(url)
            await duplicate.page.get_by_label("User name").first.fill("a\u200bb")
            await duplicate.press("Log in")
            await expect(duplicate.page.locator("#login .error")).to_contain_text("printable")
            await duplicate.log_in(url, "nobody")
            await other.has_status("Opened in another browser")
            await other.press("Use here")
            await duplicate.has_status("Opened in another browser")
            await other.has_status("Connected")
            anonymous = await other.page.request.get(
                f"http://127.0.0.1:{base_port + 6}/v1/users/ann/conversations"
            )
            assert (anonymous.status, browser.faults) == (401, [])

    with running([command], [port, base_port + 6], tmp_path):
        asyncio.run(main())
    assert (tmp_path / "0.log").read_text().count(": stopped") == 4
