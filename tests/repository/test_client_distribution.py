"""The contents of kvraft-client. tests/clients/test_python_installation.py installs it."""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement

import kvraft.client
from kvraft.version import __version__
from tests.repository.test_lock import unlocked
from tests.repository.test_release import ROOT, built

SOURCE = ROOT / "clients" / "python"
PROJECT = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]
IMPORT_NAMES = {
    "googleapis-common-protos": "google.rpc",
    "grpcio": "grpc",
    "grpcio-status": "grpc_status",
    "protobuf": "google.protobuf",
    "tzdata": "zoneinfo",
}
OPTIONAL = {
    # kvctl says what to install.
    ("kvctl/import_export/sources/redis.py", "redis"),
    ("kvraft/media/bucket.py", "obstore"),
    # Only within a span of the application, which has imported it.
    ("kvraft/client/wire/tracing.py", "opentelemetry"),
    # In a function that only servers call.
    ("kvraft/tls/expiry.py", "structlog"),
}


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return built(SOURCE, "wheel", tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """As after `pip install --target`, where .pth files have no effect."""
    directory = tmp_path_factory.mktemp("installed")
    with zipfile.ZipFile(wheel) as files:
        files.extractall(directory)
    return directory


def python(installed: Path, *arguments: str, path: tuple[Path, ...] = ()) -> tuple[int, str]:
    """Runs with this environment's libraries, but without its editable kvraft."""
    variables = os.environ | {"PYTHONPATH": os.pathsep.join([*map(str, path), sysconfig.get_path("platlib")])}
    command = [sys.executable, "-S", *arguments]
    ran = subprocess.run(command, cwd=installed, env=variables, capture_output=True, text=True, check=False)
    return ran.returncode, ran.stdout + ran.stderr


def imports(file: Path) -> Iterator[str]:
    """Includes the imports inside functions."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def test_the_client_imports_only_its_own_modules_and_dependencies(installed: Path) -> None:
    root, placeholder = installed / "_kvraft_client", (SOURCE / "server_only.py").read_text()
    files = {file.relative_to(root).as_posix(): file for file in root.rglob("*.py")}
    omitted = tuple(
        name.removesuffix("py").replace("/", ".") for name in files if files[name].read_text() == placeholder
    )
    assert "kvraft.node." in omitted
    used = {(name, f"{module}.") for name, file in files.items() for module in imports(file)}
    remedy = "remove the import, or extend clients/python/pyproject.toml"
    assert {(name, module) for name, module in used if module.startswith(omitted)} == set(), remedy

    declared = [IMPORT_NAMES.get(each.name, each.name) for each in map(Requirement, PROJECT["dependencies"])]
    known = tuple(
        f"{name}." for name in (*declared, *sys.stdlib_module_names, "compression", "kvraft", "kvctl")
    )
    undeclared = {(name, module.partition(".")[0]) for name, module in used if not module.startswith(known)}
    assert undeclared == OPTIONAL, remedy
    assert [name for name in declared if not any(module.startswith(f"{name}.") for _, module in used)] == []


def test_every_module_imports_without_the_optional_packages(installed: Path) -> None:
    program = """
import importlib, pkgutil, sys
sys.modules.update(obstore=None, redis=None, structlog=None)
import kvctl, kvraft.client
for package in (kvctl, kvraft.client):
    assert "_kvraft_client" in package.__file__
    for module in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        if module.name != "kvctl.import_export.sources.redis":
            importlib.import_module(module.name)
kvctl.root.kvctl(["backup", "list", "s3://bucket", "--s3-endpoint=http://127.0.0.1:1"])
"""
    status, output = python(installed, "-c", program)
    assert "requires the obstore package: pip install" in output
    assert status == 2


def test_type_checkers_find_a_package_with_explicit_exports_instead_of_the_loader(installed: Path) -> None:
    stubs = installed / "kvraft-stubs"
    assert (stubs / "py.typed").read_text() == "partial\n"
    assert (stubs / "__init__.pyi").exists()
    assert (stubs / "client" / "client.py").exists()
    assert not (stubs / "testing.py").exists()  # it resolves to the complete distribution
    tree = ast.parse((stubs / "client" / "__init__.pyi").read_text())
    exported = {each.asname for node in tree.body if isinstance(node, ast.ImportFrom) for each in node.names}
    assert exported == set(kvraft.client.__all__)


def test_kvctl_does_not_need_what_click_8_1_lacks(installed: Path) -> None:
    assert "8.1.8" in next(Requirement(each) for each in PROJECT["dependencies"] if "click" in each).specifier
    for file in (installed / "_kvraft_client").rglob("*.py"):
        assert not re.search(r"click\.(ParamType\[|Choice\[|NoSuchCommand)", file.read_text()), file


def test_the_generated_code_accepts_older_runtimes(installed: Path) -> None:
    checks = ("ValidateProtobufRuntimeVersion", "GRPC_GENERATED_VERSION")
    assert [
        file for file in installed.rglob("*_pb2*.py") for check in checks if check in file.read_text()
    ] == []


def test_the_version_and_dependencies_agree_with_the_server(installed: Path) -> None:
    assert PROJECT["version"] == __version__
    assert unlocked(PROJECT["dependencies"]) == []
    status, output = python(installed, "-m", "kvctl", "--version")
    assert (status, __version__ in output) == (0, True)


@pytest.mark.parametrize(
    "argument", ["-mkvraft", "-cfrom kvraft import testing", "-cimport kvraft.node.node"]
)
def test_a_server_module_names_the_complete_distribution(installed: Path, argument: str) -> None:
    status, output = python(installed, argument)
    assert status == 1
    assert "is not part of kvraft-client; install the complete kvraft" in output.splitlines()[-1]


@pytest.mark.parametrize("setup", ["pass", "import site; site.addsitedir('.')"])
def test_the_complete_distribution_shares_no_file_and_takes_precedence(installed: Path, setup: str) -> None:
    assert not {"kvraft", "kvctl"} & set(os.listdir(installed))
    program = f"{setup}; import kvctl, kvraft.testing; print(*kvraft.__path__, *kvctl.__path__)"
    path = (installed / "_kvraft_client", ROOT, ROOT / "cli")
    assert python(installed, "-c", program, path=path) == (0, f"{ROOT}/kvraft {ROOT}/cli/kvctl\n")


def test_a_submodule_can_be_imported_while_another_thread_loads_the_package(installed: Path) -> None:
    program = """
import site, sys, threading
site.addsitedir(".")
thread = threading.Thread(target=__import__, args=["kvraft.limits"])

def import_before_the_package_runs(event, _):
    if event == "exec" and "kvraft" in sys.modules and thread.ident is None:
        thread.start()
        thread.join(1)

sys.addaudithook(import_before_the_package_runs)
import kvraft
thread.join()
"""
    assert python(installed, "-c", program) == (0, "")


def test_the_source_distribution_builds_the_same_wheel(wheel: Path, tmp_path: Path) -> None:
    with tarfile.open(built(SOURCE, "sdist", tmp_path / "sdist")) as source:
        source.extractall(tmp_path, filter="data")
    again = built(tmp_path / f"kvraft_client-{__version__}", "wheel", tmp_path / "wheel")
    assert again.name.endswith("-py3-none-any.whl")
    assert again.read_bytes() == wheel.read_bytes()
