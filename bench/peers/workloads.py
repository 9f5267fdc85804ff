"""The loads under which contenders are compared.

`deliver` is the full life of a message. A caller sends a message with an ID and waits until the recipient has
received it and the system has confirmed its acknowledgement. Both systems run under these conditions:

- 3 replicas that fsync, and one durable, replicated consumer per mailbox: a device queue with a session in
  kvraft, a filtered pull consumer on one stream in JetStream.
- One connection for all senders and one for all receivers, both to the leader. Each message is acknowledged
  on arrival, with a window of 100 per mailbox.
- A new cluster for every measurement, so that idle consumers never take CPU time from another contender.
  Creating the consumers and delivering a first message to each is not measured, but has a time limit.
- Rounds last twice as long as for other operations, because an operation takes longer.
- A message that is lost, altered, misrouted or still unacknowledged after the run counts as a failure.

kvraft deletes a message when it is acknowledged. JetStream's stream keeps it, which is less work.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

OPERATIONS = ("put", "get", "send", "deliver")


@dataclass(frozen=True, slots=True, order=True)
class Workload:
    """One operation at one level of concurrency."""

    operation: str
    callers: int
    connections: int = 1
    """Client connections, over which the callers are spread evenly."""
    mailboxes: int = 0
    """Mailboxes with a consumer; 0 except for `deliver`."""

    @property
    def concurrency(self) -> str:
        """The number of callers, with the connections and mailboxes if they are set."""
        connections = f" on {self.connections:,} connections" if self.connections > 1 else ""
        mailboxes = f" to {self.mailboxes:,} mailboxes" if self.mailboxes else ""
        return f"{self.callers:,}{connections}{mailboxes}"


def combinations(
    operations: Sequence[str], callers: Sequence[int], connections: Sequence[int], mailboxes: Sequence[int]
) -> Iterator[Workload]:
    """Yields every combination with at most one connection per caller. `deliver` uses one connection."""
    for operation in operations:
        for count in callers:
            if operation == "deliver":
                yield from (Workload(operation, count, mailboxes=each) for each in mailboxes)
            else:
                yield from (Workload(operation, count, each) for each in connections if each <= count)


def core_suite() -> Iterator[tuple[Workload, Sequence[str]]]:
    """Yields the workloads behind the headline figures, each with the keys of its contenders."""
    direct = ("etcd", "jetstream-ids", "unary")
    loaded = (*direct, "secure", "lease", "go", "before-go")
    for operation in ("put", "get", "send"):
        if operation != "send":
            yield Workload(operation, 1), (*direct, "lease")
        yield Workload(operation, 64), (*loaded, "grpcio")
        yield Workload(operation, 64, connections=64), direct
        yield Workload(operation, 1_000), loaded
    for mailboxes in (1_000, 10_000):
        yield Workload("deliver", 256, mailboxes=mailboxes), direct
