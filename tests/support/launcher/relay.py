"""Runs the `kvraft` and `kvctl` commands of shell scripts in children of this process, which are forked."""

from __future__ import annotations

import atexit
import marshal
import os
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from functools import cache
from pathlib import Path

from tests.support import launcher
from tests.support.launcher.template import REQUEST_BYTES_MAX


def path() -> str:
    """Returns the PATH of a shell that has kvraft installed."""
    commands = [_commands()] if launcher.is_enabled else []
    return os.pathsep.join([*commands, str(Path(sys.executable).parent), os.environ["PATH"]])


@cache
def _commands() -> str:
    directory = Path(tempfile.mkdtemp(prefix="kvraft-relay-"))
    atexit.register(shutil.rmtree, directory)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(str(directory / "socket"))
    listener.listen()
    threading.Thread(target=_accept, args=(listener,), name="relay", daemon=True).start()
    words = sys.executable, "-I", "-S", Path(__file__).with_name("command.py"), directory / "socket"
    for program in ("kvraft", "kvctl"):
        (directory / program).write_text(f'#!/bin/sh\nexec {shlex.join(map(str, words))} {program} "$@"\n')
        (directory / program).chmod(0o755)
    return str(directory)


def _accept(listener: socket.socket) -> None:
    while True:
        threading.Thread(target=_run, args=(listener.accept()[0],), name="relay", daemon=True).start()


def _run(command: socket.socket) -> None:
    with command, suppress(ConnectionError):
        message, streams, _, _ = socket.recv_fds(command, REQUEST_BYTES_MAX, 3)
        if not message:
            return
        words, variables, directory, umask = marshal.loads(message)
        try:
            process = subprocess.Popen(
                [sys.executable, *words],
                env=variables,
                cwd=directory,
                umask=umask,
                start_new_session=True,
                **dict(zip(("stdin", "stdout", "stderr"), streams, strict=True)),
            )
        finally:
            for descriptor in streams:
                os.close(descriptor)
        _forward_signals(command, process)
        command.send(b"%d" % process.wait())


def _forward_signals(command: socket.socket, process: subprocess.Popen[bytes]) -> None:
    """Returns when the process has exited. If the command was killed, so is the process with its children."""
    exited, running = socket.socketpair()  # conda's Python lacks `os.pidfd_open`
    threading.Thread(target=lambda: (process.wait(), running.close()), name="relay", daemon=True).start()
    with exited, suppress(ProcessLookupError):
        events = select.poll()
        events.register(exited, select.POLLIN)
        events.register(command, select.POLLIN)
        while exited.fileno() not in dict(events.poll()):
            if not (number := command.recv(1)):
                os.killpg(process.pid, signal.SIGKILL)
                return
            os.kill(process.pid, number[0])
