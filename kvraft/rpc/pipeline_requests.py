"""Batches of a pipeline: checked, and turned into one command of the log, and back into results."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api.errors import RequestError
from kvraft.api.limits import (
    BATCH_COMMANDS_MAX,
    BATCH_KEYS_MAX,
    KEY_BYTES_MAX,
    LIST_WORK_MAX,
    VALUE_BYTES_MAX,
)
from kvraft.api.operations import operations
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Answer, Failed, PutResult, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.node.estimate import of_command, of_user_data
from kvraft.node.refusals import request_error
from kvraft.rpc import gate, rules
from kvraft.rpc.calls import CALL
from kvraft.rpc.kv_requests import check_key
from kvraft.rpc.redaction import visible_error
from kvraft.rpc.rules import Write, check_count, check_request_size, invalid, within
from kvraft.rpc.users import user_requests
from kvraft.rpc.users.message_responses import show_sent
from kvraft.rpc.writes import TRANSLATIONS
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import kv_pb2, pipeline_pb2
from kvraft.wire.status import code_number

RESPONSE_BYTES_MAX = 3 << 20
"""Of the answers in one response, but that the first large one always fits; within what gRPC carries."""
SMALL_ANSWER_BYTES = 200
"""An answer without values, of which a whole batch fits beside the others."""

_PUT = operations()[kv_pb2.PutRequest]


def write_command(batch: pipeline_pb2.WriteBatch, state: StateReader) -> tuple[Write, Sequence[int]]:
    """Returns the command of a whole batch, and the positions in it of what a full disk does not forbid;
    the hottest loop of the services. `state`: by which it is estimated how much work it is."""
    count = check_count("writes.commands", batch.commands, BATCH_COMMANDS_MAX)
    check_request_size("writes.commands", batch)
    command = command_pb2.Command()
    rules.number(command, batch.request_id)
    add = command.list.commands.add
    freeing: list[int] = []
    others = work = 0
    for position, each in enumerate(batch.commands):
        kind = each.WhichOneof("command")
        if kind != "put":
            others += 1
            grows_state, its_work = _add(add(), position, kind, each, state)
            if not grows_state:
                freeing.append(position)
            work += its_work
            continue
        request = each.put
        key, value = request.key, request.value
        if not 0 < len(key) <= KEY_BYTES_MAX or len(value) > VALUE_BYTES_MAX:
            _add(add(), position, kind, each, state)  # says what is wrong
        if request.HasField("request_id"):
            _refuse_number(position, kind)
        put = add().put
        put.key, put.value = key, value
        if request.lease_id:
            put.lease_id = request.lease_id
        if request.return_previous:
            put.return_previous = True
    if others < count:
        gate.admit(_PUT, batch, CALL.get(), count - others)
    work = min(LIST_WORK_MAX, work + count - others)
    return Write(command.SerializeToString(), len(freeing) < count, work), freeing


def _add(
    command: command_pb2.Command,
    position: int,
    kind: str | None,
    each: pipeline_pb2.WriteCommand,
    state: StateReader,
) -> tuple[bool, int]:
    """Fills in one command. Returns whether a full disk forbids it, and its work."""
    if kind is None:
        raise invalid(f"writes.commands[{position}]", "is empty; set one of its fields")
    request = getattr(each, kind)
    if kind != "user_data" and request.HasField("request_id"):
        _refuse_number(position, kind)
    try:
        if kind == "user_data":
            # Its request is the command: nothing is to be translated.
            return user_requests.fill_pipelined(command.user_data, request), of_user_data(state, request)
        gate.admit_part(request)
        write = TRANSLATIONS[type(request)].to_command(request)
    except RequestError as error:
        raise within(f"writes.commands[{position}].{kind}", error) from None
    command.MergeFromString(write.command)
    return write.grows_state, of_command(state, command)


def _refuse_number(position: int, kind: str) -> None:
    raise invalid(
        f"writes.commands[{position}].{kind}.request_id",
        "must not be set inside a batch; set it on the batch",
    )


def write_results(
    response: pipeline_pb2.PipelineResponse,
    commands: Sequence[pipeline_pb2.WriteCommand],
    answers: Sequence[Answer],
) -> None:
    """Fills in the results of a batch that was applied."""
    add = response.results.add
    for position, answer in enumerate(answers):
        result = answer.result
        if isinstance(result, PutResult) and result.previous is None:
            add(revision=answer.revision)
        elif isinstance(result, SendResult):
            added, send = add(), commands[position].user_data.send_message
            # A message that was sent before has the revision of the first time.
            added.revision = show_sent(send, result, added.user_data.send_message)
        elif isinstance(result, UserDataResult):
            getattr(add(revision=answer.revision).user_data, result.kind).CopyFrom(result.response)
        elif isinstance(result, Failed):
            fill_error(add(revision=answer.revision).error, request_error(result))
        else:
            kind = commands[position].WhichOneof("command")
            assert kind is not None
            request = getattr(commands[position], kind)
            told = TRANSLATIONS[type(request)].to_response(request, result)
            getattr(add(revision=answer.revision), kind).CopyFrom(told)


def fill_error(message: pipeline_pb2.PipelineError, error: RequestError) -> None:
    """Fills in a failure in the words of the pipeline."""
    message.code = code_number(error.reason)
    message.reason = error.reason.name
    message.message = str(visible_error(error))
    message.maybe_applied = error.applied == "unknown"
    message.retry_after_ms = error.reason.retry_after_ms
    message.field = error.field or ""


def check_reads(batch: pipeline_pb2.ReadBatch) -> None:
    """Raises RequestError."""
    gate.admit_part(batch)
    check_count("reads.keys", batch.keys, BATCH_KEYS_MAX)
    for position, key in enumerate(batch.keys):
        if not 0 < len(key) <= KEY_BYTES_MAX:
            check_key(f"reads.keys[{position}]", key)
