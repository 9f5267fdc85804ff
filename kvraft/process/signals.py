"""What SIGTERM, SIGINT and SIGHUP do, from the first moment of the process to its last.

    nothing was begun yet   the process ends, in good order
    the first               the stop that was asked for with `on_stop` begins
    the second              the process ends at once, with 128 and the signal's number as its exit code

but of a node or gateway SIGHUP is what was asked for with `on_reload`, where no terminal can have ended. One
that comes before is remembered.

The first process of a container has no defaults: a signal for which it has no handler yet is lost. So this
stands before whatever takes long to import. Under `nohup`, SIGHUP stops no process, but still reloads. Python
ignores SIGPIPE, so the writer gets an exception.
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
"""How long an orderly stop may take when stdin has ended."""
STOP = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


class _State:
    on_stop: Callable[[], object] | None = None
    """Begins an orderly stop; none: nothing was begun that could be stopped."""
    is_stopping = False
    ignores_repeats = False
    reloads = False
    """Whether SIGHUP is no stop."""
    is_reload_due = False
    on_reload: Callable[[], object] | None = None


_state = _State()


def handle(*, reloads: bool = False) -> None:
    """Installs the handlers. With `reloads` SIGHUP stops the process only if it runs in a terminal, whose end
    that is."""
    is_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    _state.reloads = reloads and (is_nohup or not os.isatty(0))
    for number in STOP:
        if number != signal.SIGHUP or _state.reloads or not is_nohup:
            signal.signal(number, _handle)


def ignore_repeats() -> None:
    """Makes a second signal harmless, for a child that may get each signal from its parent as well."""
    _state.ignores_repeats = True


def on_stop(begin: Callable[[], object]) -> None:
    """Calls `begin` at the first signal from now on, between two instructions of the main thread."""
    _state.on_stop = begin


def on_reload(begin: Callable[[], object]) -> None:
    """Calls `begin` at every SIGHUP that is no stop, and now if there was one."""
    _state.on_reload = begin
    if _state.is_reload_due:
        begin()


def stop_at_eof() -> None:
    """Makes the end of stdin a SIGTERM from now on, and another one if the process has not ended in time."""
    stdin = os.dup(0)  # it may be given to a child later

    def watch() -> None:
        with contextlib.suppress(OSError):  # what cannot be read has ended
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
        os._exit(0)
    if not _state.is_stopping:
        _state.is_stopping = True
        _state.on_stop()
        return
    if _state.ignores_repeats:
        return
    from kvraft.process.log_output import end_at_once

    name = signal.Signals(number).name
    print(  # noqa: T201 - there is no time for a logger
        f"kvraft: {name} during shutdown: exiting immediately; acknowledged writes are durable",
        file=sys.stderr,
    )
    end_at_once(128 + number)
