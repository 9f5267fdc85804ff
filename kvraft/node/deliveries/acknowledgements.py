"""Batches the acknowledgements of a node's receivers into one log entry every few milliseconds.

While a proposal is in flight, they wait for the next entry, for at most 10 ms, or until they cover 256
messages. Each queue's then form one command, and all commands one proposal. A lone receiver does not wait.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.node.deliveries.attachment import Attachment, Nack
from kvraft.v1 import message_pb2, user_data_pb2

GATHER_MS = 10
"""The longest wait for a batch."""
RETRY_MS = 100
"""The backoff before acknowledgements whose proposal has failed are proposed again."""
MESSAGES_MAX = 256
"""A batch that covers this many messages is proposed at once."""
COMMANDS_MAX = 1_000
"""The most commands in one proposal."""
NEVER_MS = 1 << 62


class Acknowledged:
    """One attachment's acknowledgements and negative acknowledgements that are not yet applied."""

    __slots__ = ("attachment", "refusals", "seqs", "through_seq")

    def __init__(self, attachment: Attachment) -> None:
        self.attachment = attachment
        self.through_seq = 0
        self.seqs: dict[int, None] = {}
        self.refusals: dict[int, Nack] = {}

    def add(self, through_seq: int, seqs: Iterable[int], refusals: Iterable[Nack]) -> None:
        """Merges more of them. Sequence numbers that the cumulative `through_seq` covers are dropped."""
        self.through_seq = max(self.through_seq, through_seq)
        for seq in seqs:
            self.seqs[seq] = None
        if self.seqs:
            self.seqs = {seq: None for seq in self.seqs if seq > self.through_seq}
        for refusal in refusals:
            self.refusals[refusal.seq] = refusal

    @property
    def confirms(self) -> bool:
        """Whether it has positive acknowledgements, for which the receiver expects `AckConfirmed`."""
        return bool(self.through_seq or self.seqs)

    def write(self, writer: Writer) -> None:
        """Writes the `UserDataCommand` that acknowledges these messages."""
        order, start = self.attachment.order, writer.begin(fields.UserDataCommand_acknowledge_messages)
        writer.text(fields.AcknowledgeMessagesRequest_user_id, order.user_id)
        writer.text(fields.AcknowledgeMessagesRequest_device_id, order.device_id)
        writer.integer(fields.AcknowledgeMessagesRequest_epoch, order.epoch)
        writer.integer(fields.AcknowledgeMessagesRequest_through_seq, self.through_seq)
        if self.seqs or self.refusals:
            rest = message_pb2.AcknowledgeMessagesRequest(seqs=list(self.seqs))
            for refusal in self.refusals.values():
                rest.nacks.add(seq=refusal.seq, reason=refusal.reason, always_count=refusal.always_count)
            writer.fields(rest.SerializeToString())
        writer.end(start)


class FailedDelivery:
    """A message that was unacknowledged when its attachment broke off. It counts toward a dead letter."""

    __slots__ = ("device", "reason", "seq")

    def __init__(self, device: tuple[str, str], seq: int, reason: str) -> None:
        self.device, self.seq, self.reason = device, seq, reason

    def write(self, writer: Writer) -> None:
        """Writes the `UserDataCommand` that counts this failure."""
        command = user_data_pb2.UserDataCommand()
        failure = command.fail_delivery
        failure.user_id, failure.device_id = self.device
        failure.seq, failure.reason = self.seq, self.reason
        writer.fields(command.SerializeToString())


Item = Acknowledged | FailedDelivery


class Gathering:
    """The next batch of acknowledgements and failed deliveries, in order of arrival."""

    __slots__ = ("_acknowledged", "_failed", "_messages", "due_ms")

    def __init__(self) -> None:
        self._acknowledged: dict[Attachment, Acknowledged] = {}
        self._failed: list[FailedDelivery] = []
        self._messages = 0
        self.due_ms = NEVER_MS
        """When the batch must be proposed."""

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
        """Adds a receiver's acknowledgements, which cover `messages` messages, to its attachment's one
        command."""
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
        """Empties the batch and yields the items of each proposal."""
        items: list[Item] = [*self._acknowledged.values(), *self._failed]
        self.clear()
        remaining = iter(items)
        while proposal := list(islice(remaining, COMMANDS_MAX)):
            yield proposal

    def clear(self) -> None:
        """Empties the batch."""
        self._acknowledged, self._failed = {}, []
        self._messages, self.due_ms = 0, NEVER_MS


def proposal(items: Iterable[Item]) -> bytes:
    """Returns the encoded command list for these items."""
    writer = Writer()
    for item in items:
        command, user_data = writer.begin(fields.CommandList_commands), writer.begin(fields.Command_user_data)
        item.write(writer)
        writer.end(user_data)
        writer.end(command)
    writer.data(fields.Command_list, writer.take())
    return writer.take()
