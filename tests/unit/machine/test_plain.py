"""The direct decoder and encoder agree with the protobuf runtime."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import plain
from kvraft.machine.protowire import Writer, field_size
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.v1 import message_pb2
from tests.unit.machine import varied_log
from tests.unit.machine.users.message_store import MessageStore

MESSAGE = {"message_id": "m", "sender_id": "é", "user_id": "bob", "content_type": 1, "payload": bytes(200)}


@pytest.fixture(autouse=True)
def scanning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plain, "IS_ENABLED", True)


def expected_of(command: Command) -> plain.Plain:
    """Converts a command, and asserts that it has no field that a plain command would lose."""
    if command.HasField("put"):
        assert (command.put.lease_id, command.put.return_previous) == (0, False)
        return plain.Put(command.put.key, command.put.value)
    if command.user_data.HasField("send_message"):
        send = command.user_data.send_message
        options = {name: getattr(send, name) for name in ("view", "keep_history", "copy_to_sender")}
        assert {field.name for field, _ in send.ListFields()} <= {"message", *options}
        return replace(plain.outgoing(send.message), **options)
    assert command.user_data.HasField("acknowledge_messages")
    ack = command.user_data.acknowledge_messages
    assert not ack.nacks
    return plain.Acknowledgement(ack.user_id, ack.device_id, ack.epoch, ack.through_seq, list(ack.seqs))


def test_the_frequent_commands_are_plain() -> None:
    message = MESSAGE | {"client_time": {"seconds": 5}, "request_receipt": True, "conversation_id": "c"}
    commands = [
        Command(put={"key": b"k", "value": b"v"}),
        Command(user_data={"send_message": {"message": message, "view": 2}}),
        Command(user_data={"acknowledge_messages": {"user_id": "u", "seqs": [1, (1 << 64) - 1]}}),
    ]
    other = Command(delete={"key": b"k"})
    listed = Command(list={"commands": [*commands, other]}, client_id=7, sequence=300, principal="p")
    assert plain.of_command(listed.SerializeToString(), 4) == [*map(expected_of, commands), None]
    for command in commands:
        assert plain.of_command(command.SerializeToString(), 1) == [expected_of(command)]


def test_a_corrupted_command_is_either_not_plain_or_decoded_correctly() -> None:
    random, agreed, left = Random(1), 0, 0
    for _ in range(3_000):
        listed = [varied_log.command(random, 0) for _ in range(random.randrange(1, 3))]
        command = random.choice((listed[0], Command(list={"commands": listed}, sequence=1)))
        original = command.SerializeToString()
        for _ in range(5):
            data, at = bytearray(original), random.randrange(min(len(original), 60) + 1)
            data[at : at + random.choice((0, 1, 1, 1))] = [random.choice((0, 0x80, random.randrange(256)))]
            try:
                parsed = Command.FromString(bytes(data))
            except DecodeError:
                continue
            parts = parsed.list.commands if parsed.HasField("list") else [parsed]
            for part, scanned in zip(parts, plain.of_command(bytes(data), len(parts)), strict=True):
                assert scanned is None or scanned == expected_of(part), bytes(data)
                agreed, left = agreed + (scanned is not None), left + (scanned is None)
    assert min(agreed, left) > 500


@pytest.mark.parametrize(
    "suffix",
    [b"\x0a\x01n", b"\x58\x00", b"\x58\x02", b"\x58\x81\x00", b"\x4a\x00", b"\x4a\x81\x00c", b"\x78\x01"],
    ids=["repeated", "default", "bool 2", "padded", "empty", "padded length", "unknown"],
)
def test_a_message_that_would_be_stored_differently_is_not_plain(suffix: bytes) -> None:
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
def test_both_forms_of_a_delivery_agree(devices: list[str], row: QueueRow) -> None:
    store = MessageStore(*(("bob", device) for device in devices))
    store.send(payload=bytes(300), media={"uri": "u"})
    (queued,) = store.live()
    for redelivered in (False, True):
        expected = queues.delivery(row, queued, redelivered=redelivered).SerializeToString()
        message = queues.encoded_message(store.state, queued.entry)
        assert queues.encoded_delivery(row, queued.seq, queued.entry, message, redelivered) == expected
