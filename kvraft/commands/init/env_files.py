"""`--update-env`: edits `KVRAFT_ENDPOINTS` in a shell file that an operator may have changed."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

from kvraft.api import text_files
from kvraft.commands.init import shell_file
from kvraft.tls.authority import replace_file

_LITERAL = re.compile(r"""'[^']*'|"[^"$`\\]*"|[\w.:,/\[\]%-]*""")


def update(file: Path, current: Collection[str], wanted: Sequence[str], former: Collection[str]) -> str:
    """Adds the `wanted` addresses and drops the `former` ones, if the file lists one of the `current` nodes.
    Other entries, such as a load balancer, stay. Returns a report. Raises ValueError, OSError."""
    text, skipped = (
        text_files.read_text(file) if file.exists() else "",
        f"Skipped {file}: it lists no known node.",
    )
    found = _own_assignments(text, {*current, *former})
    is_plain = all(each.is_whole and _LITERAL.fullmatch(each.value) for each in found)
    if not is_plain or len({each.value for each in found}) != 1:
        if found and any(each in text for each in current):
            raise ValueError(f"{file} does not set KVRAFT_ENDPOINTS once and to plain text; edit it by hand")
        return skipped
    listed = {_address(each): each for each in text_files.split_list(found[0].value.strip("'\""))}
    nodes, dropped = set(map(_address, current)), set(map(_address, former))
    if nodes.isdisjoint(listed):
        return skipped
    nodes |= set(map(_address, wanted))
    kept = {address: each for address, each in listed.items() if address in nodes or address not in dropped}
    endpoints = ",".join([*kept.values(), *(each for each in wanted if _address(each) not in kept)])
    for each in reversed(found):
        text = text[: each.start] + shlex.quote(endpoints) + text[each.start + len(each.value) :]
    replace_file(file, text.encode())
    others = ", ".join(each for address, each in kept.items() if address not in nodes)
    return f"Updated {file}." + (
        f" It still lists {others}; delete any that is a former node." if others else ""
    )


def _own_assignments(text: str, nodes: Collection[str]) -> list[shell_file.Assignment]:
    """Returns the assignments that are most certain to run. Of several, only those that name a node count."""
    found = shell_file.assignments(text, "KVRAFT_ENDPOINTS")
    surest = [each for each in found if each.reach == min(other.reach for other in found)]
    return [each for each in surest if len(surest) == 1 or any(node in each.value for node in nodes)]


def _address(endpoint: str) -> str:
    return endpoint.removeprefix("https://").removesuffix("/").lower()
