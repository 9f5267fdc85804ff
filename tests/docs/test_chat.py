"""The chat of `examples/`, as browsers see it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from websockets.sync.client import ClientConnection, unix_connect

from kvraft.testing import LocalCluster
from tests.docs.blocks import ROOT

PATIENCE_S = 20

Enter = Callable[[str], ClientConnection]
"""Has a user come into the lobby."""


@pytest.fixture
def enter(kvraft_cluster: LocalCluster, tmp_path: Path) -> Iterator[Enter]:
    path = str(tmp_path / "chat")
    command = (
        sys.executable,
        "-m",
        "uvicorn",
        "--app-dir",
        f"{ROOT}/examples/chat",
        "--uds",
        path,
        "chat:app",
    )
    environment = {**os.environ, "KVRAFT_ENDPOINTS": kvraft_cluster.endpoints}
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as service:
        assert service.stderr is not None
        assert any("running on" in line for line in service.stderr)
        yield lambda user: unix_connect(path, f"ws://chat/rooms/lobby?user={user}&device=laptop")
        service.terminate()


def say(browser: ClientConnection, **said: Any) -> None:
    browser.send(json.dumps(said))


def hear(browser: ClientConnection, what: str) -> dict[str, Any]:
    """Returns the next thing of a kind that the service says."""
    while True:
        heard: dict[str, Any] = json.loads(browser.recv(timeout=PATIENCE_S))
        if what in heard:
            return heard


def test_message_that_a_browser_did_not_show_is_redelivered(enter: Enter) -> None:
    with enter("ann") as ann:
        with enter("bob") as bob:
            say(bob, id="1", text="here I am")
            hear(bob, "sent")
            assert hear(ann, "text")["from"] == "bob"
            for _ in range(2):  # as after a connection that broke
                say(ann, id="1", text="hello, all")
            say(ann, id="2", text="hello, Bob", to="bob")
            texts = []
            for _ in range(3):
                message = hear(bob, "text")
                texts.append((message["from"], message["room"], message["text"]))
                if message["room"]:
                    say(bob, shown=message["seq"])
            assert texts == [
                ("bob", "lobby", "here I am"),
                ("ann", "lobby", "hello, all"),
                ("ann", "", "hello, Bob"),
            ]
        with enter("bob") as bob:
            assert hear(bob, "text")["text"] == "hello, Bob"


def test_unknown_user_gets_no_messages(enter: Enter) -> None:
    with enter("cyd") as cyd:
        say(cyd, id="1", text="hello?", to="nobody")
        assert "nobody" in hear(cyd, "refused")["why"]
