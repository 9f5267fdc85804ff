"""Follows docs/guides/importing.md as written, and looks at the result in the example messenger."""

from __future__ import annotations

import asyncio
import os
import sqlite3
import subprocess
from contextlib import AsyncExitStack, closing
from pathlib import Path

from tests.docs.blocks import ROOT, blocks_of
from tests.docs.messenger import NEEDS_CHROMIUM, PHOTO, WebApp, expect, secured_cluster
from tests.support.launcher import relay

pytestmark = [*NEEDS_CHROMIUM]

SCRIPT_LINES_MAX = 40
AS_IMPORTER = """
    kvctl role set importer write:users:
    kvctl principal set importer importer
    kvctl token add importer > importer.token
    export KVRAFT_TOKEN_FILE=importer.token
"""
TABLES = """
    CREATE TABLE rooms (id, title);
    CREATE TABLE members (room, user, last_read_at);
    CREATE TABLE messages (id, author, recipient, room, sent_at, body, parent, file);
    INSERT INTO rooms VALUES (1, 'Hike');
    INSERT INTO members VALUES (1, 'ann', NULL), (1, 'bob', '2021-03-04 10:00:00');
    INSERT INTO messages VALUES
        (1, 'ann', 'bob', NULL, '2020-05-06 07:08:09', 'Lunch?', NULL, NULL),
        (2, 'bob', 'ann', NULL, '2020-05-06 07:10:00', 'Yes', 1, 'photo.png'),
        (3, 'gone', NULL, 1, '2021-03-04 09:00:00', 'I am leaving', NULL, 'photo.png'),
        (4, 'ann', NULL, 1, '2021-03-04 11:00:00', 'Goodbye', NULL, NULL);
"""


def test_the_example_messenger_shows_a_converted_table(tmp_path: Path) -> None:
    script, commands = blocks_of(ROOT / "docs" / "guides" / "importing.md")
    assert len(script.code.splitlines()) <= SCRIPT_LINES_MAX
    (tmp_path / "convert.py").write_text(script.code)
    (tmp_path / "photo.png").write_bytes(PHOTO.read_bytes())
    with closing(sqlite3.connect(tmp_path / "chat.db")) as database:
        database.executescript(TABLES)

    async def story(stack: AsyncExitStack) -> None:
        cluster = await stack.enter_async_context(secured_cluster(tmp_path / "cluster"))
        settings = {"ENDPOINTS": cluster.endpoints, "TOKEN_FILE": cluster.auth.admin_token_file}
        settings |= {"CA_FILE": cluster.tls.ca_file, "CERT_FILE": cluster.tls.cert_file}
        settings |= {"KEY_FILE": cluster.tls.key_file}
        environment = os.environ | {f"KVRAFT_{name}": str(value) for name, value in settings.items()}
        shell = ["sh", "-ec", AS_IMPORTER + commands.code]
        await asyncio.to_thread(
            subprocess.run, shell, cwd=tmp_path, env=environment | {"PATH": relay.path()}, check=True
        )
        site = WebApp(cluster, tmp_path, stack)
        site.start_on_two_origins()
        await site.start_browser(timezone_id="UTC", locale="en-US")
        bob = await site.open("bob")
        await expect(bob.titles).to_have_text(["Hike", "ann"])
        await bob.has_unread("Hike", 1)
        await bob.has_unread("ann", 0)
        for title, texts, year in (
            ("Hike", ["I am leaving", "Goodbye"], "2021"),
            ("ann", ["Lunch?", "Yes"], "2020"),
        ):
            await bob.select(title)
            await expect(bob.texts).to_have_text(texts)
            await expect(bob.page.locator("#messages")).to_contain_text(year)
            await expect(bob.page.locator("#messages img")).to_have_js_property("complete", True)
            await expect(bob.page.locator("#messages img")).not_to_have_js_property("naturalWidth", 0)
        await expect(bob.quote("Yes")).to_contain_text("Lunch?")
        await bob.act("Yes", "Delete")
        await bob.press("Delete for everyone")
        await expect(bob.page.locator("#messages img")).to_have_count(0)
        assert site.browser.faults == []

    async def run() -> None:
        async with AsyncExitStack() as stack:
            await story(stack)

    asyncio.run(run())
