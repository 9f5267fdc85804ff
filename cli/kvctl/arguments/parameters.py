"""Parameter types. They validate their input, so that commands need not."""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from pathlib import Path
from types import GenericAlias
from typing import TYPE_CHECKING, Any

import click

UINT64_MAX = 2**64 - 1
SECONDS_MAX = 100 * 365 * 86_400
"""100 years, which every date and deadline can represent."""

if TYPE_CHECKING:
    ParamType = click.ParamType
else:

    class ParamType(click.ParamType):
        """click's is generic only from 8.4, and an application may need an earlier version."""

        __class_getitem__ = classmethod(GenericAlias)


class _Text(ParamType[str]):
    """The default type, for IDs, names and addresses: UTF-8 in every locale."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        try:
            return os.fsencode(value).decode()
        except UnicodeError:
            self.fail(f"{value!r} is not UTF-8 text.", param, ctx)


class _Bytes(ParamType[str]):
    """Keys, values and payloads: any bytes. `encoding.from_typed` makes them of the text."""

    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:  # noqa: ARG002
        return str(value)


class FileType(click.Path):
    """A file's path, which is not empty."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "":
            self.fail("the file name is empty.", param, ctx)
        if self.exists and value != "-":
            try:
                os.stat(value)
            except FileNotFoundError:
                pass
            except OSError as error:  # click would say that it does not exist
                self.fail(f"{value} cannot be accessed: {error.strerror}.", param, ctx)
        return super().convert(value, param, ctx)


class Seconds(ParamType[float]):
    """A finite number from `at_least` to `at_most`, or `above` a smallest one."""

    name = "seconds"

    def __init__(
        self, *, at_least: float = 0.0, above: float | None = None, at_most: float = SECONDS_MAX
    ) -> None:
        self._at_least = at_least
        self._above = above
        self._at_most = at_most

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        try:
            seconds = float(value)
        except ValueError:
            seconds = math.nan
        if not math.isfinite(seconds):
            self.fail(f"{value!r} is not a number of seconds.", param, ctx)
        is_enough = seconds >= self._at_least if self._above is None else seconds > self._above
        if not is_enough or seconds > self._at_most:
            least = f"at least {self._at_least:g}" if self._above is None else f"more than {self._above:g}"
            self.fail(f"{value} is not in range: {least}, at most {self._at_most:,} seconds.", param, ctx)
        return seconds


TEXT = _Text()
BYTES = _Bytes()
FILE_THAT_EXISTS = FileType(dir_okay=False, exists=True, path_type=Path)
TIMEOUT = Seconds(above=0, at_most=86_400)
TTL = Seconds(above=0)
HELD_TTL = Seconds(at_least=1)
REVISION = click.IntRange(0, UINT64_MAX)
POSITIVE = click.IntRange(1, UINT64_MAX)
"""Ids of leases, epochs, numbers of messages, revisions to begin with."""


def operations_option(default: str) -> Callable[[Any], Any]:
    """Returns the option of a rate limit. `default` is that of a new principal or issuer."""
    return click.option(
        "--operations-per-second",
        type=click.IntRange(0, 1_000_000),
        metavar="N",
        help="Rate limit per caller and node, in operations per second; 0 is unlimited. Operations that free "
        f"space are exempt (default: {default}).",
    )
