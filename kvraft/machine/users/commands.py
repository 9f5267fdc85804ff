"""From a command of user data to the function that does it."""

from __future__ import annotations

from collections.abc import Generator

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from kvraft.api.reasons import Reason
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.machine.users import (  # noqa: F401 - the functions in them say what they do
    acknowledgements,
    audit,
    auth,
    blocks,
    contacts,
    dead_letters,
    devices,
    edits,
    erasure,
    group_commands,
    media,
    prekeys,
    purges,
    push_leases,
    push_tokens,
    read_markers,
    sends,
    sessions,
    settings,
)
from kvraft.machine.users.functions import FUNCTIONS, PLAIN_WORK, WORK, Steps
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import user_data_pb2


def apply(
    space: UserSpace, command: user_data_pb2.UserDataCommand
) -> SendResult | UserDataResult | Failed | Generator[int, None, SendResult | UserDataResult | Failed]:
    """Does a command, or begins one that goes in steps (`functions.Steps`). Raises UnknownCommandError."""
    kind = command.WhichOneof("command")
    if kind is None and not len(UnknownFieldSet(command)):
        return Failed(Reason.INVALID_ARGUMENT)
    if kind is None or kind not in FUNCTIONS:
        raise UnknownCommandError(f"unknown user data command kind {kind}")
    response = FUNCTIONS[kind](space, getattr(command, kind))
    if isinstance(response, SendResult):
        return response
    if isinstance(response, (Message, Failed)):
        return result_of(space, kind, response)
    return _in_steps(space, kind, response)


def work_of(kind: str | None) -> int:
    """Returns about how much work a command of this kind may be."""
    return PLAIN_WORK if kind is None else WORK.get(kind, PLAIN_WORK)


def _in_steps(
    space: UserSpace, kind: str, steps: Steps
) -> Generator[int, None, SendResult | UserDataResult | Failed]:
    response = yield from steps
    return response if isinstance(response, SendResult) else result_of(space, kind, response)


def result_of(space: UserSpace, kind: str, response: Message | Failed) -> UserDataResult | Failed:
    """Returns the result of a command that returned `response`."""
    if isinstance(response, Failed):
        assert not space.changed, f"{kind} has changed something and failed"
        return response
    return UserDataResult(kind, response)
