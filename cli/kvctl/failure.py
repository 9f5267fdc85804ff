"""Reports an error on stderr, as text or as a JSON object, and with an exit code."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Any, NoReturn

import click

from kvctl.exit_codes import ExitCode
from kvctl.printing.output import print_note, to_document, warn
from kvctl.process.signals import signal_of
from kvctl.process.streams import give_up_stdout, is_broken_pipe
from kvctl.settings import Settings, settings_in
from kvraft.api.copyable import Copyable
from kvraft.process import shortages

DEBUG_VARIABLE = "KVRAFT_DEBUG"


class Failure(Copyable):
    """Ends the command with a message and an exit code.

    `fields` go into the JSON object beside the message; `reason` and `applied` always do.
    """

    def __init__(
        self, message: str, *, exit_code: ExitCode, reason: str, applied: str = "no", **fields: Any
    ) -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.fields = {"reason": reason, "applied": applied, **fields}


def refuse(message: str, reason: str, **fields: Any) -> NoReturn:
    """Ends a command that has changed nothing, with exit code 1."""
    raise Failure(message, exit_code=ExitCode.NOT_FOUND, reason=reason, **fields)


def unavailable_error(message: str, reason: str = "UNAVAILABLE") -> Failure:
    """Returns the failure for a node or cell that is unreachable or unhealthy."""
    return Failure(message, exit_code=ExitCode.UNAVAILABLE, reason=reason)


def exit_false(settings: Settings, message: str, *, reason: str) -> NoReturn:
    """Exits with code 1 for a negative result. Prints the message, unless the JSON output has the result."""
    if settings.as_json:
        raise click.exceptions.Exit(ExitCode.NOT_FOUND)
    refuse(message, reason)


def _warn_of_expiry(settings: Settings) -> None:
    """gRPC reports a refused client certificate only as a closed connection."""
    from kvraft.tls.expiry import warnings_for

    for each in () if settings.as_json else warnings_for(settings.tls):
        warn(each)


@contextmanager
def ending(settings: Settings) -> Iterator[None]:
    """Turns whatever goes wrong into a message and an exit code, raised as click's Exit."""
    try:
        with _flushing():
            yield
    except (click.ClickException, Failure) as error:
        if error.exit_code == ExitCode.UNAVAILABLE and settings.cert_file and settings.key_file:
            _warn_of_expiry(settings)
        is_misread = isinstance(error, click.UsageError)
        report(error, as_json=settings.as_json or (is_misread and settings_in(settings.typed).as_json))
        raise click.exceptions.Exit(int(error.exit_code)) from None
    except click.Abort:
        raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None
    except KeyboardInterrupt as interrupt:
        raise click.exceptions.Exit(128 + signal_of(interrupt)) from None
    except click.exceptions.Exit:
        raise
    except Exception as error:  # noqa: BLE001 - whatever it is, no user is shown a traceback
        if is_broken_pipe(error):
            give_up_stdout()
            raise click.exceptions.Exit(ExitCode.BROKEN_PIPE) from None
        failed = _of_file(error, settings) if isinstance(error, OSError) else _unexpected(error, settings)
        report(failed, as_json=settings.as_json)
        raise click.exceptions.Exit(failed.exit_code) from None


@contextmanager
def _flushing() -> Iterator[None]:
    """Flushes here, where an error can still be reported, and not when Python exits."""
    try:
        yield
    except click.exceptions.Exit:
        _flush()
        raise
    _flush()


def _flush() -> None:
    try:
        sys.stdout.flush()
    except OSError:
        give_up_stdout()
        raise


def _applied(settings: Settings) -> str:
    return "unknown" if settings.is_connected else "no"


def _of_file(error: OSError, settings: Settings) -> Failure:
    return Failure(str(error), exit_code=ExitCode.USAGE, reason="FILE_ERROR", applied=_applied(settings))


def _unexpected(error: Exception, settings: Settings) -> Failure:
    if os.environ.get(DEBUG_VARIABLE):
        import traceback

        print_note("".join(traceback.format_exception(error)))
    return Failure(
        shortages.describe(error)
        or f"unexpected error: {type(error).__name__}: {error}. Set {DEBUG_VARIABLE}=1 for a traceback, "
        "and please report this as a bug.",
        exit_code=ExitCode.INTERNAL,
        reason="INTERNAL",
        applied=_applied(settings),
    )


def report(error: Failure | click.ClickException, *, as_json: bool) -> None:
    """Writes the error to stderr, unless that is closed."""
    if isinstance(error, Failure):
        message, fields = str(error), error.fields
    else:
        message, fields = error.format_message(), {"reason": "USAGE", "applied": "no"}
    with contextlib.suppress(OSError):
        if as_json:
            about = {"message": message, "exit_code": int(error.exit_code), **fields}
            sys.stderr.write(to_document({"error": about}) + "\n")
        else:
            print_note(f"kvctl: {message}")
            if isinstance(error, click.UsageError) and error.ctx is not None:
                print_note(f"Try '{error.ctx.command_path} --help'.")
        sys.stderr.flush()


def exit_at_once(settings: Settings, failure: Failure) -> NoReturn:
    """Ends the process without waiting for any cleanup."""
    report(failure, as_json=settings.as_json)
    os._exit(failure.exit_code)


def confirm(question: str) -> bool:
    """Asks on stderr. Raises click.Abort."""
    with redirect_stdout(sys.stderr):  # click 8.1 writes the prompt's last space to stdout
        return click.confirm(question, err=True)
