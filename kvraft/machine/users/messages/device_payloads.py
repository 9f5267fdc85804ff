"""A different payload for each device of a direct conversation."""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Sequence
from dataclasses import replace

from kvraft.api.reasons import Reason
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.core.rows import Device, devices_of
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2

_LENGTHS = struct.Struct(">III")


def by_device(payloads: Iterable[message_pb2.DevicePayload]) -> dict[Device, bytes]:
    """Indexes the payloads of a request."""
    return {(each.user_id, each.device_id): each.payload for each in payloads}


def mismatch(
    state: StateReader, given: Iterable[Device], user_id: str, sender_id: str, sender_device_id: str
) -> Failed | None:
    """Compares the devices in a request with those of the recipient and the sender's other devices."""
    expected = {*devices_of(state, user_id), *devices_of(state, sender_id, sender_device_id)}
    missing, extra = expected.difference(given), set(given) - expected
    if not missing and not extra:
        return None
    metadata = (("missing_devices", _as_json(missing)), ("extra_devices", _as_json(extra)))
    return Failed(Reason.DEVICE_LIST_STALE, metadata=metadata)


def _as_json(devices: Iterable[Device]) -> str:
    listed = [{"user_id": user_id, "device_id": device_id} for user_id, device_id in sorted(devices)]
    return json.dumps(listed, ensure_ascii=False, separators=(",", ":"))


def with_payload(message: Outgoing, payload: bytes) -> Outgoing:
    """Returns a message as one device receives it."""
    changed = message_pb2.Message.FromString(message.encoded)
    changed.payload = payload
    return replace(message, encoded=changed.SerializeToString(deterministic=True), payload=payload)


def combined(message: Outgoing, payloads: Sequence[message_pb2.DevicePayload]) -> Outgoing:
    """Returns a message whose payload covers all of them, in any order, for deduplication."""
    parts = [_LENGTHS.pack(0, 0, len(message.payload)), message.payload]
    for (user_id, device_id), payload in sorted(by_device(payloads).items()):
        fields = user_id.encode(), device_id.encode(), payload
        parts += (_LENGTHS.pack(*map(len, fields)), *fields)
    return replace(message, payload=b"".join(parts))
