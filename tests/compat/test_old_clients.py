"""The real libraries and kvctl of the releases work against this version."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

import kvraft
from tests.cli.served import serving
from tests.cli.test_scripts import _commands
from tests.cluster.cells import Cells
from tests.cluster.harness import Cluster
from tests.compat.releases import COMMITS, CURRENT, ROOT, Tree

pytestmark = pytest.mark.nightly

HERE = Path(__file__).parent
USAGE = 2


@pytest.mark.parametrize("auth", [False, True], ids=["plain", "secured"])
def test_an_old_program_runs_on_every_library(tmp_path: Path, releases: dict[str, Tree], auth: bool) -> None:
    async def story() -> None:
        trees = {**releases, kvraft.__version__: CURRENT}
        async with Cluster(tmp_path, auth=auth) as cluster:
            files = []
            if tls := cluster.tls:
                del trees["0.1.0"]  # it has no TLS
                files = [tls.ca_file, tls.cert_file, tls.key_file, cluster.auth.service_token_file]
            for version, tree in trees.items():
                followers_first = [*await cluster.followers(), await cluster.leader()]
                endpoints = ",".join(cluster.members[each].client_address for each in followers_first)
                assert tree.python(HERE / "old_program.py", endpoints, version, *files).strip() == version
            await cluster.assert_equal_states()

    asyncio.run(story())


@pytest.mark.parametrize("entry", [0, 3], ids=["through cell 0", "through cell 3"])
def test_an_old_program_runs_on_four_cells(tmp_path: Path, releases: dict[str, Tree], entry: int) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=4, auth=True) as cells:
            await cells.spread()
            tls = cells[0].tls
            files = [tls.ca_file, tls.cert_file, tls.key_file, cells[0].auth.service_token_file]
            printed = releases["0.2.0"].python(HERE / "old_program.py", cells[entry].endpoints, "old", *files)
            assert printed.strip() == "0.2.0"
            await cells.settled()

    asyncio.run(story())


@pytest.mark.parametrize("script", ["cluster", "contacts_and_groups", "keys", "leases", "messages", "users"])
@pytest.mark.parametrize("version", COMMITS)
def test_kvctl_keeps_exit_codes_and_json_fields(releases: dict[str, Tree], version: str, script: str) -> None:
    text = (ROOT / "tests" / "cli" / "scripts" / f"{script}.txt").read_text()
    commands = [
        ([*shlex.split(command)[1:], "-o", "json"], "\n".join(stdin))
        for command, stdin in _commands(text)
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
