"""Becomes the package of the same name. kvraft-client installs it as kvraft.py and kvctl.py.

It runs only where .pth files have no effect, as after `pip install --target`.
"""

import sys
from importlib.util import module_from_spec

from _kvraft_finder import find_package


def _load(name: str) -> None:
    spec = find_package(name)
    # In place, because another thread may already be waiting for this module object.
    globals().update(vars(module_from_spec(spec)), __spec__=__spec__)
    spec.loader.exec_module(sys.modules[name])
    globals().update(__spec__=spec)


if __name__ == "__main__":
    import runpy

    runpy.run_module(f"{__spec__.name}.__main__", run_name="__main__", alter_sys=True)
else:
    _load(__name__)
