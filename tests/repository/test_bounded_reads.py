"""A user's file is read through `kvraft.api.text_files`, which enforces a limit."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from fnmatch import fnmatch

import pytest

from tests.repository.test_tidy import modules, tree_of

EXEMPT = {
    "the reader itself": "kvraft.api.text_files",
    "a node's own files": "kvraft.storage.* kvraft.migrations.peers kvraft.media.directory "
    "kvraft.server.scans kvraft.backup_writer.location kvraft.local.reaper kvraft.testing.local_cluster",
    "what a node has archived": "kvraft.backup.archive.verification kvraft.backup.erasures "
    "kvraft.restore.source",
    "files of the package": "kvraft.compiled kvraft.version kvraft.gateway.chat_module kvraft.gateway.rest "
    "kvraft.gateway.routes kvraft.commands.apply.connection kvraft.commands.init.files",
    "files of the kernel": "kvraft.process.heap kvraft.process.memory kvraft.process.mounts "
    "kvraft.process.inheritance kvctl.process.guardian",
    "runs on a machine without kvraft": "kvraft.commands.apply.agent.*",
    "a response, not a file": "kvctl.commands.diagnose kvctl.import_export.sources.etcd kvraft.node.node "
    "kvraft.backup_writer.blocking kvraft.restore.state_reader kvraft.process.reload_socket",
    "TLS records in memory": "kvraft.transport.tls kvraft.proxy.h2corn_workarounds.*",
}
"""The modules that may read without a limit, by the reason."""
_WHOLE_READS = {"read", "read_bytes", "read_text", "readline", "readlines"}
_PARSERS = {"json.load", "tomllib.load", "tomllib.loads", "yaml.load", "yaml.safe_load"}


def unbounded_reads(node: ast.AST, *, is_async: bool = False) -> Iterator[ast.expr]:
    """Yields the expressions that read a whole file or line, or parse without a limit on the depth."""
    match node:
        case ast.Attribute(value=ast.Name(id=module), attr=name) if f"{module}.{name}" in _PARSERS:
            yield node
        case ast.Call(func=ast.Attribute(value=owner, attr=name), args=arguments) if name in _WHOLE_READS:
            source = ast.unparse(owner)
            # In a coroutine, `read()` receives one message of a stream.
            is_message = is_async and name == "read" and "stdin" not in source and "file" not in source
            is_safe = source.startswith(("text_files", "resources.files("))
            if not (is_message or is_safe) and all(map(_is_text, arguments)):
                yield node
        case ast.For(iter=lines) | ast.comprehension(iter=lines) if "sys.stdin" in ast.unparse(lines):
            yield lines
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            is_async = isinstance(node, ast.AsyncFunctionDef)
    for child in ast.iter_child_nodes(node):
        yield from unbounded_reads(child, is_async=is_async)


def _is_text(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and isinstance(node.value, str)


def test_no_file_of_a_user_is_read_without_a_limit() -> None:
    exempt = [pattern for patterns in EXEMPT.values() for pattern in patterns.split()]
    found = [
        f"{name}:{each.lineno}: {ast.unparse(each)}"
        for name, file in modules().items()
        if re.search(r"\.(read|load|safe_load)|stdin", file.read_text())
        if not any(fnmatch(name, pattern) for pattern in exempt)
        for each in unbounded_reads(tree_of(name))
    ]
    assert found == [], "read it with kvraft.api.text_files"


@pytest.mark.parametrize(
    "code",
    [
        "path.read_bytes()",
        "path.read_text('utf-8')",
        "open(path).readline()",
        "async def f(): sys.stdin.buffer.read()",
        "[line for line in sys.stdin]",
        "tomllib.loads(text)",
    ],
)
def test_an_unbounded_read_is_found(code: str) -> None:
    assert len(list(unbounded_reads(ast.parse(code)))) == 1
