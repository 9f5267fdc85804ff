"""The priorities of lines in systemd's journal, which reads and removes a prefix such as `<3>`
(sd-daemon(3))."""

from __future__ import annotations

import os
import re

_PRIORITIES = {"critical": 2, "error": 3, "warning": 4, "info": 6, "debug": 7}
_PREFIX = re.compile(r"^<\d>", re.MULTILINE)
_WARNINGS = ("warning: ", "kvraft: warning: ")


def is_connected(descriptor: int) -> bool:
    """Returns whether a descriptor is the journal's stream. The variable alone does not show that, because a
    process with redirected output inherits it too."""
    try:
        status = os.fstat(descriptor)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def with_priority(text: str, level: str) -> str:
    """Prefixes every line, because the journal stores each line of a traceback separately."""
    prefix = f"<{_PRIORITIES.get(level, _PRIORITIES['info'])}>"
    return re.sub(r"^(?=.)", prefix, text, flags=re.MULTILINE)


def with_default_priority(text: str) -> str:
    """Prefixes the lines of stderr that are not from a logger: errors, unless they say otherwise."""
    return "\n".join(
        line if _PREFIX.match(line) else with_priority(line, _level_of(line)) for line in text.split("\n")
    )


def without_priority(text: str) -> str:
    """Returns the text as the journal shows it."""
    return _PREFIX.sub("", text)


def _level_of(line: str) -> str:
    return "warning" if line.startswith(_WARNINGS) else "error"
