"""Reads the environment files of systemd: node.env, media.env and gateway.env.

It accepts only lines whose meaning is plain and the same in all versions of systemd (`EnvironmentFile=` in
systemd.exec(5)). Others are traps: systemd takes a trailing comment for a part of the value, logs a line with
`export` and drops it, and before version 254 continues a comment that ends with a backslash.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from itertools import pairwise
from pathlib import Path

from kvraft.api import text_files

_IGNORED = re.compile(r"[ \t]*([#;][^\0]*(?<!\\))?")
_ASSIGNMENT = re.compile(r" *(?P<name>[A-Za-z_][A-Za-z0-9_]*) *=(?P<value>.*)")
_QUOTED = re.compile(r"""'[^']*'|"[^"]*\"""")
_PREFIX = "KVRAFT_"


def read(file: Path) -> dict[str, str]:
    """Returns the variables of a file on this machine. Raises ValueError, OSError."""
    return parse(text_files.read_settings(file), str(file))


def parse(text: str, source: str) -> dict[str, str]:
    """Returns the variables that systemd would set. Raises ValueError with the number of the first line that
    is refused, but never with its contents, which may be secret."""
    return {name: value for name, value, _ in _assignments(text, source)}


def places(file: Path) -> dict[str, str]:
    """Returns the file and line that set each variable. Raises ValueError, OSError."""
    return {name: place for name, _, place in _assignments(text_files.read_settings(file), str(file))}


def settings_in(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns a process's settings among its variables, by their keys."""
    return {
        name.removeprefix(_PREFIX).lower(): value
        for name, value in variables.items()
        if name.startswith(_PREFIX) and name.isupper()
    }


def settings_in_flags(flags: str) -> dict[str, str]:
    """Returns the settings that a gateway's FLAGS give a value, by their keys."""
    settings = {}
    for word, following in pairwise([*shlex.split(flags), "--"]):
        name, has_value, value = word.partition("=")
        if name.startswith("--") and (has_value or not following.startswith("--")):
            settings[name.removeprefix("--").replace("-", "_")] = value if has_value else following
    return settings


def _assignments(text: str, source: str) -> Iterator[tuple[str, str, str]]:
    """Yields the name, the value and the place of each assignment. Raises ValueError."""
    for number, line in enumerate(re.split(r"\r\n?|\n", text), 1):
        if _IGNORED.fullmatch(line):
            continue
        place = f"{source}, line {number}"
        try:
            name, value = _assignment(line.strip(" \t"))
        except ValueError as error:
            raise ValueError(f"{place}: {error}") from None
        yield name, value, place


def _assignment(line: str) -> tuple[str, str]:
    """Returns the name and the value. Raises ValueError."""
    if line.endswith("\\"):
        raise ValueError("a line must not end with a backslash; join it with the next")
    if not line.isprintable():
        raise ValueError("it has a tab, a byte order mark or another invisible character")
    if (found := _ASSIGNMENT.fullmatch(line)) is None:
        raise ValueError("it must have the form NAME=VALUE, without `export`")
    name, value = found["name"], _unquoted(found["value"])
    if name == "FLAGS":
        _check_words(value)
    return name, value


def _unquoted(written: str) -> str:
    """Returns the value of the text after an equals sign. Raises ValueError."""
    value = written.strip()
    if "\\" in value and not value.startswith("'"):
        raise ValueError("a value with a backslash needs single quotes")
    if _QUOTED.fullmatch(value):
        return value[1:-1]
    if " #" in written or " ;" in written:
        raise ValueError("a comment needs a line of its own")
    if value.startswith(("'", '"')):
        raise ValueError("quotes must enclose the whole value, on one line")
    return value


def _check_words(flags: str) -> None:
    """Raises ValueError unless systemd splits the gateway's flags as `shlex.split` does."""
    if "\\" in flags:
        raise ValueError("FLAGS must not contain a backslash; put the setting in gateway.toml")
    shlex.split(flags)
