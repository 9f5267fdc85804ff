"""Single-server membership changes (dissertation 4).

"The new configuration takes effect on each server as soon as it is added to that server's log" (4.1), and is
reverted if its entry is truncated. The log therefore tracks the configurations (`log.LogConfigurations`).
This module decides which changes a leader appends.

The majorities of two configurations are certain to overlap only if they differ by at most one voter. A leader
therefore starts a change only after committing the previous one, and an entry of its own term (Ongaro's
correction of 2015). Without the second rule, in a cluster ABCD:

1. A appends "add E", replicates it only to E, and is cut off.
2. B is elected by BCD, and commits "add F" on BCF.
3. A is elected by ADE, and overwrites that committed entry.

For availability, a leader also refuses a configuration without an active majority or with only fenced voters
in it, and the promotion of a lagging learner (4.2.1).

The feature level is part of the configuration, because every member must support it. A new cluster starts at
the highest level of its first leader.
"""

from __future__ import annotations

from dataclasses import replace

from kvraft.raft import read_index
from kvraft.raft.configuration import NODE_ID_MAX, UNKNOWN_BUILD, Configuration, Member, NodeId
from kvraft.raft.events import (
    AddLearner,
    ChangeMembership,
    Describe,
    MembershipChange,
    Promote,
    RaiseLevel,
    Register,
    Remove,
    Reseed,
)
from kvraft.raft.progress import Progress
from kvraft.raft.ready import Proposed, Refusal, Refused
from kvraft.raft.roles import Leader
from kvraft.raft.state import State
from kvraft.raft.types import EntryKind, Index, Standing


def on_change(state: State, event: ChangeMembership) -> None:
    """ "When the leader receives a request to add or remove a server from its current configuration (Cold),
    it appends the new configuration (Cnew) as an entry in its log" (4.1)."""
    match state.role:
        case Leader(transfer=None) as leader if not state.is_fenced:
            outcome = _append_change(state, leader, event.change, event.heard_after_ms)
        case Leader():
            outcome = Refusal.TRANSFERRING
        case _:
            outcome = Refusal.NOT_LEADER
    if isinstance(outcome, Refusal):
        state.outbox.refused.append(Refused(ticket=event.ticket, reason=outcome))
    else:
        state.outbox.proposed.append(Proposed(ticket=event.ticket, index=outcome, term=state.term))


def _append_change(
    state: State, leader: Leader, change: MembershipChange, heard_after_ms: int
) -> Index | Refusal:
    """Appends the change's configuration entry. Returns its index, or why the change is refused."""
    refusal = _safety_refusal(state, leader)
    if refusal is not None:
        return refusal
    members = changed(state.configuration, change)
    if isinstance(members, Refusal):
        return members
    if isinstance(change, Promote) and not has_caught_up(state, leader, change.node_id):
        return Refusal.NOT_CAUGHT_UP
    if isinstance(change, Reseed) and _is_active(state, leader, change.node_id):
        return Refusal.STILL_ACTIVE
    if not members.voters:
        return Refusal.NO_VOTERS
    active = [
        voter
        for voter in members.voters
        if voter == state.node_id
        or (leader.progress[voter].last_heard_ms > heard_after_ms and _keeps_up(state, leader, voter))
    ]
    if isinstance(change, Describe) and moves(state.configuration, change) and len(members.voters) > 1:
        # The new address is used as soon as the entry is appended. If it is wrong, the other voters must be
        # able to commit both this change and its correction.
        active = [voter for voter in active if voter != change.node_id]
    if not members.has_quorum(active):
        return Refusal.NO_MAJORITY
    if not any(
        voter == state.node_id or leader.progress[voter].standing is Standing.MEMBER for voter in active
    ):
        return Refusal.ONLY_FENCED_VOTERS
    index = state.append_as_leader(leader, EntryKind.CONFIGURATION, members.encode())
    if isinstance(change, Reseed):
        leader.progress.pop(change.node_id, None)  # it has lost the entries that it acknowledged
    leader.progress = {
        peer: leader.progress.get(peer) or Progress(Index(state.log.last_index + 1)) for peer in state.peers
    }
    read_index.confirm_rounds(state, leader)  # the quorum may have become smaller
    return index


def moves(configuration: Configuration, change: Describe) -> bool:
    """Returns whether the change replaces the peer address of a member."""
    member = configuration.member(change.node_id)
    return member is not None and member.peer_address != change.peer_address


def _safety_refusal(state: State, leader: Leader) -> Refusal | None:
    """Returns why no change is safe now, if so. The module's docstring explains both rules."""
    if state.commit_index < leader.term_start:
        return Refusal.NOTHING_COMMITTED
    if state.commit_index < state.log.configurations.latest_index:
        return Refusal.CHANGE_PENDING
    return None


def changed(configuration: Configuration, change: MembershipChange) -> Configuration | Refusal:
    """Returns the configuration after a change, or why the change is invalid."""
    if isinstance(change, AddLearner):
        if configuration.last_id == NODE_ID_MAX:
            return Refusal.NO_ID_LEFT
        node_id = NodeId(configuration.last_id + 1)
        learner = Member(node_id=node_id, is_voter=False, is_standby=change.is_standby)
        return _with_member(configuration, _with_addresses(learner, change))
    if isinstance(change, RaiseLevel):
        return _with_level(configuration, change.level)
    member = configuration.member(change.node_id)
    if member is None:
        return Refusal.NOT_A_MEMBER
    match change:
        case Promote():
            if member.is_voter:
                return Refusal.ALREADY_VOTER
            return _with_member(configuration, replace(member, is_voter=True, is_standby=False))
        case Register():
            return _registered(configuration, member, change)
        case Reseed():
            return _with_member(
                configuration, replace(member, is_voter=False, incarnation=0, build=UNKNOWN_BUILD)
            )
        case Describe():
            return _with_member(configuration, _with_addresses(member, change))
        case Remove():
            others = tuple(record for record in configuration.records if record != member)
            return replace(configuration, records=others)


def _registered(configuration: Configuration, member: Member, change: Register) -> Configuration | Refusal:
    """Binds a member to its data directory, or updates its build. Another directory needs a `Reseed` first,
    because it lacks the member's vote and log. The first registration sets the feature level and the
    origin."""
    registered = replace(member, incarnation=change.incarnation, build=change.build)
    if member.incarnation not in (0, change.incarnation) or member == registered:
        return Refusal.ALREADY_REGISTERED
    level = configuration.level or change.build.level_max
    if not change.build.supports(level):
        return Refusal.LEVEL_UNSUPPORTED
    origin = configuration.origin if configuration.level else change.origin
    return _with_member(replace(configuration, level=level, origin=origin), registered)


def _with_level(configuration: Configuration, level: int) -> Configuration | Refusal:
    """Raises the feature level if every member supports it. Learners count, because they apply the log
    too."""
    if level <= configuration.level:
        return Refusal.LEVEL_REACHED
    if not all(member.build.supports(level) for member in configuration.records):
        return Refusal.LEVEL_UNSUPPORTED
    return replace(configuration, level=level)


def _with_addresses(member: Member, change: AddLearner | Describe) -> Member:
    return replace(
        member,
        client_address=change.client_address,
        peer_address=change.peer_address,
        labels=tuple(sorted(change.labels.items())),
    )


def _with_member(configuration: Configuration, member: Member) -> Configuration | Refusal:
    """Adds or replaces a member's record, unless another member has one of its addresses."""
    others = [record for record in configuration.records if record.node_id != member.node_id]
    taken = {address for record in others for address in (record.client_address, record.peer_address)}
    if ({member.client_address, member.peer_address} - {""}) & taken:
        return Refusal.ADDRESS_TAKEN
    records = sorted([*others, member], key=lambda record: record.node_id)
    last_id = max(configuration.last_id, member.node_id)
    return replace(configuration, records=tuple(records), last_id=last_id)


def has_caught_up(state: State, leader: Leader, learner: NodeId) -> bool:
    """Returns whether a learner may be promoted. A lagging voter could delay commits (4.2.1)."""
    return leader.progress[learner].standing is Standing.MEMBER and _keeps_up(state, leader, learner)


def _keeps_up(state: State, leader: Leader, member: NodeId) -> bool:
    """Returns whether a member is active and healthy, and has the entries up to `Leader.settled_index`."""
    progress = leader.progress[member]
    return (
        not progress.is_distrusted
        and not progress.is_stalled
        and state.is_active(progress)
        and progress.match_index >= leader.settled_index
    )


def _is_active(state: State, leader: Leader, member: NodeId) -> bool:
    """Returns whether a member has responded within an election timeout."""
    return member == state.node_id or state.is_active(leader.progress[member])
