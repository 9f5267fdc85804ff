"""Address books, and the lookup of users."""

from __future__ import annotations

import pytest

from kvraft.api import errors
from kvraft.client import Aborted, Client, ContactUpdate, InvalidArgument, NotFound, ResourceExhausted
from kvraft.machine.users.accounts import contacts as machine
from kvraft.machine.users.core.registry import COMMANDS
from kvraft.machine.work import COMMAND_WORK_MAX
from kvraft.rpc.commands.writes import Writes
from kvraft.rpc.users.accounts import contact_upload
from tests.support.fakes.one_node import OneNode
from tests.unit.client.users.test_contacts import register, with_client


def book(count: int, first: int = 0, name: str = "name") -> list[ContactUpdate]:
    return [ContactUpdate(contact_id=f"{each:05}", display_name=name) for each in range(first, first + count)]


async def names(client: Client) -> dict[str, str]:
    return {each.contact_id: each.display_name async for each in client.contacts.all("alice")}


def test_the_same_2000_contacts_cause_no_change() -> None:
    async def scenario(_served: OneNode, client: Client) -> None:
        first = await client.contacts.upload("alice", book(2_000))
        assert (first.changed, first.removed) == (2_000, 0)
        again = await client.contacts.upload("alice", book(2_000), remove_missing=True)
        assert (again.changed, again.removed) == (0, 0)
        assert (await client.contacts.update_many("alice", book(500))).etag == ""
        assert (
            await client.contacts.update("alice", book(1)[0])
        ).contact.mod_revision <= first.header.revision
        assert (await client.contacts.sync("alice", first.header.revision)).changed == ()

    with_client(scenario)


def test_an_upload_changes_only_the_differences() -> None:
    async def scenario(_served: OneNode, client: Client) -> None:
        await client.contacts.upload("alice", book(3))
        before = await client.contacts.update("alice", ContactUpdate(contact_id="00001", favorite=True))
        updates = [*book(1, 1, "renamed"), *book(2, 2)]
        assert (await client.contacts.upload("alice", updates[:1])).removed == 0
        result = await client.contacts.upload("alice", updates, remove_missing=True)
        assert (result.changed, result.removed) == (1, 1)
        changes = await client.contacts.sync("alice", before.header.revision)
        assert [(each.contact_id, each.favorite) for each in changes.changed] == [
            ("00001", True),
            ("00003", False),
        ]
        assert changes.deleted == ("00000",)
        assert (await client.contacts.upload("alice", [], remove_missing=True)).removed == 3

    with_client(scenario)


def test_a_full_book_is_replaced_within_the_work_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "CONTACTS_MAX", 1_000)
    monkeypatch.setattr(contact_upload, "CONTACTS_MAX", 1_000)
    monkeypatch.setattr(machine, "DELETIONS_MAX", 600)
    works = []

    def measured(space, command):
        result = machine.change(space, command)
        works.append(space.work)
        return result

    monkeypatch.setitem(COMMANDS, "change_contacts", COMMANDS["change_contacts"]._replace(handler=measured))

    async def scenario(_served: OneNode, client: Client) -> None:
        await client.contacts.upload("alice", book(1_000))
        with pytest.raises(ResourceExhausted, match="TOO_MANY_CONTACTS"):
            await client.contacts.upload("alice", book(1_000, 1, "other"))
        assert set((await names(client)).values()) == {"name"}
        result = await client.contacts.upload("alice", book(1_000, 1_000), remove_missing=True)
        assert (result.changed, result.removed) == (1_000, 1_000)

    with_client(scenario)
    assert max(works) < COMMAND_WORK_MAX


@pytest.mark.parametrize(
    "bad",
    [
        ContactUpdate(contact_id="00007", display_name="landline"),
        ContactUpdate(contact_id="long-name", display_name="n" * 257),
        ContactUpdate(contact_id="large-data", data=bytes(4_097)),
    ],
    ids=lambda each: each.contact_id,
)
def test_an_error_names_the_contact_and_changes_nothing(bad: ContactUpdate) -> None:
    async def scenario(_served: OneNode, client: Client) -> None:
        with pytest.raises(InvalidArgument, match=bad.contact_id):
            await client.contacts.upload("alice", [*book(600), bad])
        with pytest.raises(InvalidArgument, match=bad.contact_id):
            await client.contacts.update_many("alice", [*book(10), bad])
        assert await names(client) == {}

    with_client(scenario)


def test_an_upload_needs_a_user_and_takes_no_etag() -> None:
    async def scenario(_served: OneNode, client: Client) -> None:
        conditional = ContactUpdate(contact_id="bob", display_name="Bob", etag="7")
        with pytest.raises(NotFound):
            await client.contacts.upload("nobody", book(1))
        with pytest.raises(InvalidArgument, match=r"etag .*'bob'"):
            await client.contacts.upload("alice", [conditional])
        with pytest.raises(Aborted, match="'bob'"):
            await client.contacts.update_many("alice", [conditional])

    with_client(scenario)


def test_an_interrupted_upload_is_completed_and_undoes_no_later_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(contact_upload, "SLICE", 2)
    write = Writes.__call__

    async def scenario(_served: OneNode, client: Client) -> None:
        async def fail_at_the_second_step(self, command):
            if command.updates and command.updates[0].contact.contact_id == "00002":
                monkeypatch.setattr(Writes, "__call__", write)
                await client.contacts.update("alice", book(1, 0, "later")[0])
                raise errors.not_applied()
            return await write(self, command)

        monkeypatch.setattr(Writes, "__call__", fail_at_the_second_step)
        await client.contacts.upload("alice", book(4), remove_missing=True)
        assert list((await names(client)).values()) == ["later", "name", "name", "name"]

    with_client(scenario)


def test_a_service_finds_the_users_among_1000_ids() -> None:
    async def scenario(served: OneNode, client: Client) -> None:
        await register(served, "user998", "user5")
        user_ids = ["user998", *(f"user{each}" for each in range(999))]
        assert (await client.contacts.find_users(user_ids)).user_ids == ("user998", "user5")
        for invalid in ([], [""], [*user_ids, "alice"]):
            with pytest.raises(InvalidArgument):
                await client.contacts.find_users(invalid)

    with_client(scenario)
