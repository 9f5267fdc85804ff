"""The way to the cluster: the client library, with its errors as exit codes."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import asdict

import click

from kvctl import library
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.settings import Settings

PROBE_S = 1.0
"""The timeout of diagnostic requests, such as the status queries after a failed call."""


@contextmanager
def connect(
    settings: Settings, *, endpoints: str | None = None, register: bool = False
) -> Iterator[library.SyncClient]:
    """Yields a client for the cluster, or for other endpoints than the settings name; registered, where it
    writes more than once. What fails within becomes a Failure."""
    _prepare(settings)
    if settings.via is None and _may_relay(settings, endpoints):
        with connect(settings) as local:
            settings.via = _relaying(local.cluster.status_of_all())
    with _failing():
        with checked():
            client = library.SyncClient(
                endpoints or settings.endpoints,
                tls=settings.tls,
                token=settings.token_file,
                timeout_s=settings.timeout_s,
                idempotency_keys=not register,
                direct_routing=False,
                via=_via(settings, endpoints),
            )
        with client:
            try:
                yield client
            except (library.Unavailable, library.DeadlineExceeded) as error:
                # Over the same connections: gRPC does not like another event loop after this one.
                _add_endpoint_notes(error, client.with_timeout(PROBE_S).cluster.status_of_all())
                raise


@asynccontextmanager
async def connect_async(settings: Settings, *, endpoints: str | None = None) -> AsyncIterator[library.Client]:
    """Yields a client as `connect` does, for what needs an event loop."""
    _prepare(settings)
    if settings.via is None and _may_relay(settings, endpoints):
        async with connect_async(settings) as local:
            settings.via = _relaying(await local.cluster.status_of_all())
    with _failing():
        with checked():
            client = library.Client(
                endpoints or settings.endpoints,
                tls=settings.tls,
                token=settings.token_file,
                timeout_s=settings.timeout_s,
                via=_via(settings, endpoints),
            )
        async with client:
            try:
                yield client
            except (library.Unavailable, library.DeadlineExceeded) as error:
                _add_endpoint_notes(error, await client.with_timeout(PROBE_S).cluster.status_of_all())
                raise


def _may_relay(settings: Settings, endpoints: str | None) -> bool:
    """Returns whether other nodes are called by a user who has only the admin socket's permissions."""
    is_remote = endpoints is not None and not endpoints.startswith("unix:")
    return is_remote and settings.uses_admin_socket and settings.token_file is None


def _relaying(answers: Mapping[str, library.Status | library.KvraftError]) -> str:
    """Returns a socket that responds, and so can relay, or an empty string."""
    from kvctl.cluster.endpoints import answering

    return next(iter(answering(answers)), "")


def _via(settings: Settings, endpoints: str | None) -> str:
    return settings.via or "" if _may_relay(settings, endpoints) else ""


def _prepare(settings: Settings) -> None:
    # Otherwise gRPC logs lost connections to stderr.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    settings.is_connected = True


@contextmanager
def checked() -> Iterator[None]:
    """Converts the library's argument errors to usage errors."""
    try:
        yield
    except ValueError as error:
        raise click.UsageError(str(error)) from None


def mark_partial(error: library.KvraftError) -> None:
    """Removes the claim that nothing was applied from the error of a range deletion or an import. It keeps
    the exit code of its cause, because these commands are documented to fail in part."""
    from kvraft.client.wire.status import without_outcome

    error.args, error.applied = (without_outcome(str(error)),), "unknown"


@contextmanager
def _failing() -> Iterator[None]:
    try:
        yield
    except library.KvraftError as error:
        raise _failure(error) from error


def _add_endpoint_notes(
    error: library.KvraftError, answers: Mapping[str, library.Status | library.KvraftError]
) -> None:
    """Adds how each endpoint is, if there are several: the last one that was tried is seldom the reason."""
    from kvctl.cluster.endpoints import healths

    if len(answers) > 1:
        for each in sorted(healths(answers), key=lambda each: not each.answers):
            error.add_note(f"  {each.endpoint}: {each.text}")


def _failure(error: library.KvraftError) -> Failure:
    message = "\n".join([str(error), *getattr(error, "__notes__", [])])
    fields: dict[str, object] = {}
    if isinstance(error, library.InvalidArgument):
        fields["violations"] = [asdict(violation) for violation in error.violations]
    if isinstance(error, library.ResourceExhausted):
        fields["retry_after_s"] = error.retry_after_s
    if isinstance(error, library.Compacted):
        fields["oldest_revision"] = error.oldest_revision
    if isinstance(error, library.DeviceListStaleError):
        for name, devices in (("missing", error.missing), ("extra", error.extra)):
            fields[f"{name}_devices"] = [{"user_id": user, "device_id": device} for user, device in devices]
            message += "".join(f"\n  {name}: {user}/{device}" for user, device in devices)
    return Failure(message, exit_code=_exit_code(error), reason=error.reason, applied=error.applied, **fields)


def _exit_code(error: library.KvraftError) -> ExitCode:
    from kvraft.client import errors

    match error:
        case errors.InternalError():
            return ExitCode.INTERNAL
        case _ if str(error).endswith(errors.EARLIER_ATTEMPT):  # the code of a refusal means "not applied"
            return ExitCode.OUTCOME_UNKNOWN
        case errors.InvalidArgument():
            return ExitCode.USAGE
        case errors.Unavailable() | errors.DeadlineExceeded():
            return ExitCode.UNAVAILABLE
        case errors.OutcomeUnknown():
            return ExitCode.OUTCOME_UNKNOWN
        case errors.ResourceExhausted() | errors.Compacted():
            return ExitCode.REFUSED
        case errors.LeaseNotFound() | errors.LeaseExists() | errors.NotFound() | errors.AlreadyExists():
            return ExitCode.NOT_FOUND
        case errors.FailedPrecondition() | errors.Aborted() | errors.OutOfRange():
            return ExitCode.NOT_FOUND
        case errors.PermissionDenied() | errors.Unauthenticated():
            return ExitCode.DENIED
        case errors.LeaseLost():
            return ExitCode.LEASE_LOST
        case _:
            return ExitCode.INTERNAL
