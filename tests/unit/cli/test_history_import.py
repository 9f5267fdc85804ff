"""kvctl msg import --history, against the real services of a node that leads."""

from __future__ import annotations

import hashlib
import json
import re
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from click.testing import Result

from kvctl.import_export import history_lines
from kvctl.import_export.json_lines import Fields
from kvraft.machine import features
from tests.unit.cli.served import Served, run_at

NOON = datetime(2020, 7, 1, 12, tzinfo=UTC)


@pytest.fixture
def node(served: Served) -> Served:
    served.node.node.wall_ms = 1_700_000_000_000
    served.node.node.told.feature_level = features.LATEST
    served.node.node.lead()
    return served


def line(number: int, sender: str = "ann", to: str | None = "bob", **fields: Any) -> dict[str, Any]:
    time = NOON.timestamp() + number
    return {"id": f"m{number}", "from": sender, "to": to, "time": time, "text": f"text {number}"} | fields


def text_of(*lines: dict[str, Any] | str) -> str:
    return "".join((each if isinstance(each, str) else json.dumps(each)) + "\n" for each in lines)


def load(served: Served, *lines: dict[str, Any] | str, options: tuple[str, ...] = ()) -> Result:
    return served.run(
        "-o", "json", "msg", "import", "--history", "-", *options, stdin=text_of(*lines).encode()
    )


def ids(served: Served, user_id: str, **conversation: str) -> list[str]:
    with served.client() as client:
        return [each.message.message_id for each in client.history.all_messages(user_id, **conversation)][
            ::-1
        ]


def test_a_file_in_any_order_becomes_conversations(node: Served, tmp_path: Path) -> None:
    long_id, long_group = "$" + "e" * 43 + ":example.org", "sendbird_group_channel_" + "7" * 50
    group_id, message_id = (hashlib.sha256(each.encode()).hexdigest()[:32] for each in (long_group, long_id))
    lines = [
        *(line(each, "bob", "ann") for each in range(250, 2, -1)),
        line(2, reply_to=long_id, reactions={"bob": "👍"}),
        line(1, id=long_id),
        line(1, id=long_id),
        line(
            7,
            "Left",
            None,
            group=long_group,
            media={"uri": "https://example.org/a", "mime_type": "image/png"},
        ),
        {"kind": "read", "user": "ann", "peer": "bob", "time": NOON.timestamp() + 100},
        {"Kind": "Group", "group": long_group, "title": "Team", "members": ["ann", 17], "admins": ["bob"]},
    ]
    (file := tmp_path / "history.jsonl").write_text(text_of(*lines), "utf-8-sig", newline="\r\n")
    first = node.run("msg", "import", "--history", str(file))
    assert (first.exit_code, first.output) == (
        0,
        "251 messages, 0 lines skipped; 251 imported, 0 already present\n",
    )
    assert ids(node, "bob", peer="ann") == [message_id, *(f"m{each}" for each in range(2, 251))]
    with node.client() as client:
        question, reply = client.history.messages("bob", peer="ann", after=0, page_size=2).entries
        assert (reply.message.reply_to_revision, reply.reactions.own_value) == (
            question.revision,
            "👍".encode(),
        )
        assert (reply.time - NOON).seconds == 2
        assert client.history.unread_total("ann").unread_count == 150
        (photo,) = client.history.messages("17", group=group_id).entries
        assert (photo.message.sender_id, photo.message.content_type) == ("Left", "image")
        assert {each.user_id: each.role for each in client.groups.all_members(group_id)}["bob"] == "owner"
        assert client.history.synchronize("17").cursor
        assert (
            client.sessions.list_devices("17").devices == client.prekeys.directory("17", peer="ann").devices
        )
    assert "2020-07-0" in node.run("history", "list", "ann").stdout
    again = json.loads(load(node, *lines, line(251)).stdout)
    assert (again["imported"], again["present"]) == (1, 251)


def test_a_live_conversation_is_refused_by_name_and_the_others_continue(node: Served) -> None:
    assert load(node, line(5, to="cy")).exit_code == 0
    with node.client() as client:
        client.sessions.register_device("bob", "phone")
        client.messages.send("ann", to="bob", text="live", message_id="live", keep_history=True)
    result = load(node, line(1), line(2, to="cy"), line(3, to=None, group="none"), line(6, to="cy"))
    assert (result.exit_code, json.loads(result.stdout)["refused"]) == (10, ["ann and bob", "group none"])
    assert re.search("refused: ann and bob: .*has a message that was not imported", result.stderr)
    assert "line 2 is older than" in result.stderr
    assert (ids(node, "bob", peer="ann"), ids(node, "cy", peer="ann")) == (["live"], ["m5", "m6"])


def test_a_plain_import_gives_an_imported_user_a_device(node: Served) -> None:
    assert load(node, line(1)).exit_code == 0
    assert node.run("msg", "import", "-", stdin=text_of(line(2)).encode()).exit_code == 0
    with node.client() as client:
        assert [each.message.message_id for each in client.messages.pull("bob", "main").deliveries] == ["m2"]


BAD = {
    "no time zone; use --time-zone": line(1, time="2020-07-01 12:00:00"),
    "missing `time`": line(2, time=None),
    "in the future": line(3, time="2999-01-01T00:00:00Z"),
    "exactly one of `to` and `group`": line(4, group="g"),
    "has 65 bytes": line(5, "a" * 65),
    "invisible character U+0009": line(6, to="b\tc"),
    "the text has 70,000 bytes": line(7, text="x" * 70_000),
    "who is not in the conversation": line(8, reactions={"cy": "+"}),
    "`reactions` is not an object": line(9, reactions=["+"]),
    "cannot read the file": line(10, media={"path": "missing\0.png"}),
    "only kvraft generates": line(11, type="event"),
    "line 1 has the same `id`": line(0, text="other"),
    "the group has 0 members": {"kind": "group", "group": "g"},
    "`members` is not a list": {"kind": "group", "group": "g", "members": "ann"},
    "not message, group or read": {"kind": "user"},
    "before 1980": line(12, time=20210304),
    "outside the input's directory": line(13, media={"path": sys.executable}),
    "names no file in the media store": line(14, media={"uri": "kvraft://media/bad"}),
    "invalid JSON": "{",
}


def test_a_dry_run_names_each_bad_line_before_it_connects() -> None:
    text = text_of(line(0), *BAD.values(), line(20, to=None, group="g", reply_to="m0"))
    result = run_at("127.0.0.1:1", "msg", "import", "--history", "--dry-run", "-", stdin=text.encode())
    *reports, group, reply, _ = result.stderr.splitlines()
    for number, (report, cause) in enumerate(zip(reports, BAD, strict=True), 2):
        assert report.startswith(f"kvctl: line {number}: ") and cause in report  # noqa: PT018
    assert ("no group line" in group, "reply_to" in reply, result.exit_code) == (True, True, 2)


def test_a_bad_line_stops_everything_unless_it_is_skipped(node: Served) -> None:
    assert load(node, line(1), "{").exit_code == 2
    result = json.loads(load(node, line(1), "{", options=("--bad-lines=skip",)).stdout)
    assert (result["imported"], result["skipped"]) == (1, 1)


@pytest.mark.parametrize(
    "time",
    [
        1_593_604_800,
        1_593_604_800_000,
        "1593604800.000000",
        "2020-07-01T12:00:00Z",
        "2020-07-01 14:00:00.000+02",
        "2020-07-01 12:00:00 UTC",
        "2020-07-01 14:00:00 +0200 CEST",
        "Wed, 01 Jul 2020 14:00:00 +0200",
        "Wed, 01 Jul 2020 12:00:00 -0000",
        "Wed, 01 Jul 2020 12:00:00 GMT",
        "Wed Jul 01 2020 14:00:00 GMT+0200 (Central European Summer Time)",
        "2020-07-01 14:00:00",
        "2020/07/01 14:00",
    ],
)
def test_the_usual_spellings_of_a_time_are_read(time: object) -> None:
    fields = Fields.parse(json.dumps(line(1, time=time)), history_lines.FIELDS)
    assert history_lines.parse(fields, ZoneInfo("Europe/Berlin"), Path()).time_us == NOON.timestamp() * 1e6


@pytest.mark.parametrize(
    "options", ["--dry-run", "--time-zone=UTC", "--history --name=a", "--history --time-zone=Mars/Olympus"]
)
def test_an_option_that_would_be_ignored_is_refused(options: str) -> None:
    assert run_at("127.0.0.1:1", "msg", "import", "-", *options.split(), stdin=b"").exit_code == 2
