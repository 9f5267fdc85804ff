"""kvctl: suspension, quotas, moderation and conversation settings, against the real services."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta

import pytest

from kvraft.machine import features
from kvraft.rpc.users.groups import group_service
from tests.unit.cli.served import Served, serving

Run = Callable[..., str]


@pytest.fixture
def served() -> Iterator[Served]:
    with serving() as served:
        served.node.node.told.feature_level = features.LATEST
        served.node.node.lead()
        with served.client() as client:
            for user_id in ("ann", "bob", "eve"):
                client.sessions.register_device(user_id, "phone")
            client.groups.create("team", "ann", member_ids=["bob", "eve"])
        yield served


@pytest.fixture
def run(served: Served) -> Run:
    """Runs a command line, checks its exit code, and returns its output with single spaces."""

    def run(line: str, code: int = 0, stdin: bytes | None = None) -> str:
        result = served.run(*line.split(), stdin=stdin)
        assert result.exit_code == code, result.output
        lines = (result.stderr if code else result.stdout).splitlines()
        return "\n".join(" ".join(each.split()) for each in lines)

    return run


def test_suspended_user_cannot_send_until_unsuspended(run: Run) -> None:
    assert "specify --until or --for" in run("user suspend eve", 2)
    assert "not both" in run("user suspend eve --for 1h --until 2099-01-01T00:00Z", 2)
    assert "is in the past" in run("user suspend eve --until 2020-01-01T00:00Z", 2)
    run("user suspend nobody --for 1h", 1)

    earliest = datetime.now(UTC) + timedelta(days=7, seconds=-1)
    run("user suspend eve --for 7d")
    end = datetime.fromisoformat(json.loads(run("user status eve -o json"))["suspension_end_time"])
    assert earliest <= end <= datetime.now(UTC) + timedelta(days=7)

    run("user suspend eve --until 2099-01-01T02:00+02:00 --note spam")
    assert "suspended until 2099-01-01T00:00:00+00:00" in run("user status eve")
    run("msg send eve bob buy", 9)
    newest = json.loads(run("audit list --limit 1 -o json"))
    assert (newest["action"], newest["note"]) == ("suspend-user", "spam")

    assert run("user unsuspend eve") == "not suspended"
    assert "suspended no" in run("user status eve")
    run("msg send eve bob sorry")


def test_quotas_are_set_and_shown(run: Run) -> None:
    assert run("quota set --queue-share 0 --user-history 0 --group-history 0").splitlines()[1:] == [
        "queue-share none 25%",
        "user-history none 1 GiB",
        "group-history none 1 GiB",
        "user-daily none 256 MiB",
    ]
    assert "history 0 B (no quota)" in run("user status bob")
    assert "at least 1 MiB" in run("quota set --user-history 64", 2)
    assert "exceeds 1 GiB per user or 1 GiB per group" in run("quota set --defaults", 2, b"n\n")
    assert "user-history none" in run("quota show")

    run("quota set --defaults --group-history 1GiB --yes")
    run("quota set --user-history 2GiB")  # a higher quota needs no confirmation
    run("quota set --user-history 100MiB", 0, b"y\n")
    assert json.loads(run("quota get -o json"))["quotas"] == {
        "queue_share_percent": 25,
        "user_history_bytes": 100 << 20,
        "group_history_bytes": 1 << 30,
        "user_daily_bytes": 256 << 20,
    }
    assert "history 0 B of 100 MiB" in run("user status bob")


def test_eviction_of_history_needs_confirmation(run: Run) -> None:
    assert "Delete the history" in run("quota set --evict-history", 2, b"n\n")
    assert "oldest history makes room" in run("quota set --evict-history --yes")
    assert "oldest history" not in run("quota set --no-evict-history")


def test_only_a_shorter_default_retention_needs_confirmation(run: Run) -> None:
    assert "beyond 500 messages" in run("quota set --history-max-messages 500", 2, b"n\n")
    run("quota set --history-max-messages 500 --history-max-age 172800 --yes")
    assert "history is 2 days, 900 messages" in run("quota set --history-max-messages 900")
    assert "retention" not in run("quota set --history-max-messages 0 --history-max-age 0")


@pytest.mark.parametrize("option", ["--no-evict-history", "--history-max-messages 0"])
def test_the_history_policy_needs_a_finalized_cluster(served: Served, run: Run, option: str) -> None:
    served.node.node.told.feature_level = served.node.node.machine_level = 8
    assert "feature level 9" in run(f"quota set {option}", 1)
    assert "history is 366 days, 100,000 messages" in run("quota show")


def test_reaction_eviction_is_configurable(served: Served, run: Run) -> None:
    def evicts() -> bool:
        return json.loads(run("quota show -o json"))["evict_reactions"]

    run("quota set --defaults --yes")
    assert not evicts()
    assert "oldest reactions make room" in run("quota set --evict-reactions")
    assert "group-history 1 GiB" in run("quota set --queue-share 10")
    assert evicts()
    assert "oldest reactions" not in run("quota set --no-evict-reactions")
    assert not evicts()


def test_absent_device_policy_is_configurable(served: Served, run: Run) -> None:
    assert "absent" not in run("quota set --defaults --yes")
    assert "absent after 7d" in run("quota set --absent-after 7d")
    assert "absent after 7d" in run("quota set --defaults")
    assert "away for only 7s?" in run("quota set --absent-after 7", 130)
    assert "1s to 30d" in run("quota set --absent-after 31d", 2)
    assert json.loads(run("quota show -o json"))["absent_after_s"] == 7 * 86_400
    assert "absent" not in run("quota set --absent-after off")


def test_group_options_are_set_and_shown(run: Run) -> None:
    run("group create news ann bob --admins-only --disappear-after 36h --membership-events")
    assert "senders admins only\nmessages disappear after 36h" in run("group show news")
    run("msg send bob news hello --group", 9)

    run("group set news --no-admins-only --title News --as ann")
    assert "messages disappear after 36h" in run("group show news")
    assert "ann in news: <group updated: title, admins_only; the title is News>" in run("msg pull bob phone")
    run("msg send bob news hello --group")

    run("group set news --disappear-after off")
    group = json.loads(run("group show news -o json"))["group"]
    assert (group["admins_only"], group["disappear_after_s"]) == (False, None)


def test_a_moderator_deletes_a_message(run: Run) -> None:
    for message_id in ("m1", "m2"):
        run(f"msg send eve team spam --group --keep-history --id {message_id}")
    run("group rm team eve")
    run("msg delete eve team m1 --group --as bob", 9)
    assert run("msg delete eve team m1 --group --as ann") == "deleted"
    assert run("msg delete eve team m2 --group") == "deleted"
    events = [line.partition(": ")[2] for line in run("msg pull bob phone").splitlines()]
    assert events == ["<deleted m1 by ann>", "<deleted m2>"]


def test_the_limits_of_a_subscription_take_units(run: Run) -> None:
    run("change subscribe units --max-age 2d --max-bytes 2GiB")
    (row,) = [each.split() for each in run("change list").splitlines()[1:]]
    assert {"172800s", "2147483648"} <= set(row)
    run("change subscribe units --max-bytes 0", 2)
    run("change unsubscribe units")


def test_settings_commands_set_mute_and_disappearing_messages(run: Run) -> None:
    assert run("settings mute bob team --group") == "muted"
    run("settings mute bob ann --until 2099-01-01T00:00Z")
    assert "is in the past" in run("settings mute bob ann --until 2020-01-01T00:00Z", 2)
    run("settings disappear bob ann 7d")
    both = "muted until 2099-01-01T00:00:00+00:00; messages disappear after 7d"
    assert run("settings list bob").splitlines()[1:] == ["team muted", f"ann {both}"]
    assert "bob: <settings: messages disappear after 7d>" in run("msg pull ann phone")
    run("msg send ann bob hello --keep-history")
    assert f"settings {both}" in run("history status bob ann")

    assert run("settings unmute bob ann") == "messages disappear after 7d"
    assert run("settings disappear ann bob off") == "default settings"
    assert run("settings list bob").splitlines()[1:] == ["team muted"]


def test_history_clear_affects_only_one_side(run: Run) -> None:
    first = json.loads(run("msg send ann bob one --keep-history -o json"))["header"]["revision"]
    run("msg send ann bob two --keep-history")
    assert run(f"history clear bob ann --through {first}") == f"cleared through {first}"
    assert [line.split()[-1] for line in run("history show bob ann").splitlines()] == ["two"]
    assert f"<cleared through revision {first}>" in run("msg pull bob phone")

    run("history clear bob ann")
    assert run("history show bob ann") == ""
    assert len(run("history show ann bob").splitlines()) == 2
    assert run("history clear bob eve") == "there was nothing to clear"


def test_alert_and_voip_push_tokens_are_managed_separately(served: Served, run: Run) -> None:
    run("push set bob phone alert-1 --provider apns")
    run("push set bob phone voip-1 --provider apns --kind voip")
    run("msg send ann bob hello --keep-history --id m1")
    assert "alert-1 voip-1 waiting 0" in run("push list bob")
    entry = json.loads(run("push lease -o json"))
    assert (entry["unread_count"], entry["alert"]["message_id"]) == (1, "m1")
    ack = f"push ack bob phone {entry['lease_revision']} --kind voip"
    assert "--kind needs --outcome token-invalid" in run(ack, 2)
    run(f"{ack} --outcome token-invalid")
    listed = served.run("push", "list", "bob")
    assert ("alert-1" in listed.stdout, "voip-1" in listed.stdout) == (True, False)
    assert "the voip token of phone was rejected by the provider at" in listed.stderr
    assert run("push rm bob phone --kind voip") == "the device has no token"
    assert run("push rm bob phone --kind alert") == "deleted"


def test_history_sync_prints_changes_since_a_cursor(run: Run) -> None:
    run("msg send ann bob one --id m1 --keep-history")
    cursor = run("history sync bob").removeprefix("cursor ")
    run("msg edit ann bob m1 edited")
    run("msg send ann bob two --keep-history")
    run("group set team --title Team")
    table = run(f"history sync bob --cursor={cursor}").splitlines()
    assert table[:3] == ["PEER GROUP UNREAD NEW UPDATED RESET", "ann 2 1 1 no", "team 0 0 0 yes"]
    group = json.loads(run(f"history sync bob --cursor={cursor} -o json"))["changes"][1]["group"]
    assert (group["title"], group["member_count"], group["role"]) == ("Team", 3, "member")
    assert json.loads(run(f"history sync ann --cursor={cursor} -o json"))["reload"]
    assert "cursor is invalid" in run("history sync bob --cursor=12", code=2)


def test_a_channel_is_created_opened_joined_and_shown(run: Run) -> None:
    assert "needs `broadcast`" in run("group create news ann --open", 2)
    run("group create news ann --broadcast")
    run("group add news bob --as bob", 9)
    run("group set news --open")
    run("group add news bob --as bob")
    run("msg send bob news hello --group", 9)
    run("msg send ann news hello --group")
    shown = run("group show news")
    assert "channel open, 2 members" in shown
    assert "pending revision" in shown


def test_a_subscriber_is_shown_a_channel_without_members(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    run("group create news ann bob --broadcast")
    monkeypatch.setattr(group_service, "_is_subscriber", lambda *_: True)
    shown = run("group show news")
    assert "channel closed, 2 members" in shown
    assert "ann" not in shown.split()


def test_a_channels_progress_is_shown_without_listing_its_members(run: Run) -> None:
    run("group create news ann bob --broadcast")
    run("msg send ann news hello --group")
    shown = run("group show news --no-members")
    assert "pending revision" in shown
    assert "bob" not in shown
