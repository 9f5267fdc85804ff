"""A new write of user data takes what docs/internals/development.md shows, and no more: it is added to a copy
of the tree, where it works, and taken back."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.blocks import ROOT, blocks_of

PAGE = ROOT / "docs" / "internals" / "development.md"
PATIENCE_S = 300.0
PLACES = {"protos", "kvraft/machine", "kvraft/client"}
COVERING = (
    "tests/unit/api/test_operations.py",
    "tests/unit/machine/users/test_commands.py",
    "tests/unit/rpc/test_door.py",
    "tests/unit/client/wire/test_method.py",
    "tests/unit/client/test_sync_parity.py",
)
"""Tests that find the new write in the contract and in the library."""
STORY = """
import asyncio

import kvraft
from kvraft.client import Client
from tests.fakes.one_node import one_node


async def story():
    async with one_node() as served, Client(served.endpoints) as client:
        await client.sessions.register_device("ann", "phone")
        for other in ("bob", "cyd"):
            await client.contacts.block("ann", other)
        assert await client.contacts.unblock_all("ann") == 2
        assert (await client.contacts.blocked("ann")).blocked == ()


def test_it_works():
    assert kvraft.__file__.startswith(__file__.rpartition("/tests/")[0])
    asyncio.run(story())
"""


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """The tree without what was made from it."""
    for folder in ("kvraft", "protos", "tests"):
        ignored = shutil.ignore_patterns("__pycache__", "*_pb2*")
        shutil.copytree(ROOT / folder, tmp_path / folder, ignore=ignored)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return tmp_path


def run(copy: Path, *command: str, given: str = "") -> None:
    # The repository around the copy, if there is one, is none of its business.
    environment = {**os.environ, "GIT_CEILING_DIRECTORIES": str(copy.parent), "PYTHONPATH": str(copy)}
    ran = subprocess.run(
        command,
        cwd=copy,
        env=environment,
        input=given,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr


def texts(folder: Path) -> dict[Path, str]:
    return {
        path.relative_to(folder): path.read_text()
        for place in PLACES
        for path in (folder / place).rglob("*")
        if path.suffix in (".py", ".proto")
    }


@pytest.mark.slow
def test_a_new_write_is_added_in_three_places_and_taken_back(copy: Path) -> None:
    (diff,) = [block.code for block in blocks_of(PAGE) if block.language == "diff"]
    changed = {line.removeprefix("+++ b/") for line in diff.splitlines() if line.startswith("+++ ")}
    assert {place for place in PLACES for file in changed if file.startswith(place)} == PLACES
    assert all(file.startswith(tuple(PLACES)) for file in changed)

    before = texts(copy)
    run(copy, "git", "apply", "-", given=diff)
    protos = sorted(str(path.relative_to(copy)) for path in copy.glob("protos/**/*.proto"))
    made = ("--python_out=.", "--pyi_out=.", "--grpc_python_out=.")
    run(copy, sys.executable, "-m", "grpc_tools.protoc", "-I", "protos", *made, *protos)
    (copy / "tests" / "test_story.py").write_text(STORY)
    run(
        copy, sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/test_story.py", *COVERING
    )

    run(copy, "git", "apply", "--reverse", "-", given=diff)
    assert texts(copy) == before
