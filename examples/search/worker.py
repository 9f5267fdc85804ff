"""A change feed worker that keeps an SQLite full-text index of the conversation history.

The four kvctl commands need an admin token; the worker uses the token that they create.

    kvctl change subscribe search --payloads
    kvctl role set indexer write:change-feed read:users:
    kvctl principal set indexer indexer
    kvctl token add indexer > indexer.token
    export KVRAFT_TOKEN_FILE=indexer.token
    python examples/search/worker.py index.db
    python examples/search/worker.py index.db --user bob --search 'lunch OR dinner'

The worker reads KVRAFT_ENDPOINTS and KVRAFT_{CA,CERT,KEY,TOKEN}_FILE, as kvctl does. Several workers can
share one file. A batch is committed before it is acknowledged, and applying it again changes nothing.

Like the history, the index has a text message once for a group, and once for each side of a direct
conversation. Retention, quotas and cleared conversations have no events, so a search confirms each match in
the user's history before it returns it. A rebuild removes such messages from the file: it reads the history
in full at the first start, after a gap, and every --rebuild-interval.
"""

# ruff: noqa: S608, T201 - the queries interpolate only constants; a search prints its result

from __future__ import annotations

import argparse
import contextlib
import hashlib
import itertools
import logging
import os
import sqlite3
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from kvraft.client import (
    ChangeBatch,
    ChangeEvent,
    ChangeKind,
    ContentType,
    InvalidArgument,
    KvraftError,
    MembershipChange,
    MembershipChanged,
    Message,
    MessageDeleted,
    MessageEdited,
    NotFound,
    RefusedError,
    SyncClient,
    TlsFiles,
)

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA secure_delete = ON;
BEGIN IMMEDIATE;
-- `owner` is the user whose side of a direct conversation it is, and empty for a group.
CREATE TABLE IF NOT EXISTS messages (
    id INTEGER PRIMARY KEY, owner TEXT, conversation TEXT, revision INTEGER,
    message_id TEXT, sender TEXT, text TEXT, disappear_time REAL,
    UNIQUE (owner, conversation, revision));
CREATE INDEX IF NOT EXISTS disappearing ON messages (disappear_time) WHERE disappear_time IS NOT NULL;
CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5(text, content=messages, content_rowid=id);
CREATE TRIGGER IF NOT EXISTS inserted AFTER INSERT ON messages BEGIN
    INSERT INTO words (rowid, text) VALUES (new.id, new.text); END;
CREATE TRIGGER IF NOT EXISTS deleted AFTER DELETE ON messages BEGIN
    INSERT INTO words (words, rowid, text) VALUES ('delete', old.id, old.text); END;
CREATE TRIGGER IF NOT EXISTS updated AFTER UPDATE ON messages BEGIN
    INSERT INTO words (words, rowid, text) VALUES ('delete', old.id, old.text);
    INSERT INTO words (rowid, text) VALUES (new.id, new.text); END;
CREATE TABLE IF NOT EXISTS leases (partition INTEGER PRIMARY KEY, revision INTEGER);
CREATE TABLE IF NOT EXISTS erasures (user_sha256 BLOB PRIMARY KEY, time REAL);
CREATE TABLE IF NOT EXISTS rebuild (id INTEGER PRIMARY KEY, due_time REAL);
INSERT OR IGNORE INTO rebuild VALUES (1, 0);
COMMIT;
"""
SIDE = "owner = ? AND conversation = ?"
REBUILD_TIMEOUT_S = 600
"""After this long, another worker repeats a rebuild that has not finished."""

Side = tuple[str, str]
"""An owner and a conversation."""
log = logging.getLogger("indexer")


class Index:
    """The SQLite file. The history is read inside transactions, so no other worker's event is overwritten."""

    def __init__(self, database: sqlite3.Connection, client: SyncClient) -> None:
        self.sql, self.client, self._database = database.execute, client, database

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        self.sql("BEGIN IMMEDIATE")
        with self._database:
            yield

    def apply(self, batch: ChangeBatch) -> None:
        """Applies a batch, unless this worker was so slow that another has applied a later one."""
        fence = (
            "INSERT INTO leases VALUES (?1, ?2) ON CONFLICT DO UPDATE SET revision = ?2 WHERE revision < ?2"
        )
        if self.sql(fence, (batch.partition, batch.lease_revision)).rowcount:
            for event in batch.events:
                if event.kind is ChangeKind.GAP:
                    self.sql("UPDATE rebuild SET due_time = 0")
                elif event.kind is ChangeKind.ERASURE:
                    self._erase(event.erased_user_id, event.time.timestamp())
                elif event.message is not None:
                    self._apply(event, event.message)

    def _apply(self, event: ChangeEvent, message: Message) -> None:
        change, sides = message.event, [("", message.group_id)]
        if not message.group_id:
            sides = [(message.sender_id, message.user_id), (message.user_id, message.sender_id)]
            sides = sides[:1] if event.blocked else sides
        revision = change.revision if isinstance(change, MessageEdited | MessageDeleted) else event.revision
        if event.kind is ChangeKind.GROUP:
            if isinstance(change, MembershipChanged) and change.change is MembershipChange.DELETED:
                self.sql(f"DELETE FROM messages WHERE {SIDE}", sides[0])
        elif event.kind is ChangeKind.SEND and not event.has_history:
            pass
        elif event.redacted:  # others keep the messages of an erased user
            if message.group_id:
                self._load_group(message.group_id, revision - 1)
            else:
                self._load_user(message.sender_id or message.user_id, revision - 1)
        elif event.kind is ChangeKind.DELETION:
            for side in sides:
                self._delete(side, revision)
        elif event.content_removed:
            for side in () if message.group_id else sides:  # one side may still have it
                self._load_side(side, revision - 1)
        elif event.kind is ChangeKind.EDIT:
            for side in sides:
                update = f"UPDATE messages SET text = ? WHERE {SIDE} AND revision = ?"
                self.sql(update, (message.text, *side, revision))
        elif event.kind is ChangeKind.SEND:
            for side in sides:
                if message.group_id or self._has_history(side[0], event.time.timestamp()):
                    self._put(side, revision, message)

    def _has_history(self, user_id: str, send_time: float) -> bool:
        """A sender need not be registered, and another worker may have held a send during an erasure."""
        erased = "SELECT 1 FROM erasures WHERE user_sha256 = ? AND time >= ?"
        if self.sql(erased, (sha256(user_id), send_time)).fetchone():
            return False
        if self.sql("SELECT 1 FROM messages WHERE owner = ?", (user_id,)).fetchone():
            return True
        try:
            self.client.settings.get(user_id)
        except NotFound:
            return False
        return True

    def _erase(self, user_id: str, erase_time: float) -> None:
        self.sql("REPLACE INTO erasures VALUES (?, ?)", (sha256(user_id), erase_time))
        self.sql("DELETE FROM messages WHERE owner = ?", (user_id,))
        self._load_user(user_id)  # the ID may have a new owner already

    def _put(self, side: Side, revision: int, message: Message) -> None:
        self._delete(side, revision)
        if message.content_type is ContentType.TEXT:
            disappear_time = message.disappear_time and message.disappear_time.timestamp()
            values = (*side, revision, message.message_id, message.sender_id, message.text, disappear_time)
            self.sql("INSERT INTO messages VALUES (NULL, ?, ?, ?, ?, ?, ?, ?)", values)

    def _delete(self, side: Side, revision: int) -> None:
        self.sql(f"DELETE FROM messages WHERE {SIDE} AND revision = ?", (*side, revision))

    def _load_side(self, side: Side, after: int) -> None:
        """Indexes the direct messages after a revision. A deleted one is no longer of type TEXT."""
        with contextlib.suppress(NotFound):
            for entry in self.client.history.all_messages(side[0], peer=side[1], after=after):
                self._put(side, entry.revision, entry.message)

    def _load_user(self, user_id: str, after: int = 0) -> set[str]:
        """Indexes a user's direct messages after a revision. Returns the user's groups with history."""
        group_ids = set()
        with contextlib.suppress(NotFound):
            for each in self.client.history.all_conversations(user_id) if user_id else ():
                if each.group_id:
                    group_ids.add(each.group_id)
                else:
                    self._load_side((user_id, each.peer_id), after)
        return group_ids

    def _load_group(self, group_id: str, after: int = 0) -> None:
        """Indexes the messages after a revision that any member can read."""
        with contextlib.suppress(NotFound):
            for member in self.client.groups.all_members(group_id):
                with contextlib.suppress(NotFound):
                    for entry in self.client.history.all_messages(
                        member.user_id, group=group_id, after=after
                    ):
                        self._put(("", group_id), entry.revision, entry.message)

    def maintain(self, interval_s: float) -> None:
        """Deletes the messages that have disappeared, and rebuilds the index if that is due."""
        now, claim = time.time(), "UPDATE rebuild SET due_time = ? WHERE due_time <= ?"
        self.sql("DELETE FROM messages WHERE disappear_time <= ?", (now,))
        if not self.sql(claim, (now + REBUILD_TIMEOUT_S, now)).rowcount:
            return
        try:
            self._rebuild()
        except BaseException:
            self.sql("UPDATE rebuild SET due_time = 0")
            raise
        finished = "UPDATE rebuild SET due_time = ? WHERE due_time = ?"  # unless there was another gap
        self.sql(finished, (time.time() + interval_s, now + REBUILD_TIMEOUT_S))
        log.warning("rebuilt the index")

    def _rebuild(self) -> None:
        sides = self.sql("SELECT DISTINCT owner, conversation FROM messages").fetchall()
        user_ids = {each.user_id for each in self.client.messages.all_queues()}
        group_ids = {conversation for owner, conversation in sides if not owner}
        for user_id in user_ids | {owner for owner, _ in sides if owner}:
            with self.transaction():
                self.sql("DELETE FROM messages WHERE owner = ?", (user_id,))
                group_ids |= self._load_user(user_id)
        for group_id in group_ids:
            with self.transaction():
                self.sql(f"DELETE FROM messages WHERE {SIDE}", ("", group_id))
                self._load_group(group_id)
        self.sql("INSERT INTO words (words) VALUES ('optimize')")  # drops the words of deleted messages


def sha256(user_id: str) -> bytes:
    return hashlib.sha256(user_id.encode()).digest()


def work(index: Index, subscription: str, *, lease_s: float, rebuild_interval_s: float) -> None:
    """Applies events until it is interrupted. Raises KvraftError unless a retry can help."""
    changes = index.client.changes
    while True:
        try:
            index.maintain(rebuild_interval_s)
            if batches := changes.lease(subscription, max_events=500, lease_s=lease_s, wait_s=1).batches:
                with index.transaction():
                    for batch in batches:
                        index.apply(batch)
                changes.acknowledge(subscription, [batch.result() for batch in batches])
        except (RefusedError, InvalidArgument):
            raise
        except KvraftError as error:
            log.warning("retrying: %s", error)  # the batches return when their lease expires
            time.sleep(1)


def search(database: sqlite3.Connection, client: SyncClient, user_id: str, query: str) -> Iterator[str]:
    """Yields the matches that are in a user's history now, best first. Each costs one read."""
    groups = {each.group_id for each in client.history.all_conversations(user_id)}
    rows = database.execute(
        "SELECT owner, conversation, revision, sender, messages.text"
        " FROM words JOIN messages ON id = words.rowid"
        " WHERE words MATCH ? AND owner IN (?, '') ORDER BY rank",
        (query, user_id),
    )
    for owner, conversation, revision, sender, text in rows:
        peer, group = (conversation, "") if owner else ("", conversation)
        if peer or group in groups:
            with contextlib.suppress(NotFound):
                page = client.history.messages(
                    user_id, peer=peer, group=group, after=revision - 1, page_size=1
                )
                if [(each.revision, each.message.text) for each in page.entries] == [(revision, text)]:
                    yield f"{'user' if peer else 'group'}/{conversation} {revision} {sender}: {text!r}"


def connect() -> SyncClient:
    """Returns a client configured by the environment."""
    ca, cert, key, token = (
        Path(value) if (value := os.environ.get(f"KVRAFT_{name}_FILE")) else None
        for name in ("CA", "CERT", "KEY", "TOKEN")
    )
    tls = TlsFiles(ca_file=ca, cert_file=cert, key_file=key) if ca else None
    return SyncClient(os.environ.get("KVRAFT_ENDPOINTS", "127.0.0.1:7001"), tls=tls, token=token)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("database", type=Path, help="SQLite file of the index")
    parser.add_argument("--search", metavar="QUERY", help="print the matches of an FTS5 query, and exit")
    parser.add_argument("--user", help="with --search: the user whose conversations are searched")
    parser.add_argument("--limit", type=int, default=20, help="with --search: maximum matches (default: 20)")
    parser.add_argument("--subscription", default="search", help="name of the subscription (default: search)")
    parser.add_argument("--lease", type=float, default=30, help="lease duration in seconds (default: 30)")
    parser.add_argument(
        "--rebuild-interval", type=float, default=86_400, help="seconds between rebuilds (default: 86,400)"
    )
    arguments = parser.parse_args()
    logging.basicConfig(format="%(asctime)s %(message)s")
    if (arguments.search is None) != (arguments.user is None):
        parser.error("--search and --user must be used together")
    if arguments.search is not None and not arguments.database.exists():
        parser.error(f"{arguments.database} does not exist")
    with (
        contextlib.closing(
            sqlite3.connect(arguments.database, timeout=600, isolation_level=None)
        ) as database,
        connect() as client,
    ):
        if arguments.search is not None:
            matches = search(database, client, arguments.user, arguments.search)
            for match in itertools.islice(matches, arguments.limit):
                print(match)
            return
        database.executescript(SCHEMA)
        index, interval_s = Index(database, client), arguments.rebuild_interval
        work(index, arguments.subscription, lease_s=arguments.lease, rebuild_interval_s=interval_s)


if __name__ == "__main__":
    try:
        with contextlib.suppress(KeyboardInterrupt):
            main()
    except (KvraftError, ValueError, sqlite3.Error) as failure:
        sys.exit(f"worker: {failure}")
