"""Loads the optional C extensions that `tools/packaging/extensions.py` builds.

The extensions are not stored beside their sources, where Python would prefer them to an edited source file.
They are in `directory()`, with a manifest that records the hashes of their sources, and an import hook loads
them only while those hashes match. There are two kinds:

- *Modules* are Python files with a `.pxd` file that declares C types. They call each other through C, so a
  process uses either all of them or none. `KVRAFT_PURE_PYTHON=1` selects none. If a `.pyx` file lies beside
  the two, it is compiled instead of the Python file, and implements the same interface.
- *Bindings* are lone `.pyx` files that wrap a C library. Importing a missing or stale one raises ImportError.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import cache
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec

MANIFEST = "manifest.txt"
"""One line per extension: module name, file name, and `path=SHA-256` for each source."""

GAIN = "compiled modules carry about twice as many messages"
"""As measured in docs/reference/benchmarks.md."""

_PACKAGE = os.path.dirname(os.path.abspath(__file__))


def directory() -> str:
    """Returns the directory of this interpreter's extensions."""
    return os.path.join(_PACKAGE, "_extensions", EXTENSION_SUFFIXES[0].split(".")[1])


def in_use() -> bool:
    """Returns whether this process runs the compiled state machine and storage modules."""
    return _FINDER.uses_modules()


def advice() -> str | None:
    """Returns one line on what the compiled modules gain and how to get them, or None if they are in use."""
    if in_use():
        return None
    source = os.path.dirname(_PACKAGE)
    if not _is_allowed():
        remedy = "unset KVRAFT_PURE_PYTHON"
    elif os.path.exists(os.path.join(source, "tools", "packaging", "extensions.py")):
        remedy = f"run `make extensions` in {source}, with a C compiler"
    else:
        remedy = "install a manylinux wheel, or reinstall kvraft with a C compiler"
    return f"kvraft runs interpreted; {GAIN}: {remedy}"


def disable() -> None:
    """Selects the interpreted modules for this process, not for its children. Tests can then patch them.

    Raises RuntimeError if a compiled module was already imported.
    """
    if any(name in sys.modules for name in _modules()) and in_use():
        raise RuntimeError("compiled modules were already imported")
    _FINDER.choice = False


def install() -> None:
    """Installs the import hook."""
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)


class _Finder:
    def __init__(self) -> None:
        self.choice: bool | None = None

    def uses_modules(self) -> bool:
        if self.choice is None:
            self.choice = _is_allowed() and bool(_modules()) and all(map(_is_current, _modules()))
        return self.choice

    def find_spec(self, name: str, _path: Sequence[str] | None, _target: object = None) -> ModuleSpec | None:
        if not name.startswith("kvraft.") or name not in _manifest():
            return None
        if not (self.uses_modules() if name in _modules() else _is_current(name)):
            return None
        file = os.path.join(directory(), _manifest()[name][0])
        spec = ModuleSpec(name, ExtensionFileLoader(name, file), origin=file)
        spec.has_location = True
        return spec


_FINDER = _Finder()


def _is_allowed() -> bool:
    return os.environ.get("KVRAFT_PURE_PYTHON", "") in ("", "0")


@cache
def _manifest() -> dict[str, list[str]]:
    try:
        with open(os.path.join(directory(), MANIFEST), encoding="utf-8") as lines:
            return {words[0]: words[1:] for words in map(str.split, lines) if len(words) > 2}
    except (OSError, ValueError):
        return {}


@cache
def _modules() -> list[str]:
    return [name for name, words in _manifest().items() if any(".pxd=" in word for word in words)]


def _is_current(name: str) -> bool:
    file, *sources = _manifest()[name]
    recorded = (source.partition("=") for source in sources)
    exists = os.path.exists(os.path.join(directory(), file))
    return exists and all(_hash_of(path) == expected for path, _, expected in recorded)


@cache
def _hash_of(path: str) -> str | None:
    import hashlib

    try:
        with open(os.path.join(os.path.dirname(_PACKAGE), path), "rb") as source:
            return hashlib.sha256(source.read()).hexdigest()
    except OSError:
        return None
