"""Becomes the package of the same name. kvraft-client installs it as kvraft.py and kvctl.py.

The complete `kvraft` distribution takes precedence. In the same directory, Python prefers its packages to
these files; elsewhere on the path, as in an editable installation, this code does. A .pth file alone would
not work after `pip install --target`.
"""

import os
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec

_PRIVATE = "_kvraft_client"


def _load(name: str) -> None:
    others = [entry for entry in sys.path if os.path.basename(entry) != _PRIVATE]
    for entry in (*others, os.path.join(os.path.dirname(__file__), _PRIVATE)):
        spec = PathFinder.find_spec(name, [entry])
        if spec and spec.loader and spec.submodule_search_locations:
            # In place, because another thread may already be waiting for this module object.
            globals().update(vars(module_from_spec(spec)), __spec__=__spec__)
            spec.loader.exec_module(sys.modules[name])
            globals().update(__spec__=spec)
            return
    raise ModuleNotFoundError(f"{_PRIVATE}/{name} is missing; reinstall kvraft-client", name=name)


if __name__ == "__main__":
    import runpy

    runpy.run_module(f"{__spec__.name}.__main__", run_name="__main__", alter_sys=True)
else:
    _load(__name__)
