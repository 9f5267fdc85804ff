"""What kvctl waits for before it does anything: the time of a short command is that of its imports."""

from __future__ import annotations

import ast
import json
import os
import subprocess
import sys

import pytest

from kvctl.process import deferred
from tests.support.fakes.kv_server import FakeNode, FakeServer

HEAVY = {"grpc", "google.protobuf", "rich", "asyncio", "kvraft.client", "kvraft.v1", "subprocess"}
SERVICES = {"users", "messaging", "recipes"}
OTHER_CALLS = {
    "cluster",
    "kv.compare",
    "kv.operations",
    "kv.range_stream",
    "kv.results",
    "kv.txn",
    "kv.watch",
    "sync.watch",
}


def imported(*arguments: str, **environment: str) -> set[str]:
    """The modules that a command line has imported when it ends."""
    look = (
        "import os, sys; os._exit = lambda code: print("
        "[name for name, each in sys.modules.items() if type(each).__name__ != '_Placeholder'], "
        "file=sys.stderr);"
        "from kvctl.__main__ import main; main()"
    )
    result = subprocess.run(
        [sys.executable, "-c", look, *arguments],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return set(ast.literal_eval(result.stderr.splitlines()[-1]))


@pytest.mark.parametrize("arguments", [["--version"], ["version"], ["help"], ["--help"]])
def test_offline_commands_import_no_heavy_library(arguments: list[str]) -> None:
    assert not imported(*arguments) & (HEAVY - {"asyncio", "subprocess"})


def test_version_flag_imports_no_command_module() -> None:
    modules = imported("--version")
    assert not modules & HEAVY
    assert not {name for name in modules if name.startswith("kvctl.commands.")}


@pytest.mark.parametrize("words", ["kvctl ge", "kvctl get --", "kvctl msg se"])
def test_shell_completion_imports_no_heavy_library(words: str) -> None:
    count = str(len(words.split()) - 1)
    modules = imported(_KVCTL_COMPLETE="bash_complete", COMP_WORDS=words, COMP_CWORD=count)
    assert not modules & (HEAVY - {"asyncio", "subprocess"})


def test_get_imports_only_the_modules_it_uses(server: FakeServer, node: FakeNode) -> None:
    node.put(b"k", b"v")
    modules = imported("get", "k", KVRAFT_ENDPOINTS=server.endpoint)
    assert "grpc" in modules
    assert not modules & {
        "rich",
        "grpc_status",
        "ssl",
        "textwrap",  # for a traceback that nobody reads
        "cryptography",
        "importlib.metadata",
        "google.protobuf.text_format",
        *(f"kvraft.client.{name}" for name in SERVICES | OTHER_CALLS),
    }
    assert {name for name in modules if name.startswith("kvctl.commands.")} == {"kvctl.commands.get"}


def test_a_deferred_module_works_when_it_is_needed() -> None:
    program = (
        "from kvctl.process import deferred; deferred.install();"
        "import asyncio, json, ssl, sys; from gzip import compress;"
        "assert '_ssl' not in sys.modules;"
        "assert isinstance(ssl.create_default_context(), ssl.SSLContext);"
        "assert asyncio.base_events.sslproto.SSLProtocol;"
        "print(json.dumps([name for name in deferred.MODULES if sys.modules[name].__file__]))"
    )
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60, check=True)
    assert json.loads(result.stdout) == list(deferred.MODULES)
