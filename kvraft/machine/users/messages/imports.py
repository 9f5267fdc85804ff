"""The command that imports messages into the history of one conversation.

Each message takes a revision of its own, and has the command's time as its accept time, so that retention,
edits and erasure treat it like a send. An entry cannot be inserted before others, so a conversation accepts
imports only in the order of time, and only until it has a live message.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence

from kvraft.api import media_uris
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import work
from kvraft.machine.plain import DEFAULT_TIMES, Order, Outgoing, Recipient, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import group_rows, pending_effects, placement, user_incarnations
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import history, history_rows, import_rows, reaction_writes, retention, sizes
from kvraft.machine.users.history.history_rows import Place
from kvraft.machine.users.history.import_rows import Imported
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import imported_views
from kvraft.machine.users.messages.recipients import estimate
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import ImportHistoryRequest, ImportHistoryResponse, Message

Entry = cell_pb2.Effect.ImportedEntry
Item = ImportHistoryRequest.Item


def _files(request: ImportHistoryRequest) -> Iterator[tuple[Message, tuple[str, str]]]:
    """Yields the messages whose files are stored in kvraft, with the user ID and media ID."""
    for item in request.messages:
        if item.message.HasField("media") and (file := media_uris.parse(item.message.media.uri)):
            yield item.message, file


def _reads(request: ImportHistoryRequest) -> Callable[[StateReader], None]:
    """Reads the peer's side of the conversation and, for each file, what a send reads."""

    def read(state: StateReader) -> None:
        if request.peer_id:
            log = history_rows.direct(request.peer_id, request.user_id)
            state.get(log.thread())
            state.get(log.owner)
            sizes.usage(state, log.owner)
        for message, file in _files(request):
            state.get(user_incarnations.key(message.sender_id))
            media_grants.reader_floor(state, message.sender_id)
            media_grants.readable(state, *file, message.sender_id)
            if request.group_id:
                media_grants.group_blockers(state, message)

    return read


def _participants(state: StateReader, request: ImportHistoryRequest) -> list[str]:
    return group_rows.member_ids(state, request.group_id) if request.group_id else [request.peer_id]


@command(
    "import_history",
    work=lambda state, request: (
        work.QUEUE_WORK * (4 + len(request.messages)) + 2 * estimate(state, request.group_id)
    ),
    reads=_reads,
    follows=lambda request: [(request.peer_id, request.user_id)] if request.peer_id else [],
    awaits=lambda state, request: [*_participants(state, request), *(file[0] for _, file in _files(request))],
)
def import_history(space: UserSpace, request: ImportHistoryRequest) -> Steps:
    """Adds the messages that are missing, and then the reactions and read markers."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    if group_id and group_rows.find(space.state, group_id) is None:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    if peer_id and pending_effects.may_exist(space, user_id, peer_id):
        return Failed(Reason.OUTBOX_FULL)  # a backup may hold back the previous import, so the caller retries
    log = history_rows.view_of(user_id, peer_id, group_id).log()
    record, response = import_rows.Record(space, log), ImportHistoryResponse()
    items = request.messages[:]
    missing = [each for each in items if not record.row or not record.revision_of(each.message.message_id)]
    users = sorted({each.message.sender_id for each in missing} if group_id else {user_id, peer_id})
    for each in users:
        if revocations.was_erased(space.state, each):
            return import_rows.refusal(f"user {each!r} has been erased")
    sides = [log] if group_id else [log, history_rows.direct(peer_id, user_id)]
    if any(record.has_live_message(space.foreign, each) for each in sides):
        return import_rows.IN_USE if missing else response
    while record.last_us and missing and missing[0].message.original_time.ToMicroseconds() < record.last_us:
        response.out_of_order_message_ids.append(missing.pop(0).message.message_id)
    with_files: dict[str, Outgoing] = {}
    for message in (each.message for each in missing if each.message.HasField("media")):
        prepared = with_files[message.message_id] = outgoing(message)
        prepared.keep_history = True
        if (refusal := media_grants.prepare(space, prepared, DEFAULT_TIMES)) is not None:
            return refusal
    participants = _participants(space.state, request)
    if Route(space, group_id or user_id, participants).is_full():
        return Failed(Reason.OUTBOX_FULL)
    reacted = [each for each in items if each.reactions]
    size = len(participants) + sum(len(each.reactions) for each in reacted)
    yield work.ahead_for_queues(2 * len(missing) + 4 * size)
    evicted, floor = space.touched.evicted, _floor_number(space, log)
    added = _with_revisions(space, request, record, missing, with_files, response)
    last_us = missing[-1].message.original_time.ToMicroseconds() if missing else 0
    through = record.revision_of(items[-1].message.message_id) if items and not missing else 0
    if group_id:
        entries = yield from _add_to_group(space, record, added, last_us)
        reacting = yield from _react_in_group(space, log, record, reacted, response)
        yield from imported_views.send_to_group(space, request, entries, reacting, through)
        former = sorted(set(users) - set(participants))
        yield from Route(space, group_id, former).send(Effect(space, "imported_user", True))
    else:
        response.evicted += 0 if placement.serves(space, peer_id) else _peer_evicts(space, sides[1], added)
        yield from imported_views.send_direct(space, request, added, reacted, last_us, through)
    response.evicted += max(_floor_number(space, log) - floor, space.touched.evicted - evicted)
    response.imported = len(added)
    return response


def _floor_number(space: UserSpace, log: Place) -> int:
    return history_rows.decode_thread(space.get(log.thread()) or b"").floor_number


def _peer_evicts(space: UserSpace, log: Place, added: Sequence[Imported]) -> int:
    """Returns at least how many messages a peer in another cell will lose when these arrive."""
    state, thread = space.foreign, history_rows.decode_thread(space.foreign.get(log.thread()) or b"")
    room = retention.of_user(state.get(log.owner) or b"")[1] - (thread.last_number - thread.floor_number)
    quota, size_bytes = sizes.quota_of(space.state, log), sum(len(each.encoded) for each in added)
    is_full = quota and sizes.kind_to_evict(state, log.owner, quota - size_bytes) is not None
    return min(len(added), max(len(added) - room, int(is_full)))


def _with_revisions(  # noqa: PLR0917 - the state of one command
    space: UserSpace,
    request: ImportHistoryRequest,
    record: import_rows.Record,
    items: Sequence[Item],
    with_files: dict[str, Outgoing],
    response: ImportHistoryResponse,
) -> list[Imported]:
    """Advances the command's revision to that of each message, grants its file and links its reply."""
    # As in `sends`, the peer's cell uses the revisions of the other parity.
    step = 2 if request.peer_id and placement.is_sharded(space) else 1
    revision = space.revision + (step == 2 and space.revision % 2 != (request.peer_id < request.user_id))
    added: dict[str, Imported] = {}
    for item in items:
        space.advance_to(revision)
        message, target = item.message, item.reply_to_message_id
        message_id, encoded = message.message_id, message.SerializeToString(deterministic=True)
        if (prepared := with_files.get(message_id)) is not None and prepared.attachment is not None:
            readers = _participants(space.state, request) if request.group_id else [request.user_id]
            blockers = [each for each in readers if blocks.rejects(space.foreign, each, prepared)]
            encoded = prepared.encoded
            media_grants.attach(space, prepared, [Recipient(each, (), True) for each in blockers])
        if target:
            reply = Message.FromString(encoded)
            reply.reply_to_revision = (
                added[target].revision if target in added else record.revision_of(target)
            )
            response.unlinked_replies += not reply.reply_to_revision
            encoded = reply.SerializeToString(deterministic=True)
        added[message_id] = Imported(
            revision, "" if message.system else message.sender_id, message_id, encoded
        )
        revision += step
    return list(added.values())


def _add_to_group(
    space: UserSpace, record: import_rows.Record, added: Sequence[Imported], last_us: int
) -> Generator[int, None, list[Entry]]:
    """Appends messages to their group's log. Returns the entries for the members."""
    entries = []
    for each in added:
        effect = Effect(space, "enqueue", order := Order(), outgoing(Message.FromString(each.encoded)))
        effect.revision = each.revision
        history.add_to_group(space, effect)
        entry = Entry(revision=each.revision, sender_id=each.sender_id, number=order.log_number)
        entry.floor_revision = order.log_floor_revision
        entries.append(entry)
        yield 0
    if added:
        record.add(added, last_us)
    return entries


def _react_in_group(
    space: UserSpace,
    log: Place,
    record: import_rows.Record,
    items: Sequence[Item],
    response: ImportHistoryResponse,
) -> Generator[int, None, set[str]]:
    """Sets the reactions in a group. Returns the users whose reactions have changed."""
    changed = set()
    for revision, user_id, value in imported_views.reactions_of(space, log, record, items):
        if not reaction_writes.fits(space.state, log, revision, user_id, value):
            response.evicted += 1
        elif reaction_writes.change(space, log, revision, user_id, value, space.clock_ms) is not None:
            changed.add(user_id)
        yield 0
    return changed
