"""A device's presence subscription: a WatchPresence call whose responses become its frames."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

from kvraft.api import request_limits
from kvraft.rpc.admission import policy
from kvraft.rpc.devices.device import Device
from kvraft.rpc.devices.output import Event
from kvraft.v1 import session_pb2
from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.wire.status import encode_status


def watch(device: Device, user_ids: Sequence[str]) -> None:
    """Replaces the subscription of an open device."""
    request = session_pb2.WatchPresenceRequest(viewer_id=device.user_id, user_ids=user_ids)
    device.run_while_open("presence", _serve(device, request) if user_ids else None)


async def _serve(device: Device, request: session_pb2.WatchPresenceRequest) -> None:
    """Streams presence changes to the device. A failure ends the connection only if reopening it can help or
    the credentials have lapsed."""
    host = device.carrier.host
    try:
        request_limits.check(request)
        policy.admit_part(request)
        presence = cast(Any, host.servicers["SessionService"]).presence
        await presence.serve(request, _Frames(device), is_quiet=True)
    except Exception as error:  # noqa: BLE001 - ends this subscription only
        failure = device.error_of(error)
        if device.call.is_lapsed():
            device.end(device.call.lapse_error())
        elif host.node.is_stopping or not host.node.knows_all_committed:
            device.end(failure)  # the gateway subscribes again at the next leader
        else:
            device.carrier.output.event(Event(handle=device.handle, presence_status=encode_status(failure)))


class _Frames:
    """The part of a `Context` that the handler uses."""

    __slots__ = ("_device",)

    def __init__(self, device: Device) -> None:
        self._device = device

    async def write(self, encoded: bytes) -> None:
        if presences := session_pb2.WatchPresenceResponse.FromString(encoded).presences:
            output = self._device.carrier.output
            frame = ConnectDeviceResponse(presences=presences).SerializeToString()
            output.event(Event(handle=self._device.handle, frame=frame))
            await output.until_room()
