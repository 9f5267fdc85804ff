"""The command that suspends a user. The suspension is in the revocation record, which every cell has."""

from __future__ import annotations

from kvraft.api.reasons import Reason
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.auth import audit, revocations
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import SessionEnd, UserSpace
from kvraft.v1 import admin_pb2


@command("suspend_user")
def suspend(
    space: UserSpace, request: admin_pb2.SuspendUserRequest
) -> admin_pb2.SuspendUserResponse | Failed:
    """Suspends a user and ends their sessions, or ends the suspension."""
    found = find_user(space.state, request.user_id)
    if found is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    response, end_ms, subject = admin_pb2.SuspendUserResponse(), 0, "ended"
    if request.HasField("end_time"):
        end_ms, subject = request.end_time.ToMilliseconds(), f"until {request.end_time.ToJsonString()}"
        if end_ms <= revocations.now_ms(space):
            return Failed(Reason.TIME_NOT_AHEAD)
        for device in found[0].devices:
            response.closed_sessions += sessions.end(
                space, request.user_id, device.device_id, SessionEnd.REVOKED
            )
    revocations.suspend(space, request.user_id, end_ms)
    action = admin_pb2.AuditEntry.ACTION_SUSPEND_USER
    audit.record(space, action, user_id=request.user_id, subject=subject, note=request.note)
    return response
