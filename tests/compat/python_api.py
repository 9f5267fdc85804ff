"""The public Python API as one stub file, for griffe to compare.

The stub is built from the imported objects, not from the source. It therefore has the real signatures of the
blocking wrappers and the values of defaults, and does not change when a class moves between internal modules.
"""

from __future__ import annotations

import enum
import importlib
import inspect
import pkgutil
import re
from collections.abc import Iterator
from typing import Any

from kvraft.api import removed
from kvraft.client.arguments import ignores_removed

MODULES = ("client", "testing", "errors", "reasons", "limits")
"""`kvraft.v1` is generated, and checked by buf."""
HANDLES = re.compile(
    "BackupStream|Barrier|Election|Gateway|HeldLease|Leadership|Listing|Lock|RangeStream|ReceivedMessage"
    "|Receiver|SessionWatch|StateCheck|UserExport|Watch|Sync(?!Client).*"
)
"""Exported classes that only a client creates. Their constructors take internal objects."""
_PUBLIC = re.compile(r"[^_].*|__(a?(enter|exit|iter|next)|await|bool|len|contains|getitem)__")


def stub() -> str:
    """Returns the stub. Modules appear as classes; `returned` holds classes that are reachable from a client
    but need not be exported, such as the type of `client.kv`."""
    lines = []
    for module in MODULES:
        lines.append(f"class {module}:")
        for name, value in exports(module).items():
            lines += _indented(_definition(name, value, constructor=not HANDLES.fullmatch(name)))
    lines.append("class returned:")
    for name, value in sorted(_returned().items()):
        lines += _indented(_definition(name, value))
    return "\n".join(lines) + "\n"


def exports(name: str) -> dict[str, Any]:
    """Returns `__all__` of a public module, or else its constants and its kvraft classes and functions."""
    module = importlib.import_module(f"kvraft.{name}")
    names = getattr(module, "__all__", None) or [
        each
        for each, value in vars(module).items()
        if not each.startswith("_") and each != "Copyable"
        if _is_own(value) or each in ("Action", "Applied") or (each.isupper() and not _is_limit(name, each))
    ]
    return {each: getattr(module, each) for each in sorted(names)}


def _is_limit(module: str, name: str) -> bool:
    """Whether another module merely imports this name from `kvraft.limits`."""
    return module != "limits" and hasattr(importlib.import_module("kvraft.limits"), name)


def _is_own(value: object) -> bool:
    return str(getattr(value, "__module__", "")).startswith("kvraft.")


def _returned() -> dict[str, type]:
    import kvraft.client

    classes = {
        name: value
        for module in pkgutil.walk_packages(kvraft.client.__path__, "kvraft.client.")
        for name, value in vars(importlib.import_module(module.name)).items()
        if isinstance(value, type) and value.__module__ == module.name and not name.startswith("_")
    }
    found: dict[str, type] = {}
    for client in (kvraft.client.Client, kvraft.client.SyncClient):
        for name in re.findall(r"(?:self\.[a-z]+ = |\) -> )([A-Z]\w+)", inspect.getsource(client)):
            if name in classes:
                found[name] = classes[name]
    return found | {name: value for name, value in classes.items() if re.match("Sync(?!Client)", name)}


def _definition(name: str, value: Any, *, constructor: bool = False) -> Iterator[str]:
    if isinstance(value, type):
        yield f"class {name}:"
        yield from _indented(_members(value, constructor=constructor))
    elif inspect.isfunction(value) or inspect.ismethod(value):
        yield f"def {name}{_signature(value)}: ..."
    else:
        yield f"{name} = ..."


def _members(cls: type, *, constructor: bool) -> Iterator[str]:
    yield "..."
    if constructor and inspect.isfunction(cls.__init__) and not issubclass(cls, enum.Enum):
        yield from _definition("__init__", cls.__init__)
    names = set(getattr(cls, "__members__", ()))
    for base in filter(_is_own, cls.__mro__):
        names |= {*vars(base), *inspect.get_annotations(base)}
        init = inspect.unwrap(base.__init__)
        if inspect.isfunction(init) and init.__code__.co_filename.endswith(".py"):
            names |= set(re.findall(r"self\.(\w+)(?:: [^=\n]+)? = ", inspect.getsource(init)))
    for name in sorted(filter(_PUBLIC.fullmatch, names)):
        static = inspect.getattr_static(cls, name, None)
        is_method = inspect.isfunction(static) or isinstance(static, classmethod | staticmethod)
        yield from _definition(name, getattr(cls, name) if is_method else None)


def _signature(function: Any) -> str:
    parameters = [
        each.replace(annotation=each.empty, default=_default(each.default))
        for each in inspect.signature(function).parameters.values()
    ]
    if _ignores_removed(function):
        ignored = sorted(set(removed.PYTHON_KEYWORDS) - {each.name for each in parameters})
        parameters += [
            inspect.Parameter(each, inspect.Parameter.KEYWORD_ONLY, default=False) for each in ignored
        ]
    return str(inspect.Signature(sorted(parameters, key=lambda each: each.kind)))


def _ignores_removed(function: Any) -> bool:
    is_wrapper = function.__code__.co_qualname.startswith(f"{ignores_removed.__name__}.")
    return is_wrapper or (hasattr(function, "__wrapped__") and _ignores_removed(function.__wrapped__))


def _default(value: object) -> object:
    if value is inspect.Parameter.empty or type(value) in (type(None), bool, int, float, str, bytes, tuple):
        return value
    return f"<{value.name if isinstance(value, enum.Enum) else type(value).__name__}>"


def _indented(lines: Iterator[str]) -> list[str]:
    return [f"    {line}" for line in lines]
