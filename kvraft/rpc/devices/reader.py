"""A device that reads its messages over SSE. Its handle only keeps it online."""

from __future__ import annotations

from kvraft.api.addresses import READER_ADDRESS
from kvraft.api.errors import RequestError
from kvraft.api.limits import DEVICE_READERS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.users.core import calendar_time
from kvraft.node.replica.leader_clock import SKEW_MS_MAX
from kvraft.rpc.core.pacing import Wakeup
from kvraft.rpc.devices import sessions
from kvraft.rpc.devices.device import Carrier, Device
from kvraft.rpc.devices.output import Event
from kvraft.v1.gateway_pb2 import MultiplexRequest


class Reader(Device):
    """Opens a session whenever its device has none. A device's readers share it, and the last closes it."""

    __slots__ = ("_has_changed",)

    def __init__(self, carrier: Carrier, handle: int, token: str) -> None:
        super().__init__(carrier, handle, token)
        self._has_changed = Wakeup(carrier.host.node.pacer)

    async def _start(self, _request: MultiplexRequest.Open) -> None:
        """Registers the reader and ensures a session. It attaches no queue, because SSE reads separately."""
        if self._ending is not None:
            return
        readers = self.carrier.host.readers.setdefault((self.user_id, self.device_id), {})
        if len(readers) >= DEVICE_READERS_MAX:
            # After OVERLOADED, a gateway would open the handle again at once.
            raise RequestError(Reason.RATE_LIMITED, f"a device may have at most {DEVICE_READERS_MAX} readers")
        readers[self._has_changed] = self.carrier.lease_id
        await self._ensure_session(is_fresh=True)
        if self._ending is None:
            self.is_open = True
            self.carrier.output.event(Event(handle=self.handle, opened={}))
            self.run_while_open("session", self._keep_session())

    def _forget(self, *, closes_session: bool) -> None:
        """Unregisters the reader, and wakes the others, which may have to move the session to their own
        lease."""
        readers, device = self.carrier.host.readers, (self.user_id, self.device_id)
        others = readers.get(device, {})
        others.pop(self._has_changed, None)
        for has_changed in others:
            has_changed.set()
        if not others:
            readers.pop(device, None)
        # A stream cannot refresh its token. Unless the reader returns, a sweep or the lease ends the session.
        super()._forget(closes_session=closes_session and not others and not self._is_token_expiring())

    def _is_token_expiring(self) -> bool:
        """Returns whether the token has expired, allowing for the clock skew of the node that serves the
        stream."""
        expire_ms = 0 if self.call.permissions is None else self.call.permissions.expire_ms
        node = self.carrier.host.node
        return 0 < expire_ms <= calendar_time.at(node.state, node.time_ms()) + SKEW_MS_MAX

    async def _ensure_session(self, *, is_fresh: bool) -> None:
        """Opens a session, or moves the readers' session here from a gateway that has none of them left."""
        if (found := await self._find_session(is_fresh=is_fresh)) is None:
            await self._connect()
        elif found.gateway_address == READER_ADDRESS:
            self.epoch = found.epoch
            readers = self.carrier.host.readers.get((self.user_id, self.device_id), {})
            if found.lease_id not in readers.values():
                await self._connect()

    async def _connect(self) -> None:
        """Opens the readers' session. An existing session is no error: it keeps the device online too."""
        self.call.verify()
        try:
            session = await sessions.connect(
                self.carrier.host.node,
                user_id=self.user_id,
                device_id=self.device_id,
                label="",
                info=b"",
                lease_id=self.carrier.lease_id,
                gateway_address=READER_ADDRESS,
                may_register=False,
                take_over=False,
                continued_epoch=self.epoch,
            )
            self.epoch = session.epoch
        except RequestError as error:
            if error.reason is not Reason.SESSION_OPEN:
                raise

    async def _keep_session(self) -> None:
        """Opens a session again whenever the device has none, for example after its other connection has
        closed."""
        has_changed, presence = self._has_changed, self.carrier.host.node.watches.presence
        try:
            with presence.subscribe(self.user_id, [self.user_id], has_changed.set):
                while True:
                    has_changed.clear()
                    await self._ensure_session(is_fresh=False)
                    await has_changed.wait()
        except Exception as error:  # noqa: BLE001 - closes this handle only
            self.end(self.error_of(error))
