"""Handles SIGTERM, SIGINT and SIGHUP for the whole life of the process.

Before `on_stop` is called, a signal exits a server with code 0. Afterwards, the first signal starts a
graceful shutdown, and the second exits immediately with 128 plus the signal number. That is also the code of
any other command, such as a check or a restore, which has not succeeded if it is interrupted.

In a node or gateway without a terminal, SIGHUP reloads instead. One that arrives before `on_reload` is called
is deferred. Under `nohup`, SIGHUP never stops a process, but still reloads.

PID 1 of a container has no default actions, so it loses a signal that has no handler yet. The handlers must
therefore be installed before any slow import. Python ignores SIGPIPE, so a writer gets an exception.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from types import FrameType

EOF_TIMEOUT_S = 15.0
"""The timeout of a graceful shutdown after stdin has closed."""
STOP = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


class _State:
    on_stop: Callable[[], object] | None = None
    """Starts a graceful shutdown; None while there is nothing to shut down."""
    is_server = True
    is_stopping = False
    ignores_repeats = False
    reloads = False
    """Whether SIGHUP reloads instead of stopping."""
    is_reload_due = False
    on_reload: Callable[[], object] | None = None


_state = _State()


def handle(*, is_server: bool = True, reloads: bool = False) -> None:
    """Installs the handlers. With `reloads`, SIGHUP stops the process only in a terminal, where it means that
    the terminal has closed."""
    is_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    _state.is_server = is_server
    _state.reloads = reloads and (is_nohup or not os.isatty(0))
    for number in STOP:
        if number != signal.SIGHUP or _state.reloads or not is_nohup:
            signal.signal(number, _handle)


def ignore_repeats() -> None:
    """Makes a second signal harmless, for a child that may get each signal from its parent as well."""
    _state.ignores_repeats = True


def on_stop(callback: Callable[[], object]) -> None:
    """Registers the shutdown callback. It runs in a signal handler, at any point of the main thread."""
    _state.on_stop = callback


def on_reload(callback: Callable[[], object]) -> None:
    """Registers the reload callback, and calls it now if a SIGHUP was deferred."""
    _state.on_reload = callback
    if _state.is_reload_due:
        callback()


def stop_at_eof() -> None:
    """Sends this process SIGTERM when stdin closes, and again if it has not exited in time."""
    stdin = os.dup(0)  # it may be given to a child later

    def watch() -> None:
        with contextlib.suppress(OSError):  # an unreadable stdin counts as closed
            while os.read(stdin, 4_096):
                pass
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(EOF_TIMEOUT_S)
        os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=watch, name="kvraft-eof", daemon=True).start()


def _handle(number: int, _: FrameType | None) -> None:
    if number == signal.SIGHUP and _state.reloads:
        if _state.on_reload is None:
            _state.is_reload_due = True
        else:
            _state.on_reload()
        return
    if _state.on_stop is None:
        os._exit(0 if _state.is_server else 128 + number)
    if not _state.is_stopping:
        _state.is_stopping = True
        _state.on_stop()
        return
    if _state.ignores_repeats:
        return
    from kvraft.process.log_output import exit_immediately

    name = signal.Signals(number).name
    print(  # noqa: T201 - there is no time for a logger
        f"kvraft: {name} during shutdown: exiting immediately; acknowledged writes are durable",
        file=sys.stderr,
    )
    exit_immediately(128 + number)
