"""Signs a client's command with its caller, routes it to its cell, and times it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache, partial
from time import monotonic_ns

from kvraft.internal.v1 import command_pb2
from kvraft.machine.caller import Caller
from kvraft.machine.results import Answer
from kvraft.metrics.histogram import Histogram
from kvraft.node.admission.submissions import Stages
from kvraft.node.cells.cells import Cells
from kvraft.node.cells.parts import ListOptions, Outcome
from kvraft.node.cells.router import after_rerouting, is_numbered_and_moved
from kvraft.node.replica.replica import Replica
from kvraft.node.writes.stages import of_write
from kvraft.node.writes.waiter import Requester


@lru_cache(maxsize=8_192)
def _signature(caller: Caller) -> bytes:
    """Returns the encoded `Command` fields that identify a principal. Protobuf merges concatenated messages,
    so appending them signs a command without parsing it."""
    command = command_pb2.Command(
        principal=caller.name, is_operator=caller.is_operator, rights_revision=caller.rights_revision
    )
    return command.SerializeToString()


class Dispatcher:
    """Implements `submissions.Proposer.propose` for one node."""

    def __init__(
        self, replica: Replica, cells: Cells, seconds: Histogram, gather: Callable[[], None]
    ) -> None:
        self.replica, self.cells, self.seconds, self.gather = replica, cells, seconds, gather

    def propose(
        self,
        command: bytes,
        *,
        caller: Caller,
        grows_state: bool,
        work: int,
        traces: tuple[str, ...],
        options: ListOptions,
        requester: Requester,
        on_outcome: Callable[[Outcome, Stages], None],
    ) -> None:
        """Routes a command to its cell. The callback runs once, possibly at once."""
        if caller.name or caller.rights_revision:
            command += _signature(caller)
        sent = _Command(
            self, command, grows_state, work, traces, options, requester, on_outcome, monotonic_ns()
        )
        if self.replica.machine.shards is not None:
            sent.route()
            return
        self.replica.submit(
            command,
            grows_state=grows_state,
            now_ms=sent.accepted_ns // 1_000_000,
            on_answer=sent,
            work=work,
            traces=traces,
            stream=options.order,
            requester=requester,
        )


@dataclass
class _Command:
    """A command in flight, which is also the callback for its outcome."""

    dispatcher: Dispatcher
    command: bytes
    grows_state: bool
    work: int
    traces: tuple[str, ...]
    options: ListOptions
    requester: Requester
    on_outcome: Callable[[Outcome, Stages], None]
    accepted_ns: int
    is_routed: bool = False

    def route(self) -> None:
        """Submits the command to the router of a sharded cluster."""
        self.is_routed = True
        self.dispatcher.cells.submit(
            self.command,
            grows_state=self.grows_state,
            work=self.work,
            traces=self.traces,
            options=self.options,
            requester=self.requester,
            on_answer=self,
        )

    def __call__(self, answer: Outcome) -> None:
        """Reports the outcome with its latency by stage, or routes a command that sharding has overtaken."""
        replica = self.dispatcher.replica
        if not isinstance(answer, Answer):
            self.on_outcome(answer, {})
        elif (
            not self.is_routed
            and replica.machine.shards is not None
            and is_numbered_and_moved(self.command, answer)
        ):  # the cluster has become sharded since it was proposed
            self.on_outcome = partial(_report_rerouted, self.on_outcome, answer)
            self.route()
            self.dispatcher.gather()
        else:
            now_ns = monotonic_ns()
            self.dispatcher.seconds.note((now_ns - self.accepted_ns) / 1e9)
            given_ms, committed_ms = replica.proposals.given_ms, replica.applying.committed_ms
            stages = of_write(self.accepted_ns // 1_000_000, given_ms, committed_ms, now_ns // 1_000_000)
            self.on_outcome(answer, stages)


def _report_rerouted(
    on_outcome: Callable[[Outcome, Stages], None], first: Answer, outcome: Outcome, stages: Stages
) -> None:
    on_outcome(after_rerouting(first, outcome), stages)
