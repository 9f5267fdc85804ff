"""The environment and the descriptors that this process got from its caller, for the user's commands.

A command must behave as if the caller had started it. It gets none of the variables that Python, gRPC or
kvraft set for themselves, and none of this process's own descriptors.
"""

from __future__ import annotations

import os
import sys
from collections.abc import MutableMapping, Sequence
from contextlib import suppress

_COERCED_LOCALES = ("C.UTF-8", "C.utf8", "UTF-8")
"""In the C locale, Python sets LC_CTYPE to one of these before it runs any code (PEP 538)."""
_CTL_KERN, _KERN_PROCARGS2 = 1, 49
_MACOS_ARG_MAX = 1 << 20


class _Inherited:
    """Until `record`, the current environment and no descriptors."""

    environment: MutableMapping[str, str] = os.environ
    descriptors: Sequence[int] = ()


def record() -> None:
    """Must run before the process opens a file or changes its environment."""
    _Inherited.environment = dict(os.environ)
    with suppress(OSError):  # Windows passes on only the standard streams
        _Inherited.descriptors = [each for each in map(int, os.listdir("/dev/fd")) if _is_passed_on(each)]


def environment() -> dict[str, str]:
    """Returns the caller's environment."""
    variables = dict(_Inherited.environment)
    if variables.get("LC_CTYPE") in _COERCED_LOCALES and (entries := _entries_at_exec()):
        del variables["LC_CTYPE"]
        for name, _, value in (os.fsdecode(each).partition("=") for each in entries):
            if name == "LC_CTYPE":
                variables[name] = value
    return variables


def descriptors() -> Sequence[int]:
    """Returns the caller's descriptors other than the standard streams, for `pass_fds`."""
    return _Inherited.descriptors


def take(name: str) -> str:
    """Removes a variable that no child process may see, and returns its value or an empty string."""
    value = os.environ.pop(name, "")
    _Inherited.environment.pop(name, None)
    return value


def _is_passed_on(descriptor: int) -> bool:
    with suppress(OSError):  # the listing includes its own descriptor, which is closed by now
        return descriptor > 2 and os.get_inheritable(descriptor)
    return False


def _entries_at_exec() -> list[bytes]:
    """Returns the environment as the kernel has passed it, or an empty list if that is unknown."""
    with suppress(OSError), open("/proc/self/environ", "rb") as entries:
        return entries.read().split(b"\0")
    return _entries_on_macos() if sys.platform == "darwin" else []


def _entries_on_macos() -> list[bytes]:
    import ctypes

    name = (ctypes.c_int * 3)(_CTL_KERN, _KERN_PROCARGS2, os.getpid())
    block, size = ctypes.create_string_buffer(_MACOS_ARG_MAX), ctypes.c_size_t(_MACOS_ARG_MAX)
    with suppress(AttributeError):  # a C library without sysctl
        if ctypes.CDLL(None).sysctl(name, len(name), block, ctypes.byref(size), None, ctypes.c_size_t()) == 0:
            # The number of arguments, the program's path with padding, the arguments, and the environment.
            argument_count = int.from_bytes(block.raw[:4], sys.byteorder)
            strings = block.raw[4 : size.value].partition(b"\0")[2].lstrip(b"\0").split(b"\0")
            return strings[argument_count:]
    return []
