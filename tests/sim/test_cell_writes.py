"""Routed writes have the results and about the size that they have on one cell."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.limits import MEMBERS_MAX, PAYLOAD_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Failed
from kvraft.node.cells import host, routed_write, router
from kvraft.peers.channels import MESSAGE_BYTES_MAX
from kvraft.v1 import push_pb2
from tests.sim.cells.cluster import Node, SimulatedCells
from tests.sim.cells.site import CELLS, ThreeCells, batch, on_three_cells, send, succeeded

KEY = b"0123456789abcdef"
LEASE = {"lease_push_entries": {"max_entries": 1}}


def largest_entry(site: ThreeCells, since: list[int]) -> int:
    return max(len(data) for cell in site.world.cells for data, _ in cell.log[since[cell.cell_id] :])


def log_lengths(site: ThreeCells) -> list[int]:
    return [len(cell.log) for cell in site.world.cells]


@pytest.mark.parametrize("kind", ["mark_read", "edit_message"])
def test_a_burst_about_a_large_message_does_not_carry_its_payload(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    reads, read_rows = [], SimulatedCells.read_rows

    async def counted(cells: SimulatedCells, cell_id: int, request: object) -> object:
        response = await read_rows(cells, cell_id, request)
        if request.without_contents:  # foreign rows, and not the outbox entries of the edits
            reads.append(response)
        return response

    async def story(site: ThreeCells) -> None:
        sender, reader = site.user(2), site.user(1)
        await site.move("team", 2)
        await site.apply(
            2, create_group={"group": {"group_id": "team"}, "owner_id": sender, "member_ids": [reader]}
        )
        to = {"group_id": "team"} if kind == "mark_read" else {"user_id": reader}
        ids = {"message_id": "m", "sender_id": sender, **to}
        message = {**ids, "content_type": 1, "payload": bytes(PAYLOAD_BYTES_MAX)}
        revision = (await site.apply(2, send_message={"message": message, "keep_history": True})).revision
        await asyncio.sleep(1)
        request = {"user_id": reader, **to, "through_revision": revision}
        if kind == "edit_message":
            request = {**ids, "revision": revision, "payload": b"shorter"}
        since = log_lengths(site)
        monkeypatch.setattr(SimulatedCells, "read_rows", counted)
        answer = await site.write(0, batch(*[Command(user_data={kind: request})] * 600))
        assert all(map(succeeded, answer.result.answers))
        assert largest_entry(site, since) < 600 * 500
        assert len(reads) <= 4
        assert sum(each.ByteSize() for each in reads) < 2_000

    on_three_cells(story)


def test_a_list_with_many_foreign_rows_is_split_in_order() -> None:
    async def story(site: ThreeCells) -> None:
        members = [f"{number:064}" for number in range(MEMBERS_MAX - 1)]
        devices = ({"user_id": each, "device_id": f"{number:032}"} for number in range(6) for each in members)
        commands = [Command(user_data={"register_device": each}) for each in devices]
        for start in range(0, len(commands), 1_000):
            await site.write(0, batch(*commands[start : start + 1_000]))
        await site.move("team", 1)
        create = {"group": {"group_id": "team"}, "owner_id": site.user(1), "member_ids": members}
        pair = (
            Command(user_data={"create_group": create}),
            Command(user_data={"delete_group": {"group_id": "team"}}),
        )
        since = log_lengths(site)
        answer = await site.write(2, batch(*pair * 6))
        assert all(map(succeeded, answer.result.answers))
        assert largest_entry(site, since) < router.LIST_BYTES_MAX + 100_000

    on_three_cells(story)


@pytest.mark.parametrize("cell_id", [1, 2])
def test_a_command_too_large_for_a_peer_message_is_refused(cell_id: int) -> None:
    async def story(site: ThreeCells) -> None:
        command = send(site.user(1), "large")
        command.user_data.send_message.message.payload = bytes(MESSAGE_BYTES_MAX)
        error = await site.write(cell_id, command)
        assert (error.reason, error.applied) == (Reason.INVALID_ARGUMENT, "no")

    on_three_cells(story)


def test_requests_without_an_id_and_empty_acknowledgements_store_nothing() -> None:
    async def story(site: ThreeCells) -> None:
        device = {"user_id": site.user(1), "device_id": "phone"}
        await site.write(1, send(site.user(1), "1"))
        rows = [len(cell.state.rows) for cell in site.world.cells]
        empty = Command(user_data={"acknowledge_messages": device}, idempotency_key=KEY)
        assert succeeded(await site.write(2, empty))
        await site.apply(2, register_device=device)
        await site.write(
            2, batch(Command(delete={"key": b"absent"}), Command(user_data={"register_device": device}))
        )
        assert [len(cell.state.rows) for cell in site.world.cells] == rows

    on_three_cells(story)


@pytest.mark.parametrize("second", ["a user of the same cell", "a user of another cell", "a send", "a put"])
def test_idempotency_key_cannot_be_reused_for_another_request(second: str) -> None:
    def register(user_id: str) -> Command:
        return Command(user_data={"register_device": {"user_id": user_id, "device_id": "tablet"}})

    async def story(site: ThreeCells) -> None:
        first, other = (
            register(site.user(1)),
            {
                "a user of the same cell": register(site.user(1, 1)),
                "a user of another cell": register(site.user(2)),
                "a send": send(site.user(2), "1"),
                "a put": Command(put={"key": b"k"}),
            }[second],
        )
        first.idempotency_key = other.idempotency_key = KEY
        answer = await site.write(1, first)
        assert (await site.write(2, other)).result == Failed(Reason.IDEMPOTENCY_KEY_REUSED)
        assert await site.write(0, first) == answer

    on_three_cells(story)


def test_an_idempotency_key_is_checked_within_the_region() -> None:
    def register(user_id: str, number: int) -> Command:
        device = {"user_id": user_id, "device_id": "tablet"}
        return Command(user_data={"register_device": device}, idempotency_key=b"%16d" % number)

    async def story(site: ThreeCells) -> None:
        for cell_id in (1, 2):
            label = CellCommand(change_map={"label_cell": {"cell_id": cell_id, "region": "eu"}})
            await host.apply(site.node(0).cells, 0, label)
        await asyncio.sleep(2)  # virtual time, in which the map reaches the cells
        before = len(site.world.cells[0].log)
        for number in range(20):
            assert succeeded(await site.write(1, register(site.user(1), number)))
            reused = await site.write(2, register(site.user(2), number))
            assert reused.result == Failed(Reason.IDEMPOTENCY_KEY_REUSED)
        assert not any(b"claim " in data for data, _ in site.world.cells[0].log[before:])

    on_three_cells(story)


async def fill_feeds(site: ThreeCells) -> None:
    for user_id in (site.user(cell_id, number) for cell_id in range(CELLS) for number in range(2)):
        token = {"provider": "apns", "token": user_id}
        await site.apply(0, set_push_token={"user_id": user_id, "device_id": "phone", "token": token})
        await site.write(0, send(user_id, "1"))


def acknowledgement(entries: list[push_pb2.PushEntry], **fields: object) -> Command:
    results = [
        {"user_id": each.user_id, "device_id": each.device_id, "lease_revision": each.lease_revision}
        for each in entries
    ]
    return Command(user_data={"acknowledge_push_entries": {"results": results}}, **fields)


async def lease_all(site: ThreeCells) -> list[push_pb2.PushEntry]:
    entries = []
    while leased := (await site.apply(0, **LEASE)).result.response.entries:
        entries += leased
    return entries


def test_a_retried_lease_returns_the_same_entries() -> None:
    async def story(site: ThreeCells) -> None:
        empty = Command(user_data=LEASE, idempotency_key=b"e" * 16)
        assert not (await site.write(1, empty)).result.response.entries
        await fill_feeds(site)
        assert not (await site.write(2, empty)).result.response.entries
        for number in range(4):
            command = Command(user_data=LEASE, idempotency_key=b"%16d" % number)
            first, *retries = [(await site.write(each, command)).result.response for each in range(CELLS)]
            assert len(first.entries) == 1
            assert retries == [first, first]
        assert len(await lease_all(site)) == 2

    on_three_cells(story)


def test_leases_continue_while_a_cell_hangs() -> None:
    async def story(site: ThreeCells) -> None:
        await fill_feeds(site)
        site.hang(2, 60)
        expected = {site.user(cell_id, number) for cell_id in (0, 1) for number in (0, 1)}
        assert {each.user_id for each in await lease_all(site)} == expected

    on_three_cells(story)


def test_an_acknowledgement_succeeds_only_if_it_reaches_all_of_its_cells() -> None:
    async def story(site: ThreeCells) -> None:
        await fill_feeds(site)
        entries = await lease_all(site)
        site.hang(2, 12)
        command = acknowledgement(entries, idempotency_key=KEY)
        assert (await site.write(0, command)).reason is Reason.OUTCOME_UNKNOWN
        await asyncio.sleep(1)
        unreached = acknowledgement([each for each in entries if each.user_id == site.user(2)])
        error = await site.write(0, unreached)
        assert (error.reason, error.applied) == (Reason.NO_LEADER, "no")
        await asyncio.sleep(8)
        assert (await site.write(1, command)).result.response.acknowledged == len(entries) == 6

    on_three_cells(story)


@pytest.mark.parametrize("broken", ["_new_part", "_due", "_list_of", "_prepare_send", "_on_forwarded"])
def test_a_bug_in_routing_fails_only_its_write(broken: str, monkeypatch: pytest.MonkeyPatch) -> None:
    is_list = broken not in ("_prepare_send", "_on_forwarded")

    async def story(site: ThreeCells) -> None:
        command = send(site.user(2), "1", collapse_key="not plain" if broken == "_new_part" else "")
        with monkeypatch.context() as patch:
            patch.delattr(SimulatedCells, "report")  # which ends a simulation at any bug
            patch.setattr(routed_write.Write, broken, lambda *_: 1 / 0)
            error = await site.write(1, batch(command) if is_list else command)
        assert isinstance(error, RequestError)
        assert error.reason is Reason.INTERNAL
        assert succeeded(await site.write(1, send(site.user(2), "2")))

    on_three_cells(story)


def test_a_routed_write_keeps_its_traces(monkeypatch: pytest.MonkeyPatch) -> None:
    traced, submit = {}, Node.submit

    def record(node: Node, command: bytes, **options: object) -> None:
        if options.get("traces"):
            traced[node.cell.cell_id] = options["traces"]
        submit(node, command, **options)

    async def story(site: ThreeCells) -> None:
        monkeypatch.setattr(Node, "submit", record)
        commands = Command(put={"key": b"k"}), send(site.user(1), "1"), send(site.user(2), "1")
        await site.write(1, batch(*commands), traces=("parent",))

    on_three_cells(story)
    assert traced == dict.fromkeys(range(CELLS), ("parent",))


@pytest.mark.parametrize("cell_id", [1, 2], ids=["within a cell", "across cells"])
def test_a_routed_send_is_freed_without_the_garbage_collector(
    cell_id: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    writes, start = [], routed_write.Write.start

    async def story(site: ThreeCells) -> None:
        monkeypatch.setattr(
            routed_write.Write,
            "start",
            lambda write, requester: (writes.append(weakref.ref(write)), start(write, requester)),
        )
        assert succeeded(
            await site.write(1, send(site.user(cell_id, 1), "1", site.user(1), keep_history=True))
        )
        await asyncio.sleep(2)
        assert [each() for each in writes] == [None]

    gc.disable()
    try:
        on_three_cells(story)
    finally:
        gc.enable()
