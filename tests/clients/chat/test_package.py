"""The npm package in clients/chat."""

from __future__ import annotations

import json
import shlex
import shutil
from pathlib import Path

import pytest

from kvraft.client import SyncClient
from kvraft.testing import LocalCluster
from kvraft.version import __version__
from tests.clients.chat import build
from tests.clients.chat.build import run
from tests.docs.blocks import ROOT, blocks_of
from tools.codegen import chat_api

pytestmark = [
    pytest.mark.needs("node"),
]
README_APP = """
const url = process.env.GATEWAY;
const getToken = () => process.env.JWT;
const render = () => {};
"""
TYPED = """
import { ChatError, connect, type Message } from "kvraft-chat";

const chat = await connect({ getToken: async () => "token" });
export const messages: readonly Message[] = chat.conversation({ peerId: "bob" }).timeline.get().messages;
export const error: ChatError | undefined = chat.status.get().error;
const user = { getIdToken: async (forceRefresh?: boolean) => `${forceRefresh}` };
await connect({ getToken: user.getIdToken });
await connect({ getToken: (request) => user.getIdToken(request?.forceRefresh) });
export const label: string = (await chat.call("ListDevices", { userId: "ann" })).devices[0].label;
// @ts-expect-error: a conversation has a peer or a group.
chat.conversation({ peerId: "bob", groupId: "team" });
// @ts-expect-error: there is no such field.
chat.call("ListDevices", { user: "ann" });
"""


def test_lint_types_and_unit_tests_pass_and_the_bundle_is_current() -> None:
    run(build.sdk(), "npm", "run", "verify")


@pytest.mark.release(covered_by="test_lint_types_and_unit_tests_pass_and_the_bundle_is_current")
def test_metro_bundles_the_sdk_and_its_tests_pass_on_hermes() -> None:
    run(build.install(build.sdk() / "test" / "hermes"), "node", "run.js")


def test_chat_sdk_reference_is_current() -> None:
    build.sdk()
    assert chat_api.PAGE.read_text() == chat_api.page(), "run make docs"


def pack(directory: Path) -> None:
    """Packs a copy whose `build` script takes the finished build, which other tests are using."""
    package = directory / "repository" / "clients" / "chat"
    shutil.copytree(build.sdk(), package, ignore=shutil.ignore_patterns("node_modules", "dist", "LICENSE"))
    shutil.copy(ROOT / "LICENSE", package.parents[1])
    manifest = json.loads((package / "package.json").read_text())
    manifest["scripts"]["build"] = shlex.join(["cp", "-R", str(build.sdk() / "dist"), "."])
    (package / "package.json").write_text(json.dumps(manifest))
    run(package, "npm", "pack", "--pack-destination", directory)


@pytest.mark.release(covered_by="test_lint_types_and_unit_tests_pass_and_the_bundle_is_current")
def test_the_tarball_works_in_an_empty_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its types are checked, and the example of the guide runs on it."""
    pack(tmp_path)
    (tmp_path / "package.json").write_text('{"type": "module"}')
    run(tmp_path, "npm", "install", "--no-audit", "--prefer-offline", f"./kvraft-chat-{__version__}.tgz")
    assert (tmp_path / "node_modules" / "kvraft-chat" / "LICENSE").exists()
    (tmp_path / "types.ts").write_text(TYPED)
    tsc = build.BIN / "tsc"
    run(tmp_path, tsc, "--strict", "--noEmit", "--target", "es2022", "--module", "nodenext", "types.ts")

    example, *_ = blocks_of(ROOT / "docs" / "clients" / "chat.md")
    (tmp_path / "app.js").write_text(example.code)
    with LocalCluster(1, auth=True) as cluster:
        monkeypatch.setenv("GATEWAY", cluster.gateway_url)
        for user_id, outcome in (("ann", "USER_NOT_FOUND"), ("bob", "sent"), ("ann", "sent")):
            monkeypatch.setenv("JWT", cluster.user_token(user_id))
            assert run(tmp_path, "node", "app.js").strip() == outcome


def test_the_script_of_the_readme_loses_no_message(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It runs on the gateway's bundle, and ends right after its `send`."""
    (example,) = (each for each in blocks_of(ROOT / "README.md") if each.language == "javascript")
    shutil.copy(ROOT / "kvraft" / "gateway" / "static" / "chat.js", tmp_path / "chat.mjs")
    script = README_APP + example.code.replace('"kvraft-chat"', '"./chat.mjs"')
    node = "node", "readme.mjs"
    with (
        LocalCluster(1, auth=True) as cluster,
        SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.admin_token) as client,
    ):
        monkeypatch.setenv("GATEWAY", cluster.gateway_url)
        monkeypatch.setenv("JWT", cluster.user_token("ann"))
        (tmp_path / "readme.mjs").write_text(script)
        with pytest.raises(AssertionError, match="USER_NOT_FOUND"):
            run(tmp_path, *node)

        client.sessions.register_device("bob", "phone")
        for count, ending in enumerate(("await chat.close();", "process.exit();"), 1):
            (tmp_path / "readme.mjs").write_text(script + ending)
            run(tmp_path, *node)
            assert len(client.history.messages("bob", peer="ann").entries) == count


def test_the_encrypted_example_is_linted_tested_and_runs() -> None:
    example = build.example()
    run(example, build.BIN / "biome", "check", ".")
    run(example, "npm", "test")
    with LocalCluster(1, gateway=True) as cluster:
        lines = run(example, "npm", "start", "--silent", cluster.gateway_url).splitlines()
    assert lines[:2] == ["Bob reads: Meet me at noon. (encrypted)", "Ann sees: 👍"]
