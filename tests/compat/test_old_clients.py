"""The real Python library, kvctl, gateway and chat SDK of the last release work against this version."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.support.cell_chat import ChatCells, positions, running
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import PATIENCE_S, Cluster
from tests.compat.breaks import is_listed
from tests.compat.releases import CURRENT, ROOT, Tree
from tests.unit.cli.served import serving
from tests.unit.cli.test_scripts import _commands

HERE = Path(__file__).parent
USAGE = 2


def credentials_of(cluster: Cluster) -> list[Path]:
    tls = cluster.tls
    return [tls.ca_file, tls.cert_file, tls.key_file, cluster.auth.service_token_file] if tls else []


@pytest.mark.parametrize("auth", [False, True], ids=["plain", "secured"])
def test_an_old_program_runs_on_the_released_library_and_on_this_one(
    tmp_path: Path, last: Tree, auth: bool
) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, auth=auth) as cluster:
            for tree in (last, CURRENT):
                followers_first = [*await cluster.followers(), await cluster.leader()]
                endpoints = ",".join(cluster.members[each].client_address for each in followers_first)
                arguments = (endpoints, tree.version, *credentials_of(cluster))
                assert tree.python(HERE / "old_program.py", *arguments).strip() == tree.version
            await cluster.assert_equal_states()

    asyncio.run(story())


@pytest.mark.parametrize("entry", [pytest.param(0, marks=pytest.mark.release), 3])
def test_an_old_program_runs_on_four_cells(tmp_path: Path, last: Tree, entry: int) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=4, auth=True) as cells:
            await cells.spread()
            arguments = (cells[entry].endpoints, last.version, *credentials_of(cells[0]))
            assert last.python(HERE / "old_program.py", *arguments).strip() == last.version
            await cells.settled()

    asyncio.run(story())


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChatCells]:
    directory = tmp_path_factory.mktemp("cells")
    with running(Cells(directory, auth=True)) as site:
        site.run(site.cells.spread())
        yield site


def test_a_released_gateway_serves_end_users_of_two_cells(
    site: ChatCells, last: Tree, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in last.environment.items():
        monkeypatch.setenv(name, value)
    with secured_front(site.cells[0]) as gateway:
        monkeypatch.setattr(site, "gateway", gateway)
        assert gateway.ask("GET", "/openapi.json").body == _openapi(last)
        ann, bob, eve = site.user(0), site.user(1), site.user(1)
        photo = ann.upload(b"a photo")
        with bob.receiving() as receive:
            sent = [ann.send(bob, "hello"), ann.send(bob, "photo", photo)]
            assert [receive(), receive()] == sent
        sent.append(bob.send(ann, "reply"))
        site.settle()
        for user, peer in ((ann, bob), (bob, ann)):
            assert positions(user.history(peer)) == positions(user.queue("laptop")) == sent
        assert bob.download(photo) == b"a photo"
        assert eve.download(photo) in (403, 404)
        assert eve.ask("GET", f"/v1/users/{bob.id}/conversations").status == 403
        site.admin.sessions.revoke(bob.id)
        site.settle()
        assert bob.ask("GET", f"/v1/users/{bob.id}/conversations").status == 401


def _openapi(tree: Tree) -> bytes:
    return (tree.path / "kvraft" / "gateway" / "openapi.json").read_bytes()


def test_a_released_gateway_serves_the_device_protocol(
    site: ChatCells, last: Tree, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, ann, bob = site.cells[0], site.user(0).id, site.user(1).id
    for name, value in last.environment.items():
        monkeypatch.setenv(name, value)
    with (
        secured_front(home) as gateway,
        Device(gateway.address, home.user_token(ann, device_id="phone")) as sender,
        Device(gateway.address, home.user_token(bob, device_id="phone")) as recipient,
    ):
        sender.ready()
        recipient.ready()
        for message_id in ("first", "second"):
            sender.call(text(bob, message_id))
            assert recipient.receive().message.message_id == message_id
        site.admin.sessions.revoke(bob)
        assert recipient.closed().reason == "SESSION_REVOKED"


@pytest.mark.needs("node")
def test_a_released_chat_sdk_works_across_cells(site: ChatCells, last: Tree, tmp_path: Path) -> None:
    sdk, users = tmp_path / "chat.mjs", [site.user(0).id, site.user(1).id]
    sdk.write_bytes((last.path / "kvraft" / "gateway" / "static" / "chat.js").read_bytes())
    tokens = [site.cells[0].user_token(each, device_id="phone") for each in users]
    node = ["node", HERE / "old_chat_app.mjs"]
    command = [*node, sdk, f"http://{site.gateway.address}", *tokens, *users]
    assert subprocess.check_output(command, text=True, timeout=PATIENCE_S) == "hello read, reply\n"


@pytest.mark.parametrize("script", ["cluster", "contacts_and_groups", "keys", "leases", "messages", "users"])
def test_kvctl_keeps_exit_codes_and_json_fields(last: Tree, script: str) -> None:
    transcript = (ROOT / "tests" / "unit" / "cli" / "scripts" / f"{script}.txt").read_text()
    commands = [
        ([*shlex.split(command)[1:], "-o", "json"], "\n".join(stdin))
        for command, stdin in _commands(transcript)
        # Revisions depend on whether kvctl registers a client.
        if not re.search("--expect|--etag|--since|revision|session close|kvctl (help|version)", command)
    ]
    old = zip(commands, _run(last, commands), strict=True)
    known = [(command, result) for command, result in old if result[0] != USAGE]
    assert any(code == 0 for _, (code, _) in known)
    new = _run(CURRENT, [command for command, _ in known])
    for (command, (old_code, old_fields)), (code, fields) in zip(known, new, strict=True):
        removed = {each for each in old_fields - fields if not is_listed("json", each)}
        assert (code, removed) == (old_code, set()), command


def _run(tree: Tree, commands: list) -> list[tuple[int, set[str]]]:
    with serving() as served:
        printed = tree.python(HERE / "kvctl_runner.py", served.node.endpoints, stdin=json.dumps(commands))
    return [
        (code, set(_fields([json.loads(line) for line in stdout.splitlines()])))
        for code, stdout in json.loads(printed)
    ]


def _fields(value: object, path: str = "") -> Iterator[str]:
    yield f"{path}: {type(value).__name__}"
    if isinstance(value, dict):
        for name, each in value.items():
            yield from _fields(each, f"{path}.{name}")
    elif isinstance(value, list):
        for each in value:
            yield from _fields(each, f"{path}[]")
