"""Audit entries for commands that delete data or end access, written in the same revision as the change.

Applications use most of these commands all day, so the caller decides too. An end user's are never recorded.
`ROUTINE` ones, and those for keys and leases, are recorded for an administrator, or if the request sets
`audit`, as kvctl and the console do.

Released clients cannot decode a new action, so every entry has `ACTION_OPERATE`. Its subject has only digests
of a user's IDs, because it outlasts an erasure.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from hashlib import sha256
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvraft.internal.v1.command_pb2 import RevokeLeaseCommand
from kvraft.machine import features
from kvraft.machine.caller import END_USER
from kvraft.machine.keys import KV
from kvraft.machine.results import Failed
from kvraft.machine.space import KvSpace
from kvraft.machine.users.auth import audit, rbac
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.owned_keys import OwnerRows
from kvraft.machine.users.core.registry import Handler, Steps
from kvraft.machine.users.core.space import UserSpace
from kvraft.v1.admin_pb2 import AuditEntry
from kvraft.v1.operation_pb2 import ACCESS_ADMIN

ResultT = TypeVar("ResultT")

ADMINISTRATIVE = frozenset(
    (
        "delete_dead_letters",
        "delete_group",
        "purge_queue",
        "redrive_dead_letters",
        "remove_device",
        "revoke_sessions",
    )
)
ROUTINE = frozenset(
    (
        "clear_conversation",
        "close_session",
        "delete_contact",
        "delete_media",
        "delete_message",
        "delete_push_token",
        "remove_group_members",
    )
)
COMMANDS = ADMINISTRATIVE | ROUTINE

_HASHED_FIELDS = ("user_id", "sender_id", "device_id", "peer_id", "contact_id", "media_id", "message_id")
_COUNT_FIELDS = ("purged", "unscheduled", "purged_messages", "redriven", "deleted", "closed_sessions")
_MEMBERS_MAX = 8
_KEY_BYTES_MAX = 64


def is_audited(space: UserSpace, kind: str, request: Any) -> bool:
    """Returns whether one of the `COMMANDS` needs an entry if it changes something."""
    if not _may_record(space):
        return False
    if kind in ADMINISTRATIVE or space.space.caller.is_operator:
        return True
    # A gateway closes a session for every connection, so that reads no roles.
    return bool(request.audit) if kind == "close_session" else _administers_users(space)


def _may_record(space: UserSpace) -> bool:
    return space.level >= features.AUDITED_DELETIONS and not space.space.caller.name.startswith(END_USER)


def _administers_users(space: UserSpace) -> bool:
    name = space.space.caller.name
    principal = rbac.find_principal(space.state, name) if name else None
    grants = rbac.grants_of(space.state, () if principal is None else principal.roles)
    return any(grant.access == ACCESS_ADMIN and grant.WhichOneof("scope") == "users" for grant in grants)


def recorded(space: UserSpace, handler: Handler, request: Any) -> Steps:
    """Runs a command, and records it if it has changed something."""
    done: Any = handler(space, request)
    response = (yield from done) if isinstance(done, Iterator) else done
    if space.changed and not isinstance(response, Failed):
        name = request.DESCRIPTOR.name.removesuffix("Request")
        user_id = getattr(request, "sender_id", "") or getattr(request, "user_id", "")
        members = getattr(request, "user_ids", ())
        subject = " ".join((name, *_details(request, response)))
        _record(space, subject, members[0] if len(members) == 1 else user_id)
    return response


def _details(request: Message, response: object) -> Iterator[str]:
    """Yields a command's targets and the counts of its response, each as `name=value`."""
    if group_id := getattr(request, "group_id", ""):
        yield f"group={group_id}"
    for name in _HASHED_FIELDS:
        if value := getattr(request, name, ""):
            yield f"{name.removesuffix('_id')}={_digest(value)}"
    if members := getattr(request, "user_ids", ()):
        yield from (f"user={_digest(each)}" for each in members[:_MEMBERS_MAX])
        yield f"users={len(members)}"
    for name in _COUNT_FIELDS:
        if count := getattr(response, name, 0):
            yield f"{name}={count:d}"


def record_revocation(
    space: UserSpace, command: RevokeLeaseCommand, key_count: int, session_count: int
) -> None:
    """Records the end of a lease, unless it may be a service's release of a lock."""
    if (command.audit or session_count or space.space.caller.is_operator) and _may_record(space):
        _record(space, f"RevokeLease lease={command.lease_id} keys={key_count} sessions={session_count}")


def with_entry(
    space: UserSpace, changed: KvSpace, steps: Callable[[], Generator[int, None, ResultT]]
) -> Generator[int, None, ResultT]:
    """Runs the steps of a command for keys, and then `record_deleted_keys`."""
    result = yield from steps()
    record_deleted_keys(space, changed)
    return result


def record_deleted_keys(space: UserSpace, changed: KvSpace) -> None:
    """Records the keys that a command has deleted in `changed`, unless it has an entry already."""
    if not _may_record(space):
        return
    final_rows = {row_key: row for row_key, row, _ in changed.changes if row_key.startswith(KV)}
    deleted = sorted(row_key[len(KV) :] for row_key, row in final_rows.items() if row is None)
    if not deleted or space.get(keys.audit_key(space.revision)) is not None:
        return
    subject = f"DeleteKeys deleted={len(deleted)}"
    if isinstance(changed.state, OwnerRows):
        owner_id = changed.state.owner_id
        _record(space, f"{subject} user={_digest(owner_id)}", owner_id)
    else:
        _record(space, f"{subject} first={_quoted(deleted[0])} last={_quoted(deleted[-1])}")


def _record(space: UserSpace, subject: str, user_id: str = "") -> None:
    audit.record(space, AuditEntry.ACTION_OPERATE, user_id=user_id, subject=subject)


def _digest(name: str) -> str:
    return sha256(name.encode()).hexdigest()[:16]


def _quoted(key: bytes) -> str:
    """Returns the beginning of a key as ASCII in quotes."""
    return repr(key[:_KEY_BYTES_MAX]).removeprefix("b")
