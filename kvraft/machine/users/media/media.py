"""Commands on media files. The state machine keeps their metadata and never touches the object store.

    reserve -> (renew)* -> commit -> deletion, expiry or erasure -> garbage -> forget

A resumable upload has `claim -> (save)* -> release` for each call, instead of `renew`. The newest claim
fences the others, and every save names a new version of a part, so a late write changes no recorded content.

An object name is recorded before any content is stored under it, and leaves the state only after a node has
deleted that content. A crash at any step therefore leaves no unknown object.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

from kvraft.api.limits import MEDIA_FILES_MAX, MEDIA_REFERENCES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.media_row_pb2 import MediaRow, ResumableUpload
from kvraft.machine import features
from kvraft.machine.caller import END_USER
from kvraft.machine.results import Failed
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import effects, keys, placement, policy, timers
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.row_kinds import USER, Kind, Pass, Timer
from kvraft.machine.users.core.space import ROW_WORK, UserSpace
from kvraft.machine.users.media import media_holds, media_links, media_rows
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import media_pb2

FORGET_MAX = 1_000
"""Garbage entries in one command."""
_FILE_WORK = ROW_WORK * 8
_REMOVE_WORK_MAX = _FILE_WORK + ROW_WORK * 2 * MEDIA_REFERENCES_MAX
_Update = media_pb2.UpdateUploadCommand


@command("reserve_media")
def reserve(
    space: UserSpace, command: media_pb2.ReserveMediaCommand
) -> media_pb2.ReserveMediaResponse | Failed:
    """Reserves quota for an upload. It replaces an unfinished upload with the same media ID, unless both are
    the same resumable one. Only a hash can show that stored content is that of the new upload."""
    if space.get(keys.user_key(command.user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=command.user_id)
    file = media_rows.file_key(command.user_id, command.media_id)
    known = media_rows.find(space.state, file)
    if known is not None and (known.create_ms or (command.resumable and known.HasField("resumable"))):
        is_same = _is_same(known, command)
        has_content = known.create_ms or known.resumable.received_bytes or known.resumable.writer
        if has_content and known.size_bytes and not command.sha256:
            return Failed(Reason.MEDIA_ID_REUSED)
        if known.create_ms:
            if not is_same:
                return Failed(Reason.MEDIA_ID_REUSED)
            return media_pb2.ReserveMediaResponse(
                media=media_rows.public(command.user_id, command.media_id, known)
            )
        if is_same:
            return media_pb2.ReserveMediaResponse()
    if space.get(media_rows.OBJECTS + command.object_name) is not None:
        return Failed(Reason.MEDIA_UPLOAD_ABORTED)
    used = media_rows.usage(space.state, media_rows.usage_key(command.user_id))
    if known is not None and not known.withdrawn_create_ms:
        # The upload that this one replaces does not count against the quota.
        used.files -= 1
        used.size_bytes -= known.size_bytes
    if used.files >= MEDIA_FILES_MAX or 0 < command.quota_bytes < used.size_bytes + command.size_bytes:
        return Failed(Reason.MEDIA_QUOTA_EXCEEDED)
    if known is not None:
        remove(space, file, known)
    row = MediaRow(
        object_name=command.object_name,
        mime_type=command.mime_type,
        size_bytes=command.size_bytes,
        sha256=command.sha256,
        file_name=command.file_name,
        metadata=command.metadata if space.level >= features.UPLOAD_METADATA else "",
        expires_with_message=command.expires_with_message and space.level >= features.MEDIA_DEFAULT_TTL,
        resumable=ResumableUpload(lifetime_ms=command.lifetime_ms) if command.resumable else None,
    )
    put(space, file, row, space.clock_ms + command.timeout_ms)
    space.put(media_rows.OBJECTS + row.object_name, keys.NO_ROW, None)
    for row_key in (media_rows.usage_key(command.user_id), media_rows.TOTAL):
        add_usage(space, row_key, 1, row.size_bytes)
    return media_pb2.ReserveMediaResponse()


def _is_same(known: MediaRow, command: media_pb2.ReserveMediaCommand) -> bool:
    """Returns whether a reservation repeats a known upload: by hash if it has one, and otherwise by
    metadata."""
    if command.sha256:
        return (known.size_bytes, known.sha256) == (command.size_bytes, command.sha256)
    is_alike = (known.mime_type, known.file_name) == (command.mime_type, command.file_name)
    return is_alike and known.size_bytes == command.size_bytes and bool(known.create_ms or not known.sha256)


@command("update_upload")
def update_upload(space: UserSpace, command: _Update) -> media_pb2.UpdateUploadResponse | Failed:
    """Advances, commits or aborts a reservation. Every step is idempotent."""
    file = media_rows.file_key(command.user_id, command.media_id)
    row = media_rows.find(space.state, file)
    if row is None or row.object_name != command.object_name or row.withdrawn_create_ms:
        is_abort = command.step == _Update.STEP_ABORT
        return media_pb2.UpdateUploadResponse() if is_abort else Failed(Reason.MEDIA_UPLOAD_ABORTED)
    is_repeated = command.part_version and command.part_version in row.part_versions[-1:]
    if command.writer and not is_repeated and not _advance(row, command):
        return Failed(Reason.MEDIA_UPLOAD_ABORTED)
    if not row.create_ms:
        due_ms = space.clock_ms + command.timeout_ms
        if command.step == _Update.STEP_ABORT:
            remove(space, file, row)
        elif command.step == _Update.STEP_COMMIT:
            row.ClearField("resumable")
            row.create_ms, row.sha256 = max(1, space.clock_ms), command.sha256 or row.sha256
            row.expire_ms = command.lifetime_ms and space.clock_ms + command.lifetime_ms
            put(space, file, row, min(due_ms, row.expire_ms or due_ms))
        else:
            put(space, file, row, due_ms)
    media = media_rows.public(command.user_id, command.media_id, row) if row.create_ms else None
    return media_pb2.UpdateUploadResponse(media=media)


def _advance(row: MediaRow, command: _Update) -> bool:
    """Applies a writer's step to the row of a resumable upload. Returns whether the writer may take it."""
    upload = row.resumable
    if not row.HasField("resumable"):
        return False
    if command.step == _Update.STEP_CLAIM:
        upload.writer = command.writer
        return upload.received_bytes == command.received_bytes
    if upload.writer != command.writer:
        return False
    if command.step == _Update.STEP_RELEASE:
        upload.writer = 0
    elif command.part_version:
        if row.size_bytes and command.received_bytes <= upload.received_bytes:
            return False  # a delayed copy of an earlier step
        upload.received_bytes = command.received_bytes
        row.part_versions[command.part :] = [command.part_version]
    return True


def _deletion_reads(request: media_pb2.DeleteMediaRequest) -> Callable[[StateReader], object] | None:
    """The URI of a forward is resolved through its link, which lies in the shard of the message's
    destination."""
    if media_rows.forwarding_message(request.media_id) is None:
        return None
    return lambda state: media_links.of_forward(state, request.user_id, request.media_id)


def _deletion_awaits(state: StateReader, request: media_pb2.DeleteMediaRequest) -> list[str | int]:
    """The deletion of a forward must reach its link and the file's owner before the response."""
    if (message := media_rows.forwarding_message(request.media_id)) is None:
        return []
    owner_ids = [keys.owner_of_row(link.file) for _, link in media_links.links_of(state, message)]
    return [media_rows.shard_of_message(message), *owner_ids]


@command("delete_media", work=_REMOVE_WORK_MAX, reads=_deletion_reads, awaits=_deletion_awaits)
def delete(space: UserSpace, request: media_pb2.DeleteMediaRequest) -> media_pb2.DeleteMediaResponse | Failed:
    """Deletes a file or an unfinished upload. The URI of a forward ends only that message's grant, unless the
    request asks for the whole file or, under the legacy policy, comes from a service."""
    file = media_rows.file_key(request.user_id, request.media_id)
    row = media_rows.find(space.state, file)
    if row is not None:
        remove(space, file, row)
        return media_pb2.DeleteMediaResponse(deleted=not row.withdrawn_create_ms)
    caller = space.space.caller
    is_whole = request.whole_file or (policy.is_legacy(space) and not caller.name.startswith(END_USER))
    may_have_ended = is_whole and space.level >= features.FORWARDED_FILE_DELETION
    forward = media_links.of_forward(
        space.foreign, request.user_id, request.media_id, may_have_ended=may_have_ended
    )
    if forward is None:
        return media_pb2.DeleteMediaResponse()
    link_key, link = forward
    if is_whole:
        owner_id = keys.owner_of_row(link.file)
        if not rbac.may_write_user(space.state, caller, owner_id):
            return Failed(Reason.FORBIDDEN)
        body = cell_pb2.Effect.MediaShare(file=link.file, object_name=media_rows.object_of_link(link_key))
        effects.send(space, request.user_id, [owner_id], Effect(space, "media_deletion", body))
    else:
        media_links.revoke(space, request.user_id, link_key, link)
    return media_pb2.DeleteMediaResponse(deleted=True)


@effects.handler("media_deletion", early=True)
def _on_deletion(space: UserSpace, _: object, effect: Effect) -> None:
    """Deletes a file on behalf of a forward's URI, unless its ID now names other content."""
    row = media_rows.find(space.state, effect.body.file)
    if row is not None and row.object_name == effect.body.object_name:
        remove(space, effect.body.file, row)


@command("bind_media_store")
def bind_store(
    space: UserSpace, command: media_pb2.BindMediaStoreCommand
) -> media_pb2.BindMediaStoreResponse:
    """Records the first store that a node proposes, or the new marker of an adopted one."""
    row = media_rows.store(space.state)
    if not row.store_id or (command.adopt and row.store_id == command.store_id):
        row.store_id, row.marker = command.store_id, command.marker
        space.put(media_rows.STORE, row.SerializeToString(deterministic=True), space.get(media_rows.STORE))
    return media_pb2.BindMediaStoreResponse()


@command("forget_media", work=ROW_WORK * FORGET_MAX)
def forget(space: UserSpace, command: media_pb2.ForgetMediaCommand) -> media_pb2.ForgetMediaResponse:
    """Removes garbage entries whose content a node has deleted."""
    for entry in command.entries:
        space.write(media_rows.GARBAGE + entry, None)
    return media_pb2.ForgetMediaResponse()


def _expire(space: UserSpace, file: bytes) -> None:
    """Handles a file's timer, which ends an abandoned upload or an unreferenced, expired or withdrawn
    file."""
    row = media_rows.find(space.state, file)
    assert row is not None, f"the timer of file {file.hex()} outlived it"
    row.due_ms = 0  # the timer that fired is gone
    remove(space, file, row)


def put(space: UserSpace, file: bytes, row: MediaRow, due_ms: int) -> None:
    """Writes a file's row and moves its timer to `due_ms` (0: none)."""
    timers.move(space, row.due_ms, due_ms, media_rows.TAG, file)
    row.due_ms = due_ms
    space.put(file, row.SerializeToString(deterministic=True), space.get(file))


def remove(space: UserSpace, file: bytes, row: MediaRow) -> None:
    """Deletes a file's rows, frees its quota and moves its object to the garbage list."""
    for row_key, stored in list(media_rows.prefixed(space.state, file)):
        space.delete(row_key, stored)
        if message := row_key[len(file) :]:
            unlink(space, file, message, row.object_name)
    for message in row.ended_forwards:
        unlink(space, file, message, row.object_name)
    if row.due_ms:
        timers.delete(space, row.due_ms, media_rows.TAG, file)
    space.delete(media_rows.OBJECTS + row.object_name, keys.NO_ROW)
    mark = keys.NO_ROW
    if space.level >= features.TARGETED_REWRITES:
        mark = media_rows.owner_mark(sha256(keys.owner_of_row(file).encode()).digest())
    space.put(media_rows.garbage_key(space.revision, row.object_name), mark, None)
    add_usage(space, media_rows.TOTAL, -1, -row.size_bytes)
    if not row.withdrawn_create_ms:
        add_usage(space, media_rows.usage_key(keys.owner_of_row(file)), -1, -row.size_bytes)


def set_withdrawn(space: UserSpace, file: bytes, row: MediaRow, *, is_withdrawn: bool) -> None:
    """Hides a file and frees its quota, or reverses that. The caller writes the row."""
    row.create_ms, row.withdrawn_create_ms = row.withdrawn_create_ms, row.create_ms
    sign = -1 if is_withdrawn else 1
    add_usage(space, media_rows.usage_key(keys.owner_of_row(file)), sign, sign * row.size_bytes)


def unlink(space: UserSpace, file: bytes, message: bytes, object_name: bytes) -> None:
    """Deletes the link from a message to a file. It lies in the shard of the message's destination."""
    link = media_rows.link_key(message, object_name)
    shard = placement.of_row(link) or 0
    effects.send(space, keys.owner_of_row(file), [shard], Effect(space, "media_unlink", link))


def _erase(space: UserSpace, row_key: bytes, _: bytes) -> None:
    """Removes a file of a user who is being erased. Its grants go with it."""
    if media_rows.is_file(row_key) and (row := media_rows.find(space.state, row_key)) is not None:
        remove(space, row_key, row)


def after_restore(space: UserSpace) -> None:
    """Gives up ownership of the store: the original cluster may still be using its objects."""
    row = media_rows.store(space.state)
    if row.marker:
        row.marker = b""
        space.put(media_rows.STORE, row.SerializeToString(deterministic=True), space.get(media_rows.STORE))


def add_usage(space: UserSpace, row_key: bytes, files: int, size_bytes: int) -> None:
    """Changes the usage of a user or of the cell."""
    used = media_rows.usage(space.state, row_key)
    used.files += files
    used.size_bytes += size_bytes
    space.write(row_key, used.SerializeToString(deterministic=True) if used.files else None)


def _object_key(row_key: bytes, row: bytes) -> bytes | None:
    """Returns a file's entry in the cell's index of objects in use, which a move rebuilds."""
    return media_rows.OBJECTS + MediaRow.FromString(row).object_name if media_rows.is_file(row_key) else None


def _count_moved(space: UserSpace, row_key: bytes, row: bytes | None, previous: bytes | None) -> None:
    """Updates the cell's total usage for a file that arrives or leaves with its shard."""
    for sign, each in ((-1, previous), (1, row)):
        if each is not None and media_rows.is_file(row_key):
            add_usage(space, media_rows.TOTAL, sign, sign * MediaRow.FromString(each).size_bytes)


_TIMER = Timer(
    media_rows.TAG, lambda row: MediaRow.FromString(row).due_ms or None, _expire, media_rows.is_file
)
Kind(
    USER,
    media_rows.TAG,
    "media",
    [_TIMER, media_holds.TIMER],
    index_key=_object_key,
    on_move=_count_moved,
    on_erase=[media_holds.ERASURE, Pass(85, media_rows.TAG + media_rows.FILE, _erase)],
    export=lambda subject: (("media", each) for each in media_rows.files_of(subject.state, subject.user_id)),
).declare()
