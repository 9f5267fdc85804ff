"""Audit entries for commands that delete data or end access, written in the same revision as the change.

An end user's commands are never recorded. Those that are an application's hot path, such as deleting a key,
are recorded for an administrator, or if the request sets `audit`, as kvctl and the console do.

A subject has only digests of a user's IDs, because it outlasts an erasure.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from hashlib import sha256
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvraft.machine import features
from kvraft.machine.caller import END_USER
from kvraft.machine.keys import KV
from kvraft.machine.results import Failed
from kvraft.machine.space import KvSpace
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.owned_keys import OwnerRows
from kvraft.machine.users.core.registry import Handler, Steps
from kvraft.machine.users.core.space import UserSpace

ResultT = TypeVar("ResultT")

COMMANDS = frozenset(
    (
        "clear_conversation",
        "close_session",
        "delete_contact",
        "delete_dead_letters",
        "delete_group",
        "delete_media",
        "delete_message",
        "delete_push_token",
        "purge_queue",
        "redrive_dead_letters",
        "remove_device",
        "remove_group_members",
        "revoke_sessions",
    )
)

_HASHED_FIELDS = ("user_id", "sender_id", "device_id", "peer_id", "contact_id", "media_id", "message_id")
_COUNT_FIELDS = ("purged", "unscheduled", "purged_messages", "redriven", "deleted", "closed_sessions")
_USERS_MAX = 8
_KEY_BYTES_MAX = 64


def is_audited(space: UserSpace, kind: str, request: Any) -> bool:
    """Returns whether one of the `COMMANDS` needs an entry if it changes something."""
    # A gateway closes a session for every connection.
    is_routine = kind == "close_session" and not (request.audit or space.space.caller.is_operator)
    return _may_record(space) and not is_routine


def _may_record(space: UserSpace) -> bool:
    return space.level >= features.AUDITED_DELETIONS and not space.space.caller.name.startswith(END_USER)


def recorded(space: UserSpace, handler: Handler, request: Any) -> Steps:
    """Runs a command, and records it if it has changed something."""
    done = handler(space, request)
    response = (yield from done) if isinstance(done, Generator) else done
    if space.changed and not isinstance(response, Failed):
        name = request.DESCRIPTOR.name.removesuffix("Request")
        user_id = getattr(request, "sender_id", "") or getattr(request, "user_id", "")
        members: Sequence[str] = getattr(request, "user_ids", ())
        details = " ".join(_details(request, response))
        audit.record_deletion(space, name, details, members[0] if len(members) == 1 else user_id)
    return response


def _details(request: Message, response: object) -> Iterator[str]:
    """Yields a command's targets and the counts of its response, each as `name=value`."""
    if group_id := getattr(request, "group_id", ""):
        yield f"group={group_id}"
    for name in _HASHED_FIELDS:
        if value := getattr(request, name, ""):
            yield f"{name.removesuffix('_id')}={_digest(value)}"
    yield from _users(getattr(request, "user_ids", ()))
    for name in _COUNT_FIELDS:
        if count := getattr(response, name, 0):
            yield f"{name}={count:d}"


def _users(user_ids: Sequence[str]) -> Iterator[str]:
    """Yields the first of several users, and their number."""
    yield from (f"user={_digest(each)}" for each in user_ids[:_USERS_MAX])
    if user_ids:
        yield f"users={len(user_ids)}"


def record_revocation(space: UserSpace, lease_id: int, ended: Sequence[bytes | tuple[str, str]]) -> None:
    """Records the end of a lease with its keys, and the users and devices of its sessions. The nodes revoke
    empty leases of their own, so those are recorded only for a principal."""
    if not (_may_record(space) and (ended or space.space.caller.name)):
        return
    names = [each for each in ended if isinstance(each, bytes)]
    user_ids = list(dict.fromkeys(each[0] for each in ended if isinstance(each, tuple)))
    details = [f"lease={lease_id} keys={len(names)} sessions={len(ended) - len(names)}", *_users(user_ids)]
    if names:
        details.append(f"first={_quoted(min(names))}")
    audit.record_deletion(space, "RevokeLease", " ".join(details), user_ids[0] if len(user_ids) == 1 else "")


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
    row_keys = keys.audit_key(space.revision), keys.deletion_key(space.revision)
    if not deleted or any(map(space.get, row_keys)):
        return
    if isinstance(changed.state, OwnerRows):
        owner_id = changed.state.owner_id
        target = f"user={_digest(owner_id)}"
    else:
        owner_id, target = "", f"first={_quoted(deleted[0])} last={_quoted(deleted[-1])}"
    audit.record_deletion(space, "DeleteKeys", f"deleted={len(deleted)} {target}", owner_id)


def _digest(name: str) -> str:
    return sha256(name.encode()).hexdigest()[:16]


def _quoted(key: bytes) -> str:
    """Returns the beginning of a key as ASCII in quotes."""
    return repr(key[:_KEY_BYTES_MAX]).removeprefix("b")
