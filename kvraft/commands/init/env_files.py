"""Edits `KVRAFT_ENDPOINTS` in a shell file that an operator may have changed."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

from kvraft.api import text_files
from kvraft.commands.init import shell_file
from kvraft.tls.authority import edit_file

_LITERAL = re.compile(r"""'[^']*'|"[^"$`\\]*"|[\w.:,/\[\]%-]*""")


def update(file: Path, current: Collection[str], wanted: Sequence[str], former: Collection[str]) -> str:
    """Writes the result of `edited`, and returns its report. Raises ValueError, OSError."""
    text, report = edited(file, current, wanted, former)
    if text is not None:
        edit_file(file, text.encode())
    return report


def edited(
    file: Path, current: Collection[str], wanted: Sequence[str], former: Collection[str]
) -> tuple[str | None, str]:
    """Adds the `wanted` addresses and drops the `former` ones, if the file lists one of the `current` nodes.
    Other entries, such as a load balancer, stay. Returns the new text, if it differs, and a report. Raises
    ValueError, OSError."""
    text, known = text_files.read_settings(file) if file.exists() else "", {*current, *former}
    unedited = _unedited_lines(text, known)
    skipped = f"Skipped {file}.{unedited}" if unedited else f"Skipped {file}: it lists no known node."
    found = _own_assignments(text, known)
    is_plain = all(each.is_whole and _LITERAL.fullmatch(each.value) for each in found)
    if not is_plain or len({each.value for each in found}) != 1:
        if found and _names_any(text, current):
            raise ValueError(f"{file} does not set KVRAFT_ENDPOINTS once and to plain text; edit it by hand")
        return None, skipped
    listed = {address_of(each): each for each in text_files.split_list(found[0].value.strip("'\""))}
    nodes, dropped = set(map(address_of, current)), set(map(address_of, former))
    if nodes.isdisjoint(listed):
        return None, skipped
    nodes |= set(map(address_of, wanted))
    kept = {address: each for address, each in listed.items() if address in nodes or address not in dropped}
    endpoints = ",".join([*kept.values(), *(each for each in wanted if address_of(each) not in kept)])
    for each in reversed(found):
        text = text[: each.start] + shlex.quote(endpoints) + text[each.start + len(each.value) :]
    others = ", ".join(each for address, each in kept.items() if address not in nodes)
    advice = f" It still lists {others}; delete any that is a former node." if others else ""
    report = f"Updated {file}.{advice}{_unedited_lines(text.replace(endpoints, ''), known)}"
    return None if endpoints == ",".join(listed.values()) else text, report


def lines_naming(text: str, nodes: Collection[str]) -> list[int]:
    """Returns the numbers of the lines that name one of the nodes, except for comments."""
    return [
        number
        for number, line in enumerate(text.split("\n"), 1)
        if not line.lstrip().startswith("#") and _names_any(line, nodes)
    ]


def _unedited_lines(text: str, nodes: Collection[str]) -> str:
    """Returns a warning for each line that names a node, because the shell may take its list from there."""
    return "".join(
        f" Line {number} names a node and was not edited; check it." for number in lines_naming(text, nodes)
    )


def _names_any(text: str, nodes: Collection[str]) -> bool:
    """An address does not count as the end of a longer host name, or the start of a longer port."""
    text = re.sub(r"\$\{\w+:?-", " ", text)  # the hyphen before a default value
    return any(re.search(rf"(?<![\w.-]){re.escape(each)}(?!\d)", text) for each in nodes)


def _own_assignments(text: str, nodes: Collection[str]) -> list[shell_file.Assignment]:
    """Returns the assignments that are most certain to run. Of several, only those that name a node count."""
    found = shell_file.assignments(text, "KVRAFT_ENDPOINTS")
    surest = [each for each in found if each.reach == min(other.reach for other in found)]
    return [each for each in surest if len(surest) == 1 or _names_any(each.value, nodes)]


def address_of(endpoint: str) -> str:
    """Returns the form in which endpoints are compared."""
    return endpoint.removeprefix("https://").removesuffix("/").lower()
