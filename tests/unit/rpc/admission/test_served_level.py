"""A node below the served feature level takes no new work, and one of a new cluster waits for its level."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.operations import operations
from kvraft.client import Client, KvraftError
from kvraft.machine import features
from kvraft.raft.configuration import Build
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import Call, Calls
from kvraft.rpc.cells import upgrades
from tests.support.fakes.one_node import one_node
from tests.unit.rpc.fake_node import FakeNode

Request = Callable[[Client], Awaitable[object]]
REQUESTS: dict[str, Request] = {
    "get": lambda client: client.kv.get(b"k"),
    "put": lambda client: client.kv.put(b"k", b"v"),
    "read": lambda client: client.contacts.list("ann"),
    "send": lambda client: client.messages.send("ann", to="ann", text="hi"),
    "stream": lambda client: anext(aiter(client.messages.receive("ann", "phone"))),
}
SERVED_BELOW = {
    *("GetShardMap", "HashLog", "Status", "WhoAmI", "FinalizeUpgrade"),
    *("AddMember", "PromoteMember", "RemoveMember", "ReseedMember", "TransferLeadership", "UpdateMember"),
    *("AddCell", "GetCellRestore", "ListCells", "RejoinCell"),
}


def set_level(node: FakeNode, level: int) -> None:
    node.roster.configuration = replace(node.members, level=level)
    node.told.feature_level = level or 1


def reasons_at(level: int) -> dict[str, str]:
    """Returns the reason for which each operation is refused, or an empty string."""
    call, reasons = Call(Calls(level=lambda: level), "test"), {}
    for operation in operations().values():
        try:
            policy.authorize(operation, None, call)
            reasons[operation.name] = ""
        except RequestError as error:
            reasons[operation.name] = error.reason.name
    return reasons


@pytest.mark.parametrize(("level", "reason"), [(0, "NO_LEADER"), (1, "FEATURE_LEVEL"), (7, "FEATURE_LEVEL")])
def test_only_the_operations_of_an_upgrade_are_served_below_level_8(level: int, reason: str) -> None:
    reasons = reasons_at(level)
    assert {name for name, each in reasons.items() if each != reason} == SERVED_BELOW
    assert {reasons[name] for name in SERVED_BELOW} == {""}


@pytest.mark.parametrize("name", REQUESTS)
def test_a_request_is_refused_until_the_upgrade_is_finalized(name: str) -> None:
    async def story() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            served.node.lead()
            set_level(served.node, 7)
            with pytest.raises(KvraftError, match="kvctl upgrade finalize") as refused:
                await REQUESTS[name](client)
            assert (refused.value.reason, refused.value.applied) == ("FEATURE_LEVEL", "no")
            assert served.node.log == []

    asyncio.run(story())


def test_finalization_ends_the_refusals() -> None:
    async def story() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            set_level(served.node, 2)
            await client.cluster.finalize_upgrade()
            await client.kv.put(b"k", b"v")

    asyncio.run(story())


def test_a_call_waits_for_the_first_level_of_a_new_cluster() -> None:
    async def story() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            set_level(served.node, 0)
            asyncio.get_running_loop().call_later(0.1, set_level, served.node, features.LATEST)
            await client.kv.put(b"k", b"v")

    asyncio.run(story())


def test_finalization_waits_while_the_leader_records_its_members(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            roster = served.node.roster
            recorded = replace(roster.configuration, level=2)
            first, *others = recorded.records
            unheard = tuple(replace(each, build=Build()) for each in others)
            roster.configuration = replace(recorded, records=(first, *unheard))
            asyncio.get_running_loop().call_later(0.3, setattr, roster, "configuration", recorded)
            assert (await client.cluster.finalize_upgrade()).feature_level == features.LATEST

    monkeypatch.setattr(upgrades, "RECORDING_S", 60)
    asyncio.run(story())


def test_finalization_after_downtime_waits_for_a_member_until_its_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        async with one_node() as served, Client(served.endpoints) as client:
            roster = served.node.roster
            recorded = replace(roster.configuration, level=2)
            *others, last = recorded.records
            roster.configuration = replace(recorded, records=(*others, replace(last, build=Build())))
            with pytest.raises(KvraftError) as refused:
                await client.cluster.finalize_upgrade(dry_run=True)
            assert refused.value.reason == "MEMBER_TOO_OLD"
            async with Client(served.endpoints, timeout_s=2) as hasty:
                with pytest.raises(KvraftError, match=r"\(not heard yet\).*upgrade or remove the member"):
                    await hasty.cluster.finalize_upgrade()
            asyncio.get_running_loop().call_later(1, setattr, roster, "configuration", recorded)
            assert (await client.cluster.finalize_upgrade()).feature_level == features.LATEST

    monkeypatch.setattr(upgrades, "RECORDING_S", 0.3)
    asyncio.run(story())
