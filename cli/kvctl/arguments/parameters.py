"""Parameter types. They validate their input, so that commands need not."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from kvraft.config.values import Kind, seconds, size
from kvraft.process.usage import UserPath

UINT64_MAX = 2**64 - 1


class FileType(UserPath):
    """A file's path, which is not empty."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value == "":
            self.fail("the file name is empty.", param, ctx)
        return super().convert(value, param, ctx)


TEXT = Kind("UTF-8 text", parse=lambda value: os.fsencode(value).decode())
"""The default type, for IDs, names and addresses: UTF-8 in every locale."""
BYTES = Kind("any bytes")
"""Keys, values and payloads. `encoding.from_typed` converts the text."""
FILE_THAT_EXISTS = FileType(dir_okay=False, exists=True, path_type=Path)
TIMEOUT = seconds(0.001, 86_400)
TTL = seconds(at_least=0.001)
HELD_TTL = seconds(at_least=1)
LIFETIME = seconds(1, 366 * 86_400).or_word("0", 0.0).or_word("off", 0.0)
"""Of disappearing messages."""
SIZE = size(0, UINT64_MAX)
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
