"""Validates the requests that change user data, and converts them to log commands.

A command is the request without its request ID, so what passes here is stored and applied on every node.
Unknown fields are dropped, because a node of a later version would act on them and diverge.
"""

# ruff: noqa: F401 - importing a module registers its validators

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.operations import carried, operations
from kvraft.api.protowire import Writer, field_size
from kvraft.machine import fields
from kvraft.machine.users.commands import fixed_work
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.auth import auth_requests
from kvraft.rpc.core.rules import Write, encoded_request_id, invalid
from kvraft.rpc.users import import_requests
from kvraft.rpc.users.accounts import contact_requests, prekey_requests, settings_requests
from kvraft.rpc.users.admin import admin_requests
from kvraft.rpc.users.feeds import change_requests, push_requests
from kvraft.rpc.users.groups import group_requests
from kvraft.rpc.users.media import media_requests
from kvraft.rpc.users.messages import message_requests
from kvraft.rpc.users.sessions import session_requests
from kvraft.rpc.validation import stored_ids
from kvraft.rpc.validation.checks import IS_STORED
from kvraft.rpc.validation.field_rules import check_of
from kvraft.v1 import user_data_pb2

_CHECKS = {kind: check_of(request) for kind, request in carried(user_data_pb2.UserDataCommand).items()}
"""The validator of each command, by its field name in `UserDataCommand`."""
_NUMBERS = {field.name: field.number for field in user_data_pb2.UserDataCommand.DESCRIPTOR.fields}
_OPERATIONS = operations()


def user_data_command(kind: str, request: Any) -> Write:
    """Validates a request and returns its command. A plain send is encoded directly. Raises
    RequestError."""
    if kind == "send_message" and (write := message_requests.plain_command(request)) is not None:
        return write
    if kind == "create_group" and request.group.broadcast:
        request = group_requests.without_owner(request)
    _check(kind, request, _is_stored)
    request_id = encoded_request_id(request)
    if request.HasField("request_id"):
        request = type(request).FromString(request.SerializeToString())
        request.ClearField("request_id")
    request.DiscardUnknownFields()
    encoded, number, writer = request.SerializeToString(), _NUMBERS[kind], Writer()
    writer.header(fields.Command_user_data, field_size(number, len(encoded)))
    writer.data(number, encoded)
    writer.fields(request_id)
    return Write(writer.take(), _OPERATIONS[type(request)].grows, fixed_work(kind))


def check_command(command: user_data_pb2.UserDataCommand) -> None:
    """Raises RequestError unless the command is valid for the log. Includes commands that nodes generate."""
    kind = command.WhichOneof("command")
    match kind:
        case None:
            raise invalid("user_data", "is empty or contains an unknown command")
        case "acknowledge_messages":
            message_requests.check_batched_acknowledgement(command.acknowledge_messages)
        case _:
            request_limits.check(getattr(command, kind))
            # The node that received the request has looked up its IDs.
            _check(kind, getattr(command, kind), lambda *_: True)


def _check(kind: str, request: Any, is_stored: Callable[[Any, str, str], bool]) -> None:
    """Raises RequestError if the request is invalid. After a failure it is checked again with `is_stored`,
    which exempts existing IDs from the rules for new ones; valid requests thus need no lookups."""
    try:
        _CHECKS[kind](request)
    except RequestError:
        before = IS_STORED.set(partial(is_stored, request))
        try:
            _CHECKS[kind](request)
        finally:
            IS_STORED.reset(before)


def _is_stored(request: Any, field: str, value: str) -> bool:
    call = CALL.get(None)
    state = None if call is None else call.state
    return state is not None and stored_ids.is_stored(state, request, field, value)
