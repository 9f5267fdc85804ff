"""What every source of an import provides, and its options."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import click

from kvctl.import_export.json_lines import BadLineError
from kvctl.import_export.key_lines import Record
from kvraft.tls.files import TlsFiles

PAGE_KEYS = 1_000
TIMEOUT_S = 30.0

Item = Record | BadLineError | None
"""A key, the reason why it cannot be read, or None for a line that has nothing to import."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What to read, and how to connect."""

    prefix: bytes
    from_line: int
    ignored_fields: tuple[str, ...]
    revision: int
    """The etcd revision; 0 for the current one."""
    tls: TlsFiles


@dataclass(frozen=True, slots=True)
class Source:
    """An open source. Reading raises OSError if the copy would be incomplete."""

    items: Iterable[Item]
    total: Callable[[], float | None]
    """The size, in the unit of `done`."""
    done: Callable[[int], float] = float
    """Returns the progress after a number of items."""
    resume_flags: str | None = ""
    """What resuming needs besides --from-line; None: the source cannot be resumed."""


@contextmanager
def parsing_address() -> Iterator[None]:
    """Reports a ValueError as a usage error."""
    try:
        yield
    except ValueError as error:
        raise click.UsageError(f"invalid address: {error}") from None
