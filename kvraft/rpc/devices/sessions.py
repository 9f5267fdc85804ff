"""The sessions of connected devices, on one lease for each gateway and cell."""

from __future__ import annotations

import hashlib
from typing import Any

from kvraft.api.errors import RequestError
from kvraft.api.limits import GATEWAY_LEASE_TTL_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.caller import NOBODY
from kvraft.machine.results import UserDataResult
from kvraft.machine.users.auth.revocations import UNKNOWN_LOGIN_MS
from kvraft.node.connection_limits import CALLER
from kvraft.node.serving import Serving
from kvraft.rpc.auth.end_users import EndUser
from kvraft.rpc.core.rules import within
from kvraft.rpc.validation import stored_ids
from kvraft.rpc.validation.checks import check_new_id
from kvraft.rpc.validation.field_rules import check_fields
from kvraft.v1 import session_pb2, user_data_pb2

LEASE_TTL_MS = GATEWAY_LEASE_TTL_MS
_ID_BITS = 52


def lease_of(gateway_key: bytes) -> int:
    """Returns a gateway's lease ID, which is the same in every cell and does not reveal the key.

    It exceeds every revision, and so every ID that a cluster assigns, but is exact as a JSON number."""
    digest = hashlib.sha256(b"kvraft gateway lease\0" + gateway_key).digest()
    return 1 << _ID_BITS | int.from_bytes(digest) % (1 << _ID_BITS)


async def connect(
    node: Serving,
    *,
    user_id: str,
    device_id: str,
    label: str,
    info: bytes,
    lease_id: int,
    gateway_address: str,
    may_register: bool,
    take_over: bool,
    continued_epoch: int = 0,
    ephemeral_read_receipts: bool = False,
    receipt_markers: bool = False,
    receipt_times: bool = False,
    previous_epoch: int | None = None,
    may_replace: bool = False,
    is_unreachable: bool = False,
    user: EndUser | None = None,
    registration_id: int = 0,
) -> session_pb2.Session:
    """Opens a device's session for `CALLER`, in one log entry of the user's cell. Raises RequestError.

    The caller has checked the permissions. A registered device can connect even if the disk is full."""
    command = Command()
    request = command.user_data.connect_device
    request.user_id, request.device_id, request.label, request.info = user_id, device_id, label, info
    request.lease_id, request.gateway_address, request.take_over = lease_id, gateway_address, take_over
    request.continued_epoch = continued_epoch
    request.ephemeral_read_receipts = ephemeral_read_receipts
    request.receipt_markers, request.receipt_times = receipt_markers, receipt_times
    request.may_replace, request.is_unreachable = may_replace, is_unreachable
    if previous_epoch is not None:
        request.previous_epoch = previous_epoch
    if user is not None:
        add_login(request, user, registration_id)
    try:
        check_fields(request)
    except RequestError as error:
        raise within("hello", error) from None
    return await _register_and_open(node, command, may_register=may_register)


async def _register_and_open(node: Serving, command: Command, *, may_register: bool) -> session_pb2.Session:
    """Proposes a connect command, which registers the device if that is allowed and possible."""
    request = command.user_data.connect_device
    # If registration is refused, the device may exist already. The refusal is reported only if it does not.
    refusal = _invalid_new_id(node, request) if may_register else None
    if may_register and refusal is None:
        request.may_register = True
        try:
            return await _open(node, command)
        except RequestError as error:
            if error.reason is not Reason.NO_SPACE:
                raise
            refusal, request.may_register = error, False
    try:
        return await _open(node, command)
    except RequestError as error:
        raise (refusal if refusal and error.reason is Reason.DEVICE_NOT_FOUND else error) from None


def add_login(request: user_data_pb2.ConnectDeviceCommand, user: EndUser, registration_id: int) -> None:
    """Sets the time of the user's login, with which the state machine compares the device's removal.

    A token without a login time may only have been refreshed. Its issue time stands in once the device has
    discarded its `registration_id`, as it does at a logout."""
    request.login_time_ms, request.registration_id = user.login_ms, registration_id
    request.unless_removed_since_ms = user.login_ms or (
        UNKNOWN_LOGIN_MS if registration_id else user.issue_ms
    )


def _invalid_new_id(node: Serving, request: user_data_pb2.ConnectDeviceCommand) -> RequestError | None:
    """Returns why the device may not be registered. It may exist, because the first release allowed more."""
    try:
        check_new_id("hello.device_id", request.device_id)
        if not (
            request.user_id.isprintable()
            or stored_ids.is_stored(node.state, request, "user_id", request.user_id)
        ):
            check_new_id("hello.user_id", request.user_id)
    except RequestError as error:
        return error
    return None


async def _open(node: Serving, command: Command) -> session_pb2.Session:
    """Proposes a connect command. Only one that may register a device is refused on a full disk."""
    response = await _write(node, command, grows_state=command.user_data.connect_device.may_register)
    session: session_pb2.Session = response.session
    return session


async def set_reachability(node: Serving, command: user_data_pb2.SetReachabilityCommand) -> None:
    """Starts or stops the push notifications of a connected device. Raises RequestError."""
    await _write(node, Command(user_data={"set_reachability": command}), grows_state=False)


async def renew(node: Serving, lease_id: int) -> bool:
    """Renews a gateway lease in this node's cell. Returns False if it has none. Raises RequestError."""
    command = Command(user_data={"renew_gateway_lease": {"lease_id": lease_id}})
    caller = CALLER.set(NOBODY)  # revoking one user must not fail the renewal
    try:
        return bool((await _write(node, command, grows_state=False)).renewed)
    finally:
        CALLER.reset(caller)


async def _write(node: Serving, command: Command, *, grows_state: bool) -> Any:
    answer = await node.write(command.SerializeToString(), grows_state=grows_state)
    assert isinstance(answer.result, UserDataResult), answer.result
    return answer.result.response
