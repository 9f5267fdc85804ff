"""python -m tests.docs.console_pictures    takes the screenshots for docs/operating/console.md"""

from __future__ import annotations

import random
import shutil
import threading
from itertools import count

from playwright.sync_api import sync_playwright

from kvraft.client import SyncClient
from kvraft.testing import LocalCluster
from tests.cluster.fronts import front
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
