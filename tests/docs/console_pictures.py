"""python -m tests.docs.console_pictures    takes the screenshots for docs/operating/console.md"""

from __future__ import annotations

import random
import shutil
import threading
from datetime import UTC, datetime, timedelta
from itertools import count

from playwright.sync_api import sync_playwright

from kvraft.client import PushOutcome, SyncClient
from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import front
from tests.docs.blocks import ROOT

WORKERS = 12
WATCHED_MS = 40_000
"""So long the overview is looked at, for its lines to have a past."""


def work(client: SyncClient, stopped: threading.Event) -> None:
    """Writes more, then less, again and again."""
    chance = random.Random(1)
    for step in count():
        if stopped.wait(0.01 + 0.02 * chance.random() * (1 + step // 100 % 3)):
            return
        client.kv.put(b"config/%d" % (step % 100), b"x" * 256)


def add_user(client: SyncClient) -> None:
    """Gives bob four devices, each with another state of notifications."""
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    for user in ("ann", "cyd"):
        client.sessions.register_device(user, "phone")
    for device, provider in (
        ("laptop", "webpush"),
        ("old-phone", "fcm"),
        ("phone", "apns"),
        ("tablet", "fcm"),
    ):
        client.sessions.register_device("bob", device)
        client.push.set_token("bob", device, f"token-{device}", provider=provider)
    client.sessions.open("bob", "laptop", client.lease.grant(600).lease_id)
    client.groups.create("family", "ann", member_ids=["bob", "cyd"], disappear_after_s=7 * 86_400)
    client.settings.update_conversation("bob", group="family", mute_until=tomorrow)
    photo = client.media.upload("bob", bytes(480_000), mime_type="image/jpeg", media_id="holiday")
    client.messages.send("bob", to="cyd", media=photo, keep_history=True)
    for _ in range(3):
        client.messages.send("ann", group="family", text="dinner?", keep_history=True)
    client.messages.send("ann", to="bob", text="call me", keep_history=True)  # the group is muted
    outcomes = {
        "old-phone": PushOutcome.TOKEN_INVALID,
        "phone": PushOutcome.SENT,
        "tablet": PushOutcome.RETRY,
    }
    client.push.acknowledge(
        [
            each.result(outcomes[each.device_id], retry_delay_s=600 * (each.device_id == "tablet"))
            for each in client.push.lease().entries
        ]
    )


def main() -> None:
    with LocalCluster() as cluster, SyncClient(cluster.endpoints) as client, sync_playwright() as playwright:
        stopped = threading.Event()
        workers = [threading.Thread(target=work, args=(client, stopped)) for _ in range(WORKERS)]
        for worker in workers:
            worker.start()
        client.kv.put(b"config/limits", b'{"messages":100,"devices":6,"groups":["team","family"]}')
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        with front(cluster.endpoints, command="console") as console:
            page = browser.new_page(
                base_url=f"http://localhost:{console.port}", viewport={"width": 1100, "height": 460}
            )
            page.goto("/")
            page.wait_for_timeout(WATCHED_MS)
            page.screenshot(path=ROOT / "docs" / "operating" / "console.png")
            add_user(client)
            page.goto("/user?user=bob")
            page.screenshot(path=ROOT / "docs" / "operating" / "console-user.png", full_page=True)
            page.emulate_media(color_scheme="dark")
            page.goto("/key?key=config/limits")
            value = page.get_by_label("Value")
            value.fill(value.input_value().replace("100", "200"))
            client.kv.put(b"config/limits", b'{"messages":150,"devices":6,"groups":["team","family"]}')
            page.get_by_role("button", name="Save").click()
            page.get_by_text("while you were editing").wait_for()
            page.screenshot(path=ROOT / "docs" / "operating" / "console-conflict.png")
        browser.close()
        stopped.set()
        for worker in workers:
            worker.join()


if __name__ == "__main__":
    main()
