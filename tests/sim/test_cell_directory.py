"""Device directories on several cells, where a group learns of its members' keys through effects."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.machine.users.accounts import directory
from kvraft.machine.users.core import keys
from kvraft.node.cells.remote_rows import RemoteRows
from kvraft.rpc.users.accounts.directory_pages import DirectoryPage
from kvraft.v1 import group_pb2, prekey_pb2, session_pb2
from tests.sim.cells.chatting import ANN, BOB, CY
from tests.sim.cells.mutants import _edit
from tests.sim.cells.site import ThreeCells, on_three_cells
from tests.sim.test_cell_restore import Story

STALE = "DEVICE_LIST_STALE"


class Team(Story):
    """Ann's cell holds the team."""

    async def upload_key(self, user: str, key: bytes, device_id: str = "phone") -> None:
        request = prekey_pb2.UploadPrekeysRequest(user_id=user, device_id=device_id, identity_key=key)
        assert not isinstance(await self.client.write(request), str)

    async def read(self, user: str, to: str, **options) -> prekey_pb2.GetDeviceDirectoryResponse:
        target = {"group_id" if to == "team" else "peer_id": to}
        return await self.client.read(prekey_pb2.GetDeviceDirectoryRequest(user_id=user, **target, **options))

    async def is_accepted(self, sender: str, to: str, version: str, **message) -> bool:
        name = f"at {asyncio.get_running_loop().time()}"
        request = self.request(sender, to, name, directory_version=version, keep_history=False)
        request.message.MergeFrom(type(request.message)(**message))
        response = await self.client.write(request)
        assert not isinstance(response, str) or response == STALE, response
        return response != STALE


def keys_in(response: prekey_pb2.GetDeviceDirectoryResponse) -> dict[str, bytes]:
    return {each.user_id: each.identity_key for each in response.devices}


async def a_change_is_noticed_at_once_during_a_backup(team: Team) -> None:
    await team.site.apply(0, register_device={"user_id": CY, "device_id": "web"})
    await team.hold()
    await team.create_team()
    scoped = {"silent": True, "scope_group_id": "team"}
    for change in (
        lambda: team.upload_key(CY, b"key", "web"),
        lambda: team.client.write(session_pb2.RemoveDeviceRequest(user_id=CY, device_id="web")),
    ):
        group, direct = (await team.read(BOB, "team")).version, (await team.read(CY, BOB)).version
        sends = [(BOB, "team", group, {}), (BOB, CY, group, scoped), (CY, BOB, direct, {})]
        assert [await team.is_accepted(*each[:3], **each[3]) for each in sends] == [True] * 3
        await change()
        assert [await team.is_accepted(*each[:3], **each[3]) for each in sends] == [False] * 3
    group = (await team.read(BOB, "team")).version
    await team.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[CY]))
    assert not await team.is_accepted(BOB, ANN, group, **scoped)
    assert await team.read(CY, "team") == "NOT_MEMBER"
    await team.settle()


async def a_change_during_a_read_makes_it_stale(team: Team) -> None:
    await team.create_team()
    await team.upload_key(CY, b"old")
    fetch = RemoteRows._fetch

    async def fetch_before_change(rows: RemoteRows, missing) -> None:
        await fetch(rows, missing)
        if keys.prekeys_key(CY, "phone") in missing.keys:
            patch.undo()
            await team.upload_key(CY, b"new")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RemoteRows, "_fetch", fetch_before_change)
        read = await team.read(ANN, "team")
    assert keys_in(read) == {CY: b"old"}
    assert not await team.is_accepted(ANN, "team", read.version)


async def a_change_between_pages_makes_every_page_stale(team: Team) -> None:
    await team.create_team()
    for user in (ANN, BOB, CY):
        await team.upload_key(user, b"old")
    pages = [await team.read(BOB, "team", page_size=2)]
    await team.upload_key(pages[0].devices[0].user_id, b"new")
    pages.append(await team.read(BOB, "team", page_size=2, page_token=pages[0].next_page_token))
    assert [each for page in pages for each in keys_in(page)] == sorted([ANN, BOB, CY])
    assert not pages[1].next_page_token
    assert [await team.is_accepted(BOB, "team", each.version) for each in pages] == [False, False]


async def a_member_who_has_not_heard_of_joining_cannot_change_keys_unnoticed(team: Team) -> None:
    await team.site.move("team", 0)
    await team.hold()
    with pytest.MonkeyPatch.context() as patch:  # as if Cy's cell had been unavailable
        patch.setattr("kvraft.node.cells.urgent._awaited", lambda *_: ())
        await team.create_team()
    version = (await team.read(ANN, "team")).version
    await team.upload_key(CY, b"key")
    assert not await team.is_accepted(ANN, "team", version)


async def no_version_survives_the_restore_of_a_cell(team: Team) -> None:
    await team.create_team()
    for cell_id in (2, 0):  # the member's, and the group's
        await team.upload_key(CY, b"old")
        backup = await team.back_up(cell_id)
        reads = [(to, await team.read(BOB, to)) for to in ("team", CY)]
        await team.upload_key(CY, b"new")
        reads += [(to, await team.read(BOB, to)) for to in ("team", CY)]
        await team.roll_back(cell_id, backup)
        for to, read in reads:
            now = await team.read(BOB, to)
            assert await team.is_accepted(BOB, to, now.version)
            assert keys_in(read) == keys_in(now) or not await team.is_accepted(BOB, to, read.version)


STORIES = [
    a_change_is_noticed_at_once_during_a_backup,
    a_change_during_a_read_makes_it_stale,
    a_change_between_pages_makes_every_page_stale,
    a_member_who_has_not_heard_of_joining_cannot_change_keys_unnoticed,
    no_version_survives_the_restore_of_a_cell,
]


def play(story) -> None:
    async def on(site: ThreeCells) -> None:
        await story(Team(site))

    on_three_cells(on)


@pytest.mark.parametrize("story", STORIES, ids=lambda each: each.__name__)
def test_cross_cell_device_directory_scenario_passes(story) -> None:
    play(story)


MUTANTS = {
    "a change does not await its groups": (_edit(directory, "awaited", "found is not None", "False"), 0),
    "a pending group is not told": (_edit(directory, "_group_ids", ", *pending", ","), 0),
    "the version is read last": (
        _edit(
            DirectoryPage,
            "read",
            "return await cells.read(partial(self._response, version, list(participants)))",
            "return await cells.read(lambda rows: self._response(read_version(rows), [*participants], rows))",
        ),
        1,
    ),
    "each page has its own version": (_edit(DirectoryPage, "read", "self._version or ", ""), 2),
    "a join in flight is ignored": (_edit(DirectoryPage, "read", "if not unaware:", "if True:"), 3),
    "a version ignores restores": (_edit(directory, "version", "restores.repaired_generation", "0"), 4),
}
"""Each with the position of the story that finds it."""


@pytest.mark.sampled
@pytest.mark.parametrize("name", MUTANTS)
def test_device_directory_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    inject, position = MUTANTS[name]
    inject(monkeypatch)
    with pytest.raises(AssertionError):
        play(STORIES[position])
