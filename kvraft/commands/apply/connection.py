"""Calls the agent on a machine, through the system's `ssh`."""

from __future__ import annotations

import base64
import contextlib
import io
import json
import shlex
import subprocess
import zipfile
from collections.abc import Callable
from importlib import resources
from typing import Concatenate, ParamSpec, TypeVar, cast

from kvraft.commands.apply import agent
from kvraft.commands.apply.agent.server import RESPONSE
from kvraft.commands.apply.agent.system import MachineError, System
from kvraft.process import inheritance

P = ParamSpec("P")
T = TypeVar("T")

_SSH = "ssh", "-T", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15"
_LOAD_AGENT = "; ".join(
    [
        "import base64, sys, tempfile",
        "archive = tempfile.NamedTemporaryFile()",
        "archive.write(base64.b64decode(sys.stdin.buffer.readline()))",
        "archive.flush()",
        "sys.path.insert(0, archive.name)",
        f"from {agent.__name__}.server import serve",
        "serve()",
    ]
)
_NO_PYTHON, _SSH_FAILED = 90, 255
_FIND_PYTHON = (
    "PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin; "
    "for python in python3 python3.15 python3.14 python3.13 python3.12 python3.11; do "
    'if $python -c "import sys; sys.exit(sys.version_info < (3, 11))" 2> /dev/null; '
    f'then exec $python -I -c "$0"; fi; done; exit {_NO_PYTHON}'
)
"""RHEL 9's python3 is 3.9, and its newer versions have only their own names."""
_AS_ROOT = '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"'
_CAUSES = {
    _NO_PYTHON: "the machine needs Python 3.11 or newer; on RHEL 9, run `dnf install python3.12`",
    _SSH_FAILED: "the SSH connection failed",
}
_CLOSE_TIMEOUT_S = 10.0


class Connection:
    """One SSH session, whose own errors and prompts reach the terminal. Its methods raise MachineError."""

    def __init__(self, destination: str) -> None:
        command = shlex.join(["sh", "-c", _AS_ROOT, "sh", "sh", "-c", _FIND_PYTHON, _LOAD_AGENT])
        try:
            self._ssh = subprocess.Popen(  # noqa: S603
                [*_SSH, "--", destination, command],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=inheritance.environment(),
                pass_fds=inheritance.descriptors(),
            )
        except OSError as error:
            raise MachineError(f"cannot run ssh: {error}") from None
        self._other_cause = "the SSH user must be root, or have sudo without a password"
        self._exchange(_packed_agent())
        self._other_cause = "the session ended unexpectedly"

    def call(self, function: Callable[Concatenate[System, P], T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Runs a function of the agent."""
        request = {
            "module": function.__module__,
            "function": function.__name__,
            "args": args,
            "kwargs": kwargs,
        }
        response = json.loads(self._exchange(json.dumps(request).encode()))
        if "error" in response:
            raise MachineError(response["error"])
        return cast(T, response["result"])

    def close(self) -> None:
        """The agent completes a call that is in progress."""
        if self._ssh.returncode is not None:
            return
        try:
            self._ssh.communicate(timeout=_CLOSE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._ssh.kill()
            self._ssh.wait()

    def _exchange(self, request: bytes) -> str:
        assert self._ssh.stdin is not None
        assert self._ssh.stdout is not None
        if self._ssh.returncode is None:
            with contextlib.suppress(BrokenPipeError):  # the exit code explains it
                self._ssh.stdin.write(request + b"\n")
                self._ssh.stdin.flush()
            for line in self._ssh.stdout:
                if line.startswith(RESPONSE.encode()):
                    return line.decode().removeprefix(RESPONSE)
            self.close()
        raise MachineError(_CAUSES.get(self._ssh.returncode, self._other_cause))


def _packed_agent() -> bytes:
    """Returns a ZIP archive in base64, with the agent inside empty parent packages."""
    packed, parts = io.BytesIO(), agent.__name__.split(".")
    with zipfile.ZipFile(packed, "w") as archive:
        for depth in range(1, len(parts)):
            archive.writestr("/".join([*parts[:depth], "__init__.py"]), "")
        for file in resources.files(agent).iterdir():
            if file.name.endswith(".py"):
                archive.writestr("/".join([*parts, file.name]), file.read_bytes())
    return base64.b64encode(packed.getvalue())
