"""Dispatches a command of user data to its handler."""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable, Generator, Iterator
from typing import Any

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from kvraft.api.reasons import Reason
from kvraft.machine import users
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.machine.users import administration, erasure  # noqa: F401 - `erasure` declares its commands
from kvraft.machine.users.core.registry import COMMANDS, PLAIN_WORK, Declaration, Outcome, Steps
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import user_data_pb2


def _import_features() -> None:
    """Imports every module of every feature, which declares its commands, effects and rows."""
    for feature in pkgutil.iter_modules(users.__path__, f"{users.__name__}."):
        if feature.ispkg:
            path = importlib.import_module(feature.name).__path__
            for module in pkgutil.iter_modules(path, f"{feature.name}."):
                importlib.import_module(module.name)


_import_features()


class _Undeclared:
    """`UserSpace.foreign` of a command that declares no reads. On several cells, it would find no rows."""

    def get(self, key: bytes) -> bytes | None:
        raise AssertionError(f"a command reads the foreign row {key!r} without declaring `reads`")

    def scan(self, start: bytes, *_: object, **__: object) -> Iterator[tuple[bytes, bytes]]:
        raise AssertionError(f"a command scans foreign rows from {start!r} without declaring `reads`")


_UNDECLARED = _Undeclared()


def apply(
    space: UserSpace, command: user_data_pb2.UserDataCommand
) -> SendResult | UserDataResult | Failed | Generator[int, None, SendResult | UserDataResult | Failed]:
    """Applies a command, or returns the steps of a long one (`registry.Steps`). Raises
    UnknownCommandError."""
    kind = command.WhichOneof("command")
    # An empty command is invalid in every version. One with unknown fields may be of a newer version.
    if kind is None and not len(UnknownFieldSet(command)):
        return Failed(Reason.INVALID_ARGUMENT)
    if kind is None or kind not in COMMANDS:
        raise UnknownCommandError(f"unknown user data command kind {kind}")
    declared = COMMANDS[kind]
    if declared.reads is None:
        # An undeclared read then fails on a single cell too, where it would otherwise go unnoticed.
        space.foreign = _UNDECLARED
    request = getattr(command, kind)
    if kind in administration.COMMANDS and administration.is_audited(space, kind, request):
        return in_steps(space, kind, administration.recorded(space, declared.handler, request))
    response = declared.handler(space, request)
    if isinstance(response, (SendResult, UserDataResult, Message, Failed)):
        return result_of(space, kind, response)
    return in_steps(space, kind, response)


def declaration_of(command: user_data_pb2.UserDataCommand) -> tuple[Declaration, Any]:
    """Returns the declaration and the request of a valid command."""
    kind = command.WhichOneof("command") or ""
    return COMMANDS[kind], getattr(command, kind)


def fixed_work(kind: str) -> int:
    """Returns the approximate work of a kind of command, or 0 if it depends on the request or the state."""
    work = COMMANDS[kind].work
    return work if isinstance(work, int) else 0


def work_of(state: StateReader, command: user_data_pb2.UserDataCommand) -> int:
    """Returns the approximate work of a command."""
    kind = command.WhichOneof("command") or ""
    work = COMMANDS[kind].work if kind in COMMANDS else PLAIN_WORK
    return work if isinstance(work, int) else work(state, getattr(command, kind))


def reads_of(command: user_data_pb2.UserDataCommand) -> Callable[[StateReader], object] | None:
    """Returns a function that reads the foreign rows of a valid command, or None if it has none. The
    command is empty if the request is for keys."""
    if command.WhichOneof("command") is None:
        return None
    declared, request = declaration_of(command)
    return None if declared.reads is None else declared.reads(request)


def in_steps(
    space: UserSpace, kind: str, steps: Steps
) -> Generator[int, None, SendResult | UserDataResult | Failed]:
    """Runs the steps of a handler, and returns the result of its command."""
    return result_of(space, kind, (yield from steps))


def result_of(space: UserSpace, kind: str, response: Outcome) -> SendResult | UserDataResult | Failed:
    """Returns the result of a command that returned `response`."""
    if isinstance(response, (SendResult, UserDataResult)):
        return response
    if isinstance(response, Failed):
        # User data has no rollback, so a handler must refuse before it writes.
        assert not space.changed, f"{kind} has changed something and failed"
        return response
    return UserDataResult(kind, response)
