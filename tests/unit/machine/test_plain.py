"""The direct decoder and encoder agree with the protobuf runtime."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from kvraft.api.protowire import Writer, field_size
from kvraft.internal.v1.cell_pb2 import Effect
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import plain
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.node.writes.estimate import estimate, of_command
from kvraft.v1 import message_pb2
from tests.unit.machine import varied_log
from tests.unit.machine.users.message_store import MessageStore

MESSAGE = {"message_id": "m", "sender_id": "é", "user_id": "bob", "content_type": 1, "payload": bytes(200)}

READ = {
    "sender_id": "a",
    "group_id": "g",
    "content_type": "CONTENT_TYPE_EVENT",
    "event": {"read": {"through_revision": 9}},
}
ORDER = {
    "due_ms": 1,
    "expire_ms": 2,
    "collapse_key": "é",
    "honors_blocks": True,
    "device_id": "d",
    "log_number": 3,
    "log_floor_revision": 4,
    "log_messages_from": 5,
    "is_expendable": True,
    "needed_by": "phone",
    "is_kept": True,
}


def effect_of(message: dict, **fields) -> dict:
    encoded = message_pb2.Message(**message).SerializeToString()
    return {"owner_ids": ["a", "b"], "revision": 7, "clock_ms": 8, "message": encoded, **fields}


CELL_COMMANDS = [
    Command(cell={"confirm": {"source": 1, "destination": 2, "seq": (1 << 64) - 1}}),
    Command(cell={"deliver": {"seq": 1, "previous_seq": 0, "effect": effect_of(MESSAGE, enqueue=ORDER)}}),
    Command(
        cell={
            "deliver": {
                "effect": effect_of(MESSAGE, keep_for_sender=True, has_copy=True, incarnations=[0, 300])
            }
        }
    ),
    Command(
        cell={
            "deliver": {
                "is_urgent": True,
                "previous_seq": 5,
                "effect": effect_of(READ, marker={"notifies": True}),
            }
        }
    ),
]


def expected_of(command: Command) -> plain.Plain:
    """Converts a command, and asserts that it has no field that a plain command would lose."""
    if command.HasField("put"):
        assert (command.put.lease_id, command.put.return_previous) == (0, False)
        return plain.Put(command.put.key, command.put.value)
    if command.cell.HasField("deliver"):
        return plain.delivery(command.cell.deliver)
    if command.cell.HasField("confirm"):
        entry = command.cell.confirm
        return plain.Confirmation(entry.source, entry.destination, entry.seq)
    if command.user_data.HasField("mark_read"):
        read = command.user_data.mark_read
        assert not read.HasField("request_id")
        ids = read.user_id, read.peer_id, read.group_id
        return plain.MarkRead(*ids, read.through_revision, read.device_id, read.suppress_receipt)
    if command.user_data.HasField("send_message"):
        send = command.user_data.send_message
        options = {name: getattr(send, name) for name in ("view", "keep_history", "copy_to_sender")}
        assert {field.name for field, _ in send.ListFields()} <= {"message", *options}
        return replace(plain.outgoing(send.message), **options)
    assert command.user_data.HasField("acknowledge_messages")
    ack = command.user_data.acknowledge_messages
    assert not ack.nacks
    return plain.Acknowledgement(ack.user_id, ack.device_id, ack.epoch, ack.through_seq, list(ack.seqs))


def test_frequent_commands_use_the_fast_decoder() -> None:
    message = MESSAGE | {"client_time": {"seconds": 5}, "request_receipt": True, "conversation_id": "c"}
    message |= {"reply_to_revision": 1 << 63}
    commands = [
        Command(put={"key": b"k", "value": b"v"}),
        Command(user_data={"send_message": {"message": message, "view": 2}}),
        Command(user_data={"acknowledge_messages": {"user_id": "u", "seqs": [1, (1 << 64) - 1]}}),
        Command(user_data={"mark_read": {"user_id": "u", "group_id": "g", "through_revision": 1 << 63}}),
        *CELL_COMMANDS,
    ]
    other = Command(delete={"key": b"k"})
    listed = Command(list={"commands": [*commands, other]}, client_id=7, sequence=300, principal="p")
    assert plain.of_command(listed.SerializeToString(), len(commands) + 1) == [
        *map(expected_of, commands),
        None,
    ]
    for command in commands:
        assert plain.of_command(command.SerializeToString(), 1) == [expected_of(command)]
        assert estimate(None, command.SerializeToString()) == of_command(None, command)


def test_fast_decoder_declines_a_corrupted_command_or_decodes_it_correctly() -> None:
    random, agreed, left, invalid = Random(1), 0, 0, 0
    for _ in range(3_000):
        listed = [
            random.choice((varied_log.command(random, 0), random.choice(CELL_COMMANDS)))
            for _ in range(random.randrange(1, 3))
        ]
        caller = random.choice(
            ({}, {"sequence": 1}, {"principal": "é", "rights_revision": 3, "foreign_revision": 4})
        )
        original = random.choice((listed[0], Command(list={"commands": listed}))).SerializeToString()
        original += Command(**caller).SerializeToString()
        for _ in range(5):
            data, at = bytearray(original), random.randrange(min(len(original), 60) + 1)
            at = random.choice((at, len(data) - at))
            data[at : at + random.choice((0, 1, 1, 1))] = [random.choice((0, 0x80, random.randrange(256)))]
            scanned = plain.scan(bytes(data))
            try:
                parsed = Command.FromString(bytes(data))
            except DecodeError:
                assert not scanned.is_whole, bytes(data)
                invalid += 1
                continue
            if scanned.is_whole:
                assert_same_caller(scanned, parsed)
            parts = parsed.list.commands if parsed.HasField("list") else [parsed]
            for part, each in zip(parts, plain.of_command(bytes(data), len(parts)), strict=True):
                assert each is None or each == expected_of(part), bytes(data)
                agreed, left = agreed + (each is not None), left + (each is None)
    assert min(agreed, left, invalid) > 500


def assert_same_caller(scanned: plain.Scanned, parsed: Command) -> None:
    fields = {
        name: getattr(scanned, name)
        for name in ("principal", "is_operator", "rights_revision", "foreign_revision")
    }
    rest = Command.FromString(parsed.SerializeToString())
    rest.ClearField("command")
    assert (Command(**fields), scanned.is_list) == (rest, parsed.HasField("list"))


def test_fast_decoder_declines_a_command_with_a_shard_key() -> None:
    """Its result is stored for retries, which only the general path does."""
    data = Command(user_data={"mark_read": {"user_id": "u"}}, shard_key=b"k").SerializeToString()
    plain.parse(data, scanned := plain.scan(data))
    assert scanned.commands == [None]


@pytest.mark.parametrize(
    "body",
    [
        {"enqueue": ORDER},
        {"enqueue": {}},
        {"enqueue": {"collapse_key": "k" * 200}},
        {"marker": {}},
        {"marker": {"after_revision": 1, "notifies": True, "blocked_ids": ["é", "b"], "spans": [0, 1 << 40]}},
        {"keep_for_sender": True},
        {"joined": "g"},
    ],
)
def test_the_body_of_an_effect_is_encoded_like_protobuf(body: dict) -> None:
    posted = plain.posted(Effect(**body))
    assert plain.encoded_body(posted.kind, posted.body) == Effect(**body).SerializeToString()


@pytest.mark.parametrize("destination", [{"user_id": "é"}, {"group_id": "g"}])
@pytest.mark.parametrize("device_id", ["", "phone"])
def test_a_read_event_is_encoded_like_protobuf(destination: dict, device_id: str) -> None:
    fields = {"message_id": "event-300", "sender_id": "a", "sender_device_id": device_id, **destination}
    expected = message_pb2.Message(**fields, content_type=READ["content_type"], event=READ["event"])
    request = plain.MarkRead("a", expected.user_id, expected.group_id, 20, device_id, False)
    event = plain.read_event(300, request, 9)
    assert event == plain.outgoing(expected)
    assert (plain.sender_of(event.encoded), plain.is_read_event(event.encoded)) == ("a", True)
    expected.event.deleted.revision = 9
    assert not plain.is_read_event(expected.SerializeToString())


@pytest.mark.parametrize(
    "suffix",
    [b"\x0a\x01n", b"\x58\x00", b"\x58\x02", b"\x58\x81\x00", b"\x4a\x00", b"\x4a\x81\x00c", b"\x78\x01"],
    ids=["repeated", "default", "bool 2", "padded", "empty", "padded length", "unknown"],
)
def test_fast_decoder_declines_a_message_that_would_be_stored_differently(suffix: bytes) -> None:
    writer = Writer()
    user_data, send = writer.begin(14), writer.begin(30)
    writer.data(1, message_pb2.Message(**MESSAGE).SerializeToString() + suffix)
    writer.end(send)
    writer.end(user_data)
    encoded = writer.take()
    assert Command.FromString(encoded).user_data.send_message.message.user_id == "bob"
    assert plain.of_command(encoded, 1) == [None]


@given(st.integers(0, (1 << 64) - 1), st.integers(0, 253_402_300_799_999), st.integers(0, 20_000))
@example((1 << 64) - 1, 0, 16_381)
@example(0, 1_000, 126)
def test_the_writer_encodes_like_protobuf(seq: int, time_ms: int, size: int) -> None:
    expected = message_pb2.Delivery(seq=seq, message={"payload": b"p" * (size + 1)})
    expected.accept_time.FromMilliseconds(time_ms)
    writer = Writer()
    writer.integer(1, seq)
    start = writer.begin(2)
    writer.data(7, expected.message.payload)
    writer.end(start)
    writer.timestamp(3, time_ms)
    assert writer.take() == expected.SerializeToString()
    assert field_size(7, size + 1) == expected.message.ByteSize()


@pytest.mark.parametrize("devices", [["phone"], ["phone", "tablet"]])
@pytest.mark.parametrize("row", [QueueRow(), QueueRow(suspect_seq=1, attempts=3)])
def test_fast_delivery_encoding_matches_protobuf(devices: list[str], row: QueueRow) -> None:
    store = MessageStore(*(("bob", device) for device in devices))
    store.send(payload=bytes(300), media={"uri": "u"})
    (queued,) = store.live()
    for redelivered in (False, True):
        expected = message_pb2.Delivery(seq=1, message=queued.message, revision=queued.entry.revision)
        expected.attempt, expected.redelivered = row.attempts + 1, redelivered or row.attempts > 0
        expected.accept_time.FromMilliseconds(queued.entry.accept_ms)
        expected.expire_time.FromMilliseconds(queued.entry.expire_ms)
        message = queues.encoded_message(store.state, queued.entry)
        encoded = queues.encoded_delivery(row, queued.seq, queued.entry, message, redelivered)
        assert encoded == expected.SerializeToString()
        assert redelivered or queues.delivery(row, queued) == expected


@pytest.mark.parametrize("has_field", [False, True])
def test_a_receipt_is_encoded_like_protobuf_and_plain_between_cells(has_field: bool) -> None:
    typed = plain.receipt("receipt-1", ("ann", "phone"), "bob", ["m1", "m2"], 1_500, has_field)
    message, receipt = (
        message_pb2.Message.FromString(typed.encoded),
        message_pb2.Receipt.FromString(typed.payload),
    )
    assert plain.outgoing(message) == typed
    assert (receipt.message_ids[:], receipt.acknowledge_time.ToMilliseconds()) == (["m1", "m2"], 1_500)
    command = Command(
        cell={"deliver": {"effect": {"message": typed.encoded, "enqueue": {"honors_blocks": True}}}}
    )
    assert plain.scan(command.SerializeToString()).commands == [plain.delivery(command.cell.deliver)]
    message.receipt.user_id = "cy"  # a scan would miss this user's fingerprint
    command.cell.deliver.effect.message = message.SerializeToString()
    assert plain.scan(command.SerializeToString()).commands == [None]
