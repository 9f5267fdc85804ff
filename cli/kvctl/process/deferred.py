"""Defers modules that Python, click, gRPC and protobuf import but that most commands never use.

Each is replaced by a placeholder that imports it on the first access to an attribute, so nothing depends on
the list being right. `importlib.util.LazyLoader` does not help: an `import` statement triggers it.
"""

from __future__ import annotations

import _thread
import importlib
import sys
from types import ModuleType

MODULES = (
    "ssl",  # gRPC has its own TLS
    "asyncio.sslproto",
    "google.protobuf.internal.python_message",  # the pure Python implementation
    "google.protobuf.text_encoding",
    "base64",
    "calendar",
    "gzip",
    "json",
    "linecache",
    "pickle",
    "pkgutil",
    "textwrap",
    "tokenize",
)
_REPLACING = _thread.allocate_lock()


class _Placeholder(ModuleType):
    def __getattr__(self, name: str) -> object:
        with _REPLACING:
            if sys.modules.get(self.__name__) is self:
                del sys.modules[self.__name__]
        value = getattr(importlib.import_module(self.__name__), name)
        setattr(self, name, value)
        return value


def install() -> None:
    """Installs a placeholder for each module that is not imported yet."""
    for name in MODULES:
        sys.modules.setdefault(name, _Placeholder(name))
