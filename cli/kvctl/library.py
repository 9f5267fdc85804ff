"""The exports of `kvraft.client`, each imported on first use. Help and completion load no part of it."""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvraft.client import *  # noqa: F403 - those of its `__all__`
else:

    def __getattr__(name: str) -> object:
        if name.startswith("_"):  # Python's own tools probe every module for such names
            raise AttributeError(name)
        value = globals()[name] = getattr(importlib.import_module("kvraft.client"), name)
        return value
