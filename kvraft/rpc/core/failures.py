"""Converts the exceptions of handlers to errors for the client."""

from __future__ import annotations

from collections.abc import Callable

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.storage.errors import DamagedStateError, StorageError
from kvraft.wire.status import unexpected


def request_error_of(
    error: Exception, on_storage_error: Callable[[StorageError], None], operation: str
) -> RequestError:
    """Converts an exception to an error for the client. Logs unexpected ones, and reports disk failures."""
    if isinstance(error, RequestError):
        return error
    if isinstance(error, StorageError):
        on_storage_error(error)
        if isinstance(error, DamagedStateError):
            return errors.diverged().in_doubt()  # a write may have preceded the read
        return RequestError.of(Reason.INTERNAL, "the node is shutting down after a disk failure")
    return unexpected(error, operation)
