"""Batches the acknowledgements of a node's receivers into one log entry every few milliseconds.

While a proposal is in flight, they wait for the next entry, for at most 10 ms, or until they cover 256
messages. Each queue's then form one command, and all commands one proposal. A lone receiver does not wait.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from kvraft.internal.v1 import command_pb2
from kvraft.node.deliveries.attachment import Attachment, Nack
from kvraft.v1 import user_data_pb2

GATHER_MS = 10
RETRY_MS = 100
"""How long what was refused, because the node is overloaded, waits before it is proposed again."""
MESSAGES_MAX = 256
"""So many do not wait any longer."""
COMMANDS_MAX = 1_000
"""Of one proposal."""
NEVER_MS = 1 << 62


class Acknowledged:
    """What a receiver said of messages, and is not yet applied."""

    __slots__ = ("attachment", "refusals", "seqs", "through_seq")

    def __init__(self, attachment: Attachment) -> None:
        self.attachment = attachment
        self.through_seq = 0
        self.seqs: dict[int, None] = {}
        self.refusals: dict[int, Nack] = {}

    def add(self, through_seq: int, seqs: Iterable[int], refusals: Iterable[Nack]) -> None:
        self.through_seq = max(self.through_seq, through_seq)
        for seq in seqs:
            self.seqs[seq] = None
        if self.seqs:
            self.seqs = {seq: None for seq in self.seqs if seq > self.through_seq}
        for refusal in refusals:
            self.refusals[refusal.seq] = refusal

    @property
    def confirms(self) -> bool:
        """Whether there is something to confirm."""
        return bool(self.through_seq or self.seqs)

    def fill(self, command: user_data_pb2.UserDataCommand) -> None:
        """Makes an empty command acknowledge these messages."""
        order, acknowledge = self.attachment.order, command.acknowledge_messages
        acknowledge.user_id, acknowledge.device_id = order.user_id, order.device_id
        acknowledge.epoch, acknowledge.through_seq = order.epoch, self.through_seq
        if self.seqs:
            acknowledge.seqs.extend(self.seqs)
        for refusal in self.refusals.values():
            acknowledge.nacks.add(seq=refusal.seq, reason=refusal.reason)


class FailedDelivery:
    """A message that a receiver had not answered when its attachment broke off."""

    __slots__ = ("device", "reason", "seq")

    def __init__(self, device: tuple[str, str], seq: int, reason: str) -> None:
        self.device, self.seq, self.reason = device, seq, reason

    def fill(self, command: user_data_pb2.UserDataCommand) -> None:
        """Makes an empty command count this failure."""
        failure = command.fail_delivery
        failure.user_id, failure.device_id = self.device
        failure.seq, failure.reason = self.seq, self.reason


Item = Acknowledged | FailedDelivery


class Gathering:
    """What is to be proposed next, in the order in which it came."""

    __slots__ = ("_acknowledged", "_failed", "_messages", "due_ms")

    def __init__(self) -> None:
        self._acknowledged: dict[Attachment, Acknowledged] = {}
        self._failed: list[FailedDelivery] = []
        self._messages = 0
        self.due_ms = NEVER_MS
        """When it is to be proposed."""

    def acknowledge(
        self,
        attachment: Attachment,
        through_seq: int,
        seqs: Iterable[int],
        refusals: Iterable[Nack],
        *,
        messages: int,
        due_ms: int,
    ) -> None:
        """Adds what a receiver said of `messages` messages."""
        acknowledged = self._acknowledged.get(attachment)
        if acknowledged is None:
            acknowledged = self._acknowledged[attachment] = Acknowledged(attachment)
            attachment.unconfirmed += 1
        acknowledged.add(through_seq, seqs, refusals)
        self._messages += messages
        self.due_ms = min(self.due_ms, due_ms if self._messages < MESSAGES_MAX else 0)

    def fail(self, failure: FailedDelivery, due_ms: int) -> None:
        """Adds a failed delivery, which is proposed after the acknowledgements."""
        self._failed.append(failure)
        self.due_ms = min(self.due_ms, due_ms)

    def take(self) -> Iterator[list[Item]]:
        """Everything, in proposals."""
        items: list[Item] = [*self._acknowledged.values(), *self._failed]
        self.clear()
        remaining = iter(items)
        while proposal := list(islice(remaining, COMMANDS_MAX)):
            yield proposal

    def clear(self) -> None:
        """Drops everything that is to be proposed."""
        self._acknowledged, self._failed = {}, []
        self._messages, self.due_ms = 0, NEVER_MS


def proposal(items: Iterable[Item]) -> bytes:
    """Returns the command that does all of it."""
    command = command_pb2.Command()
    add = command.list.commands.add
    for item in items:
        item.fill(add().user_data)
    return command.SerializeToString()
