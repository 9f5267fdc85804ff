"""A batch gives the same command, error and results whether or not its plain commands are scanned."""

from __future__ import annotations

from collections import Counter
from contextvars import Context
from random import Random

import pytest
from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import plain
from kvraft.machine.send_result import SendResult
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.batching import pipeline_requests
from kvraft.rpc.commands import responses
from kvraft.rpc.users import user_requests
from kvraft.v1.message_pb2 import SendMessageRequest, SendMessageResponse
from kvraft.v1.pipeline_pb2 import PipelineResponse, WriteBatch, WriteCommand
from tests.unit.machine import varied_log
from tests.unit.machine.users.message_store import MessageStore


def random_command(random: Random, now_ms: int) -> WriteCommand:
    if random.random() < 0.3:
        put = {
            "key": b"k" * random.choice((0, 600, *[1, 126] * 9)),
            "value": bytes(random.choice((0, 120, 999))),
        }
        return WriteCommand(put=put | {"return_previous": random.random() < 0.2})
    command = WriteCommand(user_data=varied_log.send(random, now_ms))
    message = command.user_data.send_message.message
    message.content_type = random.choice((-1, message.content_type, *[1] * 18))
    if random.random() < 0.1:
        ids = ("message_id", "sender_id", "sender_device_id", "user_id", "group_id", "conversation_id")
        name = random.choice(ids)
        setattr(message, name, random.choice(("", "a\0", "\u202e", "é" * 200)))
    return command


def outcome(batch: WriteBatch, store: MessageStore) -> object:
    calls = Calls()
    CALL.set(Call(calls, "test"))
    try:
        builder = pipeline_requests.ListBuilder(batch)
        while not builder.step(store.state):
            pass
        return builder.result(), dict(calls.meters.operations)
    except RequestError as error:
        return f"{error.reason.name} {error.field}: {error}"


def not_plain(message: Message) -> Message:
    """Returns a copy with the unknown field 2,000, which only the protobuf runtime reads."""
    return message.FromString(message.SerializeToString() + b"\x80\x7d\x01")


def test_scanning_changes_neither_commands_nor_errors() -> None:
    random, store = Random(1), MessageStore(*((user_id, "phone") for user_id in varied_log.USERS))
    seen = Counter[str]()
    for number in range(600):
        commands = [random_command(random, store.now_ms) for _ in range(random.randrange(1, 5))]
        batch = WriteBatch(commands=commands, request_id={"idempotency_key": b"%016d" % number})
        unscanned = WriteBatch(commands=map(not_plain, commands), request_id=batch.request_id)
        assert not any(plain.of_write_batch(unscanned.SerializeToString(), len(commands)))
        expected = Context().run(outcome, unscanned, store)
        assert Context().run(outcome, batch, store) == expected
        if isinstance(expected, str):
            seen["refused"] += 1
            continue
        (write, _), _ = expected
        command = Command.FromString(write.command)
        assert command.SerializeToString() == write.command, "a retry must have the same fingerprint"
        answers = store.apply(command).result.answers
        response = PipelineResponse.FromString(pipeline_requests.write_results(commands, answers, None))
        for each, answer, result in zip(commands, answers, response.results, strict=True):
            if isinstance(answer.result, SendResult):
                sent = SendMessageResponse.FromString(
                    responses.unary(each.user_data.send_message, answer, b"")
                )
                assert (result.revision, result.user_data.send_message) == (sent.header.revision, sent)
                seen["sent"] += 1
            else:
                assert result.revision == answer.revision
    assert min(seen["refused"], seen["sent"]) > 100


def unary_outcome(request: SendMessageRequest) -> object:
    try:
        return user_requests.user_data_command("send_message", request)[:2]
    except RequestError as error:
        return str(error)


def test_scanning_does_not_change_a_unary_send() -> None:
    random = Random(2)
    for _ in range(1_000):
        request = random_command(random, 0).user_data.send_message
        if random.random() < 0.1:
            request.request_id.idempotency_key = bytes(16)
        assert plain.of_send_request(unscanned := not_plain(request)) is None
        assert unary_outcome(request) == unary_outcome(unscanned)


def test_a_batch_of_large_transactions_is_validated_in_steps(request: pytest.FixtureRequest) -> None:
    compare = {"range": {"prefix": b"key"}, "relation": "RELATION_LESS", "version": 5}
    batch, store = WriteBatch(commands=[{"txn": {"compares": [compare] * 100}}] * 100), MessageStore()
    token = CALL.set(Call(Calls(), "test"))
    request.addfinalizer(lambda: CALL.reset(token))
    builder, steps = pipeline_requests.ListBuilder(batch), 1
    while not builder.step(store.state):
        steps += 1
    assert steps >= batch.ByteSize() // pipeline_requests.STEP_BYTES_MAX >= 3
    command = Command.FromString(builder.result()[0].command)
    assert [len(each.txn.compares) for each in command.list.commands] == [100] * 100
