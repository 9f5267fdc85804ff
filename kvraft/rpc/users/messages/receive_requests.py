"""Validation of the requests of receivers. Each function raises RequestError, which names the field."""

from __future__ import annotations

from google.protobuf.duration_pb2 import Duration

from kvraft.api.limits import NACK_DELAY_S_MAX, NACK_REASON_BYTES_MAX, WINDOW_BYTES_MAX, WINDOW_MESSAGES_MAX
from kvraft.machine.users.core import policy
from kvraft.node.deliveries.attachment import AttachOrder, Nack
from kvraft.node.serving import Serving
from kvraft.rpc.core.rules import check_most, invalid
from kvraft.rpc.validation.checks import check_bytes, check_device_id, check_user_id
from kvraft.v1 import admin_pb2, message_pb2

WINDOW_MESSAGES_DEFAULT = 100
PULL_MESSAGES_MAX = 256
PULL_MESSAGES_DEFAULT = 50
PULL_WAIT_S_MAX = 60


def attach_order(node: Serving, attach: message_pb2.ReceiveCommand.Attach) -> AttachOrder:
    """Validates an attach command and applies its defaults. Under the legacy lifetime policy, a disconnect
    or a takeover always counts as a failed delivery."""
    check_user_id("attach.user_id", attach.user_id)
    check_device_id("attach.device_id", attach.device_id)
    check_most("attach.window_messages", attach.window_messages, WINDOW_MESSAGES_MAX)
    check_most("attach.window_bytes", attach.window_bytes, WINDOW_BYTES_MAX)
    is_legacy = policy.of(node.state, node.feature_level) == admin_pb2.LIFETIME_POLICY_LEGACY
    return AttachOrder(
        attachment_id=attach.attachment_id,
        user_id=attach.user_id,
        device_id=attach.device_id,
        epoch=attach.epoch,
        window_messages=attach.window_messages or WINDOW_MESSAGES_DEFAULT,
        window_bytes=attach.window_bytes or WINDOW_BYTES_MAX,
        fail_on_disconnect=attach.fail_on_disconnect or is_legacy,
        fail_on_takeover=is_legacy,
        fail_on_detach=attach.fail_on_disconnect,
        wants_reactions=attach.reaction_events,
    )


def checked_acknowledgement(
    acknowledge: message_pb2.ReceiveCommand.Acknowledge,
) -> tuple[list[int], list[Nack]]:
    """Returns the individually acknowledged sequence numbers and the rejected messages."""
    seqs, nacks = acknowledge.seqs[:], acknowledge.nacks[:]
    if not seqs and not nacks:
        return [], []
    for position, nack in enumerate(nacks):
        check_nack(f"acknowledge.nacks[{position}]", nack)
    return seqs, [
        Nack(nack.seq, nack.delay.ToMilliseconds(), nack.reason, nack.always_count) for nack in nacks
    ]


def check_nack(field: str, nack: message_pb2.Nack) -> None:
    """Checks a negative acknowledgement, apart from its sequence number."""
    seconds(f"{field}.delay", nack.delay, NACK_DELAY_S_MAX)
    check_bytes(f"{field}.reason", nack.reason, NACK_REASON_BYTES_MAX)


def pull_size(request: message_pb2.PullMessagesRequest) -> int:
    """Validates a pull, and returns the maximum number of messages."""
    check_user_id("user_id", request.user_id)
    check_device_id("device_id", request.device_id)
    check_most("max_messages", request.max_messages, PULL_MESSAGES_MAX)
    return request.max_messages or PULL_MESSAGES_DEFAULT


def seconds(field: str, duration: Duration, seconds_max: int) -> float:
    """Returns a duration in seconds. Raises RequestError unless it is from 0 to `seconds_max`."""
    found = duration.seconds + duration.nanos / 1e9
    if not 0 <= found <= seconds_max:
        raise invalid(field, f"is {found:,} s; 0 to {seconds_max:,} are allowed")
    return found
