"""Erases a user: the first command makes the user unreadable, and as many as necessary delete the rows.

The deletion consists of *passes* over the user's rows. A command that uses up its budget hides the rest
(`core.erasing`), and the leader's `expire` commands continue. The other cells and the change feed learn of
the erasure with the last command, because effects can name the user until then.

Other users keep their data: the user's messages in their queues and histories or in a group's, and contacts
and blocks that name the user. The user's reactions are removed everywhere.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from functools import partial
from itertools import chain

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.internal.v1.cell_pb2 import ErasedUser
from kvraft.machine import features, work
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.auth import audit, revocations
from kvraft.machine.users.changes import recording
from kvraft.machine.users.core import (
    effects,
    erasing,
    fingerprints,
    keys,
    owned_keys,
    pending_effects,
    placement,
    rewrites,
    row_kinds,
    user_incarnations,
)
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.erasing import Progress
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.row_kinds import Pass
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import SessionEnd, UserSpace
from kvraft.machine.users.groups import memberships
from kvraft.machine.users.history import history_rows, removals
from kvraft.machine.users.messages import reactions
from kvraft.machine.users.push import push_tokens
from kvraft.machine.users.queues import queues
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, user_data_pb2
from kvraft.v1.message_pb2 import Message

_Part = Callable[[UserSpace, str, bytes], Generator[int, None, bytes | None]]
"""Receives a user ID and the key at which to continue. Returns such a key if the budget ends first."""


@command("erase_user", work=work.COMMAND_WORK_MAX, awaits=lambda *_: placement.ALL_SHARDS)
def erase_user(space: UserSpace, request: admin_pb2.EraseUserRequest) -> Steps:
    """Erases a user. The response waits for the effects of this command on every shard."""
    return erase(space, request)


def erase(space: UserSpace, request: admin_pb2.EraseUserRequest, original_ms: int = 0) -> Steps:
    """Begins an erasure, and completes a small one. With `original_ms`, it repeats an erasure that a restore
    has lost, and the revocation record keeps the original time."""
    user_id = request.user_id
    found, may_have_had_keys = subject_row(space.state, user_id), owned_keys.were_used(space.state)
    is_running = erasing.hides(space.state, keys.user_key(user_id))
    if found is None and (is_running or not may_have_had_keys):
        return admin_pb2.EraseUserResponse(existed=False)
    user = row_pb2.UserRow() if found is None else found
    # Keys can be older than their user, and 0 stands for an unknown time.
    create_ms = 0 if may_have_had_keys else user.create_ms
    yield work.COMMAND_WORK_MAX
    rows = yield from _count(space, user_id)
    for device in user.devices:
        push_tokens.remove(space, user_id, device.device_id)
        sessions.end(space, user_id, device.device_id, SessionEnd.REMOVED)
        queues.detach(space, user_id, device.device_id)
    if space.level >= features.BUDGETS:
        yield from _take_pending(space, user_id)
    left = yield from _delete(space, user_id, Progress(space.revision, create_ms))
    is_logout = _revoke(space, user_id, user)
    if not original_ms:  # a later time would also cover the messages of the ID's next owner
        revocations.record_erasure(space, user_id)
    action = admin_pb2.AuditEntry.ACTION_ERASE_USER
    audit.record(space, action, user_id=user_id, note=request.note, time_ms=original_ms)
    if left is None:
        yield from _report(space, user_id, create_ms)
    else:
        yield from recording.redact(space, user_id)
        erasing.hide(space, user_id, left)
    space.touched.erased = space.revision
    space.touched.visibility[user_id] = None
    response = admin_pb2.EraseUserResponse(
        existed=found is not None, erasure_id=space.revision, removed_rows=rows
    )
    if is_logout:
        response.revoke_time.FromMilliseconds(revocations.now_ms(space))
    return response


def subject_row(state: StateReader, user_id: str) -> row_pb2.UserRow | None:
    """Returns the row of a user to erase or export: an empty one if the ID only owns keys, and None if it has
    no data."""
    if (found := find_user(state, user_id)) is not None:
        return found[0]
    return row_pb2.UserRow() if owned_keys.exist(state, user_id) else None


def proceed(space: UserSpace) -> Iterator[int]:
    """Continues an erasure that is in progress, if there is one. The caller has announced the work."""
    if (user_id := erasing.next_user(space.state)) is None:
        return
    progress = erasing.reveal(space, user_id)
    space.work_max = space.work + work.BACKGROUND_WORK_MAX
    if (left := (yield from _delete(space, user_id, progress))) is not None:
        erasing.hide(space, user_id, left)
        return
    yield from _report(space, user_id, progress.create_ms)
    erasing.record_end(space, progress.erasure_id)
    rewrites.note(space, space.clock_ms, space.clock_ms)
    space.touched.cells = True  # a move may wait for it


def _count(space: UserSpace, user_id: str) -> Generator[int, None, int]:
    """Returns the number of a user's rows, as far as half of the budget allows to count them. Deleting a row
    costs at least twice as much, so the number is exact if one command completes the erasure."""
    count = 0
    ranges = keys.user_range(user_id), owned_keys.rows_of(user_id)
    for _, row in chain.from_iterable(queues.rows_in_steps(space.state, *each) for each in ranges):
        count += 1
        space.looked_at += 1
        space.charge(len(row) // work.PAGE_BYTES)
        if space.level >= features.BUDGETS and 2 * space.work > space.work_max:
            break
        yield 0
    return count


def _delete(space: UserSpace, user_id: str, progress: Progress) -> Generator[int, None, Progress | None]:
    """Runs the remaining parts of the deletion. Returns where to continue, or None if nothing is left."""
    passes = [each for kind in row_kinds.of_users() for each in kind.on_erase]
    parts: dict[int, _Part] = {each.rank: partial(_run_pass, each) for each in passes} | _PARTS
    if space.level >= features.BUDGETS:  # first, because a group accepts the user's messages until then
        parts[0] = parts.pop(memberships.ERASURE_RANK)
    for rank in sorted(parts):
        if rank >= progress.rank:
            start = yield from parts[rank](space, user_id, progress.start if rank == progress.rank else b"")
            if start is not None:
                return progress._replace(rank=rank, start=start)
    return None


def _run_pass(each: Pass, space: UserSpace, user_id: str, start: bytes) -> Generator[int, None, bytes | None]:
    first, end = keys.of_user_range(user_id, each.prefix)
    return _visit(space, max(start, first), end, each.visit)


def _visit(
    space: UserSpace,
    start: bytes,
    end: bytes,
    visit: Callable[[UserSpace, bytes, bytes], Iterable[int] | None],
) -> Generator[int, None, bytes | None]:
    """Visits the rows of a range until the budget ends. Returns the key at which to continue then."""
    for row_key, row in queues.rows_in_steps(space.state, start, end):
        if space.is_spent:
            return row_key
        space.charge(work.of_row(row))
        yield from visit(space, row_key, row) or ()
        yield 0
    return None


def _take_pending(space: UserSpace, user_id: str) -> Iterator[int]:
    """Settles the pending effects in the first command, because their entries can arrive before the next."""
    yield from _end_pending(space, user_id)
    for _, pending in pending_effects.of_user(space.state, user_id):
        if pending.joined:
            yield from reactions.erase_in_group(space, user_id, pending.joined)
    pending_effects.remove_all(space, user_id)


def _end_pending(space: UserSpace, user_id: str) -> Iterator[int]:
    """Other cells have already recorded these joins and messages, so they must learn of the erasure too."""
    for _, pending in pending_effects.of_user(space.state, user_id):
        if pending.joined:
            yield from memberships.end_for_erased(space, user_id, pending.joined, pending.revision)
        elif pending.keep_for_sender:
            log = history_rows.direct(user_id, Message.FromString(pending.message).user_id)
            removals.report(space, log, pending.revision, pending.message)


def _end_old_pending(space: UserSpace, user_id: str, _: bytes) -> Generator[int, None, None]:
    if space.level < features.BUDGETS:
        yield from _end_pending(space, user_id)


def _end_incarnation(space: UserSpace, user_id: str, _: bytes) -> Generator[int, None, None]:
    if space.level < features.BUDGETS:
        pending_effects.remove_all(space, user_id)
    user_incarnations.end(space, user_id)
    yield 0


def _delete_rows(space: UserSpace, user_id: str, start: bytes) -> Generator[int, None, bytes | None]:
    """Deletes the remaining rows. It skips the queues, where so many deleted rows would make a long step."""
    user = keys.user_key(user_id)
    queues_start, queues_end = keys.of_user_range(user_id, b"q")
    for first, end in ((user, queues_start), (queues_end, prefix_end(user))):
        if start < end and (left := (yield from _visit(space, max(start, first), end, _delete_row))):
            return left
    return None


def _delete_keys(space: UserSpace, user_id: str, start: bytes) -> Generator[int, None, bytes | None]:
    first, end = owned_keys.rows_of(user_id)
    return _visit(space, max(start, first), end, _delete_row)


def _delete_row(space: UserSpace, row_key: bytes, row: bytes) -> None:
    for index_key in row_kinds.index_keys(row_key, row):
        space.write(index_key, None)  # see `timers.delete`
    space.delete(row_key, row)


_PARTS: dict[int, _Part] = {
    30: _end_old_pending,
    50: reactions.erase_in_groups,
    55: reactions.erase_in_slots,
    60: _end_incarnation,
    249: _delete_keys,
    250: _delete_rows,
}
"""The parts besides the passes that the kinds of rows declare, by rank."""


def _revoke(space: UserSpace, user_id: str, user: row_pb2.UserRow) -> bool:
    """Writes the revocation record. Returns whether it revokes all of the user's tokens."""
    revoked_ms = {device.device_id: device.revoke_time.ToMilliseconds() for device in user.devices}
    is_logout = space.level >= features.REMOVAL_REVOKES and revocations.has_issuers(space.state)
    revoked_ms[""] = revocations.now_ms(space) if is_logout else user.revoke_time_ms
    revocations.record(space, user_id, revoked_ms)
    if revocations.suspension_end_ms(space.state, user_id, space.clock_ms):
        revocations.suspend(space, user_id, 0)  # the next owner of the ID inherits nothing
    return is_logout


def _report(space: UserSpace, user_id: str, create_ms: int) -> Iterator[int]:
    """Reports a complete erasure to the change feed and to cell 0. The outbox may name the user after the
    rewrite, so the user gets a fingerprint."""
    report = Effect(space, "erasure", True)
    if fingerprints.is_enabled(space):
        erased = ErasedUser(digest=revocations.digest(user_id), create_ms=create_ms)
        fingerprints.add(space, erased.digest)
        report = Effect(space, "erased_user", erased)
    yield from recording.erased(space, user_id)
    effects.send(space, user_id, [effects.HOME], report)


@command("record_export")
def record_export(
    space: UserSpace, command: user_data_pb2.RecordExportCommand
) -> user_data_pb2.RecordExportResponse | Failed:
    """Audits an export or a lookup. Released clients cannot decode a new action for the latter."""
    if subject_row(space.state, command.user_id) is None:
        return Failed(Reason.USER_NOT_FOUND)
    action, subject = admin_pb2.AuditEntry.ACTION_EXPORT_USER, ""
    if command.is_lookup and space.level >= features.OUTCOME_LOGS:
        action, subject = admin_pb2.AuditEntry.ACTION_OPERATE, "LookupMessage"
    audit.record(space, action, user_id=command.user_id, subject=subject, note=command.note)
    return user_data_pb2.RecordExportResponse()
