"""kvraft-client in new virtual environments, outside the checkout and without a compiler."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvraft.testing import LocalCluster
from kvraft.version import __version__
from tests.cluster.development.test_installation import run
from tests.compat.releases import unpack
from tests.repository.test_client_distribution import ROOT, SOURCE, built
from tests.support.requirements import program

pytestmark = [
    pytest.mark.release(
        covered_by="repository/test_client_distribution.py::test_the_client_imports_only_its_own_modules_and_dependencies"
    ),
    pytest.mark.needs("git", "python3.11", "releases"),
]

UV = Path(sys.executable).with_name("uv")
PYTHON, KVCTL = "venv/bin/python", "venv/bin/kvctl"
NEIGHBORS = {
    "opentelemetry-exporter-otlp==1.41.*": "opentelemetry.exporter.otlp.proto.grpc.trace_exporter",
    "google-cloud-pubsub==2.34.*": "google.cloud.pubsub_v1",
    "temporalio==1.21.*": "temporalio.client",
}
"""Packages that hold protobuf below 7, and a module of each that uses it."""
CHAT = """
from kvraft.client import NotFound, SyncClient
with SyncClient(timeout_s=30) as client:
    client.sessions.register_device("ben", "phone")
    client.messages.send("ann", to="ben", text="hello")
    for received in client.messages.receive("ben", "phone", until_empty=True):
        print("received", received.text)
        received.ack()
    try:
        client.messages.queue("ben", "laptop")
    except NotFound as error:
        print(error.reason)
"""
TYPED = """
from typing import assert_type
from kvraft.client import Client, GetResult, SyncClient

async def read(client: Client, blocking: SyncClient) -> None:
    assert_type(await client.kv.get(b"key"), GetResult)
    assert_type(blocking.kv.get(b"key"), GetResult)
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, secure=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return built(SOURCE, "wheel", tmp_path_factory.mktemp("wheel"))


@pytest.fixture(autouse=True)
def environment(cluster: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(FileNotFoundError):  # the installation must not find a compiler
        subprocess.call(["cc", "--version"])
    for name in [name for name in os.environ if name.startswith(("KVRAFT_", "PYTHONPATH"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("KVRAFT_ENDPOINTS", cluster.endpoints)
    for name in ("ca_file", "cert_file", "key_file"):
        monkeypatch.setenv(f"KVRAFT_{name.upper()}", str(getattr(cluster.tls, name)))
    monkeypatch.chdir(tmp_path)
    run(UV, "venv", "--python", program("python3.11"), "venv")  # old dependencies lack newer wheels


def pip(*arguments: str | Path) -> None:
    run(UV, "pip", *arguments, "--python", PYTHON)


@pytest.mark.parametrize("neighbor", NEIGHBORS)
def test_the_client_chats_over_mtls_beside_another_protobuf_user(wheel: Path, neighbor: str) -> None:
    for source in (wheel, f"git+{ROOT.as_uri()}#subdirectory=clients/python"):
        pip("install", neighbor, source)
        assert "received hello\nDEVICE_NOT_FOUND\n" in run(
            PYTHON, "-c", f"import {NEIGHBORS[neighbor]}{CHAT}"
        )
        pip("uninstall", "kvraft-client")


def test_kvctl_and_type_checking_work_on_the_oldest_dependencies(tmp_path: Path) -> None:
    pip("install", "--resolution=lowest-direct", "--requirements", SOURCE / "pyproject.toml")
    pip("install", built(SOURCE, "sdist", tmp_path / "sdist"))
    assert "received hello\nDEVICE_NOT_FOUND\n" in run(PYTHON, "-c", CHAT)
    for command in ("status", "backup create backup", "backup verify backup"):
        run(KVCTL, "--timeout=30", *command.split())
    script = "import kvraft; reveal_type(kvraft.__version__)"
    assert 'str"' in run(sys.executable, "-m", "mypy", "--python-executable", PYTHON, "-c", script)


def test_type_checkers_and_editors_resolve_the_client(wheel: Path) -> None:
    pip("install", wheel, "ty", "pyrefly", "pyright[nodejs]", "mypy", "jedi")
    Path("app.py").write_text(TYPED)
    for checker in (
        f"ty check --python={PYTHON}",
        f"pyrefly check --python-interpreter-path={PYTHON}",
        f"pyright --pythonpath={PYTHON}",
        "mypy",
    ):
        run(*f"venv/bin/{checker} app.py".split())
    script = "import jedi; print(*(c.name for c in jedi.Script('from kvraft.client import S').complete()))"
    assert "SyncClient" in run(PYTHON, "-c", script).split()


def test_another_version_of_the_server_can_be_added_and_removed(wheel: Path, tmp_path: Path) -> None:
    unpack("0.6.0", tmp_path / "old", "kvraft", "cli", "tools", "pyproject.toml", "README.md", "LICENSE")
    server = built(tmp_path / "old", "wheel", tmp_path / "wheel")
    for action, subject, version in (
        ("install", wheel, __version__),
        ("install", server, "0.6.0"),
        ("uninstall", "kvraft-client", "0.6.0"),
        ("install", wheel, "0.6.0"),
        ("uninstall", "kvraft", __version__),
    ):
        pip(action, subject)
        assert version in run(PYTHON, "-m", "kvctl", "--version")
        run(PYTHON, "-m", "kvctl", "--timeout=30", "put", "key", "value")
