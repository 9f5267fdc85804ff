"""kvctl msg import and export, against the real services of a node that leads."""

from __future__ import annotations

import gzip
import json
import os
import signal
from pathlib import Path
from typing import Any

import pytest

from kvctl.import_export.json_lines import BadLineError, Fields
from kvctl.import_export.message_import import MARK_PREFIX
from kvctl.import_export.message_lines import FIELDS, parse
from kvraft.machine import features
from kvraft.machine.users.queues import queues
from tests.unit.cli.served import PATIENCE_S, Served


@pytest.fixture(autouse=True)
def leading(served: Served) -> None:
    served.node.node.wall_ms = 1_700_000_000_000
    served.node.node.lead()


def line(number: int, to: str = "bob", **fields: Any) -> dict[str, Any]:
    return {"id": f"m{number}", "from": "alice", "to": to, "type": "TEXT", "text": f"text {number}", **fields}


def write(file: Path, *lines: dict[str, Any] | str) -> str:
    file.write_text("".join((each if isinstance(each, str) else json.dumps(each)) + "\n" for each in lines))
    return str(file)


def imported(served: Served, *arguments: str) -> dict[str, Any]:
    result = served.run("-o", "json", "msg", "import", *arguments)
    assert result.exit_code == 0, result.stderr
    return {name: value for name, value in json.loads(result.stdout).items() if not name.endswith("_s")}


def received(served: Served, user_id: str = "bob") -> list[str]:
    lines = served.run("-o", "json", "msg", "pull", user_id, "main", "--max", "256").stdout.splitlines()
    return [json.loads(each)["message_id"] for each in lines]


def counts(**fields: int) -> dict[str, int]:
    names = "lines", "resumed", "sent", "duplicates", "skipped", "unconfirmed", "users"
    return dict.fromkeys(names, 0) | fields


# --- imports --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "foreign",
    [
        {"reply_to": "m1", "system": "android", "silent": {"until": 7}, "scope_group": ["a"]},
        {"reply_to": 1.5, "system": True, "silent": "push", "scope_group": "family"},
        {"reply_to": -1, "scope_group": 1.5},
        {"Reply_To": {"id": 1}},
    ],
    ids=str,
)
def test_a_field_with_another_meaning_is_omitted_only_on_request(
    served: Served, tmp_path: Path, foreign: dict[str, Any]
) -> None:
    file = write(tmp_path / "f", line(1, **foreign))
    assert served.run("msg", "import", file).exit_code == 2
    imported(served, file, *(f"--ignore-field={name}" for name in foreign))
    assert exported_roles(served) == [{}]


def exported_roles(served: Served) -> list[dict[str, Any]]:
    lines = map(json.loads, served.run("msg", "export", "bob", "--device=main").stdout.splitlines())
    names = "reply_to", "silent", "scope_group", "system"
    return [{name: each[name] for name in names if name in each} for each in lines]


def test_roles_are_imported(served: Served, tmp_path: Path) -> None:
    served.node.node.told.feature_level = features.LATEST
    for user_id in ("alice", "bob"):
        served.run("device", "add", user_id, "main")
    served.run("group", "create", "family", "alice", "bob")
    roles = [{"reply_to": 7}, {"silent": True, "scope_group": "family"}, {"silent": True}, {"system": True}]
    lines = [line(number, **each) for number, each in enumerate(roles)]
    lines[3] |= {"to": None, "group": "family", "silent": False}
    result = served.run("msg", "import", write(tmp_path / "f", *lines))
    assert result.exit_code == 0
    assert sorted(exported_roles(served), key=str) == sorted(roles, key=str)


def test_import_registers_users_and_sends_in_file_order(served: Served, tmp_path: Path) -> None:
    file = write(
        tmp_path / "f", *(line(number, to="bob" if number % 3 else "carol") for number in range(200))
    )

    assert imported(served, file) == counts(lines=200, sent=200, users=3)
    assert received(served) == [f"m{number}" for number in range(200) if number % 3]
    assert received(served, "carol") == [f"m{number}" for number in range(0, 200, 3)]


def test_import_adds_no_device_to_an_existing_user(served: Served, tmp_path: Path) -> None:
    for user_id in ("alice", "bob"):
        served.run("device", "add", user_id, "phone")
    assert imported(served, write(tmp_path / "f", line(1)))["users"] == 0
    assert json.loads(served.run("-o", "json", "msg", "queues", "bob").stdout)["device_id"] == "phone"


def test_repeated_import_sends_no_duplicates(served: Served, tmp_path: Path) -> None:
    file = write(tmp_path / "f", line(1), line(2))
    imported(served, file)

    assert imported(served, file) == counts(lines=2, resumed=2)
    assert imported(served, file, "--from-start") == counts(lines=2, duplicates=2)
    assert received(served) == ["m1", "m2"]


def test_import_reads_gzip_files_and_stdin(served: Served, tmp_path: Path) -> None:
    packed = tmp_path / "f.jsonl.gz"
    packed.write_bytes(gzip.compress(json.dumps(line(1)).encode()))
    assert imported(served, str(packed))["sent"] == 1
    with served.process("-o", "json", "msg", "import", "-", "--name", "stream") as process:
        out, _ = process.communicate("".join(json.dumps(line(n)) + "\n\n" for n in (2, 3)), PATIENCE_S)
    assert json.loads(out)["lines"] == 4
    with served.client() as client:
        mark = client.kv.get(MARK_PREFIX + b"stream").kv
    assert mark is not None
    assert json.loads(mark.value)["lines"] == 4


def test_import_rejects_a_truncated_gzip_file(served: Served, tmp_path: Path) -> None:
    packed = tmp_path / "f.jsonl.gz"
    packed.write_bytes(gzip.compress(json.dumps(line(1)).encode() + b"\n")[:-9])
    result = served.run("msg", "import", str(packed))
    assert result.exit_code == 2
    assert "f.jsonl.gz: damaged gzip data after" in result.stderr


def test_import_stops_at_a_bad_line_and_resumes_there(served: Served, tmp_path: Path) -> None:
    file = write(tmp_path / "f", line(1), '{"id": "m2"', line(3))
    result = served.run("msg", "import", file)

    assert result.exit_code == 2
    assert "line 2: invalid JSON" in result.stderr
    assert "All lines before line 2 were processed" in result.stderr
    assert imported(served, file, "--bad-lines", "skip") == counts(lines=3, resumed=1, sent=1, skipped=1)
    assert received(served) == ["m1", "m3"]


def test_import_treats_a_refused_message_as_a_bad_line(served: Served, tmp_path: Path) -> None:
    refused = {**line(2), "group": "nobody"}
    del refused["to"]
    file = write(tmp_path / "f", line(1), refused, line(3, id="x" * 37))
    result = served.run("msg", "import", file, "--bad-lines", "skip")

    assert result.exit_code == 0
    assert "line 2 is skipped" in result.stderr
    assert "GROUP_NOT_FOUND" in result.stderr
    assert "line 3 is skipped" in result.stderr


@pytest.fixture
def small_queues(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 2)


@pytest.mark.usefixtures("small_queues")
def test_import_stops_at_a_full_queue_or_skips_it(served: Served, tmp_path: Path) -> None:
    file = write(tmp_path / "f", *map(line, range(1, 5)))
    result = served.run("-o", "json", "msg", "import", file)

    assert result.exit_code == 5
    error = json.loads(result.stderr)["error"]
    assert (error["reason"], error["line"], error["done"]) == ("QUEUE_FULL", 3, 2)
    assert imported(served, file, "--full-queues", "skip")["skipped"] == 2


@pytest.mark.usefixtures("small_queues")
@pytest.mark.parametrize(("policy", "exit_code"), [("stop", 5), ("wait", 5), ("skip", 0)])
def test_a_device_with_a_full_queue_is_skipped_only_on_request(
    served: Served, tmp_path: Path, policy: str, exit_code: int
) -> None:
    served.run("device", "add", "bob", "tablet")
    imported(served, write(tmp_path / "f", line(1), line(2)))
    served.run("device", "add", "bob", "main")
    result = served.run("msg", "import", write(tmp_path / "f", line(3)), f"--full-queues={policy}")
    assert result.exit_code == exit_code
    assert "line 1: it was accepted, but has missed the full queues of bob/tablet" in result.stderr


@pytest.mark.usefixtures("small_queues")
def test_every_line_that_has_missed_a_queue_is_named(served: Served, tmp_path: Path) -> None:
    served.run("device", "add", "bob", "tablet")
    imported(served, write(tmp_path / "f", line(1), line(2)))
    served.run("device", "add", "bob", "main")
    result = served.run("msg", "import", write(tmp_path / "f", line(3), line(4)))
    assert result.exit_code == 5
    assert all(f"line {number}: it was accepted" in result.stderr for number in (1, 2))
    assert result.stderr.count("no rerun resends it") == 2


def test_a_post_to_a_channel_is_unconfirmed(served: Served, tmp_path: Path) -> None:
    served.node.node.told.feature_level = features.LATEST
    for user_id in ("alice", "bob"):
        served.run("device", "add", user_id, "main")
    assert served.run("group", "create", "news", "alice", "bob", "--broadcast").exit_code == 0
    file = write(tmp_path / "f", {"id": "m1", "from": "alice", "group": "news", "text": "hello"})
    result = served.run("-o", "json", "msg", "import", file)
    assert "not queued for any device" not in result.stderr
    assert json.loads(result.stdout)["unconfirmed"] == 1


def queues_of_bob(served: Served) -> dict[str, dict[str, Any]]:
    lines = served.run("-o", "json", "msg", "queues", "bob").stdout.splitlines()
    return {each["device_id"]: each for each in map(json.loads, lines)}


@pytest.fixture
def small_share(served: Served) -> None:
    """A sender's share is 300 messages or 1.9 MiB."""
    served.node.node.told.feature_level = features.LATEST
    assert served.run("quota", "set", "--queue-share", "3").exit_code == 0
    served.run("device", "add", "bob", "tablet")


@pytest.mark.usefixtures("small_share")
@pytest.mark.parametrize(("count", "size"), [(700, 10), (70, 60_000)])
def test_no_line_misses_the_fuller_of_two_devices(
    served: Served, tmp_path: Path, count: int, size: int
) -> None:
    imported(served, write(tmp_path / "f", line(0, text="x" * size)))
    served.run("device", "add", "bob", "main")
    lines = (line(number, text="x" * size, from_device="main") for number in range(1, count + 1))
    file = write(tmp_path / "f", *lines)
    for options in ([], ["--no-register"]):
        result = served.run("-o", "json", "msg", "import", file, *options)
        error = json.loads(result.stderr)["error"]
        assert (result.exit_code, error["reason"], error["applied"]) == (5, "QUEUE_FULL", "no")
        assert queues_of_bob(served)["tablet"]["live"] == error["line"] == error["done"] + 1

    with served.process("msg", "import", file, "--full-queues", "wait") as process:
        while process.poll() is None:
            for device_id, queue in queues_of_bob(served).items():
                served.run("msg", "ack", "bob", device_id, "--through", str(queue["next_seq"] - 1))
    assert process.returncode == 0
    totals = {name: (each["next_seq"] - 1, each["dropped"]) for name, each in queues_of_bob(served).items()}
    assert totals == {"tablet": (count + 1, 0), "main": (count, 0)}


@pytest.mark.usefixtures("small_share")
def test_job_queues_take_more_than_a_share_and_no_job_misses_one(served: Served, tmp_path: Path) -> None:
    assert served.run("quota", "set", "--backlog", "1000").exit_code == 0
    imported(served, write(tmp_path / "f", line(0)))
    served.run("device", "add", "bob", "main")
    result = served.run("-o", "json", "msg", "import", write(tmp_path / "f", *map(line, range(1, 1_101))))
    assert json.loads(result.stderr)["error"]["reason"] == "QUEUE_FULL"
    totals = {name: (each["live"], each["dropped"]) for name, each in queues_of_bob(served).items()}
    assert totals == {"tablet": (1_000, 0), "main": (999, 0)}


@pytest.mark.usefixtures("small_share")
def test_equal_queues_take_more_than_a_share_from_many_senders(served: Served, tmp_path: Path) -> None:
    served.run("device", "add", "bob", "main")
    lines = (line(number) | {"from": f"sender{number % 10}"} for number in range(500))
    assert imported(served, write(tmp_path / "f", *lines))["sent"] == 500


@pytest.mark.usefixtures("small_queues")
def test_import_can_wait_for_a_full_queue(served: Served, tmp_path: Path) -> None:
    file = write(tmp_path / "f", *map(line, range(1, 6)))
    got: list[str] = []
    with served.process("-o", "json", "msg", "import", file, "--full-queues", "wait") as process:
        while process.poll() is None:
            if waiting := received(served):
                got += waiting
                served.run("msg", "ack", "bob", "main", "--through", str(len(got)))
    assert got + received(served) == [f"m{number}" for number in range(1, 6)]


@pytest.mark.usefixtures("small_queues")
def test_interrupted_import_resumes_from_its_checkpoint(served: Served, tmp_path: Path) -> None:
    file = write(tmp_path / "f", *map(line, range(1, 5)))
    with served.process("msg", "import", file, "--full-queues", "wait") as process:
        while len(received(served)) < 2:
            pass
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=PATIENCE_S)

    assert process.returncode == 130
    assert "interrupted after 2 lines" in err
    served.run("msg", "ack", "bob", "main", "--through", "2")
    assert imported(served, file)["resumed"] == 2
    assert received(served) == ["m3", "m4"]


# --- lines ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("bad", "why"),
    [
        ('{"id":"1","from":"a","to":"z","body":"hi"}', "unknown fields: `body`"),
        ('{"id":"1","from":"a","to":"z","text":null,"body":"hi"}', "unknown fields: `body`"),
        ('{"id":"1","from":"a","to":"z","to":"y"}', "`to` occurs twice"),
        ('{"id":"1","from":"a","to":"z"}', "missing `text`, `payload` or `media`"),
        ('{"id":"1","from":"a","to":"z",}', "trailing comma, column 30"),
        ('{"id":"","from":"a","to":"z"}', "`id` is empty"),
        (json.dumps(line(1, receipt="never")), "`receipt` is 'never'"),
        *(
            (json.dumps(line(1, time=time)), "`time`")
            for time in (True, "2024", "01/02/2024", 202404030513, "20240403051332", "2024-04-03+02:00")
        ),
        (json.dumps(line(1, text=None)), "missing `text`"),
        (json.dumps(line(1, time=float("nan"))), "`time` is not a string or a number"),
        ("[]", "not a JSON object"),
        ("{}", "`to` and `group` is required"),
        ('{"to":"b","group":"g"}', "exactly one of"),
        ('{"to":"b"}', "missing `id`"),
        ('{"to":"b","id":1.5}', "`id` is 1.5"),
        ('{"to":"b","id":"1","from":"a","type":"SMELL"}', "`type` is 'SMELL'"),
        ('{"to":"b","id":"1","from":"a","payload":"?"}', "not valid base64"),
        ('{"to":"b","id":"1","from":"a","payload":"b2xk","text":"new"}', "`text` and `payload`"),
        ('{"to":"b","id":"1","from":"a","text":"","time":"soon"}', "`time`"),
        ('{"to":"b","id":"1","from":"a","media":{}}', "missing `uri`"),
        ('{"to":"b","id":"1","from":"a","media":{"uri":"u","sha256":"x"}}', "`media`"),
    ],
)
def test_invalid_message_line_is_rejected_with_the_reason(bad: str, why: str) -> None:
    with pytest.raises(BadLineError) as raised:
        parse(Fields.parse(bad, FIELDS))
    assert why in str(raised.value)


@pytest.mark.parametrize(
    "variant",
    [
        {"id": 17},
        {"group": None, "payload": None, "media": None, "type": None, "from_device": None},
        {"group": "", "payload": "", "type": ""},
        {"text": None, "Text": "text 1", "type": " Text"},
        *({"receipt": each} for each in ("false", "FALSE", "no", "0", 0, "")),
        *({"time": kind(1712121212 * 1000**power)} for power in range(4) for kind in (int, str)),
        *({"time": f"2024-04-03{each}"} for each in ("t05:13:32z", " 05:13:32 UTC", "T07:13:32+02:00")),
    ],
    ids=str,
)
def test_alternative_field_spellings_import_the_same_message(variant: dict[str, Any]) -> None:
    clean = line(1, id="17", time="2024-04-03T05:13:32Z")
    expected, found = (parse(Fields.parse(json.dumps(each), FIELDS)) for each in (clean, clean | variant))
    assert found == expected


def test_a_pipe_given_as_a_file_is_read_once(served: Served) -> None:
    reader, writer = os.pipe()
    os.write(writer, gzip.compress(json.dumps(line(1)).encode("utf-16")))
    os.close(writer)
    assert imported(served, f"/dev/fd/{reader}") == counts(lines=1, sent=1, users=2)
    os.close(reader)


def test_checkpoint_does_not_skip_lines_of_another_input(served: Served, tmp_path: Path) -> None:
    imported(served, write(tmp_path / "f", line(1), line(2)), "--name=daily")
    for other in ([line(3)], [line(3), line(4), line(5)]):
        result = served.run("msg", "import", write(tmp_path / "f", *other), "--name=daily")
        assert (result.exit_code, "does not start with the 2 lines" in result.stderr) == (2, True)
    imported(served, write(tmp_path / "f", line(1), line(2), line(3)), "--name=daily")
    assert received(served) == ["m1", "m2", "m3"]


def test_import_reports_everything_it_omits(served: Served, tmp_path: Path) -> None:
    served.run("device", "add", "carol", "main")
    served.run("contact", "block", "carol", "alice")
    lines = line(1), line(2, to="x" * 999), line(3, to="carol"), line(4, id="x" * 99), line(5)
    result = served.run("msg", "import", write(tmp_path / "f", *lines), "--bad-lines=SKIP")
    for text in (
        "2 is skipped",
        "3 was accepted but not queued",
        "4 is skipped",
    ):
        assert text in result.stderr
    assert received(served) == ["m1", "m5"]


# --- exports --------------------------------------------------------------------------------------


def test_exported_messages_can_be_imported(served: Served, tmp_path: Path) -> None:
    lines = [
        line(1),
        line(2, to="carol", time=1_700_000_000.0, conversation="c", receipt=True, from_device="phone"),
        {
            "id": "m3",
            "from": "alice",
            "to": "bob",
            "type": "IMAGE",
            "payload": "/w==",
            "media": {"uri": "s3://1", "size_bytes": 7, "mime_type": "image/png", "sha256": "ab" * 32},
        },
    ]
    imported(served, write(tmp_path / "f", *lines))
    packed = tmp_path / "out.jsonl.gz"
    assert served.run("msg", "export", "-f", str(packed)).stderr == "3 messages of 2 queues\n"
    exported = [json.loads(each) for each in gzip.decompress(packed.read_bytes()).splitlines()]

    for each in exported:
        assert each.pop("queue")["device"] == "main"
    assert sorted(exported, key=lambda each: str(each["id"])) == lines
    assert imported(served, str(packed)) == counts(lines=3, duplicates=3)


def test_export_can_select_one_device(served: Served, tmp_path: Path) -> None:
    served.run("device", "add", "bob", "phone")
    served.run("device", "add", "bob", "laptop")
    imported(served, write(tmp_path / "f", *map(line, range(300)), line(300, to="carol")))
    lines = served.run("msg", "export", "bob", "--device", "phone").stdout.splitlines()

    assert [json.loads(each)["id"] for each in lines] == [f"m{number}" for number in range(300)]
    assert len(served.run("msg", "export").stdout.splitlines()) == 601
    assert served.run("msg", "export", "--device", "phone").exit_code == 2
