"""Which histories a restore follows.

The *lineage* of a history is those that served the same users, one at a time. A restore takes its data from
the one that was serving at the chosen time, and later erasures and logouts from all of them. Other clusters
may have written to the same archive, such as a rehearsal or nodes that were started empty. Which one wrote
last says nothing, so the operator has to choose unless the archive shows which cluster is being replaced.

`kvraft.backup.origin` defines *history* and *deployment*. In this example, A fails and is restored as B. The
operator then goes back to an earlier time of A, which creates C. R is a rehearsal that was left running.

    history  parent  deployment  site  hours 1  2  3  4  5  6  7  8  9
    A        -       1           east        |--------|
    R        A       2           west           |--------------------|
    B        A       1           east                    |--|
    C        A       1           east                          |--|

- The ancestry of C is only C and A, but its lineage (`of`) is A, B and C: a user who was erased in B must
  stay erased. The lineage of B is A and B, with C given up. That of R is A and R.
- The candidates for replacement (`_heads`) are R and C. All four `are_related`, because they share A's users.
- A restore in the east replaces C, although R wrote last. Deployment 1 `ran_beside` R, so R is not its
  successor (`_succeeds`).
- A restore in the west is ambiguous, because C `_is_older` by deployment, and may be the production cluster.
- If C had been restored to the *end* of A, its restore cannot have seen B (`_has_missed`), so B would remain
  a candidate.
- Restoring with `--history` settles such a doubt for later restores too, but only about the histories that
  had ended and were in the archive (`_has_rejected`, `_rejects`). C could thus reject B, but not R.

Lists of histories are in the order of `histories.read`. Those named `own` have the histories of one cell.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import NamedTuple

from kvraft.backup.archive import catalog
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.names import format_time
from kvraft.backup.errors import AmbiguousError


class Lineage(NamedTuple):
    """The histories of one cell, oldest first."""

    past: list[History]
    """Ends with the one that is being replaced."""
    given_up: list[History]
    """Later ones, whose data the operator has rejected. They too have served the users."""

    def serving_at(self, time_ms: int | None) -> History | None:
        """Returns the history that the cell followed at a calendar time, or its last one."""
        for history in reversed(self.past):
            if history.has_data if time_ms is None else catalog.point_at(history.files, time_ms):
                return history
        return None


def of(head: History, histories: Sequence[History]) -> Lineage:
    """Returns the lineage that leads to a history."""
    own = [history for history in histories if history.cell_id == head.cell_id]
    found = _ancestry(head, own)
    # An ancestor's deployment counts only until the fork. It may have gone on beside its descendant.
    ends = {head.origin.deployment_id: len(own)}
    for child, parent in pairwise(found):
        ends.setdefault(parent.origin.deployment_id, own.index(child))
    for chooser in found[:]:
        for chosen in own[: own.index(chooser)]:
            if chosen.origin.history_id == chooser.origin.chosen_id:
                found += [history for history in of(chosen, own).past if history not in found]
    # Of two others that ran side by side, the next restore has replaced the one that ran longer.
    for other in sorted(own, key=lambda history: -history.end_ms):
        if own.index(other) < ends.get(other.origin.deployment_id, 0) and not any(
            other is history or ran_beside(*sorted((other, history), key=own.index)) for history in found
        ):
            found.append(other)
    found.sort(key=own.index)
    return Lineage(found[: found.index(head) + 1], found[found.index(head) + 1 :])


def ran_beside(earlier: History, later: History) -> bool:
    """Returns whether a history went on after another had begun. The files that were there then do not count,
    because a fast clock may have dated them."""
    return earlier.end_ms > max(later.start.calendar_ms, later.record.earlier_end_ms)


def are_related(one: History, other: History, histories: Sequence[History]) -> bool:
    """Returns whether two histories of a cell may hold the same users."""
    own = [history for history in histories if history.cell_id == one.cell_id]
    return not _deployments(one, own).keys().isdisjoint(_deployments(other, own))


def _ancestry(history: History, own: Sequence[History]) -> list[History]:
    """Returns a history, its parent, and so on."""
    found = [history]
    for earlier in reversed(own[: own.index(history)]):
        if earlier.origin.history_id == found[-1].origin.parent_id:
            found.append(earlier)
    return found


def _deployments(history: History, own: Sequence[History]) -> dict[int, History]:
    """Returns the deployments of a history's ancestry, newest first, with the first history of each."""
    return {ancestor.origin.deployment_id: ancestor for ancestor in _ancestry(history, own)}


def _heads(own: Sequence[History]) -> list[History]:
    """Returns the histories of a cell that may be the current one of their deployment."""
    found = []
    for number, history in enumerate(own, 1):
        deployment_id = history.origin.deployment_id
        later = [
            other for other in own[number:] if other.has_data and other.origin.deployment_id == deployment_id
        ]
        is_contested = any(ran_beside(history, other) or _has_missed(other, history, own) for other in later)
        is_replaced = (later and not is_contested) or any(_has_rejected(other, history) for other in later)
        if history.has_data and not is_replaced:
            found.append(history)
    return found


def _is_older(one: History, other: History, own: Sequence[History]) -> bool:
    """Returns whether the deployment of `one` began before that of `other`, which may then be its
    rehearsal."""
    deployments = [history.origin.deployment_id for history in own]
    return deployments.index(one.origin.deployment_id) < deployments.index(other.origin.deployment_id)


def _has_rejected(later: History, history: History) -> bool:
    """Returns whether the operator rejected `history` by naming one with `--history` to create `later`. That
    choice covers only data that its restore could see, so not a history that continued afterwards."""
    origin = later.origin
    is_incomplete = (
        history.origin.history_id == origin.parent_id and 0 < origin.parent_end_index < history.last_index
    )
    was_seen = history.number < origin.number and not is_incomplete
    return bool(origin.chosen_id) and was_seen and not ran_beside(history, later)


def _has_missed(later: History, history: History, own: Sequence[History]) -> bool:
    """Returns whether `later` was meant to have all data, but came from a copy that lacked some of
    `history`."""
    origin = later.origin
    if not origin.parent_end_index:
        return False
    if history.origin.history_id == origin.parent_id:
        return history.last_index > origin.parent_end_index
    return any(earlier.origin.history_id == origin.parent_id for earlier in own[: own.index(history)])


class Choice:
    """The lineages that one restore may mean. It is ambiguous only where they give different results."""

    def __init__(
        self,
        histories: Sequence[History],
        cell_id: int,
        *,
        peer_addresses: Collection[str] = (),
        chosen_ids: Collection[int] = (),
        others_serve: bool = False,
    ) -> None:
        """`peer_addresses` are those of the restored cell. `chosen_ids` name the histories that the operator
        replaces. `others_serve`: only this cell is restored. Raises AmbiguousError."""
        self.histories = histories
        self._addresses = set(peer_addresses)
        named = [history for history in histories if history.origin.history_id in chosen_ids]
        if unknown := set(chosen_ids) - {history.origin.history_id for history in named}:
            raise AmbiguousError(f"it has no history {min(unknown):016x}", describe(histories))
        self._named = {history.cell_id: history for history in named}
        if len(self._named) < len(named):
            raise AmbiguousError("--history names two histories of one cell", describe(histories))
        heads = self._heads_beside(named[0], cell_id) if named else self._own_heads(cell_id, others_serve)
        self._heads = heads
        self._lineages = {cell_id: [of(head, histories) for head in heads]}
        for other_id in {history.cell_id for history in histories} - {cell_id}:
            beside = [self._heads_beside(head, other_id) for head in heads]
            self._lineages[other_id] = [of(head, histories) for found in beside for head in found]
            self._lineages[other_id] += [] if all(beside) else [Lineage([], [])]

    @property
    def cell_ids(self) -> list[int]:
        """The cells that have a history in any of the lineages."""
        return sorted(
            cell_id for cell_id, found in self._lineages.items() if any(lineage.past for lineage in found)
        )

    @property
    def replaced_id(self) -> int:
        """The history that the restore replaces, or 0 if there are several candidates."""
        return self._heads[0].origin.history_id if len(self._heads) == 1 else 0

    @property
    def deployment_here(self) -> int | None:
        """The deployment that the restore replaces at its own site, or None if it is at another."""
        found = {head.origin.deployment_id for head in self._heads if self._may_be_here(head)}
        return found.pop() if len(found) == 1 else None

    def certain(self, cell_id: int) -> list[History]:
        """Returns a cell's histories that are in every lineage."""
        found = [[*past, *given_up] for past, given_up in self._lineages.get(cell_id, ())]
        return [
            history for history in self.histories if found and all(history in lineage for lineage in found)
        ]

    def possible(self, cell_id: int) -> list[History]:
        """Returns a cell's histories that are in any lineage."""
        found = [[*past, *given_up] for past, given_up in self._lineages.get(cell_id, ())]
        return [history for history in self.histories if any(history in lineage for lineage in found)]

    def serving_at(self, cell_id: int, time_ms: int | None) -> History | None:
        """Like `Lineage.serving_at`. Raises AmbiguousError."""
        found = {lineage.serving_at(time_ms) for lineage in self._lineages.get(cell_id, ())}
        if len(found) > 1:
            raise self.ambiguity()
        return next(iter(found), None)

    def ambiguity(self) -> AmbiguousError:
        """Returns the error that asks for a choice."""
        return AmbiguousError(
            "more than one cluster has written to it. Name the history that you are replacing with --history "
            "ID",
            describe(self.histories),
        )

    def _of_cell(self, cell_id: int) -> list[History]:
        return [history for history in self.histories if history.cell_id == cell_id]

    def _may_be_here(self, history: History) -> bool:
        """Returns whether a history may have run at the restored site: it shares a peer address, or has
        none."""
        addresses = history.record.peer_addresses
        return not addresses or not self._addresses.isdisjoint(addresses)

    def _heads_beside(self, head: History, cell_id: int) -> list[History]:
        """Returns the heads of a cell that belong to the deployment of a history, or else to an
        ancestor's."""
        if cell_id in self._named:
            return [self._named[cell_id]]
        own = self._of_cell(cell_id)
        for deployment_id in _deployments(head, self._of_cell(head.cell_id)):
            if found := [other for other in own if other.origin.deployment_id == deployment_id]:
                # Without data, as long after the removal of a cell, they still have erasures.
                return [other for other in _heads(own) if other in found] or found[-1:]
        return []

    def _own_heads(self, cell_id: int, others_serve: bool) -> list[History]:
        """Returns the histories that a restore without `--history` may be replacing. It prefers those at this
        site, and excludes those that have a successor or were rejected."""
        own = self._of_cell(cell_id)
        heads = _heads(own)
        here = [head for head in heads if self._may_be_here(head)]
        # A cluster elsewhere may have taken over, or may be the original of which this one is a rehearsal.
        found = [
            head
            for head in heads
            if head in here
            or any(self._succeeds(head, other) or _is_older(head, other, own) for other in here)
        ]
        # If the other cells serve, their deployment is not one that has fallen silent.
        deciding = here or (heads if others_serve else [])
        return [
            head
            for head in found or heads
            if not any(self._succeeds(other, head) or self._rejects(other, head) for other in deciding)
            and not any(self._rejects(other, head) and not are_related(other, head, own) for other in heads)
        ]

    def _succeeds(self, head: History, earlier: History) -> bool:
        """Returns whether a deployment descends from another, none of whose cells has written since."""
        deployments = _deployments(head, self._of_cell(head.cell_id))
        deployment_id = earlier.origin.deployment_id
        if deployment_id not in deployments or deployment_id == head.origin.deployment_id:
            return False
        first = deployments[head.origin.deployment_id]
        others = (history for history in self.histories if history.origin.deployment_id == deployment_id)
        return not any(ran_beside(history, first) for history in others)

    def _rejects(self, head: History, other: History) -> bool:
        """Returns whether the operator has already preferred an ancestor of `head` to another deployment."""
        own = self._of_cell(head.cell_id)
        later = (history for history in of(head, own).past if own.index(history) > own.index(other))
        return any(_has_rejected(history, other) for history in later)


def describe(histories: Sequence[History]) -> str:
    """Returns a table of the histories that have data."""
    rows = [("CELL", "HISTORY", "DEPLOYMENT", "RESTORED FROM", "BEGAN", "ENDS", "PEERS")]
    for history in (history for history in histories if history.has_data):
        origin = history.origin
        fork = f"{origin.parent_id:016x} at {format_time(origin.fork_time_ms)}" if origin.parent_id else "-"
        ids = f"{origin.history_id:016x}", f"{origin.deployment_id:016x}" if origin.deployment_id else "-"
        times = format_time(history.start.calendar_ms), format_time(history.end_ms)
        peers = ascii(",".join(history.record.peer_addresses))[1:-1] or "-"
        rows.append((str(history.cell_id), *ids, fork, *times, peers))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)
