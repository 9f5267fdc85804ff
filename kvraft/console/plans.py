"""What an action will do if it is confirmed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from kvraft.client import KvraftError


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """An action's description, and the function that applies it. Building a plan must change nothing."""

    title: str
    effects: Sequence[str]
    """One sentence for each effect."""
    apply: Callable[[], Awaitable[str | None]]
    """Applies exactly these effects and returns a summary, or None after a concurrent change. Raises
    KvraftError, HTTPException."""
    back: str
    """The URL to return to."""
    state: object = None
    """What the effects depend on. The plan is applied only if a new one has an equal state."""
    warning: str = ""
    phrase: str = ""
    """The text that the user must type to confirm, if any."""
    difference: Sequence[str] = ()
    """The lines of a unified diff."""
    size_bytes: int = 0
    """The memory of the parts that can be large, including what `apply` refers to."""


class PartlyAppliedError(Exception):
    """An action of several writes has failed after the first. The message says what was done."""


@contextmanager
def in_steps(progress: Callable[[], str]) -> Iterator[None]:
    """Turns a failure into PartlyAppliedError if `progress` then describes anything."""
    try:
        yield
    except KvraftError as error:
        if done := progress():
            raise PartlyAppliedError(done) from error
        raise
