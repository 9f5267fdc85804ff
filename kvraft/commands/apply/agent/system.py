"""The machine's files and programs."""

from __future__ import annotations

import contextlib
import fcntl
import grp
import http.client
import os
import shlex
import shutil
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

_TIMEOUT_S = 120.0
_HTTP_TIMEOUT_S = 5.0
_KILL_TIMEOUT_S = 10.0
_ERROR_LINES = 15


class MachineError(Exception):
    """A step has failed on a machine, or the machine cannot be reached."""


class System:
    """All access to the machine, so that tests can replace it. Its methods raise MachineError and OSError."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root
        self.locks = contextlib.ExitStack()
        """Those that are held until the workstation disconnects."""

    def path(self, name: str) -> Path:
        """Returns the file with this absolute name."""
        return self._root / name.lstrip("/")

    def run(
        self,
        command: Sequence[str | Path],
        variables: Mapping[str, str] | None = None,
        timeout_s: float | None = _TIMEOUT_S,
    ) -> tuple[int, str]:
        """Returns a program's exit code and output."""
        with tempfile.TemporaryFile() as output:
            process = subprocess.Popen(  # noqa: S603
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env={**os.environ, **(variables or {})},
                start_new_session=True,
            )
            try:
                code = process.wait(timeout_s)
            except subprocess.TimeoutExpired:
                # On a hung mount, even a killed process may never end, so the wait is limited.
                os.killpg(process.pid, signal.SIGKILL)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(_KILL_TIMEOUT_S)
                raise MachineError(f"`{_shown(command)}` did not finish within {timeout_s:g} s") from None
            except KeyboardInterrupt:  # on the workstation; the signal does not reach the program's session
                os.killpg(process.pid, signal.SIGINT)
                process.wait()
                raise
            output.seek(0)
            return code, output.read().decode(errors="replace").strip()

    def output(self, *command: str | Path, timeout_s: float | None = _TIMEOUT_S) -> str:
        """Returns the output of a program that must succeed."""
        code, printed = self.run(command, timeout_s=timeout_s)
        if code:
            end = "\n".join(printed.splitlines()[-_ERROR_LINES:])
            raise MachineError(f"`{_shown(command)}` exited with code {code}:\n{end}")
        return printed

    def get(self, host: str, port: int, path: str, *, uses_tls: bool) -> tuple[int, str]:
        """Returns the status and body of a response from a local server, whatever its certificate."""
        connection = http.client.HTTPConnection(host, port, timeout=_HTTP_TIMEOUT_S)
        if uses_tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(host, port, timeout=_HTTP_TIMEOUT_S, context=context)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace").strip()
        except (OSError, http.client.HTTPException) as error:
            raise MachineError(f"port {port} does not respond: {error}") from None
        finally:
            connection.close()

    def set_owner(self, path: Path, user: str) -> None:
        """Leaves the group as it is."""
        shutil.chown(path, user)

    def owner_of(self, path: Path) -> str | None:
        """Returns None if no user has the file's ID."""
        try:
            return path.owner()
        except KeyError:
            return None

    def has_user(self, user: str) -> bool:
        """Returns whether the user exists."""
        return self.run(["id", user])[0] == 0

    def as_user(self, user: str, groups: Sequence[str]) -> list[str]:
        """Returns the words that run a program as a unit does: as its user, with its further `groups`."""
        if not groups:
            return ["runuser", "-u", user, "--"]
        primary, *own = self.output("id", "--groups", user).split()
        supplementary = [f"--supp-group={_group_name(each)}" for each in (primary, *own, *groups)]
        return ["runuser", "-u", user, f"--group={_group_name(primary)}", *supplementary, "--"]

    def passes_test(self, user: str, groups: Sequence[str], test: str, path: Path) -> bool:
        """Returns whether a flag of test(1), such as -r, holds for the path and this user of a unit."""
        code, printed = self.run([*self.as_user(user, groups), "test", test, path])
        if code and printed:
            raise MachineError(f"the access of {user} to {path} could not be tested: {printed}")
        return code == 0

    def sync_directory(self, path: Path) -> None:
        """Makes the changes of its entries durable."""
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def lock(self, name: str, *, waits: bool) -> IO[bytes]:
        """Returns a file that is locked until it is closed. Raises BlockingIOError unless it `waits`."""
        path = self.path(f"/run/kvraft-apply-{name}.lock")
        file = os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb")
        try:
            fcntl.flock(file, fcntl.LOCK_EX if waits else fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            file.close()
            raise
        return file


def _group_name(group: str) -> str:
    """Returns the name of a group that may be given by its ID, which runuser does not accept."""
    try:
        return grp.getgrgid(int(group)).gr_name if group.isdecimal() else group
    except KeyError:
        raise MachineError(f"no group has the ID {group}") from None


def _shown(command: Sequence[str | Path]) -> str:
    return shlex.join(map(str, command))
