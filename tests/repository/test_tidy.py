"""The house stays tidy: maps are complete, files and functions short, and the text speaks of kvraft alone.

What is not so yet stands in a list, and the lists only shrink: whoever mends an entry strikes it.
"""

from __future__ import annotations

import ast
import re
import subprocess
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

import pytest

from tests.support.suites import REAL_PROCESSES

ROOT = Path(__file__).parents[2]

LINES_MAX = 700
"""Catches only the extreme. Files are split by job, not by length."""
FUNCTION_LINES_MAX = 60
LONG_FUNCTIONS: dict[str, int] = {}

GENERATED = {"v1", "v3"}
"""Folders of what `make protos` makes."""
ONE_FOR_EACH = {"kvctl.commands", "kvraft.demo.scenes"}
"""Packages with a module for each member of a list that their code holds."""


@cache
def modules() -> dict[str, Path]:
    """Returns the files of both packages by the names of their modules; not the generated ones."""
    files = sorted([*(ROOT / "kvraft").rglob("*.py"), *(ROOT / "cli" / "kvctl").rglob("*.py")])
    return {_name_of(file): file for file in files if GENERATED.isdisjoint(file.parts)}


def _name_of(file: Path) -> str:
    parts = file.relative_to(ROOT).with_suffix("").parts
    return ".".join(part for part in parts if part != "__init__").removeprefix("cli.")


def tree_of(module: str) -> ast.Module:
    return ast.parse(modules()[module].read_text())


PACKAGES = [name for name, file in modules().items() if file.name == "__init__.py"]


@pytest.mark.parametrize("package", sorted(set(PACKAGES) - ONE_FOR_EACH))
def test_package_docstring_names_its_modules(package: str) -> None:
    named = _named(ast.get_docstring(tree_of(package)) or "")
    children = {name.rpartition(".")[2] for name in modules() if name.rpartition(".")[0] == package}
    unnamed = {
        child for child in children - {"__main__"} if not any(fnmatch(child, pattern) for pattern in named)
    }
    assert unnamed == set(), f"the docstring of {package} does not say what these are for"


def _named(docstring: str) -> set[str]:
    """Returns the modules that a chapter names: in its map, before the gap of a line, or `as code`."""
    named: set[str] = set()
    for line in docstring.splitlines():
        row = re.match(r"\s*([\w*/]+(?:, [\w*/]+)*)\s{2,}\S", line)
        if row:
            named.update(each.strip("/") for each in row[1].split(", "))
    for code in re.findall(r"`([\w.*/]+)`", docstring):
        named.update(re.split(r"[./]", code))
    return named


def test_features_do_not_read_the_shard_table() -> None:
    """They ask `core.placement` instead."""
    features = [name for name in modules() if re.match(r"kvraft\.machine\.users\.(?!core\b)", name)]
    assert [name for name in features if "space.shards" in modules()[name].read_text()] == []


def test_no_file_is_extremely_long() -> None:
    lines = {name: len(file.read_text().splitlines()) for name, file in modules().items()}
    assert {name: count for name, count in lines.items() if count > LINES_MAX} == {}


def test_functions_are_short() -> None:
    functions = (
        (f"{name}.{node.name}", (node.end_lineno or 0) - node.lineno + 1)
        for name in modules()
        for node in ast.walk(tree_of(name))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    )
    _only_shrinks({name: lines for name, lines in functions if lines > FUNCTION_LINES_MAX}, LONG_FUNCTIONS)


def _only_shrinks(found: dict[str, int], known: dict[str, int]) -> None:
    grown = {name: count for name, count in found.items() if count > known.get(name, 0)}
    assert grown == {}, "too long: these want to be two"
    assert sorted(set(known) - set(found)) == [], "short enough now: strike them from the list"


FOREIGN = (
    r"\b(issue|ticket|PR) #?[0-9]+",  # numbers that only a tracker explains
    r"(^|[^[:alnum:]_.<>])/(home|root|work|Users)/[[:alnum:]]",  # paths of somebody's machine
    r"\b(TODO|FIXME|XXX)\b",  # what is left belongs into a tracker
)


@pytest.mark.needs("git")
def test_no_file_has_a_ticket_number_a_private_path_or_a_todo() -> None:
    patterns = [argument for pattern in FOREIGN for argument in ("-e", pattern)]
    command = ["git", "grep", "-nIE", *patterns, "--", ".", ":!tests/repository/test_tidy.py"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (found.returncode, found.stdout) == (1, ""), found.stderr


STARTS_A_CLUSTER = re.compile(
    r"^from (kvraft\.testing|tests\.cluster\.support\.harness) import .*Cluster\b", re.MULTILINE
)
COMPILED_ONLY = ROOT / "tests" / "unit" / "typing" / "accepted.py"


def test_clusters_are_started_only_in_the_real_process_directories() -> None:
    """A test in any other directory is in `make test`, and runs again on the newest Python."""
    elsewhere = [
        str(file.relative_to(ROOT))
        for file in (ROOT / "tests").rglob("*.py")
        if file.relative_to(ROOT).parts[1] not in REAL_PROCESSES and file != COMPILED_ONLY
        if STARTS_A_CLUSTER.search(file.read_text())
    ]
    assert elsewhere == []
