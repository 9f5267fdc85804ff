"""What a server imports, which is most of the time in which it starts."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROBE = """
import contextlib, importlib, sys
from kvraft.__main__ import main
names, sys.argv = sys.argv[1:], ["kvraft", "--version"]
with contextlib.suppress(SystemExit):
    main()
for name in names:
    importlib.import_module(name)
print(*sys.modules)
import rich  # the processes with progress bars still load it
"""
OPTIONAL = (
    "rich",
    "obstore",
    "opentelemetry",
    "kvctl",
    "kvraft.backup.archive",
    "kvraft.demo",
    "kvraft.migrations",
)
NOT_IN_A_NODE = ("prometheus_client", "starlette", "yaml", "kvraft.client", "kvraft.local")
NOT_IN_A_GATEWAY = ("lmdb", "kvraft.machine.machine", "kvraft.peers", "kvraft.rpc", "kvraft.server")


@pytest.mark.parametrize(
    ("entries", "unwanted", "budget"),
    [
        (["kvraft.server.main"], NOT_IN_A_NODE, 742),
        (["kvraft.gateway.app", "kvraft.proxy.web_server"], NOT_IN_A_GATEWAY, 249),
    ],
    ids=["node", "gateway"],
)
def test_a_server_imports_only_what_it_uses(
    entries: list[str], unwanted: tuple[str, ...], budget: int
) -> None:
    """The budget is the number of kvraft's own modules."""
    ran = subprocess.run([sys.executable, "-c", PROBE, *entries], capture_output=True, text=True, check=True)
    modules = set(ran.stdout.split())
    assert set(entries) <= modules
    assert not modules & {*OPTIONAL, *unwanted}
    assert sum(name.startswith("kvraft.") for name in modules) <= budget


def test_the_path_of_a_request_imports_nothing() -> None:
    """A late import stalls the event loop, and mixes two versions once the package has been upgraded."""
    found = [
        f"{file.relative_to(ROOT)}:{statement.lineno}"
        for package in ("machine", "node", "raft", "rpc")
        for file in (ROOT / "kvraft" / package).rglob("*.py")
        if "    import " in (text := file.read_text()) or "    from " in text
        for function in ast.walk(ast.parse(text))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        for statement in ast.walk(function)
        if isinstance(statement, ast.Import | ast.ImportFrom)
    ]
    assert found == []


def test_the_pytest_plugin_does_not_import_the_client() -> None:
    """Every pytest run in an environment with kvraft loads it."""
    program = "import sys, kvraft.testing.fixtures; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"grpc", "cryptography", "kvraft.client", "kvraft.local"} & set(modules)
