"""What a restore repeats, and what it says when it cannot."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvraft.backup.archive import histories
from kvraft.backup.archive.names import RECORD
from kvraft.backup.erasures import ErasureList
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.machine.users.accounts import prekeys
from kvraft.machine.users.auth import audit, rbac, revocations
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import find_user, users_after
from kvraft.restore import point_in_time, terminal
from kvraft.restore.later_changes import LaterChanges
from kvraft.restore.repairs import Repairs
from kvraft.restore.restoring import Options
from kvraft.v1.auth_pb2 import Issuer
from kvraft.v1.user_data_pb2 import ConnectDeviceCommand, UserDataCommand
from tests.unit.restore.sites import Site, World, erase, register


def keys_of(site: Site, user_id: str) -> dict[str, bytes | None]:
    device_ids = [each.device_id for each in find_user(site.state, user_id)[0].devices]
    return {
        each: (row := prekeys.find(site.state, user_id, each)) and row.identity_key for each in device_ids
    }


@pytest.mark.parametrize("steps", [["new"], ["new", "phone"]], ids=["another device", "the same ID again"])
def test_a_replaced_device_and_its_key_do_not_return(world: World, steps: list[str]) -> None:
    site = world.found()
    register(site, "ann", key=b"stolen")
    before_ms = site.archive()
    for old, new in zip(["phone", *steps], steps, strict=False):
        register(site, "ann", new)
        site.write(user_data={"remove_device": {"user_id": "ann", "device_id": old}})
    site.archive()
    assert keys_of(world.restore(before_ms)[0], "ann") == {steps[-1]: None}


@pytest.mark.parametrize("may_return", [False, True], ids=["removed", "replaced"])
def test_a_restore_keeps_out_only_the_devices_that_were_removed(world: World, may_return: bool) -> None:
    site, phone = world.found(), {"user_id": "ann", "device_id": "phone"}
    site.write(user_data={"update_issuer": {"issuer": {"name": "login"}}})
    register(site, "ann")
    register(site, "ann", "laptop")
    before_ms = site.archive()
    site.write(user_data={"remove_device": phone | {"may_return": may_return}})
    site.archive()
    restored = world.restore(before_ms)[0]
    assert list(keys_of(restored, "ann")) == ["laptop"]
    hello = ConnectDeviceCommand(**phone, unless_removed_since_ms=before_ms)
    assert revocations.is_removed(restored.state, hello) != may_return


def test_a_replaced_identity_key_does_not_return(world: World) -> None:
    site = world.found()
    register(site, "ann", key=b"stolen")
    before_ms = site.archive()
    register(site, "ann", key=b"after a reinstall")
    site.archive()
    assert keys_of(world.restore(before_ms)[0], "ann") == {"phone": b"after a reinstall"}


def test_a_repair_that_fails_ends_the_restore(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    failing = UserDataCommand(delete_principal={"principal": "nobody"})
    monkeypatch.setattr(LaterChanges, "access_commands", lambda _: [failing])
    world.found()
    with pytest.raises(BackupError, match=r"cannot be repeated: delete_principal failed.*nobody"):
        world.restore()
    (warning,) = world.restore(accept_resurrection=True)[1].warnings
    assert "was not repeated: delete_principal" in warning


def test_a_new_token_for_a_deleted_principal_is_reported(world: World) -> None:
    world.found()
    (warning,) = world.restore(new_tokens={"backend": bytes(32)})[1].warnings
    assert "the new token of backend is not valid" in warning


def test_the_audit_log_has_the_original_time_of_a_repeated_erasure(world: World) -> None:
    site = world.found()
    register(site, "eve")
    before_ms, erase_ms = site.archive(), erase(site, "eve")
    site.archive()
    world.tick(60_000)
    (entry,) = audit.erasures_after(world.restore(before_ms)[0].state, 0)
    assert entry.time.ToMilliseconds() == erase_ms


def as_release_0_5(world: World) -> None:
    for record in Path(world.location).rglob(RECORD):
        record.unlink()


def test_an_erasure_that_release_0_5_has_repeated_spares_the_next_owner(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = world.found(level=4)
    register(site, "ann")
    early_ms = site.archive()
    erase(site, "ann")
    register(site, "ann", "new")
    late_ms = site.archive()
    site.stop()
    with monkeypatch.context() as patch:

        def present(**fields: object) -> Repairs:
            return Repairs(**fields | {"erasures": dict.fromkeys(fields["erasures"], 1 << 50)})

        patch.setattr(point_in_time, "Repairs", present)
        world.restore(early_ms)[0].archive()
    as_release_0_5(world)
    assert keys_of(world.restore(late_ms)[0], "ann") == {"new": None}


@pytest.mark.parametrize("stray", ["a rehearsal", "empty nodes"])
def test_ambiguous_archive_of_release_0_5_requires_a_history_id(world: World, stray: str) -> None:
    site = world.found(level=4)
    register(site, "ann")
    before_ms = site.archive()
    if stray == "a rehearsal":
        other = world.restore()[0]
        other.archive()
    else:
        world.flags["initial_members"] = "1=127.0.0.1:7001,127.0.0.1:7002 2=127.0.0.1:7003,127.0.0.1:7004"
        other = world.found(level=4)
        del world.flags["initial_members"]
        register(other, "ann")
    erase(other, "ann")
    if stray == "a rehearsal":
        site.archive()
    other.archive()
    as_release_0_5(world)
    for until_ms in (None, before_ms):
        with pytest.raises(AmbiguousError):
            world.restore(until_ms)
        restored, _ = world.restore(until_ms, history_ids=[site.origin.history_id])
        assert list(users_after(restored.state, "")) == ["ann"]


def test_a_shared_erasure_list_counts_only_for_its_deployment(world: World) -> None:
    """The rehearsal has scheduled backups, but no archive."""
    site = world.found()
    register(site, "ann")
    site.archive()
    test, _ = world.restore(port=8001)
    erase(test, "ann")
    listed = ErasureList(world.root / "chat-erasures.jsonl", 1)
    listed.note(audit.erasures_after(test.state, 0), test.origin.deployment_id)
    with pytest.raises(AmbiguousError, match=f"--history {test.origin.deployment_id:016x}"):
        world.restore(erasures=[listed.path])
    for named, left in ((site, ["ann"]), (test, [])):
        restored, _ = world.restore(erasures=[listed.path], history_ids=[named.origin.history_id])
        assert list(users_after(restored.state, "")) == left


def test_a_copy_of_the_erasure_list_adds_to_the_archive_but_fills_no_gap(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = world.found()
    register(site, "ann")
    site.archive()
    erase(site, "ann")
    copy = ErasureList(Path(world.location) / "chat-erasures.jsonl", 1).own_copy()
    copy.note(audit.erasures_after(site.state, 0), site.origin.deployment_id)
    lists = terminal._lists_beside_archive(world.location, "chat", Options())
    assert not list(users_after(world.restore(erasures=lists)[0].state, ""))
    monkeypatch.setattr(point_in_time.Source, "check_erasures", lambda *_: False)
    with pytest.raises(BackupError, match="lacks the erasures of cell 0"):
        world.restore(erasures=lists)


def test_each_history_records_its_deployment_its_parent_and_its_fork(world: World) -> None:
    first = world.found()
    fork_ms, fork_index = first.archive(), first.state.applied.index
    register(first, "ann")
    first.archive()
    for port, name in ((7001, ""), (8001, ""), (7001, "copy")):
        world.restore(fork_ms, port, new_deployment=name, history_ids=[first.origin.history_id])[0].archive()
    founded, *restored = (each.origin for each in histories.read(world.store, world.store.listing()))
    assert {(each.parent_id, each.fork_index, each.fork_time_ms) for each in restored} == {
        (founded.history_id, fork_index, fork_ms)
    }
    assert [each.deployment_id == founded.deployment_id for each in restored] == [True, False, False]


@pytest.mark.parametrize(("old", "new"), [([], ["aal=aal2"]), (["aal=aal2"], [])])
def test_a_later_change_of_required_claims_is_repeated(world: World, old: list[str], new: list[str]) -> None:
    site, times_ms = world.found(), []
    for required in (old, new):
        issuer = {"name": "login", "audience": "chat", "required_claims": required}
        site.write(user_data={"update_issuer": {"issuer": issuer, "clear_required_claims": True}})
        times_ms.append(site.archive())
    (restored,) = rbac.rows(world.restore(times_ms[0])[0].state, keys.ISSUERS, Issuer)
    assert restored.required_claims == new
