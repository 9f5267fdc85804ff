"""kvctl msg, against the real services of a node that leads."""

from __future__ import annotations

import json
import re
import select
import signal
import socket
import subprocess
import sys
from typing import Any

import pytest

from kvraft.machine import features
from kvraft.machine.users.queues import queues
from tests.unit.cli.served import PATIENCE_S, Served

NOW_MS = 1_700_000_000_000


@pytest.fixture(autouse=True)
def leading(served: Served) -> None:
    served.node.node.wall_ms = NOW_MS
    served.node.node.lead()
    served.run("device", "add", "bob", "phone")


def objects(served: Served, *arguments: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in served.run("-o", "json", *arguments).stdout.splitlines()]


def texts(served: Served, *arguments: str) -> list[str]:
    """Without the time at the beginning of each line, which is local."""
    return [line.split("  ", 1)[1] for line in served.run(*arguments).stdout.splitlines()]


def test_sent_messages_are_received_as_chat_lines(served: Served) -> None:
    sent = served.run("msg", "send", "alice", "bob", "hello", "--id", "m1").stdout
    assert sent == "m1  queued for 1 device\n"
    assert served.run("msg", "send", "alice", "bob", "hello", "--id", "m1").stdout.endswith("(duplicate)\n")
    served.run("msg", "send", "alice", "bob", "--type", "image", "--media", "s3://1", "")
    assert texts(served, "msg", "receive", "bob", "phone") == ["alice: hello", "alice: <image s3://1>"]
    assert served.run("msg", "receive", "bob", "phone").stdout == ""


def test_a_send_that_only_the_history_keeps_reports_no_device(
    served: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    served.node.node.told.feature_level = features.LATEST
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    served.run("msg", "send", "alice", "bob", "first")
    sent = served.run("msg", "send", "alice", "bob", "second", "--id", "m2", "--keep-history")
    assert sent.stdout == "m2  queued for 0 devices\n"


def test_terminal_control_characters_are_escaped(served: Served) -> None:
    served.run("msg", "send", "alice", "bob", "\x1b[2Jboo")
    assert texts(served, "msg", "receive", "bob", "phone") == [r"alice: \x1b[2Jboo"]


def test_messages_print_as_one_json_object_per_line(served: Served) -> None:
    (sent,) = objects(served, "msg", "send", "alice", "bob", "hello", "--id", "m1")
    assert (sent["message_id"], sent["outcome"], sent["device_results"][0]["seq"]) == ("m1", "queued", 1)
    served.run("msg", "send", "alice", "bob", "again")
    first, second = objects(served, "msg", "receive", "bob", "phone")
    assert (first["seq"], first["sender_id"], first["payload"], first["attempt"]) == (1, "alice", "hello", 1)
    assert first["accept_time"] == "2023-11-14T22:13:20+00:00"
    assert second["payload"] == "again"


def test_receive_follow_prints_new_messages(served: Served) -> None:
    with served.process("msg", "receive", "bob", "phone", "--follow") as following:
        assert following.stdout is not None
        for text in ("one", "two"):
            served.run("msg", "send", "alice", "bob", text)
            assert following.stdout.readline().endswith(f"  alice: {text}\n")
        following.send_signal(signal.SIGINT)
        assert (following.wait(PATIENCE_S), following.stderr and following.stderr.read()) == (130, "")
    assert objects(served, "msg", "pull", "bob", "phone") == []
    with served.client() as client:
        assert client.messages.queue("bob", "phone").queue.attempts == 0


@pytest.mark.skipif(sys.platform == "win32", reason="the writer of a pipe cannot see what was read")
@pytest.mark.parametrize("read", [0, 2])
def test_receive_acknowledges_only_what_has_left_the_pipe(served: Served, read: int) -> None:
    for number in range(5):
        served.run("msg", "send", "alice", "bob", str(number))
    with served.process("msg", "receive", "bob", "phone") as receiving:
        for _ in range(read):
            receiving.stdout.readline()
        assert select.select([receiving.stdout], [], [], PATIENCE_S)[0]
        receiving.stdout.close()
        assert receiving.wait(PATIENCE_S) == 141
    assert len(objects(served, "msg", "pull", "bob", "phone")) == 5 - read


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports a socket's unread bytes")
@pytest.mark.parametrize(("read", "exit_code"), [(0, 141), (2, 141), (5, 0)])
def test_receive_acknowledges_only_what_has_left_the_socket(
    served: Served, read: int, exit_code: int
) -> None:
    for number in range(5):
        served.run("msg", "send", "alice", "bob", str(number))
    command = [sys.executable, "-m", "kvctl", "msg", "receive", "bob", "phone"]
    environment = served.environment | {"PYTHONUNBUFFERED": ""}  # a line is then one write
    ours, theirs = socket.socketpair()
    with theirs, subprocess.Popen(command, env=environment, stdout=theirs) as receiving:
        with ours:
            ours.settimeout(PATIENCE_S)
            for _ in range(read):
                ours.recv(4096)
            if read < 5:
                ours.recv(1, socket.MSG_PEEK)
        assert receiving.wait(PATIENCE_S) == exit_code
    assert len(objects(served, "msg", "pull", "bob", "phone")) == 5 - read


def test_a_dash_as_the_text_is_stdin(served: Served) -> None:
    served.run("msg", "send", "alice", "bob", "-", stdin=b"hello")
    assert served.run("msg", "receive", "bob", "phone").stdout.endswith("alice: hello\n")


def test_messages_are_pulled_and_acknowledged(served: Served) -> None:
    for text in ("one", "two", "three"):
        served.run("msg", "send", "alice", "bob", text)
    pulled = served.run("msg", "pull", "bob", "phone", "--max", "2")
    assert [line.split("  ")[-1] for line in pulled.stdout.splitlines()] == ["alice: one", "alice: two"]
    assert pulled.stderr == "more messages are queued; continue with --after 2\n"
    acknowledged = served.run("msg", "ack", "bob", "phone", "3", "--through", "1").stdout
    assert acknowledged == "acknowledged 2; no messages remain through sequence number 1\n"
    assert served.run("msg", "ack", "bob", "phone").exit_code == 2
    assert [each["seq"] for each in objects(served, "msg", "pull", "bob", "phone")] == [2]


@pytest.mark.parametrize("command", ["ack", "nack"])
def test_a_device_with_a_session_needs_its_epoch(served: Served, command: str) -> None:
    served.run("msg", "send", "alice", "bob", "one")
    served.run("lease", "grant", "1000", "--id", "17")
    epoch = served.run("session", "open", "bob", "phone", "--lease", "17").stdout.strip()
    refused = served.run("msg", command, "bob", "phone", "1")
    assert refused.exit_code == 1
    assert "has an open session; pass its epoch with --epoch" in refused.stderr
    assert "has ended" in served.run("msg", command, "bob", "phone", "1", "--epoch", "999").stderr
    assert served.run("msg", command, "bob", "phone", "1", "--epoch", epoch).exit_code == 0


def test_queues_are_shown_listed_and_purged(served: Served) -> None:
    served.run("msg", "send", "alice", "bob", "one")
    served.run("device", "add", "carol", "phone")
    shown = dict(line.split() for line in served.run("msg", "queue", "bob", "phone").stdout.splitlines())
    assert (shown["live"], shown["next_seq"], shown["attempts"]) == ("1", "2", "0")
    assert [each["user_id"] for each in objects(served, "msg", "queues", "--nonempty")] == ["bob"]
    assert served.run("msg", "queues").stdout.splitlines()[0].split()[:3] == ["USER", "DEVICE", "PENDING"]
    assert served.run("msg", "purge", "bob", "phone").stdout == "deleted 1\n"
    assert served.run("msg", "queue", "bob", "watch").exit_code == 1


def test_dead_letters_are_listed_redriven_and_deleted(served: Served) -> None:
    for text in ("poison", "fine"):
        served.run("msg", "send", "alice", "bob", text)
    with served.client() as client:
        for _ in range(20):
            client.messages.acknowledge("bob", "phone", nacks=[(1, "too hot")])
    head, row = served.run("msg", "dead", "list", "bob", "phone").stdout.splitlines()
    assert head.split() == ["NUMBER", "SENDER", "ATTEMPTS", "REASON", "MESSAGE"]
    assert row.split() == ["1", "alice", "20", "too", "hot", "poison"]
    assert served.run("msg", "dead", "redrive", "bob", "phone", "1").stdout == "redriven 1\n"
    assert objects(served, "msg", "dead", "list", "bob", "phone") == []
    assert served.run("msg", "dead", "delete", "bob", "phone").stdout == "deleted 0\n"
    assert texts(served, "msg", "receive", "bob", "phone") == ["alice: fine", "alice: poison"]


def test_send_or_receive_for_an_unknown_user_exits_1(served: Served) -> None:
    missing = served.run("msg", "send", "alice", "nobody", "hello")
    assert missing.exit_code == 1
    assert "USER_NOT_FOUND" in missing.stderr
    assert served.run("msg", "receive", "nobody", "phone").exit_code == 1


def test_unknown_send_outcome_prints_the_id_for_a_retry(served: Served) -> None:
    served.node.node.lost_answers = 100
    lost = served.run("--timeout", "0.5", "msg", "send", "alice", "bob", "hello")
    assert lost.exit_code == 4
    again = re.search(r"--id ([0-9a-f]{32});", lost.stderr)
    assert again is not None
    served.node.node.lost_answers = 0
    served.node.node.refusal = None
    assert "(duplicate)" in served.run("msg", "send", "alice", "bob", "hello", "--id", again[1]).stdout
