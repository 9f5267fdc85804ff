"""Applies each diff in docs/internals/development.md to a copy of the tree, and uses what it adds."""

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
SERVER_FILES_MAX = 5
COVERING = (
    "tests/unit/api/test_operations.py",
    "tests/unit/machine/users/test_commands.py",
    "tests/unit/rpc/admission/test_every_operation.py",
    "tests/unit/gateway/test_hook.py",
    "tests/unit/gateway/test_routes.py",
    "tests/unit/client/wire/test_method.py",
    "tests/unit/client/test_sync_parity.py",
)
"""Generic tests that discover the new operation in the protos, the routes and the library."""
STORY = """
import asyncio
import json

import kvraft
from kvraft.client import Client
from kvraft.gateway.calls import Shared
from kvraft.gateway.rest import Rest
from kvraft.proxy.backend import Backend
from tests.support.fakes.one_node import one_node
from tests.unit.gateway.test_rest import asked


async def story():
    async with one_node() as served, Client(served.endpoints) as client:
        await client.sessions.register_device("ann", "phone")
        for other in ("bob", "cyd"):
            await client.contacts.block("ann", other)
        assert await client.contacts.unblock_all("ann") == 2
        assert (await client.contacts.blocked("ann")).blocked == ()

        await client.contacts.block("ann", "bob")
        backend = Backend(served.endpoints, None, 60.0)
        rest = Rest(Shared(backend), ())
        status, body = await asked(rest, "/v1/users/ann/blocked:clear", "POST")
        assert (status, json.loads(body)["unblocked"]) == (200, 1)
        status, body = await asked(rest, f"/v1/users/{'a' * 65}/blocked:clear", "POST")
        assert status == 400 and b"user_id has 65 bytes" in body
        await backend.close()


def test_it_works():
    assert kvraft.__file__.startswith(__file__.rpartition("/tests/")[0])
    asyncio.run(story())
"""


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """The source tree without generated code."""
    for folder in ("kvraft", "protos", "tests", "tools"):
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


def example(name: str) -> str:
    (diff,) = [block.code for block in blocks_of(PAGE) if block.language == "diff" and name in block.code]
    return diff


def changed_by(diff: str) -> set[str]:
    return {line.removeprefix("+++ b/") for line in diff.splitlines() if line.startswith("+++ ")}


def test_a_new_write_takes_at_most_five_server_files() -> None:
    changed = changed_by(example("UnblockAllUsers"))
    server_files = {file for file in changed if not file.startswith("kvraft/client/")}
    assert "kvraft/gateway/http.yaml" in server_files
    assert len(server_files) <= SERVER_FILES_MAX


@pytest.mark.nightly(covered_by="test_a_new_write_takes_at_most_five_server_files")
@pytest.mark.needs("git")
def test_the_new_write_works_through_the_library_and_rest(copy: Path) -> None:
    run(copy, "git", "apply", "-", given=example("UnblockAllUsers"))
    protos = sorted(str(path.relative_to(copy)) for path in copy.glob("protos/**/*.proto"))
    made = ("--python_out=.", "--pyi_out=.", "--grpc_python_out=.")
    run(copy, sys.executable, "-m", "grpc_tools.protoc", "-I", "protos", *made, *protos)
    for generator in ("openapi_document", "sync_services"):
        run(copy, sys.executable, "-m", f"tools.codegen.{generator}")
    (copy / "tests" / "test_story.py").write_text(STORY)
    run(
        copy, sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "tests/test_story.py", *COVERING
    )


def test_a_new_kind_of_row_takes_at_most_two_files() -> None:
    assert len(changed_by(example("drafts.py"))) <= 2


@pytest.mark.needs("git")
def test_moves_checks_exports_sizes_and_erasure_cover_the_new_row(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "kvraft", tmp_path / "kvraft", ignore=shutil.ignore_patterns("_extensions"))
    (tmp_path / "tests").symlink_to(ROOT / "tests")
    run(tmp_path, "git", "apply", "-", given=example("drafts.py"))
    run(tmp_path, sys.executable, "-m", "tests.docs.new_row")
