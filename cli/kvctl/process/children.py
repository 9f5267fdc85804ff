"""Commands that kvctl runs. A signal that ends kvctl is passed on to them first, and their exit code is the
answer: as a shell would have it, 128 and the number of the signal for one that died of it."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Mapping, Sequence

from kvctl.process.signals import handled, is_the_terminals
from kvraft.api.copyable import Copyable


class ChildEnded(Copyable):
    """A signal was passed on to the command, and this came of it."""

    def __init__(self, exit_code: int) -> None:
        super().__init__(f"the command exited with code {exit_code}")
        self.exit_code = exit_code


def exit_code_of(returncode: int) -> int:
    """Returns the exit code as a shell has it."""
    return returncode if returncode >= 0 else 128 - returncode


def run(command: Sequence[str], *, environment: Mapping[str, str], stdin: bytes) -> int:
    """Runs a command to its end and returns its exit code. Raises OSError, and ChildEnded after a signal."""
    received: list[int] = []
    # Until the process exists, signals are only recorded: an exception would leave it running unattended.
    with handled(lambda signum, _: received.append(signum)):
        process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE)  # noqa: S603 - the user's
        forwarded: list[int] = []

        def forward(signum: int, _frame: object = None) -> None:
            forwarded.append(signum)
            pass_on(process, signum)

        with handled(forward):
            for signum in received:
                forward(signum)
            process.communicate(stdin)
    code = exit_code_of(process.returncode)
    if received or forwarded:
        raise ChildEnded(code)
    return code


def start(command: Sequence[str], environment: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Starts a command from a coroutine. A signal during asyncio's own start would kill the command."""
    return subprocess.Popen(command, env=environment)  # noqa: S603 - the user's


def pass_on(process: subprocess.Popen[bytes], signum: int) -> None:
    """Gives a signal to a command, unless it has it from the terminal, or has ended."""
    if not is_the_terminals(signum):
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(signum)
