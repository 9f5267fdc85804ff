"""`--update-env`: edits `KVRAFT_ENDPOINTS` in a shell file that an operator may have changed."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

from kvraft.api import text_files
from kvraft.tls.authority import replace_file

_ASSIGNMENTS = (
    re.compile(r"(?m)^(?:export[ \t]+KVRAFT_ENDPOINTS=|KVRAFT_ENDPOINTS=(?!\S*[^\s,;][ \t]+[\w/]))"),
    re.compile(r"(?m)^[^#\n]*?\bexport[ \t]+KVRAFT_ENDPOINTS="),
    re.compile(r"(?m)^[^#\n]*?\bKVRAFT_ENDPOINTS\+?="),
)
"""The first pattern that occurs finds the file's own value: an unindented statement, else any export, else
any assignment. An alias, a function or a single command may set another value."""
_LITERAL = re.compile(
    r"""('[^']*'|"[^"$`\\]*"|[\w.:,/\[\]%-]*)(?=[ \t]*(?:[;&|\n]|\Z)|[ \t]+(?:#|[A-Za-z_]\w*=))"""
)


def update(file: Path, current: Collection[str], wanted: Sequence[str], former: Collection[str]) -> str:
    """Adds the `wanted` addresses and drops the `former` ones, if the file lists one of the `current` nodes.
    Other entries, such as a load balancer, stay. Returns a report. Raises ValueError, OSError."""
    text, skipped = (
        text_files.read_text(file) if file.exists() else "",
        f"Skipped {file}: it lists no known node.",
    )
    values = [_LITERAL.match(text, start) for start in _value_starts(text, current)]
    if len(values) != 1 or (value := values[0]) is None:
        if values and any(each in text for each in current):
            raise ValueError(f"{file} does not set KVRAFT_ENDPOINTS once and to plain text; edit it by hand")
        return skipped
    listed = {_address(each): each for each in text_files.split_list(value[0].strip("'\""))}
    nodes, dropped = set(map(_address, current)), set(map(_address, former))
    if nodes.isdisjoint(listed):
        return skipped
    nodes |= set(map(_address, wanted))
    kept = {address: each for address, each in listed.items() if address in nodes or address not in dropped}
    endpoints = ",".join([*kept.values(), *(each for each in wanted if _address(each) not in kept)])
    replace_file(file, (text[: value.start()] + shlex.quote(endpoints) + text[value.end() :]).encode())
    others = ", ".join(each for address, each in kept.items() if address not in nodes)
    return f"Updated {file}." + (
        f" It still lists {others}; delete any that is a former node." if others else ""
    )


def _value_starts(text: str, current: Collection[str]) -> list[int]:
    """Returns the positions of the variable's values. Of several, only those that name a node count."""
    for pattern in _ASSIGNMENTS:
        if starts := [each.end() for each in pattern.finditer(text)]:
            lines = {start: text[start:].partition("\n")[0] for start in starts}
            return [at for at in starts if len(starts) == 1 or any(node in lines[at] for node in current)]
    return []


def _address(endpoint: str) -> str:
    return endpoint.removeprefix("https://").removesuffix("/").lower()
