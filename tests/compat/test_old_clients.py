"""The real libraries, kvctl and gateways of the releases work against this version."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import kvraft
from tests.cluster.support.cell_chat import ChatCells, positions, running
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import PATIENCE_S, Cluster
from tests.compat.releases import CURRENT, EARLIER, ROOT, Tree, since
from tests.unit.cli.served import serving
from tests.unit.cli.test_scripts import _commands

HERE = Path(__file__).parent
USAGE = 2
WITH_TLS = EARLIER[1:]  # 0.1.0 has none
OUTER, INNER = [WITH_TLS[0], WITH_TLS[-1]], WITH_TLS[1:-1]


@pytest.mark.parametrize(
    ("auth", "versions"),
    [
        pytest.param(False, [*EARLIER, kvraft.__version__], id="plain"),
        pytest.param(True, [*OUTER, kvraft.__version__], id="secured"),
        pytest.param(True, INNER, id="secured, other releases", marks=pytest.mark.release),
    ],
)
def test_an_old_program_runs_on_every_library(
    tmp_path: Path, releases: dict[str, Tree], auth: bool, versions: list[str]
) -> None:
    async def story() -> None:
        trees = {**releases, kvraft.__version__: CURRENT}
        async with Cluster(tmp_path, auth=auth) as cluster:
            files = []
            if tls := cluster.tls:
                files = [tls.ca_file, tls.cert_file, tls.key_file, cluster.auth.service_token_file]
            for version in versions:
                followers_first = [*await cluster.followers(), await cluster.leader()]
                endpoints = ",".join(cluster.members[each].client_address for each in followers_first)
                printed = trees[version].python(HERE / "old_program.py", endpoints, version, *files)
                assert printed.strip() == version
            await cluster.assert_equal_states()

    asyncio.run(story())


@pytest.mark.parametrize(
    ("entry", "versions"),
    [
        pytest.param(0, WITH_TLS, id="through cell 0", marks=pytest.mark.release),
        pytest.param(3, OUTER, id="through cell 3"),
        pytest.param(3, INNER, id="through cell 3, other releases", marks=pytest.mark.release),
    ],
)
def test_an_old_program_runs_on_four_cells(
    tmp_path: Path, releases: dict[str, Tree], entry: int, versions: list[str]
) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=4, auth=True) as cells:
            await cells.spread()
            tls = cells[0].tls
            files = [tls.ca_file, tls.cert_file, tls.key_file, cells[0].auth.service_token_file]
            for version in versions:
                printed = releases[version].python(
                    HERE / "old_program.py", cells[entry].endpoints, version, *files
                )
                assert printed.strip() == version
            await cells.settled()

    asyncio.run(story())


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChatCells]:
    directory = tmp_path_factory.mktemp("cells")
    with running(Cells(directory, auth=True)) as site:
        site.run(site.cells.spread())
        yield site


@pytest.mark.parametrize("version", since("0.3.0"))
def test_a_released_gateway_serves_end_users_of_two_cells(
    site: ChatCells, releases: dict[str, Tree], version: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in releases[version].environment.items():
        monkeypatch.setenv(name, value)
    with secured_front(site.cells[0]) as gateway:
        monkeypatch.setattr(site, "gateway", gateway)
        assert gateway.ask("GET", "/openapi.json").body == _openapi(releases[version])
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


@pytest.mark.parametrize("version", since("0.4.0"))
def test_a_released_gateway_serves_the_device_protocol(
    site: ChatCells, releases: dict[str, Tree], version: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, ann, bob = site.cells[0], site.user(0).id, site.user(1).id
    for name, value in releases[version].environment.items():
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
@pytest.mark.parametrize("version", since("0.4.0"))
def test_a_released_chat_sdk_works_across_cells(
    site: ChatCells, releases: dict[str, Tree], version: str, tmp_path: Path
) -> None:
    sdk, users = tmp_path / "chat.mjs", [site.user(0).id, site.user(1).id]
    sdk.write_bytes((releases[version].path / "kvraft" / "gateway" / "static" / "chat.js").read_bytes())
    tokens = [site.cells[0].user_token(each, device_id="phone") for each in users]
    node = ["node", "--experimental-websocket", "--no-warnings", HERE / "old_chat_app.mjs"]
    command = [*node, sdk, f"http://{site.gateway.address}", *tokens, *users]
    assert subprocess.check_output(command, text=True, timeout=PATIENCE_S) == "hello read, reply\n"


@pytest.mark.parametrize("script", ["cluster", "contacts_and_groups", "keys", "leases", "messages", "users"])
@pytest.mark.parametrize("version", since("0.1.0"))
def test_kvctl_keeps_exit_codes_and_json_fields(releases: dict[str, Tree], version: str, script: str) -> None:
    transcript = (ROOT / "tests" / "unit" / "cli" / "scripts" / f"{script}.txt").read_text()
    commands = [
        ([*shlex.split(command)[1:], "-o", "json"], "\n".join(stdin))
        for command, stdin in _commands(transcript)
        # Revisions depend on whether kvctl registers a client.
        if not re.search("--expect|--etag|--since|revision|session close|kvctl (help|version)", command)
    ]
    old = zip(commands, _run(releases[version], commands), strict=True)
    known = [(command, result) for command, result in old if result[0] != USAGE]
    assert any(code == 0 for _, (code, _) in known)
    new = _run(CURRENT, [command for command, _ in known])
    for (command, (old_code, old_fields)), (code, fields) in zip(known, new, strict=True):
        assert (code, old_fields - fields) == (old_code, set()), command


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
