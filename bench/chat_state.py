"""Builds a large chat state quickly, and installs it in stopped nodes.

Users form a ring, and each has a conversation with the nearest `peers` users on either side. The state
machine writes and packs the rows of one user. Everyone else gets a copy of them with shifted IDs, so the two
sides of a conversation have different messages.
"""

from __future__ import annotations

import heapq
import re
import shutil
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import accumulate, pairwise
from pathlib import Path
from random import Random
from typing import Any

from bench.node import DEVICE, Node
from kvraft.api.digest import MASK, row_hash
from kvraft.machine import features
from kvraft.machine.keys import timer_key
from kvraft.machine.machine import Machine
from kvraft.machine.users import due
from kvraft.machine.users.core import keys, timers
from kvraft.raft.types import SnapshotMetadata
from kvraft.storage.chunks import chunks
from kvraft.storage.interfaces import InstalledSnapshot, LogWrite
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, open_state, receive_state
from kvraft.storage.state.sizes import KINDS, kind_of

MESSAGES = 40
"""In each conversation."""
PAYLOAD_BYTES = 60
_DAY_MS = 86_400_000
_ID = re.compile(rb"user-\d{7}")

Row = tuple[bytes, bytes]


def user_id(number: int) -> str:
    """Returns the ID of a user. All have the same length."""
    return f"user-{number:07}"


class Template:
    """The rows of user 0."""

    def __init__(self, directory: Path, users: int, peers: int) -> None:
        self._users = users
        with closing((node := Node(directory)).state):
            node.now_ms = time.time_ns() // 1_000_000 - 7 * _DAY_MS
            _converse(node, [user_id(each % users) for each in range(-peers, peers + 1) if each])
            self.revision = node.machine.revision
            owner = keys.user_key(user_id(0))
            rows = [
                (key[len(owner) :], value)
                for key, value in node.state.scan(*keys.user_range(user_id(0)))
                if _is_copied(key)
            ]
            found = (timers.parts(key) for key, _ in node.state.scan(*timers.ALL))
            self._timers = [
                (due_ms, kind, key[len(owner) :])
                for due_ms, kind, key in found
                if key.startswith(owner) and _is_copied(key)
            ]
        parts = [part for row in rows for part in row] + [each[2] for each in self._timers]
        self._row_count = len(rows)
        self._bounds = list(pairwise(accumulate(map(len, parts), initial=0)))
        joined = b"".join(parts)
        self._between = _ID.split(joined)
        self._numbers = [int(each[5:]) for each in _ID.findall(joined)]
        self._ids = [user_id(number).encode() for number in range(users)]

    def rows(self) -> Iterator[Row]:
        """Yields the rows of all users in key order."""
        timer_keys = []
        for owner, number in sorted((keys.user_key(user_id(each)), each) for each in range(self._users)):
            pieces = [b""] * (2 * len(self._between) - 1)
            pieces[::2] = self._between
            pieces[1::2] = [self._ids[(each + number) % self._users] for each in self._numbers]
            joined = b"".join(pieces)
            parts = [joined[start:end] for start, end in self._bounds]
            end = 2 * self._row_count
            yield from sorted(
                (owner + key, value) for key, value in zip(parts[:end:2], parts[1:end:2], strict=True)
            )
            timer_keys += [
                timer_key(due_ms, kind, owner + key)
                for (due_ms, kind, _), key in zip(self._timers, parts[end:], strict=True)
            ]
        yield from ((key, keys.NO_ROW) for key in sorted(timer_keys))


def _is_copied(key: bytes) -> bool:
    """Queues are empty, and are created again by the first message."""
    return KINDS[kind_of(key)] != "queues"


def _converse(node: Node, peer_ids: Sequence[str]) -> None:
    random, own = Random(1), user_id(0)
    for each in (own, *peer_ids):
        node.set_up(user_data={"register_device": {"user_id": each, "device_id": DEVICE}})
    for peer_id in peer_ids:
        commands: list[dict[str, Any]] = []
        for number in range(MESSAGES):
            sender_id, recipient_id = (peer_id, own) if number % 2 else (own, peer_id)
            message = {
                "message_id": str(uuid.UUID(int=random.getrandbits(128), version=4)),
                "sender_id": sender_id,
                "sender_device_id": DEVICE,
                "user_id": recipient_id,
                "content_type": "CONTENT_TYPE_OPAQUE",
                "payload": random.randbytes(PAYLOAD_BYTES),
            }
            commands.append({"send_message": {"message": message, "keep_history": True}})
        for reader_id, other_id in ((own, peer_id), (peer_id, own)):
            marker = {"user_id": reader_id, "peer_id": other_id, "device_id": DEVICE}
            commands.append({"mark_read": marker | {"through_revision": 1 << 52}})
        node.write([{"user_data": each} for each in commands])
        for each in (own, peer_id):
            node.set_up(user_data={"purge_queue": {"user_id": each, "device_id": DEVICE}})
    expire(node, days=3)


def expire(node: Node, *, days: int) -> None:
    """Advances the time, and runs the background work that is then due."""
    node.now_ms += days * _DAY_MS
    while due.exists(node.state, node.now_ms, features.LATEST):
        node.set_up(expire={"term": node.term, "user_data": True})
        node.now_ms += 1_000
    node.state.flush_now()


def install(template: Template, directories: Sequence[Path]) -> None:
    """Adds the users to the state of the first node, and makes the result a snapshot of all. Unflushed
    entries are lost."""
    source = directories[0] / "state"
    with closing(open_state(source, FIRST_GENERATION)) as state:
        machine = Machine(state)
        machine.skip_to(machine.revision + template.revision)
        applied, base = state.applied, list(state.scan(b"", None))
    receiver, digest = receive_state(source), 0
    for chunk in chunks(heapq.merge(base, template.rows())):
        digest += sum(row_hash(key, value) for key, value in chunk)
        receiver.write_rows(chunk)
    metadata = SnapshotMetadata(index=applied.index, term=applied.term, configuration=applied.configuration)
    receiver.finish(metadata, digest & MASK)
    snapshot = InstalledSnapshot(metadata=metadata, generation=receiver.generation)
    for directory in directories:
        if directory != directories[0]:
            shutil.copytree(source, directory / "state", dirs_exist_ok=True)
        with closing(SegmentedLog.open(directory / "log")) as log:
            log.append(LogWrite(installed_snapshot=snapshot))
