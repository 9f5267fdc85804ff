"""The rows of a shard that must agree with rows of other shards, which only a restore of one cell can break.

`compare` reads both ends without a common revision, so an effect in flight also looks like a difference.
`kvraft.node.cells.references` distinguishes the two. A repair is safe either way.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from kvraft.api.shards import SHARDS, shard_of
from kvraft.internal.v1.cell_pb2 import Reference
from kvraft.machine import features, shards
from kvraft.machine.cells import inbox, reaction_references, routing
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import conversation_settings
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import effects, group_rows, keys, outbox, placement
from kvraft.machine.users.core.invariants import COUNTER_LAW, DANGLING_REFERENCE, Finding, queue_subject
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures, repairs
from kvraft.machine.users.history import conversation_rows, conversations, history_rows, journal, unread
from kvraft.machine.users.history.history_rows import DIRECT, GROUP, THREAD, Place
from kvraft.machine.users.media import media_repairs, media_rows
from kvraft.machine.users.push import old_tokens, push_tokens, token_claims
from kvraft.machine.users.queues import push_feed
from kvraft.storage.interfaces import StateReader

MEMBERSHIPS, VIEWS, MARKERS, TIMELINES = "memberships", "history views", "read markers", "timelines"
TOKENS, PENDING_EFFECTS, GRANTS, SETTINGS = (
    "push tokens",
    "previews",
    "media shares",
    "conversation settings",
)
REACTIONS = "reactions"
"""The kinds of repairs."""


class Difference(NamedTuple):
    """A disagreement between the ends of a reference. It is equal to another while neither end changes."""

    kind: str
    """That of its repair; empty if it has none."""
    finding: Finding
    repair: Reference


def of_shard(state: StateReader, shard: int, level: int, *, is_repair: bool) -> Iterator[Reference | None]:
    """Yields the references of a shard, and None for each other step. The state may change meanwhile.

    Only a repair gets those whose ends may differ for other reasons, and only a check those without one."""
    for row_key, row in list(state.scan(outbox.inbox_key(0, shard), outbox.inbox_key(SHARDS, shard))):
        if not is_repair or len(row) > outbox.APPLIED_BYTES:
            yield Reference(channel={"source": int.from_bytes(row_key[-2:]), "destination": shard})
    is_unrepaired = placement.is_unrepaired(placement.restore_row(state, shard))
    resets_timelines = is_repair and level >= features.RESTORED_COPIES
    for prefix in placement.owners(state, shard):
        yield None
        kind = keys.kind_of_row(prefix)
        if kind in (keys.RowKind.USER, keys.RowKind.GROUP_HISTORY):
            yield from reaction_references.of_owner(state, prefix)
        if kind is keys.RowKind.MEDIA_LINK:
            grants = (media_repairs.of_link(*row) for row in _rows(state, prefix))
            yield from (None if each is None else Reference(share=each) for each in grants)
        elif kind is keys.RowKind.GROUP:
            group_id = keys.owner_of_row(prefix)
            for user_id in _names(state, keys.member_key(group_id, "")):
                yield Reference(member={"group_id": group_id, "user_id": user_id})
            for row_key, _ in _rows(state, prefix + departures.TAG) if is_repair else ():
                user_id = keys.last_part(row_key, prefix + departures.TAG)
                yield Reference(former_member={"group_id": group_id, "user_id": user_id})
        elif kind is keys.RowKind.USER:
            user_id = keys.owner_of_row(prefix)
            yield from _of_user(state, user_id)
            for peer_id in _names(state, prefix + THREAD + DIRECT) if is_unrepaired else ():
                yield Reference(direct={"user_id": user_id, "peer_id": peer_id})
            for peer_id in _names(state, prefix + conversation_rows.TAG + DIRECT) if is_repair else ():
                yield Reference(setting={"user_id": user_id, "peer_id": peer_id})
            groups = _names(state, prefix + THREAD + GROUP) if resets_timelines else ()
            yield from (Reference(timeline={"group_id": each, "user_id": user_id}) for each in groups)


def _rows(state: StateReader, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields the rows with a prefix. Each has its own scan, so the state may change between them."""
    start, end = prefix, prefix_end(prefix)
    while (found := next(state.scan(start, end), None)) is not None:
        yield found
        start = found[0] + b"\0"


def _names(state: StateReader, prefix: bytes) -> Iterator[str]:
    return (keys.last_part(row_key, prefix) for row_key, _ in _rows(state, prefix))


def _of_user(state: StateReader, user_id: str) -> Iterator[Reference]:
    """Yields the references of a user's memberships, push tokens and file grants."""
    for group_id in list(group_rows.of_user(state, user_id)):
        yield Reference(member={"group_id": group_id, "user_id": user_id})
    for device_id, row in list(push_feed.of_user(state, user_id)):
        for kind in push_feed.KINDS:
            if push_feed.token_of(row, kind).token:
                yield Reference(token={"user_id": user_id, "device_id": device_id, "kind": kind})
    yield from (Reference(share=each) for each in media_repairs.of_user(state, user_id))


def ends(state: StateReader, reference: Reference) -> tuple[int, int]:
    """Returns the shard that applies the repair of a reference, and the other shard."""
    match reference.WhichOneof("kind"):
        case "member" | "former_member" as kind:
            member = getattr(reference, kind)
            return shard_of(member.group_id), shard_of(member.user_id)
        case "timeline":
            return shard_of(reference.timeline.user_id), shard_of(reference.timeline.group_id)
        case "reactor":
            return shard_of(reference.reactor.owner_id), shard_of(reference.reactor.user_id)
        case "direct" | "setting" as kind:
            direct = getattr(reference, kind)
            return shard_of(direct.user_id), shard_of(direct.peer_id)
        case "share":
            return media_rows.shard_of_message(reference.share.message), shards.of_row(
                reference.share.file
            ) or 0
        case "token":
            claim = _claim(state, reference.token)
            return shard_of(reference.token.user_id), 0 if claim is None else shard_of(claim.token.hex())
        case _:
            return reference.channel.source, reference.channel.destination


def compare(state: StateReader, reference: Reference, shard: int) -> Difference | None:
    """Compares the ends of one of the references of `shard`. `state` reads all cells."""
    match reference.WhichOneof("kind"):
        case "member":
            return _compare_member(state, reference.member, shard)
        case "former_member":
            return _compare_former_member(state, reference.former_member)
        case "timeline":
            return _compare_timeline(state, reference)
        case "reactor":
            return _compare_reactor(state, reference.reactor)
        case "direct":
            return _compare_marker(state, reference.direct)
        case "setting":
            return _compare_setting(state, reference)
        case "share":
            return _compare_grant(state, reference.share, shard)
        case "token":
            return _compare_token(state, reference)
        case _:
            return _compare_channel(state, reference)


def _compare_member(state: StateReader, reference: Reference.Member, shard: int) -> Difference | None:
    """Compares a membership with the user's list of groups and, for a restored user, with their view and read
    marker."""
    group_id, user_id = reference.group_id, reference.user_id
    member = group_rows.member(state, group_id, user_id)
    joined = 0 if member is None else member.join_revision
    listed = int.from_bytes(state.get(keys.user_group_key(user_id, group_id)) or b"")
    repair = Reference(member={"group_id": group_id, "user_id": user_id, "listed_revision": listed})
    if joined != listed:
        # The group reports its members, because a user who is erased before the repair lists nothing.
        if shard != shard_of(group_id if joined else user_id):
            return None  # the other shard reports it
        since = [f"since revision {each}" if each else "not at all" for each in (joined, listed)]
        detail = f"has {user_id!r} as a member {since[0]}, and is in their list {since[1]}"
        return Difference(MEMBERSHIPS, Finding(DANGLING_REFERENCE, f"group {group_id}", detail), repair)
    if (
        not joined
        or shard != shard_of(user_id)
        or not placement.is_unrepaired(placement.restore_row(state, shard))
    ):
        return None
    subject, view = f"user {user_id}", history_rows.group_view(user_id, group_id)
    if repairs.lacks_entries(state, user_id, group_id, joined):
        repair.member.read_revision = history_rows.decode_thread(
            state.get(view.thread()) or b""
        ).read_revision
        return Difference(
            VIEWS, Finding(COUNTER_LAW, subject, f"has lost history of group {group_id!r}"), repair
        )
    if marker := _lost_marker(state, view, view.log()):
        detail = f"has lost the read marker {marker} for group {group_id!r}"
        return Difference(MARKERS, Finding(COUNTER_LAW, subject, detail), repair)
    return None


def _compare_former_member(state: StateReader, reference: Reference.Member) -> Difference | None:
    """Finds a former member who no longer exists. Their own timer would have deleted the group's record."""
    group_id, user_id = reference.group_id, reference.user_id
    joined = departures.last_join_revision(state, group_id, user_id)
    is_gone = (
        state.get(keys.user_key(user_id)) is None or revocations.find(state, user_id).erase_revision > joined
    )
    if not joined or not is_gone:
        return None
    finding = Finding(DANGLING_REFERENCE, f"group {group_id}", f"former member {user_id!r} does not exist")
    repair = Reference(former_member={"group_id": group_id, "user_id": user_id, "listed_revision": joined})
    return Difference(MEMBERSHIPS, finding, repair)


def _compare_timeline(state: StateReader, reference: Reference) -> Difference | None:
    """Finds a user who has not reloaded a group since its restore. Any entry, edit or deletion that their
    devices show may be among those that it has lost."""
    user_id, group_id = reference.timeline.user_id, reference.timeline.group_id
    own, theirs = (placement.restore_row(state, shard_of(each)).incarnation for each in (user_id, group_id))
    name = conversation_rows.name_of("", group_id)
    if theirs in (0, own) or journal.has_reset(state, user_id, name, theirs):
        return None  # the devices of a restored user load everything again
    detail = f"has not reloaded group {group_id!r} since its restore {theirs}"
    return Difference(TIMELINES, Finding(COUNTER_LAW, f"user {user_id}", detail), reference)


def _compare_reactor(state: StateReader, reactor: Reference.Reactor) -> Difference | None:
    if (repair := reaction_references.compare(state, reactor)) is None:
        return None
    subject = f"{'group' if reactor.is_group else 'user'} {reactor.owner_id}"
    detail = f"has reactions of {reactor.user_id!r}, who was erased or has no record of them"
    return Difference(REACTIONS, Finding(DANGLING_REFERENCE, subject, detail), repair)


def _compare_marker(state: StateReader, direct: Reference.Direct) -> Difference | None:
    """Finds a read marker that a restored user has lost, and that the peer still has from a receipt."""
    user_id, peer_id = direct.user_id, direct.peer_id
    marker = _lost_marker(state, history_rows.direct(user_id, peer_id), history_rows.direct(peer_id, user_id))
    if not marker:
        return None
    finding = Finding(COUNTER_LAW, f"user {user_id}", f"has lost the read marker {marker} for {peer_id!r}")
    return Difference(
        MARKERS, finding, Reference(direct={"user_id": user_id, "peer_id": peer_id, "read_revision": marker})
    )


def _compare_setting(state: StateReader, reference: Reference) -> Difference | None:
    """Finds a `disappear_after` from before the peer's restore that the peer has lost. Half a version is its
    revision."""
    user_id, peer_id = reference.setting.user_id, reference.setting.peer_id
    own = conversation_rows.load(state, user_id, conversation_rows.name_of(peer_id, ""))
    if not 0 < own.version // 2 < placement.restore_row(state, shard_of(peer_id)).incarnation:
        return None
    peers = conversation_rows.load(state, peer_id, conversation_rows.name_of(user_id, ""))
    if peers.version >= own.version or peers.incoming_ms == own.incoming_ms:
        return None
    detail = f"has lost version {own.version} of the settings for {user_id!r}"
    return Difference(SETTINGS, Finding(COUNTER_LAW, f"user {peer_id}", detail), reference)


def _compare_grant(state: StateReader, grant: media_repairs.Grant, shard: int) -> Difference | None:
    """Compares a file's grant with its link. Both shards list the reference, so only one reports it: the
    link's, if that exists."""
    link, copy = media_repairs.find(state, grant)
    reporter = shards.of_row(grant.file) if link is None else media_rows.shard_of_message(grant.message)
    if shard != reporter or media_repairs.agree(grant, link, copy):
        return None
    repair = Reference(share=grant)
    if copy is not None:
        repair.share.row.CopyFrom(copy)
    user_id, media_id = media_rows.ids_of(grant.file)
    detail = f"the share of file {media_id!r} does not match the link of message {grant.message.hex()}"
    return Difference(GRANTS, Finding(DANGLING_REFERENCE, f"user {user_id}", detail), repair)


def _lost_marker(state: StateReader, view: Place, log: Place) -> int:
    """Returns the marker that another log has for the user of a view, if the view has unread entries up to
    it. Otherwise returns 0."""
    own = history_rows.decode_thread(state.get(view.thread()) or b"")
    if own.read_revision >= own.last_revision:
        return 0
    marker = int.from_bytes(state.get(log.marker(keys.owner_of_row(view.owner))) or b"")
    return marker if marker > own.read_revision else 0


def _claim(state: StateReader, token: Reference.Token) -> token_claims.Claim | None:
    row = push_feed.find(state, token.user_id, token.device_id)
    if row is None or not push_feed.token_of(row, token.kind).token:
        return None
    claim = token_claims.of(row, token.user_id, token.device_id, token.kind)
    return claim if claim.version else None  # otherwise `old_tokens` has yet to claim it


def _compare_token(state: StateReader, reference: Reference) -> Difference | None:
    """Finds a push token that is not claimed for its device. If only the user's shard was restored and the
    claim is gone, the token was deleted in the lost time, and the repair deletes it again."""
    held = _claim(state, reference.token)
    if held is None or token_claims.find(state, held.token) == held:
        return None
    subject = queue_subject(reference.token.user_id, reference.token.device_id)
    detail = f"is not recorded as the holder of the push token of its registration {held.version}"
    own, theirs = (placement.restore_row(state, each) for each in ends(state, reference))
    is_from_backup = placement.is_unrepaired(own) and held.version < old_tokens.VERSIONS_END + own.restore_ms
    repair = Reference(token=reference.token)
    if (
        is_from_backup
        and theirs.incarnation <= own.lost_after < own.incarnation  # only the user's shard has lost data
        and token_claims.find(state, held.token) is None
    ):
        repair.token.deleted_version = held.version
    return Difference(TOKENS, Finding(DANGLING_REFERENCE, subject, detail), repair)


def _compare_channel(state: StateReader, reference: Reference) -> Difference | None:
    """Finds pending effects whose source has lost them, which a `flush` applies, or a destination that is
    ahead of its source, which has no repair."""
    source, destination = reference.channel.source, reference.channel.destination
    at, channel = inbox.position(state, source, destination), outbox.find(state, source, destination)
    subject = f"channel from shard {source} to shard {destination}"
    if at.received > at.applied and not channel.count():
        detail = f"has received entry {at.received}, which its source has lost"
        return Difference(PENDING_EFFECTS, Finding(DANGLING_REFERENCE, subject, detail), reference)
    if at.applied > channel.last and at.applied > outbox.first_number(state, source):
        detail = f"has applied entry {at.applied}, and will discard new entries up to that number"
        return Difference("", Finding(COUNTER_LAW, subject, detail), reference)
    return None


def repair(space: UserSpace, reference: Reference) -> Failed | None:
    """Applies the `Difference.repair` of a reference."""
    assert space.shards is not None
    source, destination = ends(space.state, reference)
    if failed := routing.refusal(space.shards, source, False):
        return failed
    match reference.WhichOneof("kind"):
        case "member":
            repairs.repair(space, reference.member)
        case "former_member":
            former = reference.former_member
            departures.remove_from_group(space, former.group_id, former.user_id, former.listed_revision)
        case "timeline":
            repairs.reset_timeline(space, reference.timeline.user_id, reference.timeline.group_id)
        case "reactor":
            reaction_references.repair(space, reference.reactor)
        case "direct":
            _restore_marker(space, reference.direct)
        case "setting":
            conversation_settings.resend(space, reference.setting.user_id, reference.setting.peer_id)
        case "share":
            media_repairs.repair(space, reference.share)
        case "token":
            _repair_token(space, reference.token)
        case _:
            effects.send(space, source, [destination], effects.Effect(space, "flush", True))
    return None


def _repair_token(space: UserSpace, token: Reference.Token) -> None:
    """Deletes a token that was deleted in the lost time, unless it has been registered again. Otherwise
    claims it again."""
    if (held := _claim(space.state, token)) is None:
        return
    if held.version == token.deleted_version and space.level >= features.RESTORED_COPIES:
        push_tokens.remove(space, token.user_id, token.device_id, [token.kind])
    else:
        token_claims.claim(space, token.user_id, held)  # the later registration wins


def _restore_marker(space: UserSpace, direct: Reference.Direct) -> None:
    """Moves a user's read marker to the peer's copy. It sends no receipt, because the peer has had that."""
    place = history_rows.direct(direct.user_id, direct.peer_id)
    if (conversation := conversations.find(space.state, place)) is None:
        return
    view, unread_before = conversation.view, conversation.view.unread
    if conversation.read_through(direct.read_revision) is not None:
        change, view.unread = view.unread - unread_before, unread_before
        unread.add(space, place, view, change)
        space.put(place.thread(), view.encode(), space.get(place.thread()))
        journal.add(space, place.owner, place.name, journal.SUMMARY)
