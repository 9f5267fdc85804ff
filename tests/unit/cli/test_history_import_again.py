"""A later run of kvctl msg import --history, and its limits, against the real services of a node."""

from __future__ import annotations

import json
from typing import Any

import pytest

from kvraft.machine import features
from kvraft.machine.users.messages import imported_views
from tests.unit.cli.served import Served, run_at
from tests.unit.cli.test_history_import import ids, line, load, node

__all__ = ["node"]

UPDATE = ("--update", "--prune")


def counts(node: Served, *lines: dict[str, Any], options: tuple[str, ...] = ()) -> dict[str, Any]:
    """Returns the exit code and the results that are not empty."""
    result = load(node, *lines, options=options)
    found = {name: value for name, value in json.loads(result.stdout).items() if value and name != "messages"}
    return found | {"exit": result.exit_code}


def texts(node: Served) -> list[str]:
    with node.client() as client:
        return [each.message.payload.decode() for each in client.history.all_messages("bob", peer="ann")][
            ::-1
        ]


def succeeds(node: Served, command: str) -> None:
    result = node.run(*command.split())
    assert result.exit_code == 0, result.output


def test_an_edit_is_named_and_an_update_carries_over_edits_and_deletions(node: Served) -> None:
    load(node, line(1), line(2), line(3))
    changed = line(1, text="edited"), line(3), line(4)
    plain = load(node, *changed)
    assert (plain.exit_code, json.loads(plain.stdout)["present"]) == (10, 1)
    assert "line 1 differs from the imported message" in plain.stderr
    expected = {"present": 2, "updated": 1, "deleted": 1, "exit": 0}
    assert counts(node, *changed, options=(*UPDATE, "--dry-run")) == expected
    assert texts(node) == ["text 1", "text 2", "text 3", "text 4"]
    assert counts(node, *changed, options=UPDATE) == expected
    assert texts(node) == ["edited", "", "text 3", "text 4"]
    assert counts(node, *changed) == {"present": 3, "exit": 0}


@pytest.mark.parametrize("group_id", [None, "g"])
@pytest.mark.parametrize("level", [8, features.LATEST])
def test_a_plain_run_leaves_the_reactions_of_users(node: Served, group_id: str | None, level: int) -> None:
    node.node.node.told.feature_level = node.node.node.machine_level = level
    values = {b"own": 1, b"new": 1}
    to = {"to": None, "group": group_id} if group_id else {}
    group = [{"kind": "group", "group": group_id, "members": ["ann", "bob"]}] if group_id else []
    first = line(1, reactions={"ann": "+", "bob": "+"}, **to)
    load(node, *group, first, line(2, **to))
    with node.client() as client:
        ann, bob = ({"group": group_id} if group_id else {"peer": peer} for peer in ("bob", "ann"))
        revision = list(client.history.all_messages("bob", **bob))[-1].revision
        client.history.remove_reaction("ann", revision, **ann)
        client.history.react("bob", revision, b"own", **bob)
        assert counts(node, *group, first, line(2, reactions={"bob": "new"}, **to)) == {
            "present": 2,
            "exit": 0,
        }
        for user_id, conversation in (("ann", ann), ("bob", bob)):
            entries = client.history.all_messages(user_id, **conversation)
            assert {each.value: each.count for entry in entries for each in entry.reactions.counts} == values


@pytest.mark.parametrize("options", [(), UPDATE, (*UPDATE, "--dry-run")])
@pytest.mark.parametrize("imported", [3, 101])
def test_ids_after_an_inserted_line_duplicate_nothing(
    node: Served, imported: int, options: tuple[str, ...]
) -> None:
    """The last of 101 messages begins a request."""
    lines = [line(each) for each in range(1, imported + 2)]
    load(node, *lines[:-1])
    result = load(node, *(each | {"id": f"m{at}"} for at, each in enumerate(lines, 2)), options=options)
    assert (result.exit_code, "keep the IDs of the first import" in result.stderr) == (10, True)
    assert counts(node, *lines) == {"present": imported, "imported": 1, "exit": 0}
    assert texts(node) == [each["text"] for each in lines]


@pytest.mark.parametrize("options", [(), UPDATE])
@pytest.mark.parametrize("old", [1, 100])
def test_old_lines_before_one_with_the_last_time_refuse_only_an_update(
    node: Served, old: int, options: tuple[str, ...]
) -> None:
    """After 100 old lines, the new message begins a request."""
    load(node, line(101))
    load(node, *(line(each) for each in range(1, old + 1)), line(101, id="new"), options=options)
    assert ids(node, "bob", peer="ann") == (["m101"] if options else ["m101", "new"])


def test_a_plain_run_advances_read_state_after_a_live_message(node: Served) -> None:
    def read(number: int) -> dict[str, Any]:
        return {"kind": "read", "user": "bob", "peer": "ann", "time": line(number)["time"]}

    load(node, line(1), line(2), line(3), read(1))
    succeeds(node, "msg send ann bob live --keep-history")
    assert counts(node, line(1), line(2), line(3), read(2)) == {"present": 3, "exit": 0}
    with node.client() as client:
        assert client.history.unread_total("bob").unread_count == 2


def test_a_plain_run_shows_the_messages_to_a_member_of_a_group_of_the_app(node: Served) -> None:
    load(node, line(1), line(2, to="cy"))
    with node.client() as client:
        client.groups.create("g", "ann", member_ids=["bob"])
        load(node, line(1, to=None, group="g"))
        client.groups.add("g", ["cy"])
    assert load(node, line(1, to=None, group="g"), line(2, to=None, group="g")).exit_code == 0
    assert ids(node, "cy", group="g") == ["m1", "m2"]


@pytest.mark.parametrize("options", [(), UPDATE, (*UPDATE, "--dry-run")])
def test_shifted_ids_are_named_and_delete_nothing(node: Served, options: tuple[str, ...]) -> None:
    load(node, line(1), line(2), line(3))
    result = load(node, line(3, id="m2"), line(4, id="m3"), options=options)
    assert (result.exit_code, "'m3'" in result.stderr) == (10, True)
    assert json.loads(result.stdout)["present"] == 0
    assert texts(node) == ["text 1", "text 2", "text 3"]


def test_a_bad_line_is_not_pruned(node: Served) -> None:
    load(node, line(1), line(2))
    result = load(node, line(1), line(2, time=None), options=(*UPDATE, "--bad-lines=skip"))
    assert (result.exit_code, texts(node)) == (2, ["text 1", "text 2"])


def test_the_refusal_for_a_test_message_has_a_remedy_that_loses_nothing(node: Served) -> None:
    load(node, line(1), line(2))
    succeeds(node, "msg send ann bob test --id test --keep-history")
    refused = load(node, line(1), line(2), line(3))
    assert (refused.exit_code, "'test' from 'ann', at revision" in refused.stderr) == (10, True)
    succeeds(node, "msg delete ann bob test")
    assert counts(node, line(1), line(2), line(3)) == {"imported": 1, "present": 2, "exit": 0}
    assert texts(node) == ["text 1", "text 2", "", "text 3"]


def test_a_quota_is_checked_over_all_conversations_and_can_be_raised(node: Served) -> None:
    succeeds(node, "quota set --user-history 1MiB --yes")
    large = [line(each, to="bob" if each % 2 else "cy", text="x" * 50_000) for each in range(24)]
    dry = load(node, *large, options=("--dry-run",))
    assert (dry.exit_code, dry.stderr.count("too low")) == (10, 1)
    assert node.run("settings", "show", "ann").exit_code == 1
    assert "history bytes of user ann" in dry.stderr
    refused = counts(node, *large)
    assert (refused["exit"], "evicted" in refused, "refused" in refused) == (10, False, True)
    succeeds(node, "quota set --user-history 2MiB --yes")
    assert load(node, *large, options=("--dry-run",)).exit_code == 0
    assert load(node, *large).exit_code == 0
    assert (len(ids(node, "ann", peer="bob")), len(ids(node, "ann", peer="cy"))) == (12, 12)


def test_a_limit_can_be_set_before_its_user_is_imported_and_an_eviction_stays_reported(node: Served) -> None:
    assert node.run("settings", "set", "bob", "--history-max-messages=2").exit_code == 1
    succeeds(node, "settings set bob --create --history-max-messages 2")
    lines = line(1), line(2), line(3)
    dry = load(node, *lines, options=("--dry-run",))
    assert "max_messages of user bob, with ann: the import needs 3, and 2 are free" in dry.stderr
    assert counts(node, *lines, options=("--evict",)) == {"imported": 3, "evicted": 1, "exit": 10}
    succeeds(node, "settings set bob --create --history-max-messages 10")
    assert counts(node, *lines) == {"present": 2, "missing": 1, "exit": 10}


def test_an_update_keeps_the_title_and_limit_that_the_app_has_set(node: Served) -> None:
    group = {"kind": "group", "group": "g", "title": "Old", "members": ["ann", "bob"]}
    load(node, group, line(1, to=None, group="g"))
    succeeds(node, "group set g --history-max-messages 200000")
    assert load(node, group, line(2, to=None, group="g")).exit_code == 0
    succeeds(node, "group set g --title Renamed")
    assert counts(node, group, line(3, to=None, group="g")) == {"refused": ["group g"], "exit": 10}
    assert counts(node, group, line(3, to=None, group="g"), options=("--update",)) == {
        "imported": 1,
        "exit": 0,
    }
    assert "Renamed" in node.run("group", "show", "g").stdout


def test_a_group_without_members_has_a_remedy(node: Served) -> None:
    lines = {"kind": "group", "group": "g", "members": []}, line(1, to=None, group="g")
    result = load(node, *lines, options=("--bad-lines=skip",))
    assert "list who may read it in `members`" in result.stderr
    assert (result.exit_code, "give it a valid `group` line" in result.stderr) == (10, True)


def test_a_dry_run_refuses_a_group_that_neither_the_file_nor_the_cluster_has(node: Served) -> None:
    message, options = line(1, to=None, group="g"), (*UPDATE, "--dry-run")
    assert counts(node, message, options=options) == {"refused": ["group g"], "exit": 10}
    load(node, {"kind": "group", "group": "g", "members": ["ann", "bob"]})
    assert counts(node, message, options=options) == {"imported": 1, "exit": 0}


def test_conversations_are_listed_by_their_last_message(node: Served) -> None:
    """The oldest conversation needs the most requests."""
    group = {"kind": "group", "group": "g", "members": ["ann", "bob"]}
    load(node, *(line(each) for each in range(250)), group, line(300, to=None, group="g"), line(400, to="cy"))
    with node.client() as client:
        listed = [each.peer_id or each.group_id for each in client.history.all_conversations("ann")]
    assert listed == ["cy", "g", "bob"]


def test_a_plain_run_does_not_bring_back_a_deleted_group(node: Served) -> None:
    lines = {"kind": "group", "group": "g", "members": ["ann", "bob"]}, line(1, to=None, group="g")
    load(node, *lines)
    with node.client() as client:
        client.groups.delete("g")
    assert counts(node, *lines) == {"refused": ["group g"], "exit": 10}


@pytest.mark.parametrize("level", [8, features.LATEST])
def test_a_plain_run_stops_at_a_limit(node: Served, level: int) -> None:
    node.node.node.told.feature_level = node.node.node.machine_level = level
    succeeds(node, "settings set bob --create --history-max-messages 2")
    assert counts(node, line(1), line(2), line(3)) == {"refused": ["ann and bob"], "exit": 10}


def test_evict_does_not_pass_a_quota_that_refuses(node: Served) -> None:
    succeeds(node, "quota set --user-history 1MiB --yes")
    found = counts(node, *(line(each, text="x" * 50_000) for each in range(24)), options=("--evict",))
    assert found["refused"] == ["ann and bob"]
    assert len(ids(node, "bob", peer="ann")) == found.get("imported", 0)


def test_a_read_line_that_cannot_be_placed_is_named(node: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(imported_views, "READ_RECEIPT_MESSAGES_MAX", 1)
    monkeypatch.setattr(imported_views, "_SKIPPED_MAX", 2)
    group = {"kind": "group", "group": "g", "members": ["ann", "bob"]}
    first, *others = (line(each, to=None, group="g") for each in (1, 2, 3))
    read = {"kind": "read", "user": "bob", "group": "g", "time": others[0]["time"]}
    load(node, group, first, read | {"time": line(0)["time"]})
    for number in range(20):
        succeeds(node, f"msg send ann --group g test --id test{number} --keep-history")
        succeeds(node, f"msg delete ann --group g test{number}")
    result = load(node, first, *others, read)
    assert result.exit_code == 10
    assert "the `read` line of 'bob' in group 'g'" in result.stderr


@pytest.mark.parametrize("options", ["--update", "--no-evict", "--evict", "--history --prune"])
def test_an_option_without_its_prerequisite_is_refused(options: str) -> None:
    assert run_at("127.0.0.1:1", "msg", "import", "-", *options.split(), stdin=b"").exit_code == 2
