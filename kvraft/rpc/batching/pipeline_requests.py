"""Validates the batches of a Pipeline, converts each write batch to one log command, and encodes the
results."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.limits import KEY_BYTES_MAX, LIST_WORK_MAX, VALUE_BYTES_MAX
from kvraft.api.operations import operations
from kvraft.api.protowire import Writer, field_size
from kvraft.machine import fields, plain
from kvraft.machine.results import Answer, Failed, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.machine.work import RECIPIENT_WORK
from kvraft.node.writes.estimate import estimate
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL, Call
from kvraft.rpc.admission.redaction import visible_error
from kvraft.rpc.commands import responses
from kvraft.rpc.commands.writes import COMMANDS
from kvraft.rpc.core import rules
from kvraft.rpc.core.header import header_field
from kvraft.rpc.core.rules import STEP_BYTES_MAX, Write, check_not_empty, invalid, within
from kvraft.rpc.kv.key_values import write_row
from kvraft.rpc.kv.kv_requests import check_key, check_owner, write_put
from kvraft.rpc.users.messages import message_requests
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import kv_pb2, message_pb2, pipeline_pb2, user_data_pb2
from kvraft.wire.status import fill_error

RESPONSE_BYTES_MAX = 3 << 20
"""The values in one response may exceed this by one value, which keeps it below gRPC's 4 MiB."""
_SPLIT_WORK_MIN = 2_000

_PUT, _SEND = operations()[kv_pb2.PutRequest], operations()[message_pb2.SendMessageRequest]
_RESULT_FIELDS = pipeline_pb2.WriteResult.DESCRIPTOR.fields_by_name
_USER_DATA_FIELDS = user_data_pb2.UserDataResponse.DESCRIPTOR.fields_by_name
_OMITTED = pipeline_pb2.ReadResult(omitted=True).SerializeToString()


class ListBuilder:
    """Validates the commands of a batch and encodes them as a `Command.list`. Its methods raise RequestError.

    This is the hottest loop of the services. Plain puts and sends (`kvraft.machine.plain`) are therefore
    copied as bytes, and the others are converted like unary requests."""

    def __init__(self, batch: pipeline_pb2.WriteBatch) -> None:
        check_not_empty("writes.commands", batch.commands)
        self._request_id = rules.encoded_request_id(batch)
        self._batch, self._commands = batch, batch.commands
        self._scanned = plain.of_write_batch(batch.SerializeToString(), len(self._commands))
        self._position = 0
        self._writer = Writer()
        self._start = self._writer.begin(fields.Command_list)
        self._checks_permissions = CALL.get().permissions is not None
        self.puts = self.sends = 0
        """The numbers of puts and sends that `result` admits together."""
        self.work = 0
        self.freeing: list[int] = []
        """The positions of the commands that do not grow the state, and so are allowed on a full disk."""

    def step(self, state: StateReader) -> bool:
        """Adds the next commands, and estimates their work from `state`. Returns whether all are added."""
        bytes_left = STEP_BYTES_MAX
        while self._position < len(self._scanned) and bytes_left > 0:
            position = self._position
            scanned = self._scanned[position]
            start = self._writer.begin(fields.CommandList_commands)
            if isinstance(scanned, plain.Put) and _is_valid_put(scanned.key, scanned.value):
                self._add_put(scanned.key, scanned.value)
            elif isinstance(scanned, plain.Outgoing) and message_requests.is_valid_plain(scanned):
                self._add_plain_send(position, scanned)
            else:
                bytes_left -= self._add_any(position, state)
            self._writer.end(start)
            self._position += 1
        return self._position == len(self._scanned)

    def result(self) -> tuple[Write, Sequence[int]]:
        """Admits the counted puts and sends. Returns the batch's command, and the positions of the commands
        that are allowed on a full disk."""
        if self.puts:
            policy.admit(_PUT, self._batch, CALL.get(), self.puts)
        if self.sends:
            policy.admit(_SEND, self._batch, CALL.get(), self.sends)
        self._writer.end(self._start)
        # Concatenated protobuf encodings merge, which adds the request ID to the command.
        command = self._writer.take() + self._request_id
        grows_state = len(self.freeing) < len(self._scanned)
        return Write(command, grows_state, min(LIST_WORK_MAX, self.work)), self.freeing

    def may_be_split(self, is_sharded: bool) -> bool:
        """Returns whether the state machine may refuse a tail of the batch, for its work or the size of its
        results. The last command has no tail.

        The threshold is far below `LIST_WORK_MAX`, because the estimate assumes two devices for each user and
        no history. The size of stored values is not estimated at all."""
        if is_sharded and all(each.HasField("user_data") for each in self._commands):
            return False  # the router resends these itself, and keeps their order
        others = (self._commands[at] for at, scanned in enumerate(self._scanned[:-1]) if scanned is None)
        return self.work >= _SPLIT_WORK_MIN or any(map(_returns_values, others))

    def _add_put(self, key: bytes, value: bytes) -> None:
        """Encodes a valid put without options, which `result` admits."""
        start = self._writer.begin(fields.Command_put)
        write_put(self._writer, key, value)
        self._writer.end(start)
        self.puts += 1
        self.work += 1

    def _add_plain_send(self, position: int, message: plain.Outgoing) -> None:
        """Encodes a plain send. With auth enabled it is admitted alone, because permissions depend on its
        users."""
        if self._checks_permissions:
            try:
                policy.admit_part(self._commands[position].user_data.send_message)
            except RequestError as error:
                raise within(f"writes.commands[{position}].user_data.send_message", error) from None
        else:
            self.sends += 1
        self.work += RECIPIENT_WORK
        message_requests.write_plain_command(self._writer, message)

    def _add_any(self, position: int, state: StateReader) -> int:
        """Admits, validates and encodes the command at a position. Returns its size."""
        kind, request = _content(self._commands[position])
        path = f"writes.commands[{position}]"
        if kind == "user_data":
            path += ".user_data"
            kind, request = _content(request)
        if request is None:
            raise invalid(path, "is empty; set one of its fields")
        try:
            request_limits.check(request)
            policy.admit_part(request)
            rules.check_no_request_id(request)
            write = COMMANDS[type(request)](request)
        except RequestError as error:
            raise within(f"{path}.{kind}", error) from None
        if not write.grows_state:
            self.freeing.append(position)
        self.work += write.work or estimate(state, write.command)
        self._writer.fields(write.command)
        return len(write.command)


def _content(command: Any) -> tuple[str, Any]:
    """Returns the name and the value of the field that a command sets, or ("", None) if it sets none."""
    kind = command.WhichOneof("command")
    return ("", None) if kind is None else (kind, getattr(command, kind))


def _is_valid_put(key: bytes, value: bytes) -> bool:
    return 0 < len(key) <= KEY_BYTES_MAX and len(value) <= VALUE_BYTES_MAX


def _returns_values(each: pipeline_pb2.WriteCommand) -> bool:
    returns_previous = each.put.return_previous or each.delete.return_previous
    return returns_previous or each.WhichOneof("command") in ("compare_and_set", "touch", "txn")


def write_results(
    commands: Sequence[pipeline_pb2.WriteCommand], answers: Sequence[Answer], call: Call
) -> bytes:
    """Returns the encoded `PipelineResponse.results` of an applied batch."""
    writer = Writer()
    for position, answer in enumerate(answers):
        start, revision = writer.begin(fields.PipelineResponse_results), responses.revision_of(answer)
        writer.integer(fields.WriteResult_revision, revision)
        result = answer.result
        if isinstance(result, SendResult):  # the only response that keeps a header
            sent = responses.body(commands[position].user_data.send_message, answer)
            _write_user_data(writer, fields.UserDataResponse_send_message, header_field(b"", revision) + sent)
        elif isinstance(result, UserDataResult):
            _write_user_data(writer, _USER_DATA_FIELDS[result.kind].number, responses.body(None, answer))
        elif isinstance(result, Failed):
            error = pipeline_pb2.PipelineError()
            fill_error(error, visible_error(request_error(result), call))
            writer.data(_RESULT_FIELDS["error"].number, error.SerializeToString())
        elif not responses.is_empty(answer):
            kind, request = _content(commands[position])
            writer.data(_RESULT_FIELDS[kind].number, responses.body(request, answer))
        writer.end(start)
    return writer.take()


def _write_user_data(writer: Writer, number: int, response: bytes) -> None:
    """Writes `WriteResult.user_data`, whose field `number` holds the response."""
    writer.header(fields.WriteResult_user_data, field_size(number, len(response)))
    writer.data(number, response)


def check_reads(batch: pipeline_pb2.ReadBatch) -> None:
    """Admits a read batch and validates its keys. Raises RequestError."""
    policy.admit_part(batch)
    check_not_empty("reads.keys", batch.keys)
    for position, key in enumerate(batch.keys):
        if not 0 < len(key) <= KEY_BYTES_MAX:
            check_key(f"reads.keys[{position}]", key)
    try:
        check_owner(batch)
    except RequestError as error:
        raise within("reads", error) from None


def read_results(keys: Iterable[bytes], rows: Iterator[bytes | None]) -> bytes:
    """Returns the encoded `PipelineResponse.values`. `rows` yields None for a key that does not exist. Keys
    beyond the last row or the size limit are marked as omitted, for the client to read again."""
    writer, bytes_left, left = Writer(), RESPONSE_BYTES_MAX, iter(keys)
    for row, key in zip(rows, left, strict=False):
        start = writer.begin(fields.PipelineResponse_values)
        if row is not None:
            bytes_left -= len(row)
            write_row(writer, fields.ReadResult_kv, key, row)
        writer.end(start)
        if bytes_left <= 0:
            break
    for _ in left:
        writer.data(fields.PipelineResponse_values, _OMITTED)
    return writer.take()
