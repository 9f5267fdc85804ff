"""`--update-env`: edits `KVRAFT_ENDPOINTS` in a shell file that an operator may have changed."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

from kvraft.api import text_files
from kvraft.tls.authority import replace_file

_ASSIGNMENT = re.compile(r"(?m)^[^#\n]*?\bKVRAFT_ENDPOINTS\+?=")

_QUOTED = r"""'[^']*'|"[^"]*\""""
_REST_OF_COMMAND = rf"""(?:{_QUOTED}|[^;&|\n'"])+"""
_FUNCTION_HEAD = r"function[ \t]+[\w-]+(?:[ \t]*\(\))?|[\w-]+[ \t]*\(\)"
_FUNCTION_BODY = r"\{(?:.*\}[ \t]*$|(?s:.*?)^[ \t]*\})"
_PREFIX = rf"""KVRAFT_ENDPOINTS=(?:{_QUOTED}|[^\s'"]*[^\s'",;])(?:[ \t]+\w+=\S*)*[ \t]+(?![#\s]|\w+=)"""
_OTHER_USES = re.compile(
    rf"(?m)^[ \t]*(?:(?:{_FUNCTION_HEAD})\s*{_FUNCTION_BODY}"
    rf"|(?:alias[ \t]|echo[ \t]|printf[ \t]|{_PREFIX}){_REST_OF_COMMAND})"
)
"""Functions, aliases, messages and commands with their own value. Sourcing them does not set the variable."""

_END_OF_VALUE = r"[ \t]*(?:[;&|\n]|\Z)|[ \t]+(?:#|[A-Za-z_]\w*=|[A-Z_]+(?!\S))"
"""The end of the statement, a comment, or a further variable."""
_LITERAL = re.compile(rf"""('[^']*'|"[^"$`\\]*"|[\w.:,/\[\]%-]*)(?={_END_OF_VALUE})""")


def update(file: Path, current: Collection[str], wanted: Sequence[str], former: Collection[str]) -> str:
    """Adds the `wanted` addresses and drops the `former` ones, if the file lists one of the `current` nodes.
    Other entries, such as a load balancer, stay. Returns a report. Raises ValueError, OSError."""
    text, skipped = (
        text_files.read_text(file) if file.exists() else "",
        f"Skipped {file}: it lists no known node.",
    )
    values = [_LITERAL.match(text, start) for start in _value_starts(text, current)]
    literals = [each for each in values if each is not None]
    if len(literals) != len(values) or len({each[0] for each in literals}) != 1:
        if values and any(each in text for each in current):
            raise ValueError(f"{file} does not set KVRAFT_ENDPOINTS once and to plain text; edit it by hand")
        return skipped
    listed = {_address(each): each for each in text_files.split_list(literals[0][0].strip("'\""))}
    nodes, dropped = set(map(_address, current)), set(map(_address, former))
    if nodes.isdisjoint(listed):
        return skipped
    nodes |= set(map(_address, wanted))
    kept = {address: each for address, each in listed.items() if address in nodes or address not in dropped}
    endpoints = ",".join([*kept.values(), *(each for each in wanted if _address(each) not in kept)])
    for value in reversed(literals):
        text = text[: value.start()] + shlex.quote(endpoints) + text[value.end() :]
    replace_file(file, text.encode())
    others = ", ".join(each for address, each in kept.items() if address not in nodes)
    return f"Updated {file}." + (
        f" It still lists {others}; delete any that is a former node." if others else ""
    )


def _value_starts(text: str, current: Collection[str]) -> list[int]:
    """Returns the positions of the variable's values. Other uses count only if nothing else sets it.
    Of several values, only those that name a node count."""
    own = _OTHER_USES.sub(lambda found: " " * len(found[0]), text)
    assignments = [*_ASSIGNMENT.finditer(own)] or [*_ASSIGNMENT.finditer(text)]
    lines = {each.end(): text[each.end() :].partition("\n")[0] for each in assignments}
    return [
        start for start, line in lines.items() if len(lines) == 1 or any(node in line for node in current)
    ]


def _address(endpoint: str) -> str:
    return endpoint.removeprefix("https://").removesuffix("/").lower()
