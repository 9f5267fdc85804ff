"""The simulation with the policy for absent devices.

Each user's phone is a plain queue consumer, and shows what the other devices would have without the policy.
They synchronize, and come and go: `web`, `tablet` with a push token, and `vault` with an identity key.
"""

from __future__ import annotations

from collections import Counter

from google.protobuf.message import Message

from kvraft.machine.users import due
from kvraft.machine.users.accounts import fanout, sessions
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.messages import sends
from kvraft.machine.users.queues import absence, missed, queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2
from tests.sim.cells.mutants import _edit, _mutant
from tests.sim.synchronization.simulation import USERS, _Run

_DEVICES = ("web", "tablet", "vault")
_PLAIN = "plain-"
"""The prefix of the IDs of messages without history."""


class AbsenceRun(_Run):
    async def _disturb(self) -> None:
        await self._faults.drain()
        await self._client.propose(update_quotas={"absent_after": {"seconds": 2}})
        for user in USERS:
            if not has_device(self._state(user), user, "web"):
                await self._add_devices(user)
        await super()._disturb()

    async def _add_devices(self, user: str) -> None:
        for device_id in _DEVICES:
            await self._visit(user, device_id)
        token = {"provider": "apns", "token": user}
        await self._do("set_push_token", user, "tablet", token=token)
        await self._do("upload_prekeys", user, "vault", identity_key=b"key")
        await self._acknowledge(user)

    def _request(self, user: str, to: str) -> Message:
        request = super()._request(user, to)
        if isinstance(request, message_pb2.SendMessageRequest):
            request.message.request_receipt, request.copy_to_sender = True, to in USERS
            if self._chance.random() < 0.3:
                request.message.message_id, request.keep_history = _PLAIN + request.message.message_id, False
        return request

    async def _rest(self) -> None:
        await super()._rest()
        for user in USERS:
            if has_device(self._state(user), user, "web"):  # or the user was erased
                self._check_queues(user)
                if self._chance.random() < 0.3:
                    await self._return(user)

    def _check_queues(self, user: str) -> None:
        phone = self._messages(user, "phone")
        assert not queues.find(self._state(user), user, "phone").absent_seq, "absence: of a plain consumer"
        assert self._messages(user, "vault") == phone, "absence: a ciphertext is lost"
        for device_id in ("web", "tablet"):
            held = self._messages(user, device_id)
            omitted = [each for each in phone if each not in held]
            assert held == [each for each in phone if each in held], "absence: a stale or reordered message"
            assert omitted == _with_history(omitted), "absence: a message without history is lost"
            threads = Counter(
                (each.sender_id, missed.conversation_of(each, user)) for each in _with_history(held)
            )
            count = threads.total() if device_id == "web" else max(threads.values(), default=0)
            assert count <= 1, f"absence: {device_id} keeps what history supplies"
            self.devices[0].events.update(
                {f"{device_id} omits": len(omitted), f"{device_id} keeps": len(held)}
            )

    async def _return(self, user: str) -> None:
        for device_id in _DEVICES:
            await self._visit(user, device_id)
            assert not queues.find(self._state(user), user, device_id).absent_seq, "absence: it continues"
            if self._messages(user, device_id) != self._messages(user, "phone"):
                events = [each.event for each in self._queued(user, device_id)]
                assert any(each.HasField("synchronize") for each in events), "absence: it is not announced"
        await self._acknowledge(user)

    async def _visit(self, user: str, device_id: str) -> None:
        await self._do(
            "connect_device", user, device_id, lease_id=5, may_register=True, ephemeral_read_receipts=True
        )
        epoch = sessions.find(self._state(user), user, device_id).epoch
        await self._do("close_session", user, device_id, epoch=epoch)

    async def _acknowledge(self, user: str) -> None:
        for device_id in ("phone", *_DEVICES):
            last_seq = queues.find(self._state(user), user, device_id).next_seq - 1
            await self._do("acknowledge_messages", user, device_id, through_seq=last_seq)

    async def _do(self, kind: str, user: str, device_id: str, **fields: object) -> None:
        answer = await self._client.propose(**{kind: {"user_id": user, "device_id": device_id, **fields}})
        assert not isinstance(answer, str), (kind, answer)

    def _state(self, user: str) -> StateReader:
        cells = self._world.cells
        return cells[cells[0].leader.cells.owner_of(user)].state

    def _queued(self, user: str, device_id: str) -> list[Message]:
        return [each.message for each in queues.live_after(self._state(user), user, device_id, 0, 0)]

    def _messages(self, user: str, device_id: str) -> list[Message]:
        return [each for each in self._queued(user, device_id) if each.content_type == 1]


def _with_history(messages: list[Message]) -> list[Message]:
    return [each for each in messages if not each.message_id.startswith(_PLAIN)]


MUTANTS = (
    _mutant("every device synchronizes", _edit(absence, "synchronizes", "return ", "return True or ")),
    _mutant("direct messages need no history", _edit(sends, "_queue", "bool(message.keep_history)", "True")),
    _mutant("copies need no history", _edit(fanout, "_is_redundant", "bool(has_history and ", "bool(")),
    _mutant(
        "keys are ignored",
        _edit(absence, "need", "space.get(keys.prekeys_key(*device)) is not None", "False"),
    ),
    _mutant("the backlog stays", _edit(due, "_prune_if_absent", "queue.prune(*found)", "pass")),
    _mutant("later messages stay", _edit(OpenQueue, "append", "self.prune(seq, encoded)", "pass")),
    _mutant("a session ends no absence", _edit(sessions, "open_on", "queue.end_absence()", "pass")),
    _mutant("a return has no event", _edit(OpenQueue, "end_absence", "if announces", "if False")),
)
