"""What the services of clients may ask of a node: the one way from `kvraft.rpc` to what lies behind it.

A write is proposed and answered. A read waits until the state is as fresh as it must be, and then looks at
it: between two awaits the state stands still, so whatever is read there is of one revision. What takes longer
reads a view.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.machine.results import Answer
from kvraft.metrics.histogram import Histogram
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.queue_waiters import QueueWaiters
from kvraft.node.erasures import ErasureProgress
from kvraft.node.forwarding import ChangeRequest
from kvraft.node.reads import OnFresh
from kvraft.node.submissions import Submissions
from kvraft.node.views import Views
from kvraft.node.watches.watching import WatchHub
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, Term
from kvraft.storage.interfaces import StateReader, StateView
from kvraft.v1 import cluster_pb2


class Serving(Protocol):
    """A node that serves clients. `kvraft.node.node.Node` is the real one."""

    node_id: NodeId
    cells: Cells
    """Ownership and the other cells. Writes are routed without the caller's help."""
    watches: WatchHub
    """Sends changes to watch streams."""
    deliveries: DeliveryHub
    """Hands messages to the devices that are connected; at the leader."""
    queue_waiters: QueueWaiters
    """Calls that wait for a message, at any node."""
    views: Views
    """Moments of the state, for calls that read for long."""
    command_seconds: Histogram
    """What commands took until they were applied."""
    submissions: Submissions
    """Takes the writes of callers without a task. `write` uses it too."""

    async def write(
        self, command: bytes, *, grows_state: bool, work: int = 0, options: ListOptions = DEFAULT_OPTIONS
    ) -> Answer:
        """Proposes a command and waits for its answer. Raises RequestError, which says whether it was
        applied; also where the command was applied and refused. A caller that stops waiting takes nothing
        back. `work`: about how much it is, if whoever calls knows (0: it is estimated)."""
        ...

    def when_fresh(self, on_fresh: OnFresh) -> None:
        """Like `fresh`, with a callback that reads the state before it returns. For `collect` callbacks."""
        ...

    def collect(self, submit: Callable[[], None], *, arrived: int, callers: int) -> None:
        """Calls `submit` once, just before the next turn that takes requests. The numbers of calls that
        have just `arrived` and of all `callers` in flight determine how long the node waits for more."""
        ...

    @staticmethod
    def now_ms() -> int:
        """Returns the milliseconds of the monotonic clock."""
        ...

    async def fresh(self) -> None:
        """Waits until the state may be read linearizably. Raises RequestError."""
        ...

    async def at_least(self, revision: int) -> None:
        """Waits until the state has `revision`. Raises RequestError."""
        ...

    async def moment(self) -> StateView:
        """Returns the state as it is after an entry of the log, which `state` may be in the middle of; to be
        closed. Raises StorageError."""
        ...

    async def change_members(self, request: ChangeRequest) -> Configuration:
        """Has the leader change who belongs to the cluster, and returns the members since. To hand over
        leadership only begins. Raises RequestError."""
        ...

    @property
    def state(self) -> StateReader:
        """The rows as they are until the next await. A received snapshot exchanges the whole, so nobody keeps
        it for longer."""
        ...

    @property
    def revision(self) -> int:
        """Of the state."""
        ...

    @property
    def clock_ms(self) -> int:
        """Replicated time as of the last entry, which is the same on every node at the same revision."""
        ...

    def time_ms(self) -> int:
        """Returns replicated time, which keeps advancing between entries."""
        ...

    @property
    def term(self) -> Term: ...

    @property
    def leader_id(self) -> NodeId | None:
        """The leader of the term, if it is known."""
        ...

    @property
    def leads(self) -> bool: ...

    @property
    def knows_all_committed(self) -> bool:
        """Whether this node leads and has applied everything that earlier leaders committed."""
        ...

    @property
    def members(self) -> Configuration:
        """Who belongs to the cluster, and at which feature level, as far as this node has applied it."""
        ...

    @property
    def feature_level(self) -> int:
        """Up to which feature level clients may ask for operations."""
        ...

    @property
    def refusal(self) -> RequestError | None:
        """What every call is answered while the state of this node is not to be believed."""
        ...

    @property
    def is_stopping(self) -> bool:
        """Whether no new requests are taken."""
        ...

    def compact_state(self) -> None:
        """Begins to copy the state into a smaller file. Raises RequestError."""
        ...

    def status(self) -> cluster_pb2.StatusResponse:
        """Returns this node's view of itself and the others, without names and addresses."""
        ...

    def digest_at(self, index: Index) -> int | None:
        """Returns the digest of the state when this entry had been applied; None if it is not remembered."""
        ...

    def erasure(self, erasure_id: int) -> ErasureProgress:
        """Returns this node's progress with an erasure, whose ID is its revision."""
        ...

    def wake(self) -> None:
        """Makes a turn due: something was done to `deliveries` that is not to wait for the next one."""
        ...

    def fail(self, failure: BaseException) -> None:
        """Stops the node, which cannot go on."""
        ...
