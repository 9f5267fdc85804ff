"""Compares kvctl with a release's transcripts, and its import of files with the release's own kvctl."""

from __future__ import annotations

import difflib
import json
import re
from collections import Counter
from itertools import starmap
from pathlib import Path

from kvctl.import_export.message_lines import FIELDS
from kvraft.machine import features
from tests.compat.releases import ROOT, Tree
from tests.unit.cli.served import serving
from tests.unit.cli.test_scripts import _cluster, _commands, _run

SCRIPTS = Path("tests", "unit", "cli", "scripts")
_PRINT_FIELDS = "from kvctl.import_export.message_lines import FIELDS; print(*FIELDS)"
_INCIDENTAL = re.compile(
    r"(?<![\d.])\d\.\d+\.\d(?![\d.])|(?<=level )(from \d to )?\d|(?<=  1 to )\d|(?<=kvraft1-)[\w-]+"
)
"""Versions, feature levels in text, and the opaque part of a join code."""
VALUES = ("text", 0, 1.5, True, [], {})


class Comparison:
    """Allows only added JSON fields, other padding, and other versions and feature levels."""

    def changed(self, old: str, new: str) -> dict[str, str]:
        """Returns the differences between two transcripts, by command."""
        released, current = (_outputs(_INCIDENTAL.sub("*", each)) for each in (old, new))
        return {
            command: "\n".join(difflib.ndiff(lines, current.get(command, [])))
            for command, lines in released.items()
            if command not in current or not self._has_lines(lines, current[command])
        }

    def _has_lines(self, old: list[str], new: list[str]) -> bool:
        is_table = "LEVEL" in "".join(old[:1]).split()
        pairs = zip(old, new, strict=False)
        return len(old) == len(new) and all(self._has_line(*each, is_table=is_table) for each in pairs)

    def _has_line(self, old: str, new: str, *, is_table: bool) -> bool:
        try:
            return self._has_value(json.loads(old), json.loads(new))
        except ValueError:
            cells, new_cells = (re.split(" {2,}", each.rstrip()) for each in (old, new))
            return len(cells) == len(new_cells) and all(
                pair[0] == pair[1] or (is_table and _are_levels(*pair))
                for pair in zip(cells, new_cells, strict=True)
            )

    def _has_value(self, old: object, new: object, field: str = "") -> bool:
        if isinstance(old, dict) and isinstance(new, dict):
            return all(name in new and self._has_value(old[name], new[name], name) for name in old)
        if isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
            return all(starmap(self._has_value, zip(old, new, strict=True)))
        texts = json.dumps(old), json.dumps(new)
        return texts[0] == texts[1] or ("level" in field and _are_levels(*texts))


def _are_levels(old: str, new: str) -> bool:
    return old.isdigit() and new in (str(features.SERVED), str(features.LATEST))


def _outputs(text: str) -> dict[str, list[str]]:
    """Returns the lines that follow each command. A repeated command gets a number."""
    found, counts = {}, Counter()
    for part in re.split(r"(?m)^\$ ", text)[1:]:
        command, *lines = part.splitlines()
        counts[command] += 1
        found[command if counts[command] == 1 else f"{command} ({counts[command]})"] = lines
    return found


def differences(release: Path, comparison: Comparison, directory: Path) -> dict[str, str]:
    """Replays the transcripts that today's do not repeat, which their own test checks."""
    found = {}
    for script in sorted((release / SCRIPTS).glob("*.txt")):
        old, today = script.read_text(), ROOT / SCRIPTS / script.name
        new = today.read_text() if today.exists() else ""
        if list(_outputs(old)) != list(_outputs(new))[: len(_outputs(old))] or comparison.changed(old, new):
            with _cluster(script, directory) as endpoints:
                new = "".join(_run(endpoints, *each) for each in _commands(old))
            found |= {f"{script.name}: {name}": text for name, text in comparison.changed(old, new).items()}
    return found


def refused_fields(release: Tree) -> dict[str, str]:
    """`kvctl msg import` ignores unknown fields, so a new one must not refuse what the release imported.
    No test of the release can name such a field."""
    known = release.python("-c", _PRINT_FIELDS).split()
    message = {"from": "ann", "to": "bob", "text": "hello"}
    extras = [{name: value} for name in sorted(FIELDS - set(known)) for value in VALUES]
    found = {}
    with serving() as served:
        served.node.node.told.feature_level = features.LATEST
        served.node.node.lead()
        for number, extra in enumerate(extras):
            line = json.dumps({"id": str(number), **message, **extra})
            if (result := served.run("msg", "import", "-", stdin=line.encode())).exit_code:
                found[f"msg import: {json.dumps(extra)}"] = result.output
    return found
