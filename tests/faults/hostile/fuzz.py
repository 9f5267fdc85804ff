"""python -m tests.faults.hostile.fuzz [SECONDS [SEED] | FILE]

Fuzzes the nghttp2 transport, or replays one input.

The binding is built with AddressSanitizer and UBSan. Atheris guides the targets of
`tests.unit.transport.fuzzing` by the coverage of both the binding and the Python modules. libnghttp2 itself
is not instrumented, but its allocations and its calls of the C library are checked. The corpus and failing
inputs are kept in dist/fuzz.
"""

from __future__ import annotations

import ctypes
import importlib.util
import os
import random
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.support.nightly import SKIPPED

ROOT = Path(__file__).parents[3]
DIRECTORY = ROOT / "dist" / "fuzz"
MODULE = "kvraft.transport.nghttp2"
BINARY = DIRECTORY / "nghttp2.so"
SECONDS, SEED = "300", "1"
INPUT_BYTES_MAX = 1_000
IN_CHILD = "--sanitized"


def build() -> None:
    source, compiled, hooks = (DIRECTORY / name for name in ("nghttp2.c", "nghttp2.o", "coverage.o"))
    binding = ROOT / "kvraft" / "transport" / "nghttp2.pyx"
    coverage = Path(__file__).with_name("fuzz_coverage.c")
    if BINARY.exists() and BINARY.stat().st_mtime > max(each.stat().st_mtime for each in (binding, coverage)):
        return
    flags = ["-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-fsanitize-coverage=trace-pc"]
    flags += [
        "-c",
        "-fPIC",
        "-O1",
        "-g",
        "-w",
        "-fno-strict-aliasing",
        f"-I{sysconfig.get_path('include')}",
    ]
    for command in (
        [sys.executable, "-m", "cython", f"--module-name={MODULE}", binding, "-o", source],
        ["gcc", "-std=c23", "-c", "-fPIC", "-O2", coverage, "-o", hooks],
        ["gcc", *flags, source, "-o", compiled],
        # GCC's sanitizer libraries are not linked, because Atheris provides its own.
        ["gcc", "-shared", compiled, hooks, "-o", BINARY, "-l:libnghttp2.so.14"],
    ):
        subprocess.run(command, check=True)


def fuzz(arguments: list[str]) -> None:
    """Runs in the process that has the sanitizers' runtime."""
    import atheris
    import structlog

    spec = importlib.util.spec_from_file_location(MODULE, BINARY)
    sys.modules[MODULE] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules[MODULE])
    with atheris.instrument_imports(include=["kvraft.transport"], enable_loader_override=False):
        from tests.unit.transport import fuzzing
    assert fuzzing.Session is sys.modules[MODULE].Session
    engine = ctypes.CDLL(None)
    ctypes.CDLL(str(BINARY)).register_counters(
        engine["__sanitizer_cov_8bit_counters_init"], engine["__sanitizer_cov_pcs_init"]
    )

    def run(data: bytes) -> None:
        with structlog.testing.capture_logs() as logs:
            fuzzing.run(data)
        assert [each for each in logs if each["log_level"] == "error"] == []

    atheris.Setup([sys.argv[0], *arguments], run)
    atheris.Fuzz()


def main(arguments: list[str]) -> int:
    if (atheris := importlib.util.find_spec("atheris")) is None:
        print("SKIPPED: atheris is not installed; run `make fuzz`", file=sys.stderr)
        return SKIPPED
    corpus = DIRECTORY / "corpus"
    corpus.mkdir(parents=True, exist_ok=True)
    build()
    if not arguments or arguments[0].isdecimal():
        seconds, seed = [*arguments, *(SECONDS, SEED)[len(arguments) :]]
        source = random.Random(int(seed))
        for number in range(60):
            (corpus / f"seed{number}").write_bytes(source.randbytes(INPUT_BYTES_MAX // 2))
        arguments = [
            str(corpus),
            f"-max_total_time={seconds}",
            f"-seed={seed}",
            f"-max_len={INPUT_BYTES_MAX}",
        ]
        arguments += [
            f"-artifact_prefix={DIRECTORY}/",
            "-timeout=60",
            "-print_final_stats=1",
            "-print_funcs=0",
        ]
    environment = {
        **os.environ,
        "PYTHONMALLOC": "malloc",
        "LD_PRELOAD": str(Path(atheris.origin).parents[1] / "asan_with_fuzzer.so"),
        # The interpreter does not free everything at exit, and long allocation traces are slow.
        "ASAN_OPTIONS": "detect_leaks=0:abort_on_error=1:malloc_context_size=4",
        "UBSAN_OPTIONS": "print_stacktrace=1:abort_on_error=1",
    }
    command = [sys.executable, "-m", __spec__.name, IN_CHILD, *arguments]
    return subprocess.run(command, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(fuzz(sys.argv[2:]) if sys.argv[1:2] == [IN_CHILD] else main(sys.argv[1:]))
