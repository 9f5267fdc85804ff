"""Which function does which command of user data: each says it of itself."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvraft.machine.results import Failed
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.space import UserSpace

Steps = Generator[int, None, Message | SendResult | Failed]
"""Of a command that may be more work than a node does between two heartbeats. It yields where it may pause:
for the first time before it changes anything, with how much work is ahead, rather too much than too little.
A later yield gives work just done that `UserSpace.work` does not count; it only decides when to pause.
"""
Function = Callable[[UserSpace, Any], Message | SendResult | Failed | Steps]
FunctionT = TypeVar("FunctionT", bound=Function)

PLAIN_WORK = 20
"""Of a command that changes a few rows."""

FUNCTIONS: dict[str, Function] = {}
"""By the name of the command in `UserDataCommand`."""
WORK: dict[str, int] = {}
"""About how much each may be, for those who decide when it is done; by the same names."""


def does(kind: str, *, work: int = PLAIN_WORK) -> Callable[[FunctionT], FunctionT]:
    """Makes a function the one that does the commands of this name, which may be about so much work."""

    def add(function: FunctionT) -> FunctionT:
        assert kind not in FUNCTIONS, f"{kind} is done by {FUNCTIONS[kind]} already"
        FUNCTIONS[kind] = function
        WORK[kind] = work
        return function

    return add
