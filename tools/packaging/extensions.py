"""Builds the optional C extensions with Cython. `kvraft/compiled.py` describes and loads them.

    python tools/packaging/extensions.py [--transport] [DIRECTORY]

The default directory is the one in the checkout. A failure is reported as a warning, because kvraft also runs
without extensions. `KVRAFT_COMPILE=0` skips the build; `CC`, `CFLAGS` and `LDFLAGS` have their usual meaning.
Generated C files and binaries are cached by the hash of their inputs in `$XDG_CACHE_HOME/kvraft`.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import io
import os
import re
import runpy
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor
from contextlib import chdir, redirect_stderr, suppress
from dataclasses import dataclass
from functools import cache, partial
from importlib import metadata
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LOADER = runpy.run_path(str(ROOT / "kvraft" / "compiled.py"))
cores = runpy.run_path(str(Path(__file__).with_name("cores.py")))["cores"]

LIBRARIES = {"kvraft.transport.nghttp2": ["libnghttp2.so.14"]}
"""The libraries of the bindings. The versioned name needs only the library's runtime package."""
MODULE_DIRECTIVES = (
    "annotation_typing=False",  # C types come only from the .pxd files
    "infer_types=True",  # a local variable has the C type of the values that it is assigned
    "overflowcheck=True",  # C arithmetic raises instead of wrapping around
    "nonecheck=True",  # using None as an object raises instead of crashing
    "auto_pickle=False",
    "binding=False",
)
MODULE_OPTIMIZATION = (
    "-O1",
    "-DCYTHON_UNPACK_METHODS=0",  # a special case for bound methods, repeated at every call
)
"""Translated Python mostly calls the interpreter, so -O2 gains little for the time that it takes."""
GCC_OPTIONS = (
    "--param=ggc-min-heapsize=262144",  # the compiler collects no garbage below 256 MiB
    "-fno-plt",  # saves a jump in every call of the interpreter
)
GCC_MODULE_OPTIONS = (
    "-fira-region=one",
    *("-fno-ipa-modref", "-fno-ipa-pure-const", "-fno-ipa-reference", "-fno-tree-pta", "-fno-tree-sra"),
    *("-fno-move-loop-invariants", "-fno-tree-ch", "-fno-tree-loop-optimize", "-fno-tree-slsr"),
    *("-fno-if-conversion", "-fno-if-conversion2", "-fno-ssa-phiopt", "-fno-thread-jumps"),
    *("-fno-cprop-registers", "-fno-dse", "-fno-forward-propagate", "-fno-tree-dse", "-fno-tree-sink"),
    *("-fno-tree-bit-ccp", "-fno-tree-reassoc"),
)
"""Omits the passes of -O1 that find little in translated Python. They take a quarter of its time."""
PRELUDE = "#define PY_SSIZE_T_CLEAN\n#include <Python.h>\n"
"""The beginning of every C file, which GCC precompiles."""
CACHE_SECONDS = 14 * 24 * 3600
_EXIT_ON_CTRL_C = partial(signal.signal, signal.SIGINT, signal.SIG_DFL)
"""After a KeyboardInterrupt, a worker would continue with the next extension."""


class BuildError(Exception):
    """An extension cannot be built."""


@dataclass(frozen=True)
class Extension:
    """A `.pyx` file, or a `.py` file with a `.pxd` file."""

    source: Path

    @property
    def name(self) -> str:
        """The name of the module."""
        return ".".join(self.source.with_suffix("").parts)

    @property
    def is_native(self) -> bool:
        """Whether the source is Cython, not Python."""
        return self.source.suffix == ".pyx"

    @property
    def is_binding(self) -> bool:
        """Whether the module has no interpreted form."""
        return not (ROOT / self.source.with_suffix(".py")).exists()

    def hashes(self) -> list[str]:
        """Returns `path=SHA-256` for the source and every declaration file that it depends on."""
        found: set[Path] = set()
        pending = {self.source, self.source.with_suffix(".pxd")}
        while pending:
            path = pending.pop()
            if path not in found and (ROOT / path).exists():
                found.add(path)
                pending |= _cimports(path)
        return [f"{path}={hashlib.sha256((ROOT / path).read_bytes()).hexdigest()}" for path in sorted(found)]

    def cython(self) -> list[str]:
        """Returns Cython's arguments."""
        directives = () if self.is_native else MODULE_DIRECTIVES
        return ["-3", "-I.", f"--module-name={self.name}", *(f"-X{each}" for each in directives)]

    def c_file(self) -> str:
        """Returns the cache name of the C file, which all Python versions share."""
        return f"{self.name}-{_key(_cython_version(), *self.cython(), *self.hashes())}.c"

    def compiler(self) -> list[str]:
        """Returns the command that compiles the C file into a shared library."""
        return _compiler(is_native=self.is_native)

    def linker(self) -> list[str]:
        """Returns the linker's arguments."""
        libraries = (f"-l:{each}" for each in LIBRARIES.get(self.name, []))
        return [*shlex.split(os.environ.get("LDFLAGS", "")), *libraries]

    def binary(self) -> str:
        """Returns the file name of the shared library."""
        abi = sysconfig.get_config_var("EXT_SUFFIX")
        command = [*self.compiler(), *self.linker()]
        return f"{self.name}-{_key(self.c_file(), abi, sys.version, *command)}.so"


@cache
def _cimports(path: Path) -> set[Path]:
    text = (ROOT / path).read_text()
    names = re.findall(r"^\s*cimport (kvraft[\w.]*)", text, re.MULTILINE)
    for package, members in re.findall(r"^\s*from (kvraft[\w.]*) cimport (\([^)]*|.*)", text, re.MULTILINE):
        names += [package, *(f"{package}.{member}" for member in re.findall(r"\w+", members))]
    return {Path(*name.split(".")).with_suffix(".pxd") for name in names}


def _key(*inputs: str) -> str:
    return hashlib.sha256("\0".join(inputs).encode()).hexdigest()[:20]


@cache
def _cython_version() -> str:
    try:
        return metadata.version("cython")
    except metadata.PackageNotFoundError:
        raise BuildError("Cython is not installed") from None


def extensions() -> list[Extension]:
    """Returns the extensions for this platform, largest first."""
    package = ROOT / "kvraft"
    sources = set(package.rglob("*.pyx") if sys.platform == "linux" else ())
    for declarations in package.rglob("*.pxd"):
        native, python = declarations.with_suffix(".pyx"), declarations.with_suffix(".py")
        if python.exists():
            sources.add(native if native.exists() else python)
    largest_first = sorted(sources, key=lambda path: (-path.stat().st_size, path))
    return [Extension(path.relative_to(ROOT)) for path in largest_first]


def _cc() -> list[str]:
    return shlex.split(os.environ.get("CC") or "cc")


@cache
def _is_gcc() -> bool:
    """Returns whether the compiler accepts GCC's options. On macOS, a program named `gcc` is clang."""
    try:
        _run(*_cc(), "-Werror", *GCC_OPTIONS, *GCC_MODULE_OPTIONS, "-E", "-xc", os.devnull)
    except BuildError:
        return False
    return True


def _compiler(*, is_native: bool) -> list[str]:
    linking = ["-bundle", "-undefined", "dynamic_lookup"] if sys.platform == "darwin" else ["-shared"]
    flags = ["-O2"] if is_native else [*MODULE_OPTIMIZATION]
    if _is_gcc():
        flags += GCC_OPTIONS if is_native else GCC_OPTIONS + GCC_MODULE_OPTIONS
    # NDEBUG removes the C assertions in Python's headers. Python's assert statements remain.
    flags += ["-g0", "-fPIC", "-fwrapv", "-fno-strict-aliasing", "-DNDEBUG"]
    return [*_cc(), *linking, *flags, *shlex.split(os.environ.get("CFLAGS", "-w"))]


def _includes() -> list[str]:
    return [f"-I{sysconfig.get_path(name)}" for name in ("include", "platinclude")]


def is_wanted() -> bool:
    """Returns whether the user wants extensions."""
    return os.environ.get("KVRAFT_COMPILE") != "0"


def obstacle() -> str | None:
    """Returns why this system cannot build extensions, or None."""
    if os.name != "posix" or sys.implementation.name != "cpython":
        return "they need CPython on Linux or macOS"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "they do not support free-threaded Python"
    program = _cc()[0]
    if shutil.which(program) is None:
        return f"the C compiler {program!r} was not found"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python's header files are not installed"
    return None


def _run(*command: str | Path) -> None:
    ran = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if ran.returncode:
        raise BuildError((ran.stdout + ran.stderr).strip()[-3000:] or f"{command[0]} failed")


def _cython(*arguments: str | Path) -> None:
    """Runs Cython in this process. Its start-up takes several times as long as a typical module."""
    from Cython.Compiler import CmdLine, Main

    gc.set_threshold(100_000)
    with chdir(ROOT), redirect_stderr(io.StringIO()) as messages:
        options, sources = CmdLine.parse_command_line([*map(str, arguments)])
        try:
            errors = Main.compile(sources, options).num_errors
        except Exception as error:
            raise BuildError(f"Cython failed: {error!r}") from error
    if errors:
        raise BuildError(messages.getvalue().strip()[-3000:] or "Cython failed")


def _cached(file: Path, make: Callable[[Path], None]) -> Path:
    """Creates `file` atomically unless it exists. Concurrent builds wait for each other."""
    import fcntl

    with open(f"{file}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not file.exists():
            with tempfile.TemporaryDirectory(prefix="kvraft.", dir=file.parent) as scratch:
                make(Path(scratch, file.name))
                Path(scratch, file.name).replace(file)
        file.touch()
    return file


def _prelude(scratch: Path) -> list[str]:
    """Precompiles Python's headers for the modules, and returns the options that use the result."""
    header = scratch / "prelude.h"

    def precompile(output: Path) -> None:
        header.write_text(PRELUDE)
        _run(*_compiler(is_native=False), *_includes(), "-xc-header", header, "-o", output)

    if _is_gcc():
        with suppress(BuildError):
            _cached(header.with_suffix(".h.gch"), precompile)
            return ["-include", str(header)]
    return []


def _build(extension: Extension, *, store: Path, target: Path, scratch: Path) -> str | None:
    """Puts the binary into `target`. Returns the error message on failure."""
    hashes, binary = extension.hashes(), extension.binary()

    def translate(output: Path) -> None:
        _cython(*extension.cython(), extension.source, "-o", output)
        if extension.hashes() != hashes:
            raise BuildError("the source changed during the build")

    def link(output: Path) -> None:
        c_file = _cached(store / extension.c_file(), translate)
        prelude = [] if extension.is_native else _prelude(scratch)
        _run(*extension.compiler(), *_includes(), *prelude, c_file, "-o", output, *extension.linker())

    try:
        _write(target / binary, _cached(store / binary, link).read_bytes())
    except (BuildError, OSError) as error:
        return str(error)
    return None


def _write(file: Path, content: bytes) -> None:
    temporary = file.with_name(f"{file.name}.{os.getpid()}")
    temporary.write_bytes(content)
    temporary.replace(file)


def _cache_directory(fallback: Path) -> Path:
    """Returns the cache without its expired files, or `fallback` if it is not writable."""
    try:
        store = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "kvraft").resolve()
        store.mkdir(parents=True, exist_ok=True)
    except (OSError, RuntimeError):
        return fallback
    for file in store.glob("kvraft.*"):
        with suppress(OSError):
            if file.stat().st_mtime < time.time() - CACHE_SECONDS:
                (shutil.rmtree if file.is_dir() else os.unlink)(file)
    return store if os.access(store, os.W_OK) else fallback


def _build_all(missing: list[Extension], store: Path, target: Path) -> None:
    """Builds in parallel and reports progress: in place on a terminal, otherwise every 10 extensions."""
    is_terminal = sys.stdout.isatty()
    with (
        ProcessPoolExecutor(min(cores(), len(missing)), initializer=_EXIT_ON_CTRL_C) as pool,
        # In the cache, which expires what an interrupted build leaves behind.
        tempfile.TemporaryDirectory(prefix="kvraft.", dir=store) as scratch,
    ):
        errors = pool.map(partial(_build, store=store, target=target, scratch=Path(scratch)), missing)
        for done, (extension, error) in enumerate(zip(missing, errors, strict=True), 1):
            if error is not None:
                _warn(f"{extension.name} was not compiled: {error}")
            if (is_terminal and len(missing) > 1) or done % 10 == 0:
                end = "\r" if is_terminal and done < len(missing) else "\n"
                print(f"  {done}/{len(missing)}", end=end, flush=True)


def _can_link(extension: Extension) -> bool:
    """Returns whether the libraries of an extension are installed, and says so if not."""
    if extension.name in LIBRARIES:
        try:
            _run(*extension.compiler(), "-xc", os.devnull, "-o", os.devnull, *extension.linker())
        except BuildError:
            _note(f"{extension.name} is omitted: cannot link {', '.join(LIBRARIES[extension.name])}")
            return False
    return True


def build(target: Path, store: Path, *, modules: bool) -> None:
    """Brings the extensions and the manifest in `target` up to date. Without `modules`, it compiles only the
    bindings, and keeps the modules of an earlier build if they are current."""
    known = extensions()
    lines = {each: f"{each.name} {each.binary()} {' '.join(each.hashes())}\n" for each in known}
    wanted = [each for each in known if modules or each.is_binding]
    missing = [each for each in wanted if not (target / each.binary()).exists() and _can_link(each)]
    target.mkdir(parents=True, exist_ok=True)
    if missing:
        what = f"{len(missing)} of {len(known)} C extensions" if modules else "the gRPC transport"
        print(f"compiling {what} ...", flush=True)
        _build_all(missing, store, target)
    built = [each for each in known if (target / each.binary()).exists()]
    for file in {*target.glob("*.so")} - {target / each.binary() for each in built}:
        file.unlink(missing_ok=True)
    if any(not each.is_binding for each in {*known} - {*built}):
        if modules:
            _warn("the state machine will run interpreted")
        built = [each for each in built if each.is_binding]
    _write(target / LOADER["MANIFEST"], "".join(lines[each] for each in built).encode())


def _warn(message: str) -> None:
    sys.stderr.write(f"warning: {message}\n")


def _note(message: str) -> None:
    sys.stderr.write(f"note: {message}\n")


def main() -> None:
    """Runs the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("directory", nargs="?", type=Path, default=LOADER["directory"]())
    parser.add_argument("--transport", action="store_true", help="compile only the gRPC transport")
    arguments = parser.parse_args()
    _EXIT_ON_CTRL_C()
    if reason := obstacle():
        _note(f"kvraft will run without C extensions, which is slower: {reason}")
        return
    try:
        with tempfile.TemporaryDirectory() as scratch:
            store = _cache_directory(Path(scratch))
            build(arguments.directory.resolve(), store, modules=not arguments.transport)
    except (BuildError, BrokenExecutor, OSError) as problem:
        _warn(f"kvraft will run without C extensions, which is slower: {problem}")


if __name__ == "__main__" and is_wanted():
    main()
