"""Advises how to continue with the data directories that have survived, and says what each way loses.

Only a sound state can be used. Every readable log counts, also that of a fenced node, which may hold the only
copy of an acknowledged write.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence

from kvraft.raft.configuration import Configuration
from kvraft.restore.inspection import Found, Log, Unreadable


def survivor(found: Sequence[Found | Unreadable]) -> Found | None:
    """Returns the unfenced node that gets furthest with its `log_source`; if possible, one without a digest
    mismatch. Returns None if there is none, if an unreadable one may have newer data, or if they belong to
    different clusters."""
    if any(isinstance(each, Unreadable) and each.may_live for each in found):
        return None
    nodes = [each for each in found if isinstance(each, Found) and not each.is_diverged]
    if len({each.identity.cluster_id for each in nodes}) != 1:
        return None
    return max(
        nodes,
        key=lambda each: (
            log_source(found, each).position,
            not each.has_mismatch,
            each.position,
            each.is_voter,
            -each.identity.node_id,
        ),
    )


def log_source(found: Sequence[Found | Unreadable], chosen: Found) -> Log:
    """Returns the most up-to-date log that can continue the survivor's state; if possible, its own."""
    return _newest([chosen, *(each for each in _logs(found, chosen) if continues(each, chosen))])


def continues(log: Log, node: Found) -> bool:
    """Returns whether a node has all the entries that another node's log has compacted."""
    return log.base_index <= node.applied.index or node.term_at(log.base_index) == log.term_at(log.base_index)


def obstacle(log: Log, node: Found) -> str | None:
    """Returns why a node cannot be recovered with another node's log, if so."""
    if log.identity.cluster_id != node.identity.cluster_id:
        return f"{log.path} belongs to another cluster or cell"
    if not continues(log, node):
        return (
            f"{log.path} has compacted its log up to entry {log.base_index}, which {node.path} lacks: a "
            f"recovery without it loses {lacked_entries(node, log)}"
        )
    return None


def lacked_entries(node: Found, log: Log) -> str:
    """Names the entries that only the more up-to-date log has reached."""
    first = node.last_index + 1
    while first > max(node.applied.index + 1, log.base_index):
        if node.term_at(first - 1) == log.term_at(first - 1):
            break
        first -= 1
    return _entries(first, log.last_index)


def advice(found: Sequence[Found | Unreadable], chosen: Found | None) -> str:
    """Returns the conclusion of `kvraft inspect`."""
    if living := [str(each.path) for each in found if isinstance(each, Unreadable) and each.may_live]:
        return (
            f"no survivor selected, because {', '.join(living)} may have newer data: stop its node or make "
            "it readable; omit it only if it is permanently lost"
        )
    if chosen is None:
        return "no survivor selected: the directories belong to different clusters, or none is usable"
    logs, source = _logs(found, chosen), log_source(found, chosen)
    command = f"kvraft recover {shlex.quote(str(chosen.path))}"
    recovery = f"{chosen.path} is the most up to date"
    if source is not chosen:
        command += f" --log-from {shlex.quote(str(source.path))}"
        recovery = (
            f"{chosen.path} has the newest sound state, but lacks {lacked_entries(chosen, source)} of the "
            f"log in {source.path}"
        )
    recovery += f": to continue without the other nodes, run `{command}`"
    nodes = [each for each in logs if isinstance(each, Found)]
    if _can_elect(nodes, chosen):
        fenced = ", ".join(str(each.path) for each in nodes if each.is_diverged)
        return (
            "a majority is readable: start these nodes to recover without data loss. "
            + (f"Start {fenced} too. " if fenced else "")
            + f"If that is impossible, {recovery}"
        )
    recovery += f". {_loss(logs, chosen, source)}"
    if _can_elect(logs, chosen):
        return (
            "first try to start these nodes, which loses no data. If a "
            f"damaged one does not start, {recovery}"
        )
    return recovery


def mismatch_warning(node: Found) -> str:
    """Returns the warning for a node that `has_mismatch`."""
    return (
        f"{node.path}: the rows do not match their digest, so some may be missing. A recovery from this node "
        "accepts them as they are."
    )


def _can_elect(logs: Collection[Log], chosen: Found) -> bool:
    """Returns whether these nodes would elect a leader: a sound voter that can get the newest log."""
    newest = _newest([chosen, *logs])
    voters = (newest.configuration or chosen.configuration).voters
    sound = (each for each in logs if isinstance(each, Found) and not each.is_diverged)
    return _is_majority(logs, chosen.configuration) and any(
        each.identity.node_id in voters and continues(newest, each) for each in sound
    )


def _loss(logs: Collection[Log], chosen: Found, source: Log) -> str:
    newest = _newest([source, *logs])
    if newest is not source:
        lost = _entries(min(source.last_index + 1, newest.base_index), newest.last_index)
        return (
            f"That loses {lost}, including acknowledged writes: {newest.path} has no sound state, and has "
            f"compacted its log up to entry {newest.base_index}. A restore from the log archive may lose less"
        )
    if _is_majority(logs, chosen.configuration):
        return "That loses no acknowledged write, because a majority of the logs is readable"
    return f"That loses any write that the missing nodes acknowledged after entry {source.last_index}"


def _logs(found: Sequence[Found | Unreadable], chosen: Found) -> list[Log]:
    """Returns the readable logs of the survivor's cluster."""
    logs = (each.log for each in found)
    return [log for log in logs if log is not None and log.identity.cluster_id == chosen.identity.cluster_id]


def _newest(logs: Collection[Log]) -> Log:
    """Returns the first of the most up-to-date logs."""
    return max(logs, key=lambda each: each.position)


def _is_majority(logs: Collection[Log], otherwise: Configuration) -> bool:
    """Returns whether these could elect the newest of them, which then has every committed entry. Learners,
    copies of one node and directories from before a reseed have no vote."""
    configuration = _newest(logs).configuration or otherwise
    present = {
        (each.identity.node_id, incarnation)
        for each in logs
        for incarnation in (each.identity.incarnation, 0)
    }
    return configuration.has_quorum(
        [each.node_id for each in configuration.records if (each.node_id, each.incarnation) in present]
    )


def _entries(first: int, last: int) -> str:
    return f"entry {last}" if first >= last else f"entries {first} to {last}"
