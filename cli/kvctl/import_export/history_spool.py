"""Checks a file of history and sorts it by conversation and time, in a temporary SQLite database.

An entry cannot be inserted before later ones, so nothing is sent until every line has been read. SQLite's
cache bounds the memory, and its file has no name, so that not even a kill leaves the messages behind.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator

from kvctl.import_export.history_lines import Kind, Line, direct_users
from kvctl.import_export.json_lines import BadLineError

_SCHEMA = f"""
    PRAGMA journal_mode = OFF;
    CREATE TABLE lines (number INTEGER PRIMARY KEY, {", ".join(Line._fields)});
    CREATE UNIQUE INDEX by_key ON lines (conversation, kind, key);
"""
_UNDEFINED = f"""
    SELECT number, 'reply_to names no earlier message of its conversation' FROM lines AS reply
    WHERE reply_to != '' AND NOT EXISTS (
        SELECT 1 FROM lines WHERE (conversation, kind, key) = (reply.conversation, reply.kind, reply.reply_to)
        AND (time_us, number) < (reply.time_us, reply.number))
    UNION SELECT min(number), 'its group has no group line' FROM lines WHERE instr(conversation, char(9)) = 0
    GROUP BY conversation HAVING min(kind) != {Kind.GROUP:d}
"""  # noqa: S608 - a constant


class Spool:
    """The valid lines of a file. Every method raises sqlite3.Error if the temporary directory is full."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("")
        self._database.executescript(_SCHEMA)
        self.messages = 0

    def add(self, number: int, line: Line) -> None:
        """Stores a line, unless it repeats an earlier one. Raises BadLineError if it contradicts one."""
        run = self._database.execute
        if run("INSERT OR IGNORE INTO lines VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (number, *line)).rowcount:
            self.messages += line.kind is Kind.MESSAGE
            return
        query = "SELECT number, encoded FROM lines WHERE (conversation, kind, key) = (?, ?, ?)"
        first, encoded = run(query, line[:3]).fetchone()
        if encoded != line.encoded:
            subject = {Kind.GROUP: "group", Kind.READ: "reader and conversation", Kind.MESSAGE: "`id`"}[
                line.kind
            ]
            raise BadLineError(f"line {first:,} has the same {subject}, with other content")

    def undefined(self) -> Iterator[tuple[int, str]]:
        """Yields the lines that depend on an earlier import, each with the cause."""
        return self._database.execute(_UNDEFINED)

    def conversations(self) -> Iterator[tuple[str, int]]:
        """Yields the conversations by their last message, which becomes their order in the users' lists. Each
        comes with its number of lines, reactions and members."""
        self._database.execute(
            "CREATE INDEX IF NOT EXISTS by_time ON lines (conversation, kind, time_us, number, users)"
        )
        query = "SELECT conversation, sum(1 + users) FROM lines GROUP BY 1 ORDER BY max(time_us * (kind = ?))"
        return self._database.execute(query, (Kind.MESSAGE,))

    def lines(self, conversation: str) -> Iterator[tuple[int, Line]]:
        """Yields the lines of a conversation with their numbers, by kind and time."""
        query = "SELECT * FROM lines WHERE conversation = ? ORDER BY kind, time_us, number"
        return ((row[0], Line._make(row[1:])) for row in self._database.execute(query, (conversation,)))

    def group_line(self, conversation: str) -> Line | None:
        """Returns the line that defines a group."""
        query = "SELECT * FROM lines WHERE (conversation, kind) = (?, ?)"
        row = self._database.execute(query, (conversation, Kind.GROUP)).fetchone()
        return None if row is None else Line._make(row[1:])

    def has_message(self, conversation: str, message_id: str) -> bool:
        """Returns whether a conversation has a line with this ID."""
        query = "SELECT 1 FROM lines WHERE (conversation, kind, key) = (?, ?, ?)"
        return self._database.execute(query, (conversation, Kind.MESSAGE, message_id)).fetchone() is not None

    def group_ids(self, is_wanted: Callable[[str], bool]) -> list[str]:
        """Returns the wanted IDs of groups."""
        rows = self._database.execute("SELECT DISTINCT conversation FROM lines")
        return [each for (each,) in rows if not direct_users(each) and is_wanted(each)]

    def message_ids(self, is_wanted: Callable[[str], bool]) -> list[tuple[str, str]]:
        """Returns the wanted IDs that messages have or reply to, each after its conversation."""
        query = "SELECT conversation, key, reply_to FROM lines WHERE kind = ?"
        rows = self._database.execute(query, (Kind.MESSAGE,))
        return sorted({(row[0], each) for row in rows for each in row[1:] if is_wanted(each)})

    def rewrite(self, conversation: str, change: Callable[[Line], Line]) -> None:
        """Replaces each line of a conversation."""
        run = self._database.execute
        for (number,) in run("SELECT number FROM lines WHERE conversation = ?", (conversation,)).fetchall():
            line = Line._make(run("SELECT * FROM lines WHERE number = ?", (number,)).fetchone()[1:])
            run("REPLACE INTO lines VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (number, *change(line)))

    def close(self) -> None:
        self._database.close()
