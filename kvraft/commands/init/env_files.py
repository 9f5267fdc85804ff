"""The endpoints of kvctl and the services: each `env` sources the generated file `endpoints` beside it."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

from kvraft.api import text_files

ENDPOINTS = "endpoints"
_EXPORT = "export KVRAFT_ENDPOINTS="


def endpoints_text(addresses: Sequence[str]) -> str:
    """Returns the contents of the generated file."""
    export = _EXPORT + shlex.quote(",".join(addresses))
    return f"# kvraft rewrites this file. To use other endpoints, set them at the end of `env`.\n{export}\n"


def source_line(directory: Path) -> str:
    """Returns the first line of the `env` file in this absolute directory."""
    return f". {shlex.quote(str(directory / ENDPOINTS))}\n"


def updates(env: Path, wanted: Sequence[str], known: Collection[str]) -> dict[Path, str]:
    """Returns the new text of each file that must change for `env` to list the `wanted` addresses.

    An `env` of an earlier release begins with the list itself. That line is replaced if it has only `known`
    nodes. Any other line is the operator's. Raises OSError.
    """
    generated, text = env.with_name(ENDPOINTS), endpoints_text(wanted)
    is_current = generated.exists() and text_files.read_settings(generated) == text
    changes = {} if is_current else {generated: text}
    first, _, rest = text_files.read_settings(env).partition("\n")
    if first.startswith(_EXPORT) and set(first.removeprefix(_EXPORT).strip("'").split(",")) <= set(known):
        changes[env] = source_line(env.parent) + rest
    return changes


def lines_naming(text: str, nodes: Collection[str]) -> list[int]:
    """Returns the numbers of the lines that name one of the nodes, except for comments."""
    return [
        number
        for number, line in enumerate(text.split("\n"), 1)
        if not line.lstrip().startswith("#") and any(_names(line, each) for each in nodes)
    ]


def _names(line: str, address: str) -> bool:
    """Returns whether the line has the address, other than as part of a longer host name or port."""
    return re.search(rf"(?<![\w.])(?<!\w-){re.escape(address)}(?!\d)", line) is not None
