"""Known bugs of message queues, put in on purpose: what others have lost, doubled or shown to the wrong
people."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest

from kvraft.machine import features
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import policy
from kvraft.machine.users.core.space import Touched
from kvraft.machine.users.messages import deduplication
from kvraft.machine.users.queues import bodies
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.node.deliveries.attachment import Attachment, Nack
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.delivery_stream import DeliveryStream
from kvraft.node.deliveries.events import AckConfirmed
from kvraft.node.replica.applying import Applying
from kvraft.raft.types import Entry, EntryKind

Patch = pytest.MonkeyPatch


def _forgets_what_was_sent(patch: Patch) -> None:
    patch.setattr(deduplication.SendRecord, "answer", lambda _: None)
    patch.setattr(deduplication.SendRecord, "remember", lambda *_: None)


def _remembers_one_generation(patch: Patch) -> None:
    """Short ones: with real generations a run would have to last a day."""
    patch.setattr(deduplication, "REMEMBERED_MS", 2_000)


def _nobody_is_blocked(patch: Patch) -> None:
    patch.setattr(blocks, "scope", lambda *_: None)


def _confirms_before_it_is_applied(patch: Patch) -> None:
    acknowledge = DeliveryHub.acknowledge

    def at_once(
        hub: DeliveryHub,
        stream: DeliveryStream,
        attachment_id: int,
        *,
        through_seq: int,
        seqs: Sequence[int],
        refusals: Sequence[Nack],
    ) -> None:
        if attachment_id in stream.attachments and (through_seq or seqs):
            stream.queue(AckConfirmed(attachment_id, through_seq, tuple(seqs)))
        acknowledge(hub, stream, attachment_id, through_seq=through_seq, seqs=seqs, refusals=refusals)

    patch.setattr(DeliveryHub, "acknowledge", at_once)


def _a_full_window_skips(patch: Patch) -> None:
    """What does not fit the window is taken for delivered, and acknowledged with what comes after it."""
    deliver_next = Attachment._deliver_next

    def skip(attachment: Attachment, row: QueueRow) -> bool:
        is_done = deliver_next(attachment, row)
        if is_done and not attachment.has_room(0):
            attachment.position = min(attachment.position + 1, row.next_seq - 1)
        return is_done

    patch.setattr(Attachment, "_deliver_next", skip)


def _new_messages_are_not_told(patch: Patch) -> None:
    """A connected device hears of messages only when something else happens to it; in the end it waits for
    ever."""

    def publish(hub: DeliveryHub, touched: Touched) -> None:
        touched.queues.clear()
        real(hub, touched)

    real = DeliveryHub.publish
    patch.setattr(DeliveryHub, "publish", publish)


def _bodies_are_never_released(patch: Patch) -> None:
    patch.setattr(bodies, "release", lambda *_: None)


def _numbers_are_given_twice(patch: Patch) -> None:
    """The number of the last message is given again once it is gone."""
    settle = OpenQueue.settle

    def reuse(queue: OpenQueue) -> None:
        settle(queue)
        if not queue.row.live and queue.row.acked and not queue.row.scheduled:
            queue.row.next_seq -= 1
            queue.row.ack_floor -= 1
            queue.row.acked -= 1

    patch.setattr(OpenQueue, "settle", reuse)


def _rights_count_at_the_door_alone(patch: Patch) -> None:
    patch.setattr(revocations, "rights_changed", lambda *_: False)


def _applies_at_the_latest_level(patch: Patch) -> None:
    """Uses the newest configuration in the log, so a replay or a lagging node applies old entries
    differently."""

    def begin(applying: Applying, entry: Entry) -> object:
        replica = applying._replica
        if entry.kind is not EntryKind.COMMAND:
            return iter(())
        return replica.machine.apply(entry.data, entry.term, replica.raft.configuration.level)

    patch.setattr(Applying, "_begin", begin)


def _feature_from(name: str, level: int) -> Callable[[Patch], None]:
    return lambda patch: patch.setattr(features, name, level)


MAIL_MUTANTS: tuple[tuple[str, Callable[[Patch], None]], ...] = (
    ("messages sent again are new ones", _forgets_what_was_sent),
    ("messages are remembered too briefly", _remembers_one_generation),
    ("connected devices are not told of messages", _new_messages_are_not_told),
    ("blocks are not looked at", _nobody_is_blocked),
    ("acknowledgements confirmed before they are applied", _confirms_before_it_is_applied),
    ("a message that does not fit the window is skipped", _a_full_window_skips),
    ("a shared body is never released", _bodies_are_never_released),
    ("a queue's last number is given again", _numbers_are_given_twice),
    ("rights that were withdrawn still count for a command", _rights_count_at_the_door_alone),
    ("entry applied at the level of a later entry", _applies_at_the_latest_level),
    ("sequence numbers continue before level 2", _feature_from("MONOTONIC_SEQUENCES", 0)),
    ("collapse keys are private before level 2", _feature_from("SENDER_COLLAPSE_KEYS", 0)),
    ("blocks stop group adds before level 2", _feature_from("BLOCKED_INVITATIONS", 0)),
    ("revocations are recorded before level 2", _feature_from("DURABLE_REVOCATION", 0)),
    ("an unregistered device cannot be revoked", _feature_from("DURABLE_REVOCATION", 3)),
    ("a re-registered device reuses numbers", _feature_from("MONOTONIC_SEQUENCES", 3)),
    ("an end user collapses another's message", _feature_from("SENDER_COLLAPSE_KEYS", 3)),
    ("a blocked user adds the blocker to a group", _feature_from("BLOCKED_INVITATIONS", 3)),
    ("a service collapses another sender's message", _feature_from("PRIVATE_COLLAPSE_KEYS", 10)),
    ("a device is not told what skips its full queue", _feature_from("MISSED_MESSAGES", 10)),
    (
        "an upgrade loses the legacy policy",
        lambda patch: patch.setattr(policy, "initialize", lambda *_: None),
    ),
    ("every cluster has the legacy policy", lambda patch: patch.setattr(policy, "is_legacy", lambda _: True)),
)
