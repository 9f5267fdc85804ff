"""The ways to install the server, each in a new virtual environment."""

from __future__ import annotations

import json
import os
import runpy
import shlex
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from kvraft.local.ports import free_ports
from kvraft.version import __version__

ROOT = Path(__file__).parents[3]
MANYLINUX = ROOT / "tools" / "packaging" / "manylinux.py"
FAST = "runtime: nghttp2 transport, compiled modules"

pytestmark = pytest.mark.needs("cc")


@pytest.fixture(autouse=True)
def environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("KVRAFT_", "MAKE", "PYTHONPATH"))]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)


def run(*command: str | Path) -> str:
    ran = subprocess.run(command, capture_output=True, text=True, timeout=3600, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def new_venv(directory: Path) -> Path:
    run(sys.executable, "-m", "venv", directory)
    return directory / "bin"


def node_of(programs: Path) -> tuple[str, set[Path]]:
    """Starts a node. Returns the output of `kvctl status`, and the copies of libnghttp2 that it loaded."""
    clients, peers = (f"127.0.0.1:{port}" for port in free_ports(2))
    flags = ["--node-id=1", "--cluster-name=new", "--data-dir=data", f"--initial-member=1={clients},{peers}"]
    with subprocess.Popen([programs / "kvraft", "serve", *flags]) as node:
        try:
            kvctl = (programs / "kvctl", f"--endpoints={clients}")
            run(*kvctl, "--timeout=120", "put", "key", "value")
            mapped = Path(f"/proc/{node.pid}/maps").read_text().split()
            return run(*kvctl, "status"), {Path(each) for each in mapped if "/libnghttp2" in each}
        finally:
            node.terminate()


@pytest.mark.nightly(
    covered_by="repository/test_extensions.py::test_a_wheel_works_with_and_without_a_compiler"
)
def test_the_wheel_needs_no_compiler_and_no_libnghttp2(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(sys.executable, MANYLINUX, "dist")
    (wheel,) = Path("dist").iterdir()
    assert "manylinux" in wheel.name
    with zipfile.ZipFile(wheel) as files:
        assert b"Tsujikawa" in files.read(f"kvraft-{__version__}.dist-info/licenses/libnghttp2.LICENSE")
    (library,) = runpy.run_path(str(MANYLINUX.with_name("sbom.py")))["bundled"](wheel.parent)
    assert "nghttp2" in library["purl"]
    assert library["licenses"] == [{"license": {"id": "MIT"}}]

    programs = new_venv(tmp_path / "venv")
    monkeypatch.setenv("PATH", str(programs))
    run(programs / "pip", "install", "--only-binary=:all:", wheel)
    run(programs / "kvraft", "demo")
    status, libraries = node_of(programs)
    assert FAST in status
    assert {each.parent.name for each in libraries} == {"kvraft.libs"}


def test_no_wheel_is_released_without_its_extensions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CC", "no-such-compiler")
    with pytest.raises(AssertionError, match="C extensions were not compiled"):
        run(sys.executable, MANYLINUX, "dist")
    assert list(Path().glob("dist/*")) == []


@pytest.mark.needs("git")
@pytest.mark.release(
    covered_by="repository/test_extensions.py::test_a_wheel_works_with_and_without_a_compiler"
)
def test_installation_from_a_git_url_compiles_and_shows_progress(tmp_path: Path) -> None:
    programs = new_venv(tmp_path / "venv")
    output = run(programs / "pip", "install", "--verbose", f"git+{ROOT.as_uri()}")
    assert "C extensions ..." in output
    assert FAST in node_of(programs)[0]
    run(programs / "kvraft", "demo")


@pytest.mark.nightly(covered_by="test_installation_from_a_git_url_compiles_and_shows_progress")
@pytest.mark.needs("git")
def test_make_demo_installs_no_development_tools(tmp_path: Path) -> None:
    run("git", "clone", ROOT, "clone")
    output = run("make", "-C", "clone", "demo", f"PYTHON={shlex.quote(sys.executable)}")
    assert "compiling the gRPC transport ..." in output
    assert output.count("run `make extensions`") == 1
    programs = tmp_path / "clone" / ".venv" / "bin"
    installed = {
        each["name"]
        for each in json.loads(subprocess.check_output([programs / "pip", "list", "--format=json"]))
    }
    assert installed.isdisjoint({"pytest", "mypy", "grpcio-tools", "starlette"})
    assert "nghttp2 transport, interpreted modules" in node_of(programs)[0]
    run("make", "-C", "clone", "extensions")
    assert FAST in node_of(programs)[0]
