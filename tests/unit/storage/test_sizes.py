"""Bytes by kind and by shard, compared with a scan of the rows."""

from __future__ import annotations

import re
from collections import Counter
from contextlib import closing
from pathlib import Path
from random import Random

import lmdb
import pytest

from kvraft.api.shards import SHARDS
from kvraft.machine import keys as machine_keys
from kvraft.machine import shards
from kvraft.machine.keys import timer_key
from kvraft.machine.users.changes import change_rows
from kvraft.machine.users.core import keys, outbox
from kvraft.machine.users.history import history_rows, journal
from kvraft.machine.users.media import media_rows
from kvraft.machine.users.queues import push_feed
from kvraft.raft.types import SnapshotMetadata
from kvraft.storage.errors import ExhaustedError
from kvraft.storage.interfaces import Cleaned
from kvraft.storage.state import LayeredState, open_received, receive_state, sizes
from kvraft.storage.state.meta_records import decode_record, encode_record
from tests.unit.storage.test_state_on_disk import data_file, full_disk, open_first
from tests.unit.storage.test_state_rewrite import delete, flush, put, rewritten, rows_of


def kinds_of_keys(name: str) -> dict[bytes, str]:
    queue = keys.queue_key(name, "phone")
    by_kind = {
        "history": [
            history_rows.direct(name, "bob").key(b"e", 1),
            history_rows.group_log(name).key(b"e", 1),
            journal.key(name),
        ],
        "queues": [queue, keys.entry_key(queue, 1), keys.body_key("", 7), keys.due_key(5, name, "phone")],
        "deduplication": [
            keys.sent_keys(3, keys.RowKind.USER, name, "bob", "m")[0],
            machine_keys.answer_key(1, 2),
            shards.ANSWERS + bytes(4) + keys.user_key(name)[1:3] + bytes(16),
        ],
        "accounts": [keys.user_key(name), keys.contact_key(name, "bob"), keys.session_key(name, "phone")],
        "groups": [keys.group_key(name), keys.member_key(name, "bob"), keys.user_group_key(name, "team")],
        "media": [media_rows.file_key(name, "photo"), media_rows.garbage_key(1)],
        "push": [push_feed.token_key(name, "phone"), push_feed.ready_key(1, name, "phone")],
        "change_feed": [change_rows.head_key(1, 1023), change_rows.totals_key(1)],
        "outbox": [outbox.inbox_key(1, 2)],
        "keys": [machine_keys.kv_key(name.encode()), machine_keys.lease_key(1)],
        "audit": [keys.audit_key(1)],
        "auth": [keys.role_key(name)],
        "timers": [timer_key(1, b"j", journal.key(name))],
        "other": [machine_keys.MACHINE, shards.MAP],
    }
    assert by_kind.keys() == set(sizes.KINDS)
    return {key: kind for kind, of_kind in by_kind.items() for key in of_kind}


KIND_OF = {key: kind for number in range(12) for key, kind in kinds_of_keys(f"user-{number}").items()}


PREFIXES = {
    "history": "U a, U h, U j, U o, U r, U t, U u, U x, 04 07",
    "queues": "U q, U y, 04 03, 04 06 ffff, 06, 08, 0a",
    "deduplication": "03, 05",
    "accounts": "U b, U c, U d, U p, U s, 04 01, 04 04, 04 06 fffe, 04 0a, 0b, 10, 11",
    "groups": "U g, U l, 04 02",
    "media": "U m, 04 08, 0f",
    "push": "U n, 04 06 fffd, 0d, 14",
    "change_feed": "04 10, 18, 19",
    "outbox": "04 05, 04 06, 04 09",
    "keys": "01, 02, 04 0b",
    "audit": "07",
    "auth": "0c",
    "timers": "0e",
    "other": "00, 04 06 fffc, 09, 1c, 1d",
}
"""A space, 04 and the kind of owner, or U and the tag of a user's row."""
LAYOUT = re.compile(
    r"^ *(?:(?:04 <S> 01 <user> 00|U) (?P<tag>[a-z])(?! user)"
    r"|04 (?:S|<[^>]+>) (?P<owner>06 ff..|[0-9a-f]{2})\b"
    r"|(?!04)(?P<space>[0-9][0-9a-f]) )",
    re.MULTILINE,
)


def documented_prefixes() -> set[str]:
    """Reads the tables of rows with which the modules of the state machine begin."""
    paths = Path(machine_keys.__file__).parent.rglob("*.py")
    docstrings = (part for path in paths for part in path.read_text().split('"""')[1:2])
    return {
        f"U {tag}" if tag else f"04 {owner}" if owner else space
        for docstring in docstrings
        for tag, owner, space in LAYOUT.findall(docstring)
    }


def test_every_documented_row_has_its_kind_and_shard() -> None:
    kinds = {prefix: kind for kind, prefixes in PREFIXES.items() for prefix in prefixes.split(", ")}
    assert documented_prefixes() | {f"04 {each:02x}" for each in keys.RowKind} == kinds.keys()
    for prefix, kind in kinds.items():
        space, _, rest = prefix.partition(" ")
        if space == "U":
            key = keys.user_key("ann") + rest.encode()
        else:
            key = bytes.fromhex(f"04 abcd {rest}" if rest else space) + b"\x04remainder"
        assert (sizes.KINDS[sizes.kind_of(key)], sizes.shard_of_row(key)) == (kind, shards.of_row(key)), (
            prefix
        )


def change(state: LayeredState, random: Random, rows: int = 150) -> None:
    for key in random.choices(list(KIND_OF), k=rows):
        if state.get(key) is not None and random.random() < 0.4:
            delete(state, key)
        else:
            put(state, key, bytes(random.choice((0, 10, 300, 5_000))))
    flush(state)


def assert_exact(state: LayeredState) -> None:
    by_kind, by_shard = Counter[str](), Counter[int | None]()
    for key, value in rows_of(state):
        by_kind[KIND_OF[key]] += len(key) + len(value)
        by_shard[shards.of_row(key)] += len(key) + len(value)
    assert state.sizes.is_complete
    assert state.sizes.by_kind == {kind: by_kind[kind] for kind in sizes.KINDS}
    assert list(state.sizes.by_shard) == [by_shard[shard] for shard in range(SHARDS)]


def test_sizes_survive_a_restart_a_rewrite_and_a_snapshot(tmp_path: Path) -> None:
    random = Random(1)
    with closing(open_first(tmp_path)) as state:
        for _ in range(4):
            change(state, random)
            assert_exact(state)
    with closing(open_first(tmp_path)) as state:
        assert_exact(state)
        state.init_cleaned(Cleaned(revision=0, time_ms=0))
        generation = rewritten(state, tmp_path)
        assert_exact(state)
    with closing(open_received(tmp_path, generation)) as state:
        assert_exact(state)
        receiver, applied = receive_state(tmp_path), state.applied
        receiver.write_rows(rows_of(state))
    metadata = SnapshotMetadata(index=applied.index, term=applied.term, configuration=applied.configuration)
    receiver.finish(metadata, applied.digest)
    with closing(open_received(tmp_path, receiver.generation)) as state:
        assert_exact(state)


def test_a_flush_that_finds_the_disk_full_is_counted_once(tmp_path: Path) -> None:
    with closing(open_first(tmp_path)) as state:
        with full_disk(data_file(tmp_path).stat().st_size), pytest.raises(ExhaustedError):
            change(state, Random(2))
        state.flush_done()
        assert not any(state.sizes.by_kind.values())
        flush(state)
        assert_exact(state)


@pytest.mark.parametrize("was_downgraded", [False, True])
def test_rows_of_an_earlier_release_are_counted_while_they_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, was_downgraded: bool
) -> None:
    monkeypatch.setattr(sizes, "COUNT_ROWS_PER_FLUSH", 20)
    random, file = Random(3), data_file(tmp_path)
    with closing(open_first(tmp_path)) as state:
        change(state, random, 400)
    with (
        lmdb.open(str(file.parent), max_dbs=3) as environment,
        environment.begin(db=environment.open_db(b"meta"), write=True) as transaction,
    ):
        record = decode_record(file, transaction.pop(b"sizes"), "sizes")
        if was_downgraded:
            transaction.put(b"sizes", encode_record(record | {"index": 0, "shards": [1] * SHARDS}))
    for _ in range(3):
        with closing(open_first(tmp_path)) as state:
            assert not state.sizes.is_complete
            change(state, random)
    with closing(open_first(tmp_path)) as state:
        assert any(state.sizes.by_kind.values())
        while state.freeze():  # an idle node finishes too
            state.flush()
        assert_exact(state)
