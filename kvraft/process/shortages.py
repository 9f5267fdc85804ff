"""Recognizes a lack of memory or threads, for which Python raises no OSError."""

from __future__ import annotations


def describe(error: BaseException) -> str | None:
    """Returns the message for a shortage, or None for any other error."""
    if isinstance(error, MemoryError):
        return "out of memory"
    if isinstance(error, RuntimeError) and str(error) == "can't start new thread":
        return "cannot start a thread; check the limits on processes and memory"
    return None
