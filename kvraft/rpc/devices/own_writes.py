"""A device gets no event for a write that names it. If its connection did not carry that write, as when the
button of a notification uses REST, the device must synchronize.

The connection lists the keys of its writes. The state machine reports the same keys (`Touched.own_writes`),
and the delivery hub compares them.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any

from kvraft.api.limits import DEVICE_CALLS_MAX
from kvraft.v1 import history_pb2, message_pb2

_KEPT_MAX = 2 * DEVICE_CALLS_MAX
"""A message or reaction that changes nothing is never reported, so the oldest keys are dropped."""
_REPORTED_AT_ONCE = (
    history_pb2.MarkReadRequest,
    message_pb2.ClearConversationRequest,
    message_pb2.UpdateConversationSettingsRequest,
)
"""The others can be reported after their response, through another cell."""
_KEYS: dict[type, Callable[[Any], object]] = {
    message_pb2.SendMessageRequest: attrgetter("message.message_id"),
    history_pb2.MarkReadRequest: attrgetter("through_revision"),
    message_pb2.SetReactionRequest: attrgetter("revision", "value"),
    message_pb2.EditMessageRequest: attrgetter("message_id", "device_id"),
    message_pb2.DeleteMessageRequest: attrgetter("message_id", "device_id"),
    message_pb2.ClearConversationRequest: attrgetter("peer_id", "group_id"),
    message_pb2.UpdateConversationSettingsRequest: attrgetter("peer_id", "group_id"),
}


def add(keys: list[object], request: Any) -> None:
    """Lists a valid request of the connection."""
    if (key_of := _KEYS.get(type(request))) is not None:
        keys.append(key_of(request))
        del keys[:-_KEPT_MAX]


def end(keys: list[object], request: Any, has_succeeded: bool) -> None:
    """Drops the key of an ended write that will not be reported, which would hide a later write."""
    kind = type(request)
    if keys and (not has_succeeded or kind in _REPORTED_AT_ONCE):
        key_of = _KEYS.get(kind)
        if key_of is not None and (key := key_of(request)) in keys:
            keys.remove(key)
