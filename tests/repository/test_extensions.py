"""The build and the loader of the C extensions, on a miniature copy of the package."""

from __future__ import annotations

import ast
import os
import re
import shutil
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
COPIED = (
    *(
        "pyproject.toml",
        "README.md",
        "LICENSE",
        "tools/packaging/build_hook.py",
        "tools/packaging/constraints.txt",
        "tools/packaging/cores.py",
        "tools/packaging/extensions.py",
    ),
    *("kvraft/__init__.py", "kvraft/compiled.py", "kvraft/version.py"),
)
WRITTEN = {
    "kvraft/lower.py": "def value():\n    return 1\n",
    "kvraft/lower.pxd": "cpdef int value()\n",
    "kvraft/upper.py": "from kvraft.lower import value\n\ndef twice():\n    return 2 * value()\n",
    "kvraft/upper.pxd": "from kvraft.lower cimport value\n",
    "kvraft/binding.pyx": "NAME = 'binding'\n",
}
FUNCTIONS = ast.FunctionDef, ast.AsyncFunctionDef
PROBE = """
from importlib.util import find_spec
from kvraft import compiled, upper
assert compiled.in_use() == upper.__file__.endswith(".so")
print(upper.twice(), compiled.in_use(), find_spec("kvraft.binding") is not None)
"""


@pytest.fixture
def tree(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name, text in ({name: (ROOT / name).read_text() for name in COPIED} | WRITTEN).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.getbasetemp() / "cache"))
    monkeypatch.setenv("CFLAGS", "-O0")
    monkeypatch.delenv("KVRAFT_COMPILE", raising=False)
    monkeypatch.delenv("KVRAFT_PURE_PYTHON", raising=False)
    return tmp_path


def python(tree: Path, *arguments: str, **variables: str) -> str:
    command = [sys.executable, "-B", *arguments]
    ran = subprocess.run(
        command, cwd=tree, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stderr
    return (ran.stdout + ran.stderr).strip()


@pytest.mark.needs("cc")
def test_an_edited_source_is_never_shadowed(tree: Path) -> None:
    assert python(tree, "-c", PROBE) == "2 False False"
    python(tree, "tools/packaging/extensions.py")
    assert python(tree, "-c", PROBE) == "2 True True"
    assert python(tree, "-c", PROBE, KVRAFT_PURE_PYTHON="1") == "2 False True"
    assert python(tree, "tools/packaging/extensions.py") == ""

    (tree / "kvraft/lower.py").write_text("def value():\n    return 2\n")
    assert python(tree, "-c", PROBE) == "4 False True"
    assert python(tree, "tools/packaging/extensions.py") == "compiling 1 of 3 C extensions ..."
    assert python(tree, "-c", PROBE) == "4 True True"

    (tree / "kvraft/binding.pyx").write_text("NAME = 'edited'\n")
    assert python(tree, "-c", PROBE) == "4 True False"


@pytest.mark.needs("cc")
def test_the_transport_is_built_alone_and_keeps_the_current_modules(tree: Path) -> None:
    transport = ("tools/packaging/extensions.py", "--transport")
    assert python(tree, *transport) == "compiling the gRPC transport ..."
    assert python(tree, "-c", PROBE) == "2 False True"
    assert python(tree, "tools/packaging/extensions.py") == "compiling 2 of 3 C extensions ..."
    assert python(tree, *transport) == ""
    assert python(tree, "-c", PROBE) == "2 True True"

    (tree / "kvraft/lower.py").write_text("def value():\n    return 2\n")
    assert python(tree, *transport) == ""
    assert python(tree, "-c", PROBE) == "4 False True"


@pytest.mark.needs("cc")
def test_the_advice_names_the_step_that_is_missing(tree: Path) -> None:
    advice = ("-c", "from kvraft import compiled; print(compiled.advice())")
    assert f"run `make extensions` in {tree}" in python(tree, *advice)
    python(tree, "tools/packaging/extensions.py")
    assert python(tree, *advice) == "None"
    assert python(tree, *advice, KVRAFT_PURE_PYTHON="1").endswith("unset KVRAFT_PURE_PYTHON")
    shutil.rmtree(tree / "tools")
    shutil.rmtree(tree / "kvraft/_extensions")
    assert "install a manylinux wheel" in python(tree, *advice)


@pytest.mark.needs("cc")
def test_a_missing_library_is_named_before_anything_is_compiled(tree: Path) -> None:
    (tree / "kvraft/transport").mkdir()
    (tree / "kvraft/binding.pyx").rename(tree / "kvraft/transport/nghttp2.pyx")
    (compiler := tree / "cc").write_text(
        '#!/bin/sh\ncase "$*" in *libnghttp2*) exit 1;; esac\nexec cc "$@"\n'
    )
    compiler.chmod(0o755)
    output = python(tree, "tools/packaging/extensions.py", "--transport", CC=str(compiler))
    assert output == "note: kvraft.transport.nghttp2 is omitted: cannot link libnghttp2.so.14"


@pytest.mark.needs("cc")
def test_a_compiler_without_the_options_of_gcc_builds_everything(tree: Path) -> None:
    clang = tree / "clang"
    clang.write_text(
        '#!/bin/sh\ncase "$*" in *-fno-tree-*|*--param*|*" -include "*) exit 1;; esac\nexec cc "$@"\n'
    )
    clang.chmod(0o755)
    assert python(tree, "tools/packaging/extensions.py", CC=str(clang)) == "compiling 3 of 3 C extensions ..."
    assert python(tree, "-c", PROBE) == "2 True True"
    assert python(tree, "tools/packaging/extensions.py", CC=str(clang)) == ""


@pytest.mark.needs("cc")
def test_ctrl_c_ends_the_build_without_a_traceback(tree: Path) -> None:
    variables = os.environ | {"CC": "sh -c 'kill -INT 0'"}
    command = [sys.executable, "tools/packaging/extensions.py"]
    ran = subprocess.run(command, cwd=tree, env=variables, capture_output=True, process_group=0, check=False)
    assert ran.returncode == -signal.SIGINT
    assert b"Traceback" not in ran.stderr
    python(tree, "tools/packaging/extensions.py")
    assert python(tree, "-c", PROBE) == "2 True True"


@pytest.mark.needs("cc")
def test_a_binding_that_fails_is_left_out_alone(tree: Path) -> None:
    (tree / "kvraft/binding.pyx").write_text("cdef syntax error\n")
    assert "warning: kvraft.binding was not compiled" in python(tree, "tools/packaging/extensions.py")
    assert python(tree, "-c", PROBE) == "2 True False"


@pytest.mark.needs("cc")
def test_a_module_that_fails_disables_all_modules(tree: Path) -> None:
    (tree / "kvraft/upper.pxd").write_text("cdef syntax error\n")
    output = python(tree, "tools/packaging/extensions.py")
    assert "warning: kvraft.upper was not compiled" in output
    assert "upper.pxd:1:" in output
    assert python(tree, "-c", PROBE) == "2 False True"


@pytest.mark.parametrize(
    ("variables", "is_compiled"),
    [
        ({}, True),
        ({"KVRAFT_COMPILE": "0"}, False),
        ({"CC": "no-such-compiler"}, False),
        ({"CC": "false"}, False),
    ],
)
@pytest.mark.needs("cc")
def test_a_wheel_works_with_and_without_a_compiler(
    tree: Path, variables: dict[str, str], is_compiled: bool
) -> None:
    python(tree, "-m", "hatchling", "build", "--target=wheel", **variables)
    (wheel,) = (tree / "dist").iterdir()
    assert wheel.name.endswith("-py3-none-any.whl") != is_compiled
    shutil.rmtree(tree / "kvraft")
    with zipfile.ZipFile(wheel) as files:
        files.extractall(tree)
    assert python(tree, "-c", PROBE) == f"2 {is_compiled} {is_compiled}"


def test_no_compiled_module_unpacks_arguments_for_a_cimported_function() -> None:
    """Cython accepts such a call, which then raises NameError in the compiled module only."""
    found = []
    for declarations in (ROOT / "kvraft").rglob("*.pxd"):
        functions = {
            f"{name}.{function}"
            for package, names in re.findall(
                r"^from (\S+) cimport (.+)", declarations.read_text(), re.MULTILINE
            )
            for name in names.split(", ")
            if (other := ROOT.joinpath(*package.split("."), f"{name}.pxd")).exists()
            for function in re.findall(r"^cp?def .*?(\w+)\(", other.read_text(), re.MULTILINE)
        }
        if functions:
            found += [
                f"{declarations.stem}.py:{call.lineno}"
                for call in ast.walk(ast.parse(declarations.with_suffix(".py").read_text()))
                if isinstance(call, ast.Call)
                and any(isinstance(each, ast.Starred) for each in call.args)
                and ast.unparse(call.func) in functions
            ]
    assert found == []


def test_no_compiled_coroutine_or_generator_defines_a_function() -> None:
    """Cython keeps all of their variables in one object, to which the function refers. That cycle would hold
    a request until the next garbage collection, which may be gigabytes later."""
    found = []
    for source in (each.with_suffix(".py") for each in (ROOT / "kvraft").rglob("*.pxd")):
        for outer in ast.walk(ast.parse(source.read_text() if source.exists() else "")):
            if isinstance(outer, FUNCTIONS):
                inner = [each for each in ast.walk(outer) if isinstance(each, FUNCTIONS) and each != outer]
                own = set(ast.walk(outer)).difference(*map(ast.walk, inner))
                yields = any(isinstance(each, ast.Yield | ast.YieldFrom) for each in own)
                if yields or isinstance(outer, ast.AsyncFunctionDef):
                    found += [f"{source.name}:{each.lineno}" for each in inner]
    assert found == []
