"""The results of `msg import --history`: the counts, and a note for each line that is not there as given."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from kvraft.v1.message_pb2 import ImportHistoryRequest, ImportHistoryResponse

_Response, _Limit = ImportHistoryResponse, ImportHistoryResponse.Limit
Note = Callable[[str], None]

_COUNTED_AS = {
    _Response.OUTCOME_IMPORTED: "imported",
    _Response.OUTCOME_PRESENT: "present",
    _Response.OUTCOME_UPDATED: "updated",
    _Response.OUTCOME_CHANGED_BY_USER: "changed_by_users",
    _Response.OUTCOME_OUTDATED: "outdated",
    _Response.OUTCOME_CONFLICT: "conflicts",
    _Response.OUTCOME_MISSING: "missing",
    _Response.OUTCOME_OUT_OF_ORDER: "out_of_order",
}
PROBLEMS = {
    _Response.OUTCOME_OUTDATED: "differs from the imported message, or one user lacks it; use --update",
    _Response.OUTCOME_CONFLICT: "has the ID of an imported message with another author, time or file",
    _Response.OUTCOME_MISSING: "was imported, but a limit, retention or a restore has removed it",
    _Response.OUTCOME_OUT_OF_ORDER: "is older than a message that is already imported",
}
"""The outcomes that make an import incomplete, each with the note for its line."""
_BLOCK_BYTES = 1_024
"""The unit in which a conversation counts toward its user's quota."""


@dataclass(slots=True)
class Counts:
    """The results so far, as in the JSON output. The numbers from `imported` to `deleted` count messages."""

    skipped: int = 0
    imported: int = 0
    present: int = 0
    updated: int = 0
    changed_by_users: int = 0
    outdated: int = 0
    conflicts: int = 0
    missing: int = 0
    out_of_order: int = 0
    deleted: int = 0
    unlinked_replies: int = 0
    evicted: int = 0
    inexact_read_lines: int = 0
    refused: list[str] = field(default_factory=list)
    exceeded_limits: list[str] = field(default_factory=list)

    def add(self, outcome: ImportHistoryResponse.Outcome) -> None:
        """Counts a message."""
        setattr(self, _COUNTED_AS[outcome], getattr(self, _COUNTED_AS[outcome]) + 1)

    def summary(self) -> str:
        """Describes the messages that are as they should be."""
        rare = {"updated": self.updated, "deleted": self.deleted, "changed by users": self.changed_by_users}
        parts = [f"{self.imported:,} imported", f"{self.present:,} already present"]
        return ", ".join(parts + [f"{count:,} {what}" for what, count in rare.items() if count])

    def problems(self) -> list[str]:
        """Describes everything that makes the import incomplete."""
        found = {
            "refused conversations": len(self.refused),
            "messages that need --update": self.outdated,
            "IDs of other messages": self.conflicts,
            "missing messages": self.missing,
            "messages that were too old to be appended": self.out_of_order,
            "evictions by a quota or max_messages": self.evicted,
            "inexact `read` lines": self.inexact_read_lines,
            "exceeded limits": len(self.exceeded_limits),
        }
        return [f"{what}: {count:,}" for what, count in found.items() if count]


class Scope(NamedTuple):
    """One limit of one user, group or direct conversation."""

    kind: ImportHistoryResponse.Limit.Kind
    group_id: str
    user_id: str
    peer_id: str

    @classmethod
    def of(cls, request: ImportHistoryRequest, limit: ImportHistoryResponse.Limit) -> Scope:
        user_id, peer_id = request.user_id, request.peer_id
        if limit.is_peer:
            user_id, peer_id = peer_id, user_id
        is_shared = limit.kind == _Limit.KIND_USER_BYTES
        return cls(limit.kind, request.group_id, user_id, "" if is_shared else peer_id)

    def describe(self) -> tuple[str, str]:
        """Returns its name, and the command that raises it."""
        group, user = f"group {self.group_id}", f"user {self.user_id}"
        match self.kind:
            case _Limit.KIND_USER_BYTES:
                return f"history bytes of {user}", "kvctl quota set --user-history"
            case _Limit.KIND_GROUP_BYTES:
                return f"history bytes of {group}", "kvctl quota set --group-history"
            case _Limit.KIND_REACTION_BYTES:
                return f"reaction bytes of {group}", "kvctl quota set --group-history"
            case _ if self.group_id:
                return f"max_messages of {group}", "kvctl group set --history-max-messages"
            case _:
                remedy = "kvctl settings set --create --history-max-messages"
                return f"max_messages of {user}, with {self.peer_id}", remedy


class Demand:
    """What a dry run needs under each limit. The cluster judges each request alone, as none is stored."""

    def __init__(self) -> None:
        self._needed = Counter[Scope]()
        self._free: dict[Scope, int] = {}

    def add(
        self, request: ImportHistoryRequest, response: ImportHistoryResponse, charged: set[Scope]
    ) -> None:
        """Adds a request. `charged` collects the limits toward which its conversation counts."""
        for limit in response.limits:
            scope = Scope.of(request, limit)
            self._needed[scope] += limit.needed
            self._free[scope] = limit.free
            if limit.kind == _Limit.KIND_USER_BYTES and scope not in charged:
                self._needed[scope] += _BLOCK_BYTES - 1
            charged.add(scope)

    def forget_met(self, charged: set[Scope]) -> None:
        """Drops the limits of a finished conversation that are met and its own, which bounds the memory."""
        for scope in charged:
            if scope.kind != _Limit.KIND_USER_BYTES and self._needed[scope] <= self._free[scope]:
                del self._needed[scope], self._free[scope]

    def exceeded(self) -> Iterator[tuple[str, str]]:
        """Describes the limits that are too low, each with the command that raises it."""
        for scope, needed in sorted(self._needed.items()):
            if needed > (free := self._free[scope]):
                name, remedy = scope.describe()
                yield f"{name}: the import needs {needed:,}, and {free:,} are free", remedy
