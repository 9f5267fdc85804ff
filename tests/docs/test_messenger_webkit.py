"""The example messenger and the chat SDK in WebKit, Safari's engine, in a normal and a private window."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from bench.processes import running
from kvraft.local.ports import free_ports
from tests.cluster.support.harness import PATIENCE_S, until
from tests.docs.blocks import ROOT
from tests.support.requirements import program

pytestmark = [
    pytest.mark.needs("webkit"),
    pytest.mark.release(covered_by="docs/test_messenger.py::test_one_command_starts_everything"),
]

PHOTO = ROOT / "docs" / "operating" / "console.png"
HELPERS = """
const $ = (selector) => document.querySelector(selector);
const texts = (selector) => [...document.querySelectorAll(selector)].map((each) => each.textContent);
const enter = (keyCode) => $("#text").dispatchEvent(new KeyboardEvent("keydown", { key: "Enter", keyCode }));
"""
ATTACH = """
const files = new DataTransfer();
const bytes = Uint8Array.from(atob("CONTENT"), (character) => character.charCodeAt(0));
files.items.add(new File([bytes], "photo.png", { type: "image/png" }));
Object.assign($("#file"), { accept: "image/*", files: files.files }).dispatchEvent(new Event("change"));
"""
SEND_AFTER_A_RESTART = """
const { gateway } = await (await fetch("config.json")).json();
const { connect } = await import(`${gateway}/v1/chat.js`);
await fetch("login?user=USER&device=strict", { method: "POST" });
const getToken = async () => (await (await fetch("token?user=USER&device=strict")).json()).token ?? "";
const options = { url: gateway, userId: "USER", deviceId: "strict" };
if (await getToken()) options.getToken = getToken;
const first = await connect(options);
const send = XMLHttpRequest.prototype.send;
XMLHttpRequest.prototype.send = () => {}; // the upload makes no progress
await first.conversation({ peerId: "PEER" }).send({ file: new Blob(["stored"]), text: "from the outbox" });
await first.close();
XMLHttpRequest.prototype.send = send;
await connect(options);
"""


class Window:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def _ask(self, script: str) -> dict[str, Any]:
        print(json.dumps(HELPERS + script), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())

    def run(self, script: str) -> Any:
        reply = self._ask(script)
        assert "error" not in reply, reply
        return reply["value"]

    def shows(self, expression: str, expected: object) -> None:
        """Waits for a value. An expression fails while the page loads."""
        try:
            until(lambda: self._ask(f"return {expression}") == {"value": expected}, expression)
        except BaseException:
            print(self._ask(f"return [{expression}, faults, document.body.innerText]"))
            raise

    def log_in(self, user: str) -> None:
        self.shows('$("#login").hidden', False)
        self.run(f'$("#login [name=user]").value = "{user}"; $("#login form").requestSubmit()')

    def open_chat(self, peer: str) -> None:
        self.shows('$("#status").textContent', "Connected")
        self.run(f'location.hash = "peerId={peer}"')
        self.shows('$("#chat-title").textContent', peer)


@contextmanager
def window(url: str, home: Path, *, is_private: bool) -> Iterator[Window]:
    home.mkdir(exist_ok=True)
    command = [program("xvfb-run"), "--auto-servernum", "timeout", str(10 * PATIENCE_S), "/usr/bin/python3"]
    command += [
        Path(__file__).with_name("webkit_window.py"),
        url,
        *([] if is_private else [home / "profile"]),
    ]
    variables = {"HOME": str(home), "NO_AT_BRIDGE": "1", "WEBKIT_DISABLE_COMPOSITING_MODE": "1"}
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=os.environ | variables, stdin=pipe, stdout=pipe, text=True) as process:
        yield Window(process)


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    directory = tmp_path_factory.mktemp("messenger")
    port, base_port = free_ports(8)[:2]
    command = [sys.executable, str(ROOT / "examples" / "browser" / "server.py"), f"--port={port}"]
    with running(
        [[*command, f"--data-dir={directory / 'data'}", f"--base-port={base_port}"]], [port], directory
    ):
        yield f"http://localhost:{port}/"


@pytest.mark.parametrize("is_private", [False, True], ids=["normal", "private"])
def test_texts_and_files_are_sent_and_stored(url: str, is_private: bool, tmp_path: Path) -> None:
    ann_id, bob_id = (f"{name}-{int(is_private)}" for name in ("ann", "bob"))
    with (
        window(url, tmp_path / "ann", is_private=is_private) as ann,
        window(url, tmp_path / "bob", is_private=is_private) as bob,
    ):
        ann.log_in(ann_id)
        bob.log_in(bob_id)
        ann.open_chat(bob_id)
        bob.open_chat(ann_id)
        # The first Enter confirms the text of an input method, as Safari reports it.
        ann.run('$("#text").value = "にほん"; enter(229); $("#text").value = "日本"; enter(13)')
        bob.shows('texts(".message .text")', ["日本"])
        bob.run('$("#text").value = "hello"; enter(13)')
        ann.shows('texts(".message .text")', ["日本", "hello"])

        ann.run(ATTACH.replace("CONTENT", base64.b64encode(PHOTO.read_bytes()).decode()))
        bob.shows('$(".message img").naturalWidth > 0', True)
        assert [each.run('return [$("#toast").textContent, faults]') for each in (ann, bob)] == [["", []]] * 2

        bob.run("window.isOld = true; location.reload()")
        bob.shows('window.isOld ?? texts(".message .text")', ["日本", "hello"])

        ann.run(SEND_AFTER_A_RESTART.replace("USER", ann_id).replace("PEER", bob_id))
        bob.shows('texts(".message .text")', ["日本", "hello", "from the outbox"])
