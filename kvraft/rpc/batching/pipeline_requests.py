"""Validates the batches of a Pipeline, converts each write batch to one log command, and encodes the
results."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.limits import (
    KEY_BYTES_MAX,
    LIST_WORK_MAX,
    VALUE_BYTES_MAX,
)
from kvraft.api.operations import operations
from kvraft.api.protowire import Writer, field_size
from kvraft.internal.v1 import command_pb2
from kvraft.machine import fields, plain
from kvraft.machine.results import Answer, Failed, PutResult, UserDataResult
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.commands import work_of
from kvraft.machine.work import RECIPIENT_WORK
from kvraft.node.writes.estimate import of_command
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.redaction import visible_error
from kvraft.rpc.commands.writes import TRANSLATIONS
from kvraft.rpc.core import rules
from kvraft.rpc.core.rules import STEP_BYTES_MAX, Write, check_not_empty, invalid, within
from kvraft.rpc.kv.kv_requests import check_key
from kvraft.rpc.users import user_requests
from kvraft.rpc.users.messages import message_requests
from kvraft.rpc.users.messages.message_responses import show_sent
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import kv_pb2, message_pb2, pipeline_pb2
from kvraft.wire.status import code_number

RESPONSE_BYTES_MAX = 3 << 20
"""The values in one response may exceed this by one value, which keeps it below gRPC's 4 MiB."""
_SPLIT_WORK_MIN = 2_000

_PUT, _SEND = operations()[kv_pb2.PutRequest], operations()[message_pb2.SendMessageRequest]
_SERVICE_VIEW = message_pb2.SEND_VIEW_SERVICE


def write_command(batch: pipeline_pb2.WriteBatch, state: StateReader) -> tuple[Write, Sequence[int]]:
    """Runs all steps of a `ListBuilder` at once."""
    builder = ListBuilder(batch)
    while not builder.step(state):
        pass
    return builder.result()


class ListBuilder:
    """Validates the commands of a batch and encodes them as a `Command.list`. Its methods raise RequestError.

    This is the hottest loop of the services. Plain puts and sends (`kvraft.machine.plain`) are therefore
    copied as bytes, and only other commands become protobuf objects."""

    def __init__(self, batch: pipeline_pb2.WriteBatch) -> None:
        check_not_empty("writes.commands", batch.commands)
        encoded = batch.SerializeToString()
        self._request_id = command_pb2.Command()
        rules.set_request_id(self._request_id, batch.request_id)
        self._batch, self._commands = batch, batch.commands
        self._scanned = plain.of_write_batch(encoded, len(self._commands))
        self._position = 0
        self._has_steps = len(encoded) > STEP_BYTES_MAX
        self._writer = Writer()
        self._start = self._writer.begin(fields.Command_list)
        self._pending = command_pb2.CommandList()
        """Commands that follow those in `_writer`."""
        self._has_pending = False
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
            if isinstance(scanned, plain.Put) and _is_valid_put(scanned.key, scanned.value):
                self._flush()
                self._add_plain_put(scanned)
            elif isinstance(scanned, plain.Outgoing) and message_requests.is_valid_plain(scanned):
                self._flush()
                self._add_plain_send(position, scanned)
            else:
                self._has_pending = True
                self._add_any(position, self._pending.commands.add(), state)
                if self._has_steps:
                    bytes_left -= self._commands[position].ByteSize()
            self._position += 1
        return self._position == len(self._scanned)

    def result(self) -> tuple[Write, Sequence[int]]:
        """Admits the counted puts and sends. Returns the batch's command, and the positions of the commands
        that are allowed on a full disk."""
        if self.puts:
            policy.admit(_PUT, self._batch, CALL.get(), self.puts)
        if self.sends:
            policy.admit(_SEND, self._batch, CALL.get(), self.sends)
        self._flush()
        self._writer.end(self._start)
        # Concatenated protobuf encodings merge, which adds the request ID to the command.
        command = self._writer.take() + self._request_id.SerializeToString()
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

    def _flush(self) -> None:
        """Encodes the pending commands, so that they precede the plain one that follows."""
        if self._has_pending:
            self._writer.fields(self._pending.SerializeToString())
            self._pending, self._has_pending = command_pb2.CommandList(), False

    def _add_plain_put(self, put: plain.Put) -> None:
        """Encodes a put as an element of `CommandList.commands`. An empty value is omitted, as protobuf
        does."""
        writer = self._writer
        value_size = field_size(fields.PutCommand_value, len(put.value)) if put.value else 0
        size = field_size(fields.PutCommand_key, len(put.key)) + value_size
        writer.header(fields.CommandList_commands, field_size(fields.Command_put, size))
        writer.header(fields.Command_put, size)
        writer.data(fields.PutCommand_key, put.key)
        if put.value:
            writer.data(fields.PutCommand_value, put.value)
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
        self._writer.header(fields.CommandList_commands, message_requests.plain_command_size(message))
        message_requests.write_plain_command(self._writer, message)

    def _add_any(self, position: int, command: command_pb2.Command, state: StateReader) -> None:
        """Validates the command at a position and fills in its protobuf object. Puts skip the general
        translation."""
        each = self._commands[position]
        kind = each.WhichOneof("command")
        if kind != "put":
            grows_state, work = _add(command, position, kind, each, state)
            if not grows_state:
                self.freeing.append(position)
            self.work += work
            return
        request = each.put
        key, value = request.key, request.value
        if not _is_valid_put(key, value):
            _add(command, position, kind, each, state)  # raises the precise error
        if request.HasField("request_id"):
            _refuse_request_id(position, kind)
        put = command.put
        put.key, put.value = key, value
        if request.lease_id:
            put.lease_id = request.lease_id
        if request.return_previous:
            put.return_previous = True
        self.puts += 1
        self.work += 1


def _is_valid_put(key: bytes, value: bytes) -> bool:
    return 0 < len(key) <= KEY_BYTES_MAX and len(value) <= VALUE_BYTES_MAX


def _returns_values(each: pipeline_pb2.WriteCommand) -> bool:
    returns_previous = each.put.return_previous or each.delete.return_previous
    return returns_previous or each.WhichOneof("command") in ("compare_and_set", "txn")


def _add(
    command: command_pb2.Command,
    position: int,
    kind: str | None,
    each: pipeline_pb2.WriteCommand,
    state: StateReader,
) -> tuple[bool, int]:
    """Admits and validates one command, and fills it in. Returns whether it grows the state, and its work."""
    if kind is None:
        raise invalid(f"writes.commands[{position}]", "is empty; set one of its fields")
    request = getattr(each, kind)
    if kind != "user_data" and request.HasField("request_id"):
        _refuse_request_id(position, kind)
    try:
        if kind == "user_data":
            # The request is already the log command, so it needs no translation.
            return user_requests.fill_pipelined(command.user_data, request), work_of(state, request)
        request_limits.check(request)
        policy.admit_part(request)
        write = TRANSLATIONS[type(request)].to_command(request)
    except RequestError as error:
        raise within(f"writes.commands[{position}].{kind}", error) from None
    command.MergeFromString(write.command)
    return write.grows_state, of_command(state, command)


def _refuse_request_id(position: int, kind: str) -> None:
    raise invalid(
        f"writes.commands[{position}].{kind}.request_id",
        "must not be set inside a batch; set it on the batch",
    )


def write_results(
    response: pipeline_pb2.PipelineResponse,
    commands: Sequence[pipeline_pb2.WriteCommand],
    answers: Sequence[Answer],
) -> list[int]:
    """Fills in the results of an applied batch. Those of consecutive sends are encoded directly and merged in
    one call, before the next other result, which keeps the order. Returns the positions of the failures."""
    failed = []
    add, writer = response.results.add, Writer()
    has_pending = False
    for position, answer in enumerate(answers):
        result = answer.result
        if isinstance(result, SendResult) and commands[position].user_data.send_message.view != _SERVICE_VIEW:
            _write_sent(writer, result)
            has_pending = True
            continue
        if has_pending:
            response.MergeFromString(writer.take())
            has_pending = False
        if isinstance(result, PutResult) and result.previous is None:
            add().revision = answer.revision
        else:
            _fill_result(add(), commands[position], answer)
            if isinstance(result, Failed):
                failed.append(position)
    if has_pending:
        response.MergeFromString(writer.take())
    return failed


def _write_sent(writer: Writer, result: SendResult) -> None:
    """Writes one of `PipelineResponse.results`."""
    written = writer.begin(fields.PipelineResponse_results)
    user_data = writer.begin(fields.WriteResult_user_data)
    sent = writer.begin(fields.UserDataResponse_send_message)
    revision = result.write_for_sender(writer)
    writer.end(sent)
    writer.end(user_data)
    writer.integer(fields.WriteResult_revision, revision)  # a duplicate has the revision of the original
    writer.end(written)


def _fill_result(
    written: pipeline_pb2.WriteResult, command: pipeline_pb2.WriteCommand, answer: Answer
) -> None:
    """Fills in the result of one command, by the general route."""
    result, written.revision = answer.result, answer.revision
    if isinstance(result, SendResult):
        written.revision = show_sent(command.user_data.send_message, result, written.user_data.send_message)
    elif isinstance(result, UserDataResult):
        getattr(written.user_data, result.kind).CopyFrom(result.response)
    elif isinstance(result, Failed):
        fill_error(written.error, request_error(result))
        written.error.metadata.update(dict(result.metadata))
    else:
        kind = command.WhichOneof("command")
        assert kind is not None
        request = getattr(command, kind)
        getattr(written, kind).CopyFrom(TRANSLATIONS[type(request)].to_response(request, result))


def fill_error(message: pipeline_pb2.PipelineError, error: RequestError) -> None:
    """Fills in a PipelineError, with the message that the caller may see."""
    message.code = code_number(error.reason)
    message.reason = error.reason.name
    message.message = str(visible_error(error))
    message.maybe_applied = error.applied == "unknown"
    message.retry_after_ms = error.retry_after_ms or 0
    message.field = error.field or ""


def check_reads(batch: pipeline_pb2.ReadBatch) -> None:
    """Admits a read batch and validates its keys. Raises RequestError."""
    policy.admit_part(batch)
    check_not_empty("reads.keys", batch.keys)
    for position, key in enumerate(batch.keys):
        if not 0 < len(key) <= KEY_BYTES_MAX:
            check_key(f"reads.keys[{position}]", key)
