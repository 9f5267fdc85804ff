"""One seed: users act concurrently and devices synchronize at random times, under the faults of sharding."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextvars import Context
from itertools import count
from types import SimpleNamespace

import pytest
from google.protobuf.message import Message

from kvraft.api.limits import DAY_MS
from kvraft.machine.users.history import journal, retention
from kvraft.node.cells import leading
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.cluster import cell_service
from kvraft.rpc.users.history import sync_reactions, synchronization
from kvraft.v1 import admin_pb2, contact_pb2, group_pb2, history_pb2, message_pb2, session_pb2, settings_pb2
from tests.sim.cells import at_rest
from tests.sim.cells.cluster import World
from tests.sim.cells.virtual_loop import VirtualLoop
from tests.sim.chat.packing import pack_eagerly
from tests.sim.differential import steps
from tests.sim.differential.cluster import Client
from tests.sim.differential.faults import Faults
from tests.sim.differential.script import named
from tests.sim.synchronization.device import Device, Name, State, load

USERS = [named("user", shard) for shard in (1, 2, 5, 9)]
GROUPS = [named("team", 6), named("club", 10)]
_LIFETIME_S, _VIEW_CHECK_S, _LATE_S = 1, 4, 1
"""Of disappearing messages and short retention, and the shortened `VIEW_CHECK_MS` and `LATE_MS`."""


class _Run:
    def __init__(self, world: World, faults: Faults) -> None:
        self._world, self._faults, self._chance = world, faults, world.chance
        self._client = Client(world)
        self.devices = [
            Device(self._client, user, snapshot=bool(at % 2), reactions=True) for at, user in enumerate(USERS)
        ]
        self._numbers = count()
        self._sent: list[tuple[dict, int]] = []
        """The name and revision of each message."""
        self._short_lived: set[str] = set()
        """The groups that have had disappearing messages."""

    async def play(self, rounds: int) -> None:
        if self._chance.random() < 0.5:  # the RPC would refuse such small quotas
            quotas = {"user_history_bytes": 4_096, "group_history_bytes": 3_072}
            await self._client.propose(update_quotas={"quotas": quotas, "evict_history": True})
        await self._faults.set_up()
        for user in USERS:
            await self._register(user)
        for group in GROUPS:
            await self._client.write(self._creation(group))
        for device in self.devices:
            await device.step()
        for _ in range(rounds):
            await self._disturb()
            self._world.fault_rate = self._faults.rate
            await asyncio.gather(
                self._act(), self._act(), self._react(), *map(self._synchronize, self.devices)
            )
            await self._rest()
            for device in self.devices:
                await device.catch_up(self._chance.choice((1, 0)))
                device.remove_disappeared()
                self._compare(device, await load(self._client, device.user))
            self.devices[1].cursor = ""  # its snapshot overlaps the next round
        for cell in self._world.cells:
            at_rest.check_state(cell)

    async def _disturb(self) -> None:
        chance = self._chance
        pairs = [tuple(chance.sample(range(steps.CELLS), 2)) for _ in range(chance.randrange(3))]
        await self._faults.apply(steps.Stall(cells=tuple(pairs)))
        move = steps.Move(chance.choice(USERS + GROUPS), chance.choice((1, 2)))
        await self._faults.apply(chance.choice((move, steps.Hold(), steps.ChangeLeader(chance.randrange(3)))))

    async def _rest(self) -> None:
        """Lets every effect arrive, every short lifetime end, and every view be checked."""
        for pause_s in (_LIFETIME_S + 2, _VIEW_CHECK_S + 2):
            await self._faults.drain()
            await asyncio.sleep(pause_s)
        await self._faults.drain()

    async def _synchronize(self, device: Device) -> None:
        for _ in range(self._chance.randrange(8)):
            await asyncio.sleep(self._chance.expovariate(4))
            await device.step(self._chance.choice((1, 2, 0)))

    async def _act(self) -> None:
        for _ in range(self._chance.choice((2, 6, 14))):
            await asyncio.sleep(self._chance.choice((0, 0, 0, 0.05, 0.5)))
            user = self._chance.choice(USERS)
            request = self._request(user, self._chance.choice(USERS + GROUPS * 2))
            response = await self._client.write(request)
            self._world.note(request.DESCRIPTOR.name, f"{request} -> {response}".replace("\n", " "))
            if isinstance(request, admin_pb2.EraseUserRequest):
                await asyncio.sleep(1)  # longer than the clock skew
                await self._register(user)
            elif isinstance(response, message_pb2.SendMessageResponse):
                fields = ("message_id", "sender_id", request.message.WhichOneof("destination"))
                self._sent.append(
                    ({each: getattr(request.message, each) for each in fields}, response.header.revision)
                )

    async def _react(self) -> None:
        chance = self._chance
        for _ in range(chance.choice((0, 4, 10)) if self._sent else 0):
            await asyncio.sleep(chance.choice((0, 0, 0.05, 0.5)))
            target, revision = chance.choice(self._sent[-12:])
            if "group_id" in target:
                name = {"user_id": chance.choice(USERS), "group_id": target["group_id"]}
            else:
                user, peer = chance.sample((target["sender_id"], target["user_id"]), 2)
                name = {"user_id": user, "peer_id": peer}
            value = chance.choice((b"", b"a", b"b", b"c" * 128))
            response = await self._client.write(
                request := message_pb2.SetReactionRequest(revision=revision, value=value, **name)
            )
            self._world.note(request.DESCRIPTOR.name, f"{request} -> {response}".replace("\n", " "))

    async def _register(self, user: str) -> None:
        await self._client.write(session_pb2.RegisterDeviceRequest(user_id=user, device_id="phone"))

    def _creation(self, group_id: str) -> Message:
        owner, *members = self._chance.sample(USERS, 3)
        group = {"group_id": group_id, "membership_events": self._chance.random() < 0.5}
        return group_pb2.CreateGroupRequest(group=group, owner_id=owner, member_ids=members)

    def _request(self, user: str, to: str) -> Message:
        chance, is_group = self._chance, to in GROUPS
        own = {"user_id": user, "group_id" if is_group else "peer_id": to}
        target, revision = chance.choice(self._sent[-12:] or [({}, 1)])
        match chance.choices(("send", "edit", "delete", "read", "clear", "other"), (10, 3, 1, 4, 1, 6))[0]:
            case "edit" if target:
                return message_pb2.EditMessageRequest(payload=b"%d" % next(self._numbers), **target)
            case "delete" if target:
                return message_pb2.DeleteMessageRequest(**target)
            case "read":
                return history_pb2.MarkReadRequest(through_revision=chance.choice((revision, 1 << 52)), **own)
            case "clear":
                return message_pb2.ClearConversationRequest(
                    through_revision=chance.choice((revision, 0)), **own
                )
            case "other":
                return self._group_request(user, to) if is_group else self._user_request(user, to)
        message = {"message_id": f"m{next(self._numbers)}", "sender_id": user, "content_type": 1}
        message |= {"group_id" if is_group else "user_id": to, "payload": bytes(chance.choice((0, 0, 900)))}
        return message_pb2.SendMessageRequest(message=message, keep_history=True)

    def _retention(self) -> dict:
        return self._chance.choice(({}, {"max_messages": 2}, {"max_age": {"seconds": _LIFETIME_S}}))

    def _mute(self) -> dict | None:
        return self._chance.choice(
            (None, {"seconds": self._world.epoch_ms // 1_000 + 86_400 + next(self._numbers)})
        )

    def _lifetime(self) -> dict | None:
        return self._chance.choice((None, {"seconds": _LIFETIME_S}))

    def _user_request(self, user: str, peer: str) -> Message:
        def update(**settings: object) -> Message:
            return message_pb2.UpdateConversationSettingsRequest(
                user_id=user, peer_id=peer, settings=settings, update_mask={"paths": list(settings)}
            )

        contact = {"contact": {"contact_id": peer, "mute_until": self._mute()}}
        return self._chance.choice(
            (
                update(mute_until=self._mute()),
                update(disappear_after=self._lifetime()),
                contact_pb2.UpdateContactRequest(user_id=user, update=contact),
                contact_pb2.DeleteContactRequest(user_id=user, contact_id=peer),
                contact_pb2.BlockUserRequest(
                    user_id=user, blocked_id=peer, scope=self._chance.choice((1, 2))
                ),
                contact_pb2.UnblockUserRequest(user_id=user, blocked_id=peer),
                settings_pb2.UpdateUserSettingsRequest(
                    user_id=user,
                    settings={"history_retention": self._retention()},
                    update_mask={"paths": ["history_retention"]},
                ),
                admin_pb2.EraseUserRequest(user_id=user)
                if self._chance.random() < 0.3
                else update(mute_until=None),
            )
        )

    def _group_request(self, user: str, group: str) -> Message:
        def update(**fields: object) -> Message:
            return group_pb2.UpdateGroupRequest(
                group={"group_id": group, **fields}, update_mask={"paths": list(fields)}
            )

        request = self._chance.choice(
            (
                update(title=self._chance.choice("ab")),
                update(history_retention=self._retention()),
                update(disappear_after=self._lifetime()),
                group_pb2.AddGroupMembersRequest(group_id=group, user_ids=self._chance.sample(USERS, 2)),
                group_pb2.RemoveGroupMembersRequest(group_id=group, user_ids=[user]),
                group_pb2.SetGroupMemberRoleRequest(
                    group_id=group, user_id=user, role=group_pb2.GROUP_ROLE_ADMIN
                ),
                message_pb2.UpdateConversationSettingsRequest(
                    user_id=user,
                    group_id=group,
                    settings={"mute_until": self._mute()},
                    update_mask={"paths": ["mute_until"]},
                ),
                group_pb2.DeleteGroupRequest(group_id=group)
                if self._chance.random() < 0.3
                else self._creation(group),
            )
        )
        if isinstance(request, group_pb2.UpdateGroupRequest) and request.group.HasField("disappear_after"):
            self._short_lived.add(group)
        return request

    def _compare(self, device: Device, expected: State) -> None:
        def check(what: str, name: Name, found: object, wanted: object) -> None:
            assert found == wanted, f"{device.user} has as {what} of {name[1]}:\n{found}\nand not:\n{wanted}"

        state = device.state
        for name in sorted({*state.conversations, *expected.conversations, *state.groups, *expected.groups}):
            check("group", name, state.groups.get(name), expected.groups.get(name))
            found, wanted = state.entries.get(name, {}), expected.entries.get(name, {})
            if name[0] == "group_id" and name not in expected.groups:  # a former member keeps what they saw
                summary = state.conversations.get(name)
                for entry in (*found.values(), *([summary.last_entry] if summary else ())):
                    entry.ClearField("reactions")
            for revision in sorted({*found, *wanted}):
                check("an entry", name, found.get(revision), wanted.get(revision))
            # A former member is not told that messages have disappeared.
            if name in expected.groups or name[1] not in self._short_lived:
                check("summary", name, state.conversations.get(name), expected.conversations.get(name))
            if name[0] == "peer_id":
                check("markers", name, state.markers.get(name), expected.markers.get(name))
        # The mute of a contact is not listed.
        for name in sorted({*expected.settings, *(each for each in state.settings if each[0] == "group_id")}):
            check("settings", name, state.settings.get(name), expected.settings.get(name))


def run(seed: int, cells: int, rounds: int = 6, show=None, workload: type[_Run] = _Run) -> Counter[str]:
    """Runs a seed, and returns what its devices saw. Raises AssertionError if one of them diverges."""

    async def play(patch: pytest.MonkeyPatch) -> Counter[str]:
        world = World(seed, show, cells=cells)
        world.erasure_delay_ms = DAY_MS
        for node in (node for cell in world.cells for node in cell.nodes):
            node.restart()  # with that delay
        pack_eagerly(patch)
        patch.setattr(retention, "VIEW_CHECK_MS", _VIEW_CHECK_S * 1_000)
        patch.setattr(journal, "LATE_MS", _LATE_S * 1_000)
        patch.setattr(journal, "SEGMENT_BYTES", world.chance.choice((60, 512)))
        for module in (synchronization, sync_reactions):
            patch.setattr(module, "SYNCHRONIZED_ENTRIES_MAX", (1, 3, 100)[seed % 3])
        patch.setattr(sync_reactions, "SKEW_MS", _LATE_S * 1_000)
        patch.setattr(cell_service, "secrets", SimpleNamespace(token_bytes=world.chance.randbytes))
        patch.setattr(leading, "_log", SimpleNamespace(warning=lambda event, **_: world.note(event)))
        CALL.set(Call(Calls(level=lambda: world.level), "simulation"))
        played = workload(world, Faults(world, patch))
        await asyncio.wait(
            (world.spawn(played.play(rounds)), world.failure), return_when=asyncio.FIRST_COMPLETED
        )
        await asyncio.sleep(0)
        if world.failure.done():
            raise world.failure.result()
        return sum((each.events for each in played.devices), Counter[str]())

    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(play(patch), context=Context())
