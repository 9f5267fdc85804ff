"""Counts what messages and background jobs cost a large state, with Linux's counters for this process."""

from __future__ import annotations

import contextlib
import os
import resource
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any

from bench.year.copies import metadata_of
from bench.year.village import MESSAGES_PER_DAY, USERS, Chat, Replica, set_push_tokens
from kvraft.api.digest import MASK, row_hash
from kvraft.backup.frames import FrameWriter
from kvraft.config.settings import ServerConfig
from kvraft.node.disk import maintenance
from kvraft.node.replica.turn_timer import count_page_faults
from kvraft.node.settings import NodeSettings
from kvraft.raft.configuration import NOBODY
from kvraft.restore.restoring import check_invariants
from kvraft.storage.chunks import chunks
from kvraft.storage.interfaces import Applied, Cleaned
from kvraft.storage.state import LayeredState, create_rewrite_target, discard_state, receive_state
from kvraft.storage.state.engine import EngineReader, HistoryWrite, Row
from kvraft.storage.state.lmdb_engine import LmdbEngine
from kvraft.storage.state.sizes import KINDS, kind_of
from kvraft.v1.backup_pb2 import BackupResponse

RATE = 100_000 * MESSAGES_PER_DAY / 86_400
"""The messages per second of 100,000 users."""
REPLAY_S = ServerConfig.flush_replay_ms // 1_000
_SETTINGS = NodeSettings(flush_replay_ms=1_000 * REPLAY_S)
_INTERVAL_S = _SETTINGS.flush_interval_ms / 1_000
_GIB = 1 << 30

Figures = Iterator[tuple[str, float]]


def _counters() -> Counter[str]:
    lines = (line.split(":") for line in Path("/proc/self/io").read_text().splitlines())
    counters = Counter({name: int(value) for name, value in lines})
    counters["waits"] = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
    counters["cpu_ns"] = time.process_time_ns()
    return counters


@contextlib.contextmanager
def _counting(total: Counter[str]) -> Iterator[Counter[str]]:
    before = _counters()
    yield total
    total.update(_counters() - before)


class _ByKind:
    """An engine that attributes its reads and writes to the kinds of rows. It writes each kind in a
    transaction of its own, so a page that several kinds share counts for each."""

    def __init__(self, engine: LmdbEngine) -> None:
        self._engine = engine
        self.reads, self.written_bytes = Counter[str](), Counter[str]()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    def write(self, rows: Iterable[Row], applied: Applied, history: HistoryWrite | None) -> None:
        by_kind = defaultdict(list)
        for row in rows:
            by_kind[KINDS[kind_of(row[0])]].append(row)
        for kind, of_kind in by_kind.items():
            with self.reading(of_kind[0][0]), _counting(Counter()) as spent:
                self._engine.write(of_kind, applied)
            self.written_bytes[kind] += spent["wchar"]
        self._engine.write((), applied, history)

    def reader(self) -> _ByKindReader:
        return _ByKindReader(self, self._engine.reader())

    @contextlib.contextmanager
    def reading(self, key: bytes) -> Iterator[None]:
        before = count_page_faults()
        yield
        if faults := count_page_faults() - before:
            self.reads[KINDS[kind_of(key)]] += faults


class _ByKindReader:
    def __init__(self, engine: _ByKind, reader: EngineReader) -> None:
        self._reading, self._reader, self.close = engine.reading, reader, reader.close

    def get(self, key: bytes) -> bytes | None:
        with self._reading(key):
            return self._reader.get(key)

    def verify_miss(self, key: bytes) -> int:
        with self._reading(key):
            return self._reader.verify_miss(key)

    def scan(self, start: bytes, end: bytes | None, *, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        rows = self._reader.scan(start, end, reverse=reverse)
        while True:
            with self._reading(start):
                row = next(rows, None)
            if row is None:
                return
            yield row


class Site:
    """The files of a large state. Each measurement continues from the previous one."""

    def __init__(self, path: Path, villages: int) -> None:
        self._path, self._villages = path, villages
        with self._chatting(LmdbEngine.open(path)) as (replica, _):
            set_push_tokens(replica, villages)

    @contextlib.contextmanager
    def _chatting(self, engine: Any) -> Iterator[tuple[Replica, Chat]]:
        with contextlib.closing(LayeredState(engine, configuration=NOBODY)) as state:
            replica = Replica(state)
            chat = Chat(replica, self._villages, stretch=100_000 / (self._villages * USERS))
            yield replica, chat
            chat.stop()
            state.flush_now()

    def _uncached(self) -> LmdbEngine:
        with (self._path / "data.mdb").open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return LmdbEngine.open(self._path)

    @staticmethod
    def _chat_until_due(replica: Replica, chat: Chat, replay_s: float) -> None:
        """Follows the rule of `kvraft.node.disk.maintenance`."""
        state, replica.apply_s = replica.state, 0
        size_bytes = min(_SETTINGS.table_bytes_max, state.usage.rows_bytes // maintenance.POSTPONED_SHARE)
        for _ in range(int(maintenance.POSTPONED_MS_MAX / 1_000 / _INTERVAL_S)):
            chat.run(_INTERVAL_S)
            if replica.apply_s >= replay_s or state.memory_bytes >= size_bytes:
                return

    def messages(self) -> Figures:
        with self._chatting(LmdbEngine.open(self._path)) as (replica, chat):
            yield "state, MB", replica.state.usage.rows_bytes / 1e6
            for label, replay_s, flushes in (("postponed", REPLAY_S, 3), ("every 2 s", 0, 30)):
                sent, spent = 0, Counter[str]()
                for number in range(2 * flushes):
                    if number == flushes:  # the first half splits full pages, and scatters the free ones
                        sent, spent = chat.sent, Counter()
                    self._chat_until_due(replica, chat, replay_s)
                    spent["cpu_ns"] += int(1e9 * replica.apply_s)
                    with _counting(spent):
                        replica.state.flush_now()
                sent = chat.sent - sent
                yield f"flush {label}: kB per message", spent["wchar"] / sent / 1e3
                yield f"flush {label}: write calls per message", spent["syscw"] / sent
                yield f"flush {label}: CPU ms to apply and flush a message", spent["cpu_ns"] / sent / 1e6
                if replay_s:
                    yield f"flush {label}: interval, s", sent / flushes / RATE
                    yield f"flush {label}: MB each", spent["wchar"] / flushes / 1e6
                    yield f"flush {label}: CPU s to apply its entries again", replica.apply_s
            yield "log: commands per message", replica.entries / chat.sent
            yield "log: kB per message", replica.log_bytes / chat.sent / 1e3

    def kinds(self) -> Figures:
        with self._chatting(engine := _ByKind(self._uncached())) as (replica, chat):
            self._chat_until_due(replica, chat, REPLAY_S)
        for kind, size_bytes in sorted(engine.written_bytes.items()):
            yield f"kB written per message: {kind}", size_bytes / chat.sent / 1e3
        for kind, reads in sorted(engine.reads.items()):
            yield f"reads per message, from an empty cache: {kind}", reads / chat.sent

    def slow_backup(self) -> Figures:
        """It takes 100 s, or 4 postponed flushes. The space includes any growth of the state's free pages."""
        for label, replay_s, flushes in (("postponed", REPLAY_S, 4), ("every 2 s", 0, 50)):
            with self._chatting(LmdbEngine.open(self._path)) as (replica, chat):
                state, digest = replica.state, 0
                for _ in range(flushes // 2):
                    self._chat_until_due(replica, chat, replay_s)
                    state.flush_now()
                step, sent, free_bytes = state.verify() // flushes + 1, chat.sent, state.usage.reusable_bytes
                with contextlib.closing(state.view()) as view:
                    rows = view.consume()
                    for _ in range(flushes):
                        self._chat_until_due(replica, chat, replay_s)
                        state.flush_now()
                        digest += sum(row_hash(*row) for row in islice(rows, step))
                    if digest & MASK != view.applied.digest:
                        raise RuntimeError("the scan does not match its digest")
                    extra_bytes = state.read_snapshots.extra_bytes + max(
                        0, state.usage.reusable_bytes - free_bytes
                    )
                yield (
                    f"slow backup, flush {label}: extra kB per message",
                    extra_bytes / (chat.sent - sent) / 1e3,
                )

    def jobs(self) -> Figures:
        with contextlib.closing(LayeredState(self._uncached(), configuration=NOBODY)) as state:
            size_gib = state.usage.rows_bytes / _GIB
            with _counting(Counter()) as spent:
                backup_bytes = self._back_up(state)
            yield "uncached backup: waits per GiB", spent["waits"] / size_gib
            yield "uncached backup: GiB read per GiB", spent["read_bytes"] / _GIB / size_gib
            yield "uncached backup: CPU s per GiB", spent["cpu_ns"] / 1e9 / size_gib
            yield "backup file: GiB per GiB", backup_bytes / _GIB / size_gib
            for label, job in (
                ("rewrite", self._rewrite),
                ("copy for a snapshot or restore", self._copy),
                ("check of a restore test", lambda state: check_invariants(state, "the aged state")),
            ):
                with _counting(Counter()) as spent:
                    job(state)
                yield f"{label}: CPU s per GiB", spent["cpu_ns"] / 1e9 / size_gib
                if spent["wchar"]:
                    yield f"{label}: GiB written per GiB", spent["wchar"] / _GIB / size_gib

    @staticmethod
    def _back_up(state: LayeredState) -> int:
        writer, size_bytes = FrameWriter(bytes(32)), 0
        with contextlib.closing(state.view()) as view:
            for chunk in chunks(view.consume()):
                keys, values = zip(*chunk, strict=True)
                part = BackupResponse(rows={"keys": keys, "values": values})
                size_bytes += len(writer.frame(part.SerializeToString()))
        return size_bytes

    def _rewrite(self, state: LayeredState) -> None:
        Replica(state)  # begins the watch history
        target = create_rewrite_target(self._path.parent)
        state.begin_rewrite(lambda: target, Cleaned(revision=0, time_ms=0))
        while state.rewrite is not None and not state.rewrite.is_complete:
            if state.rewrite.has_failed:
                raise RuntimeError("the disk is too full for a rewrite")
            state.flush_now()
        state.abandon_rewrite()
        discard_state(self._path.parent, target.generation)

    def _copy(self, state: LayeredState) -> None:
        receiver, applied = receive_state(self._path.parent), state.applied
        with contextlib.closing(state.view()) as view:
            for chunk in chunks(view.consume()):
                receiver.write_rows(chunk)
        receiver.finish(metadata_of(applied), applied.digest)
        receiver.abandon()
