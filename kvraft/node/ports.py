"""The replica's I/O interfaces: asyncio, threads and gRPC in a node, queues in the simulator. Nothing here
blocks: a slow operation is started, and the replica is notified when it completes."""

from __future__ import annotations

from typing import Protocol

from kvraft.node.protocols.divergence import DigestMessage
from kvraft.node.protocols.forwarding import ForwardAnswer, ForwardRequest
from kvraft.raft.configuration import Configuration
from kvraft.raft.messages import Message
from kvraft.raft.ready import SendSnapshot
from kvraft.raft.types import Index, NodeId
from kvraft.storage.interfaces import Cleaned, InstalledSnapshot, LogWrite, StateStore, StateView


class Peers(Protocol):
    """The connections to the other nodes. Any message may be lost silently."""

    def follow(self, members: Configuration) -> None:
        """Updates the connections to match these members and their addresses."""
        ...

    def disconnect(self, node_id: NodeId) -> None:
        """Closes the streams that a removed node has opened."""
        ...

    def send(self, message: Message) -> None:
        """Sends a message to `message.target`, in order with what was sent there before."""
        ...

    def forward(self, leader: NodeId, request: ForwardRequest) -> bool:
        """Sends a request to the leader. Requests may be lost, but those of one process are never reordered
        (see `kvraft.node.writes.proposals`). Returns False if it certainly was not sent."""
        ...

    def answer(self, follower: NodeId, answer: ForwardAnswer) -> None:
        """Responds to a follower's forwarded request."""
        ...

    def send_digest(self, peer: NodeId, message: DigestMessage) -> None:
        """Sends a message of the divergence check between the leader and a member."""
        ...

    def log_diverged(self, node: NodeId, index: Index) -> None:
        """Logs that the state of a node, maybe this one, differs from a majority's at this index."""
        ...

    def log_refused(self, peer: NodeId, why: str, count: int) -> None:
        """Logs a peer's protocol violation, of which there have been `count`. `why` completes a sentence that
        begins with the peer's name."""
        ...

    def send_snapshot(self, order: SendSnapshot, view: StateView) -> None:
        """Begins a transfer and closes the view after it; ends with `Replica.snapshot_sent`."""
        ...


class Disk(Protocol):
    """This node's disk. Operations return no errors: they wait for space, and any other failure stops the
    node."""

    @property
    def log_is_stalled(self) -> bool:
        """Whether a log write is waiting for disk space."""
        ...

    def write_log(self, write: LogWrite) -> None:
        """Begins one durable write; ends with `Replica.log_written`. One at a time."""
        ...

    def flush_state(self, state: StateStore) -> None:
        """Begins `state.flush()`; ends with `Maintenance.state_flushed`, also if it finds no room. One at a
        time."""
        ...

    def compact_log(self, base_index: Index) -> None:
        """Begins dropping old segments; ends with `Maintenance.log_compacted`. One at a time."""
        ...

    def rewrite_state(self, cleaned: Cleaned) -> None:
        """Starts a rewrite. Each later flush copies a part of the state into new files."""
        ...

    def abandon_rewrite(self) -> None:
        """Abandons the copy and starts deleting it. Must not be called during a flush."""
        ...

    def rebase_log(self, snapshot: InstalledSnapshot) -> None:
        """Begins `LogStorage.rebase`; ends with `Maintenance.log_rebased`. One at a time."""
        ...

    def exchange_state(self, generation: int, revision: int, time_ms: int) -> None:
        """Switches to the rewritten state, which is at `revision`, and starts deleting the old files."""
        ...

    @property
    def is_tidy(self) -> bool:
        """Whether the files of all states but the present one are deleted."""
        ...

    def open_state(self, generation: int) -> StateStore:
        """Switches to a received snapshot and returns it. Closes the old state and starts deleting it."""
        ...

    def discard_snapshot(self, generation: int) -> None:
        """Starts deleting a received snapshot that will not be installed."""
        ...
