"""What this package needs from the node that it runs in. `kvraft.node.node.Node` implements it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.node.replica.replica import Replica
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import NodeId, Term
from kvraft.storage.interfaces import StateReader, StateView
from kvraft.v1.cluster_pb2 import FinalizeUpgradeRequest


class LocalNode(Protocol):
    """See `kvraft.node.serving.Serving` for the members that it also has."""

    replica: Replica

    def gather(self, *, arrived: int = 1) -> None:
        """Schedules a turn for the commands that were submitted to the replica."""
        ...

    def collect(self, submit: Callable[[], None], *, arrived: int, callers: int) -> None: ...

    @property
    def is_busy(self) -> bool: ...

    @property
    def slack_s(self) -> float: ...

    async def moment(self, at_that_moment: Callable[[], None] = ...) -> StateView:
        """Returns a read snapshot. The callback runs before any later entry is applied."""
        ...

    async def digest_shards(self) -> None: ...

    async def confirm_state(self) -> None: ...

    async def fresh(self) -> None: ...

    async def change_members(self, request: FinalizeUpgradeRequest) -> Configuration: ...

    def fail(self, failure: BaseException) -> None: ...

    @staticmethod
    def now_ms() -> int: ...

    def time_ms(self) -> int: ...

    @property
    def state(self) -> StateReader: ...

    @property
    def revision(self) -> int: ...

    @property
    def term(self) -> Term: ...

    @property
    def leader_id(self) -> NodeId | None: ...

    @property
    def knows_all_committed(self) -> bool: ...

    @property
    def members(self) -> Configuration: ...

    @property
    def feature_level(self) -> int: ...

    @property
    def refusal(self) -> RequestError | None: ...
