"""The interface between the client-facing services (`kvraft.rpc`) and the node.

A write is proposed, and returns its result. A read waits until the state is fresh enough and then reads it
directly: the state does not change between two awaits, so such a read sees one revision. A longer read uses a
read snapshot (`views`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.machine.results import Answer
from kvraft.metrics.histogram import Histogram
from kvraft.node.admission.submissions import Submissions
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.parts import DEFAULT_OPTIONS, ListOptions
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.queue_waiters import QueueWaiters
from kvraft.node.disk.erasures import ErasureProgress
from kvraft.node.disk.jobs import Jobs
from kvraft.node.pacing import Pacer
from kvraft.node.protocols.forwarding import ChangeRequest
from kvraft.node.reads.pending_reads import OnFresh
from kvraft.node.reads.views import Views
from kvraft.node.scans import Scans
from kvraft.node.watches.watching import WatchHub
from kvraft.node.writes.overload import Overload
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId, Term
from kvraft.storage.interfaces import LayeredReader, StateReader, StateView
from kvraft.v1 import cluster_pb2


class Serving(Protocol):
    """A node that serves clients. `kvraft.node.node.Node` is the real one."""

    node_id: NodeId
    cells: Cells
    """Ownership and the other cells. Writes are routed without the caller's help."""
    pacer: Pacer
    """Runs work on many calls or devices."""
    watches: WatchHub
    """Sends changes to watch streams."""
    deliveries: DeliveryHub
    """Delivers messages to attached devices, on the leader."""
    queue_waiters: QueueWaiters
    """Calls that wait for a message, at any node."""
    jobs: Jobs
    """The account of background jobs."""
    scans: Scans
    """Scans of the state for damage."""
    views: Views
    """Read snapshots for long-running calls."""
    command_seconds: Histogram
    """The latency of commands, from acceptance until they are applied."""
    submissions: Submissions
    """Takes the writes of callers without a task. `write` uses it too."""

    async def write(
        self, command: bytes, *, grows_state: bool, work: int = 0, options: ListOptions = DEFAULT_OPTIONS
    ) -> Answer:
        """Proposes a command and returns its result. Raises RequestError, also if the command itself fails;
        the error says whether it was applied. Cancellation does not withdraw a proposed command. `work` is
        the estimated cost, or 0 to have it estimated."""
        ...

    def is_fresh(self) -> bool:
        """Returns whether the leader's lease allows a linearizable read of the state at once."""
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

    def check_no_mismatch(self) -> None:
        """Raises RequestError if a copy of the state is known to fail its verification."""
        ...

    async def moment(self) -> StateView:
        """Returns a read snapshot at the end of a log entry, whereas `state` may be within one. The caller
        must close it. Raises StorageError."""
        ...

    async def change_members(self, request: ChangeRequest) -> Configuration:
        """Has the leader change the membership, and returns the resulting configuration. A leadership
        transfer is only started. Raises RequestError."""
        ...

    @property
    def state(self) -> StateReader:
        """The applied state. It is valid only until the next await, because a received snapshot replaces
        it."""
        ...

    @property
    def stored(self) -> LayeredReader:
        """The store behind `state`, for scans that must bound their work."""
        ...

    @property
    def is_amid_entry(self) -> bool:
        """Whether `state` has only some of a log entry's commands."""
        ...

    @property
    def revision(self) -> int:
        """The revision of `state`."""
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
        """The applied membership and feature level."""
        ...

    @property
    def feature_level(self) -> int:
        """The highest feature level whose operations clients may use."""
        ...

    @property
    def refusal(self) -> RequestError | None:
        """The error for every call while this node's state has diverged, or None."""
        ...

    @property
    def is_stopping(self) -> bool:
        """Whether the node rejects new requests because it is shutting down."""
        ...

    @property
    def election_timeout_s(self) -> float:
        """The configured timeout, without `slack_s`."""
        ...

    @property
    def slack_s(self) -> float:
        """The extension of a timeout that spans a commit or an election, which grows on a slow disk."""
        ...

    @property
    def overload(self) -> Overload:
        """Counts the writes that this node refuses."""
        ...

    def compact_state(self) -> None:
        """Begins to copy the state into a smaller file. Raises RequestError."""
        ...

    def status(self) -> cluster_pb2.StatusResponse:
        """Returns this node's view of itself and the others, without names and addresses."""
        ...

    def digest_at(self, index: Index) -> int | None:
        """Returns the state's digest as of a log index, or None if it is no longer or not yet known."""
        ...

    def erasure(self, erasure_id: int, remote_ms: int = 0) -> ErasureProgress:
        """Returns this node's progress with an erasure, whose ID is its revision. For that of another
        cell, `remote_ms` is its time, and the ID is that of the rewrite that it caused here."""
        ...

    def wake(self) -> None:
        """Schedules a turn, so that a change to `deliveries` takes effect without delay."""
        ...

    def fail(self, failure: BaseException) -> None:
        """Stops the node after a fatal error, or fences it if its state is damaged."""
        ...
