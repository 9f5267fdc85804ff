"""The format of audit exports and erasure lists: JSON Lines that show when they are incomplete or edited.

Besides its entry, each line has its number (`line`), the number of lines written with it (`lines`) and a
`checksum`. A file may hold several such runs. A run without entries is one line with the action `none`, so an
empty file is never valid. If it continues an earlier export, it has the time, revision and hash of the log's
newest entry. Lines of earlier releases lack these fields; only their hash chain can be checked.

The checks detect accidents. They use no key, so they do not stop anyone who recomputes them.
"""

from __future__ import annotations

import errno
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import IO, Any

from kvraft.api import audit_chains, text_files
from kvraft.backup.errors import BackupError
from kvraft.v1.admin_pb2 import AuditEntry

ERASURE, NONE = "erase-user", "none"
_NO_ENTRY = {"revision": 0, "time": "1970-01-01T00:00:00+00:00", "action": NONE, "user_id_sha256": ""}
_ACTIONS = {
    name.removeprefix("ACTION_").lower().replace("_", "-"): n for name, n in AuditEntry.Action.items()
}
_LATER_ACTIONS = range(AuditEntry.ACTION_OPERATE + 1, 64)
"""Tried for an action that the exporting kvctl or this version does not know."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Line:
    """A line that is consistent in itself."""

    cell_id: int | None
    revision: int
    time: datetime
    action: str
    user_id_sha256: bytes
    previous_sha256: bytes
    """Empty if the log has no earlier entry, and in an erasure list."""
    sha256: bytes
    """Empty in an erasure list."""
    position: tuple[int, int] | None
    """`line` and `lines`."""
    deployment_id: int = 0
    """In an erasure list, which a rehearsal may share with its original; 0 if it is unknown."""
    chain: tuple[str, str] = audit_chains.MAIN


def numbered(entries: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns the lines of a run, given the JSON objects of its entries."""
    run = entries or [_NO_ENTRY]
    lines = [{**entry, "line": number, "lines": len(run)} for number, entry in enumerate(run, 1)]
    return [{**line, "checksum": _checksum(line)} for line in lines]


def nothing_after(newest: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the JSON object that stands for no entries of the main chain after this one."""
    position = {name: newest[name] for name in ("cell_id", "revision", "time") if name in newest}
    return {**_NO_ENTRY, **position, "previous_sha256": newest["sha256"]}


def _checksum(fields: Mapping[str, Any]) -> str:
    return sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()[:16]


def parse(text: str) -> Line:
    """Raises ValueError, whose message follows the words "line N"."""
    try:
        return _parse(dict(text_files.parse_json(text)))
    except _ModifiedError:
        raise ValueError("was modified") from None
    except KeyError as error:
        cause = f"it lacks the field {error}"
    except (ValueError, OverflowError) as error:
        cause = str(error).removeprefix("line 1, ").removeprefix("line 1: ")
    except TypeError:
        cause = "a value has the wrong type"
    raise ValueError(f"is truncated or was not written by `kvctl audit export`: {cause}")


class _ModifiedError(Exception):
    """A line contradicts its checksum or its hash."""


def _parse(fields: dict[str, Any]) -> Line:
    is_numbered = bool(fields.keys() & {"line", "lines", "checksum"})
    if is_numbered and fields.pop("checksum", None) != _checksum(fields):
        raise _ModifiedError
    has_previous = bool(fields.keys() & {"sha256", "previous_sha256"})
    is_chained = has_previous and fields["action"] != NONE
    line = Line(
        cell_id=_number(fields["cell_id"]) if "cell_id" in fields else None,
        revision=_number(fields["revision"]),
        time=datetime.fromisoformat(fields["time"]).astimezone(UTC),
        action=fields["action"],
        user_id_sha256=bytes.fromhex(fields["user_id_sha256"]),
        previous_sha256=bytes.fromhex(fields["previous_sha256"]) if has_previous else b"",
        sha256=bytes.fromhex(fields["sha256"]) if is_chained else b"",
        position=(_number(fields["line"]), _number(fields["lines"])) if is_numbered else None,
        deployment_id=int(fields.get("deployment_id", "0"), 16),
        chain=audit_chains.chain_of(fields["action"], fields["principal"], fields["subject"])
        if is_chained
        else audit_chains.MAIN,
    )
    if line.action == ERASURE and len(line.user_id_sha256) != sha256().digest_size:
        raise _ModifiedError
    if not (_has_its_hash(line, fields) if is_chained else is_numbered or line.action in _ACTIONS):
        raise _ModifiedError
    return line


def _number(value: object) -> int:
    if type(value) is not int or value < 0:
        raise ValueError(f"{value!r} is not a non-negative integer")
    return value


def _has_its_hash(line: Line, fields: Mapping[str, Any]) -> bool:
    entry = AuditEntry(
        revision=line.revision,
        user_id_sha256=line.user_id_sha256,
        previous_sha256=line.previous_sha256,
        **{name: fields[name] for name in ("note", "principal", "subject")},
    )
    entry.time.FromDatetime(line.time)
    for number in [_ACTIONS[line.action]] if line.action in _ACTIONS else _LATER_ACTIONS:
        entry.action = number  # type: ignore[assignment]
        if sha256(entry.SerializeToString(deterministic=True)).digest() == line.sha256:
            return True
    return False


def intact(file: Path) -> tuple[list[tuple[int, Line]], int]:
    """Returns the intact lines of a file, with their numbers, and the count of the others. Raises OSError."""
    lines, damaged = [], 0
    for number, text in enumerate(text_files.stream_lines(file), 1):
        try:
            lines.append((number, parse(text)))
        except ValueError:
            damaged += bool(text.strip())
    return lines, damaged


def read(file: Path, opened: IO[bytes] | None = None) -> list[tuple[int, Line]]:
    """Returns the entries of a complete file, with their line numbers. `opened` is the file if the caller has
    opened it. Raises BackupError, OSError."""
    lines = []
    try:
        for number, text in enumerate(text_files.stream_lines(file, opened), 1):
            try:
                if text.strip():
                    lines.append((number, parse(text.strip())))
            except ValueError as error:
                raise BackupError(f"line {number} of {file} {error}") from None
    except text_files.TextFileError as error:
        if error.errno == errno.EFBIG:
            raise
        raise BackupError(str(error)) from None
    if not lines:
        raise BackupError(f"{file} is empty, as a failed `kvctl audit export > FILE` leaves it")
    _check_runs(file, lines)
    _check_chains(file, lines)
    return [(number, line) for number, line in lines if line.action != NONE]


def _check_runs(file: Path, lines: Sequence[tuple[int, Line]]) -> None:
    expected = None
    for number, line in lines:
        is_first = line.position is None or line.position[0] == 1
        if line.position != expected if expected else not is_first:
            raise BackupError(f"lines are missing or out of order before line {number} of {file}")
        at, count = line.position or (0, 0)
        expected = (at + 1, count) if at < count else None
    if expected:
        raise BackupError(f"{file} is truncated after line {lines[-1][0]}")


def _check_chains(file: Path, lines: Sequence[tuple[int, Line]]) -> None:
    """An appended export may repeat entries, but must not skip any of the main chain."""
    hashes, revisions = {b""}, dict[int, int]()
    for number, line in lines:
        if line.sha256 and line.chain == audit_chains.MAIN:
            is_later = line.revision > revisions.get(line.cell_id or 0, line.revision)
            if is_later and line.previous_sha256 not in hashes:
                raise BackupError(f"entries are missing before line {number} of {file}")
            hashes.add(line.sha256)
            revisions[line.cell_id or 0] = line.revision
