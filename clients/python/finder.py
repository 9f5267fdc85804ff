"""Locates the packages `kvraft` and `kvctl`. kvraft-client installs it as _kvraft_finder.py.

The complete `kvraft` distribution takes precedence. In the same directory, Python prefers its packages to the
copies of `loader.py`; elsewhere on the path, as in an editable installation, `find_package` does.

kvraft_client.pth calls `install` in every process, so imports are deferred.
"""

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec

_DIRECTORY = os.path.dirname(__file__)
_PRIVATE = "_kvraft_client"


def find_package(name: str) -> "ModuleSpec":
    """Returns the complete distribution's package if it is installed, and otherwise the client's."""
    from importlib.machinery import PathFinder

    others = [entry for entry in sys.path if os.path.basename(entry) != _PRIVATE]
    for entry in (*others, os.path.join(_DIRECTORY, _PRIVATE)):
        spec = PathFinder.find_spec(name, [entry])
        if spec and spec.loader and spec.submodule_search_locations:
            return spec
    raise ModuleNotFoundError(f"{_PRIVATE}/{name} is missing; reinstall kvraft-client", name=name)


def install() -> None:
    """Bypasses `loader.py`: while that is loading, another thread's import of a submodule would fail."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)


class _Finder:
    @staticmethod
    def find_spec(name: str, *_: object, **__: object) -> "ModuleSpec | None":
        if name not in ("kvraft", "kvctl"):
            return None
        from importlib.machinery import PathFinder

        spec = PathFinder.find_spec(name)
        return find_package(name) if spec and spec.origin == os.path.join(_DIRECTORY, f"{name}.py") else None
