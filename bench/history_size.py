"""`python -m bench.history_size`: the disk space of history for each message.

It is the growth of the LMDB pages in use, with all indexes.
Messages are acknowledged at once, and the clock then advances until their deduplication records have expired.
A direct message is counted with both of its sides.
"""

from __future__ import annotations

import gzip
import json
import random
import tempfile
import uuid
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import click

from bench.node import DEVICE, Node, prepare
from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from kvraft.machine.users import due
from kvraft.machine.users.queues import queues

PAYLOAD_BYTES, GROUP_MEMBERS = 60, 8
_BATCH, _FLUSH_MESSAGES = 100, 1_000
_ROUND_MS = 600_000
"""Between two messages of a generated conversation."""


class Sent(NamedTuple):
    """A message of a workload."""

    time_ms: int
    sender_id: str
    destination: str
    payload: bytes


class Workload(NamedTuple):
    """Messages in time order, and the members of the groups among their destinations."""

    name: str
    messages: Sequence[Sent]
    groups: dict[str, list[str]]


def packing(is_enabled: bool) -> AbstractContextManager[object]:
    """Returns a context in which history is packed, or is not."""
    return nullcontext() if is_enabled else mock.patch.object(features, "PACKED_HISTORY", features.LATEST + 1)


def settle(node: Node, ms: int) -> None:
    """Lets time pass, and processes all that is due."""
    node.now_ms += ms
    while due.exists(node.state, node.now_ms, features.LATEST):
        node.set_up(expire={"term": node.term, "user_data": True})


def new_uuid(chance: random.Random) -> str:
    """Returns a random UUID."""
    return str(uuid.UUID(bytes=chance.randbytes(16), version=4))


def generated(total: int, length: int, *, has_uuids: bool, is_group: bool) -> Workload:
    """Returns conversations of `length` messages that take turns."""
    chance = random.Random(1)
    names = (new_uuid(chance) if has_uuids else f"user{number}" for number in range(10 * total))
    circles = {
        next(names): [next(names) for _ in range(GROUP_MEMBERS if is_group else 2)]
        for _ in range(total // length)
    }
    messages = []
    for number in range(length):
        for group_id, members in circles.items():
            sender_id, peer_id = chance.sample(members, 2)
            destination = group_id if is_group else peer_id
            messages.append(Sent(number * _ROUND_MS, sender_id, destination, chance.randbytes(PAYLOAD_BYTES)))
    kind, ids = f"group of {GROUP_MEMBERS}" if is_group else "direct", "UUID" if has_uuids else "short"
    return Workload(f"{kind}, {ids} user IDs, {length:,} messages", messages, circles if is_group else {})


def recorded(path: Path) -> Workload:
    """Reads direct messages from gzipped JSON lines with `time` in seconds, `from`, `to` and `text`."""
    with gzip.open(path) as lines:
        messages = [
            Sent(int(1_000 * each["time"]), str(each["from"]), str(each["to"]), each["text"].encode())
            for each in map(json.loads, lines)
        ]
    return Workload(path.name, messages, {})


def _batches(messages: Sequence[Sent]) -> Iterator[list[Sent]]:
    batch: list[Sent] = []
    for each in messages:
        if batch and (len(batch) == _BATCH or each.time_ms - batch[0].time_ms >= _ROUND_MS):
            yield batch
            batch = []
        batch.append(each)
    yield batch


def _acknowledge(node: Node, user_id: str) -> None:
    if through_seq := queues.find(node.state, user_id, DEVICE).next_seq - 1:
        request = {"user_id": user_id, "device_id": DEVICE, "through_seq": through_seq}
        node.set_up(user_data={"acknowledge_messages": request})


def _send(workload: Workload, sent: Sent, message_id: str) -> dict[str, Any]:
    message = {
        "message_id": message_id,
        "sender_id": sent.sender_id,
        "sender_device_id": DEVICE,
        "group_id" if sent.destination in workload.groups else "user_id": sent.destination,
        "content_type": "CONTENT_TYPE_OPAQUE",
        "payload": sent.payload,
    }
    return {"user_data": {"send_message": {"message": message, "keep_history": True}}}


def _used_bytes(node: Node) -> int:
    settle(node, 3 * DAY_MS)
    node.state.flush_now()
    return node.state.usage.rows_bytes


def bytes_per_message(workload: Workload, *, is_packed: bool) -> float:
    """Runs a workload on a new state."""
    chance, messages, groups = random.Random(2), workload.messages, workload.groups
    with tempfile.TemporaryDirectory() as directory, packing(is_packed):
        node = Node(Path(directory))
        with closing(node.state):
            named = {name for each in messages for name in (each.sender_id, each.destination)}
            for user_id in sorted(named.union(*groups.values()) - set(groups)):
                node.set_up(user_data={"register_device": {"user_id": user_id, "device_id": DEVICE}})
            for group_id, (owner_id, *member_ids) in groups.items():
                group = {"group": {"group_id": group_id}, "owner_id": owner_id, "member_ids": member_ids}
                node.set_up(user_data={"create_group": group})
            before, start_ms, unflushed = _used_bytes(node), node.now_ms, 0
            for batch in _batches(messages):
                settle(node, max(0, start_ms + batch[0].time_ms - node.now_ms))
                node.write([_send(workload, each, new_uuid(chance)) for each in batch])
                recipients = {
                    user for each in batch for user in groups.get(each.destination, [each.destination])
                }
                for user_id in sorted(recipients):
                    _acknowledge(node, user_id)
                if (unflushed := unflushed + len(batch)) >= _FLUSH_MESSAGES:
                    node.state.flush_now()
                    unflushed = 0
            return (_used_bytes(node) - before) / len(messages)


@click.command()
@click.option("--messages", "total", default=4_000, show_default=True, help="Messages in each workload.")
@click.option("--recording", type=click.Path(exists=True, path_type=Path), help="Real direct messages.")
def main(total: int, recording: Path | None) -> None:
    """Print the bytes for each message, without and with packing."""
    prepare()
    workloads = (
        generated(total, length, has_uuids=has_uuids, is_group=is_group)
        for is_group, has_uuids in ((False, False), (False, True), (True, True))
        for length in (10, 100, 1_000)
    )
    for workload in [recorded(recording)] if recording else workloads:
        unpacked, packed = (bytes_per_message(workload, is_packed=each) for each in (False, True))
        print(f"{workload.name:<46}{unpacked:6.0f} B unpacked{packed:6.0f} B packed{packed / unpacked:6.0%}")


if __name__ == "__main__":
    main()
