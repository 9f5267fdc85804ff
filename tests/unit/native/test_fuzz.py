from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
NATIVE = [each for each in sorted(ROOT.glob("kvraft/**/*.pyx")) if each.with_suffix(".py").exists()]


def build(source: Path, name: str, directory: Path) -> None:
    translated = directory / f"{name}.c"
    cython = [sys.executable, "-m", "cython", "-3", "-I.", f"--module-name={name}", source, "-o", translated]
    subprocess.run(cython, cwd=ROOT, check=True)
    flags = ["-shared", "-fPIC", "-w", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"]
    include = f"-I{sysconfig.get_path('include')}"
    subprocess.run(["cc", *flags, include, translated, "-o", translated.with_suffix(".so")], check=True)


@pytest.mark.needs("cc")
@pytest.mark.release(
    covered_by="unit/machine/test_compiled.py::test_compiled_and_interpreted_digests_are_identical"
)
def test_the_native_modules_match_their_python_forms_without_memory_errors(tmp_path: Path) -> None:
    for source in NATIVE:
        build(source, ".".join(source.relative_to(ROOT).with_suffix("").parts), tmp_path)
    build(Path(__file__).with_name("sample_row.pyx"), "sample_row", tmp_path)
    library = subprocess.check_output(["cc", "-print-file-name=libasan.so"], text=True).strip()
    # Python's own allocator would hide the bounds of small objects.
    sanitized = {"LD_PRELOAD": library, "ASAN_OPTIONS": "detect_leaks=0", "PYTHONMALLOC": "malloc"}
    command = [sys.executable, "-m", "tests.unit.native.fuzz", tmp_path, "3000"]
    ran = subprocess.run(
        command, cwd=ROOT, env=os.environ | sanitized, capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stderr[-4_000:]
