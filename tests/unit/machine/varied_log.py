"""A pseudo-random log with extreme values and unusual encodings.

    python -m tests.unit.machine.varied_log SEED...

prints whether the compiled modules are in use, and a hash of the rows and results of each log.
"""

from __future__ import annotations

import hashlib
import sys
from collections import Counter
from random import Random
from typing import Any

from kvraft import compiled
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine.answers import encode_answer
from kvraft.machine.machine import BATCH_VERSION, TIME_MS_MAX, Machine
from kvraft.machine.results import Failed, ListResult
from kvraft.raft.configuration import Configuration
from kvraft.storage.state.store import LayeredState
from tests.support.fakes.memory_engine import MemoryEngine

USERS = ("ada", "bob", "çé😀", "x" * 64)
DEVICES = ("phone", "tablet")
EDGES = (0, 1, 127, 128, (1 << 31) - 1, 1 << 31, 1 << 32, (1 << 63) - 1, 1 << 63, (1 << 64) - 1)
STARTS = (0, (1 << 31) - 200, (1 << 32) - 200, (1 << 48) - 200, (1 << 53) - 200, (1 << 63) - 100_000)
"""Revisions at which a log starts. Compiled code holds them in signed 64-bit integers."""
DAY_MS = 86_400_000


def message(random: Random) -> dict[str, Any]:
    if random.random() < 0.2:
        random = Random(random.randrange(10))  # a duplicate
    fields = {
        "message_id": f"m{random.randrange(40)}",
        "sender_id": random.choice(USERS),
        "content_type": random.choice((1, 1, 1, 2, 0, (1 << 31) - 1)),
        "payload": b"p" * random.choice((0, 1, 100, 127, 128, 20_000)),
    }
    fields |= {"group_id": "g"} if random.random() < 0.1 else {"user_id": random.choice((*USERS, "nobody"))}
    optional = {
        "sender_device_id": "phone",
        "conversation_id": "ü",
        "request_receipt": True,
        "media": {"uri": "https://example.com/é", "size_bytes": random.choice(EDGES)},
        "client_time": {
            "seconds": random.choice((-1, 0, 1_800_000_000, 1 << 62)),
            "nanos": random.randrange(2),
        },
    }
    return fields | {name: value for name, value in optional.items() if random.random() < 0.15}


def send(random: Random, now_ms: int) -> dict[str, Any]:
    optional = {
        "ttl": {"seconds": random.choice((1, 3_600))},
        "deliver_time": {"seconds": min(now_ms, TIME_MS_MAX) // 1_000 + random.choice((-5, 0))},
        "collapse_key": "k",
        "view": random.choice((1, 2, 77)),
    }
    chosen = {name: value for name, value in optional.items() if random.random() < 0.1}
    return {"send_message": {"message": message(random), "keep_history": random.random() < 0.3, **chosen}}


def command(random: Random, now_ms: int) -> Command:
    user_id = random.choice(USERS)
    device = {"user_id": user_id, "device_id": random.choice(DEVICES)}
    small = random.randrange(1, 30)
    number = random.choice((small, small, small, 0, random.choice(EDGES)))
    key = b"k" * random.randrange(4)
    user_data = (
        {"register_device": device},
        {"acknowledge_messages": device | {"through_seq": number}},
        {"acknowledge_messages": device | {"seqs": [small, number], "epoch": random.choice((0, 0, number))}},
        {"acknowledge_messages": device | {"nacks": [{"seq": small, "reason": "é"}]}},
        {"mark_read": device | {"peer_id": random.choice(USERS), "through_revision": random.choice(EDGES)}},
        {"mark_read": device | {"group_id": "g", "through_revision": random.choice(EDGES)}},
        {"fail_delivery": device | {"seq": small}},
        {"create_group": {"group": {"group_id": "g"}, "owner_id": user_id, "member_ids": USERS[:2]}},
    )
    rare = (
        {"user_data": {"block_user": {"user_id": user_id, "blocked_id": USERS[0]}}},
        {"user_data": {"purge_queue": device}},
        {"user_data": {"remove_device": device}},
        {"user_data": {"open_session": device | {"lease_id": 1}}},
        {"grant_lease": {"lease_id": 1, "ttl_ms": 60_000}},
        {"expire": {"term": 1, "user_data": True, "lease_ids": [1]}},
        {"put": {"key": key, "value": b"v", "lease_id": number, "return_previous": True}},
        {"delete": {"key": key}},
        {},
    )
    kinds = (
        {"user_data": send(random, now_ms)},
        {"user_data": random.choice(user_data)},
        {"put": {"key": key, "value": b"v" * random.choice((0, 1, 5_000))}},
        random.choice(rare),
    )
    return Command(**random.choices(kinds, (10, 6, 2, 1))[0])


NOT_PLAIN = b"\xc8\x01\x00"
"""`is_operator: false`. It changes no command, but leaves it to the protobuf runtime."""


def field(number: int, value: bytes) -> bytes:
    """Encodes a length-delimited field whose number is below 16."""
    size, prefix = len(value), bytearray([number << 3 | 2])
    while size > 0x7F:
        prefix.append(size & 0x7F | 0x80)
        size >>= 7
    return bytes([*prefix, size]) + value


def encoded(random: Random, now_ms: int) -> bytes:
    """Returns a command. Some are merged with a second one, as the wire format allows."""
    first = command(random, now_ms).SerializeToString()
    if random.random() > 0.05:
        return first
    second = command(random, now_ms).SerializeToString()
    same_kind = first[:1] == second[:1] and first[3:5] == second[3:5]
    return first + second if same_kind or first[:1] == b"\n" else first


def entry(random: Random, now_ms: int, suffix: bytes = b"") -> bytes:
    commands = []
    for _ in range(random.randrange(1, 4)):
        listed = b"".join(field(1, encoded(random, now_ms)) for _ in range(random.randrange(1, 12)))
        data = random.choice((field(7, listed), field(7, listed), encoded(random, now_ms)))
        if random.random() < 0.3:
            data += Command(
                idempotency_key=b"%016d" % random.randrange(500), principal="p"
            ).SerializeToString()
        if random.random() < 0.03:
            data = random.choice((data[:-1], data + field(7, listed), data + encoded(random, now_ms)))
        commands.append(data + suffix)
    batch = CommandBatch(version=BATCH_VERSION, time_ms=now_ms, groups=[{"commands": commands}])
    return batch.SerializeToString()


def replay(seed: int, suffix: bytes = b"") -> tuple[str, Counter[str]]:
    """Returns a hash of every result, pause and state digest, and the number of results of each kind."""
    random, transcript, kinds = Random(seed), hashlib.sha256(), Counter[str]()
    state = LayeredState(MemoryEngine(), configuration=Configuration.of([1]))
    machine = Machine(state)
    machine.skip_to(STARTS[seed % len(STARTS)])
    now_ms = random.choice((1_800_000_000_000, TIME_MS_MAX - 3 * DAY_MS))
    for index in range(1, 150):
        now_ms += random.choice((*[1] * 12, 999, DAY_MS // 2))
        machine.allowance = random.choice((30, 10_000))
        groups = list(machine.apply(entry(random, now_ms, suffix), 1))
        for answer in (answer for group in groups if group for answer in group.answers):
            transcript.update(encode_answer(answer))
            parts = answer.result.answers if isinstance(answer.result, ListResult) else [answer]
            for result in (part.result for part in parts):
                kinds[result.reason.name if isinstance(result, Failed) else type(result).__name__] += 1
        state.mark_applied(index, 1)
        observed = (
            state.applied.digest,
            len(groups),
            machine.allowance,
            machine.changes,
            machine.touched.queues,
        )
        transcript.update(repr(observed).encode())
        if random.random() < 0.1:
            state.flush_now()
    return transcript.hexdigest(), kinds


if __name__ == "__main__":
    print(compiled.in_use(), *(replay(int(seed))[0] for seed in sys.argv[1:]))
