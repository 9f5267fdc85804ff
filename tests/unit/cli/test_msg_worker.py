"""A queue that a shell script consumes: a message leaves it only after its command has succeeded."""

from __future__ import annotations

import json
import shlex
import signal
from pathlib import Path

import pytest
from click.testing import Result

from kvraft.machine import features
from kvraft.machine.users.queues import dead_letters
from tests.unit.cli.served import PATIENCE_S, Served
from tests.unit.cli.test_lock_processes import JOB, started

RECEIVE = "msg", "receive", "jobs", "worker"


@pytest.fixture(autouse=True)
def three_jobs(served: Served, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    served.node.node.told.feature_level = features.LATEST
    served.node.node.lead()
    served.run("device", "add", "jobs", "worker")
    for name in "abc":
        served.run("msg", "send", "app", "jobs", name, "--id", f"id-{name}")


def work(served: Served, script: str, *options: str) -> Result:
    return served.run(*RECEIVE, "--exec", shlex.join(["sh", "-c", script]), *options)


def queued(served: Served) -> list[tuple[str, int]]:
    """Returns the text and the next attempt of each message."""
    with served.client() as client:
        deliveries = client.messages.pull("jobs", "worker").deliveries
    return [(each.message.text, each.attempt) for each in deliveries]


def test_count_leaves_the_other_messages_queued(served: Served) -> None:
    assert len(served.run(*RECEIVE, "--count", "1").stdout.splitlines()) == 1
    assert work(served, "cat > done", "--count", "1", "--follow").exit_code == 0
    assert (Path("done").read_text(), queued(served)) == ("b", [("c", 1)])
    assert len(served.run(*RECEIVE, "--count", "5").stdout.splitlines()) == 1
    assert work(served, "false").exit_code == 0


def test_the_command_gets_each_payload_but_no_event(served: Served) -> None:
    served.run("msg", "delete", "app", "jobs", "id-b")
    served.run("msg", "send", "app", "jobs", "--id", "raw", "--type", "opaque", stdin=b"\xff\x00")
    script = "(echo $KVRAFT_MESSAGE_SEQ $KVRAFT_MESSAGE_ID $KVRAFT_MESSAGE_SENDER; cat) >> done"
    result = work(served, script)
    assert (result.exit_code, "<deleted id-b>" in result.stdout, queued(served)) == (0, True, [])
    assert Path("done").read_bytes() == b"1 id-a app\na3 id-c app\nc5 raw app\n\xff\x00"


def test_a_failure_stops_the_worker_and_loses_nothing(served: Served) -> None:
    result = work(served, 'test "$(cat)" = a', "-o", "json")
    error = json.loads(result.stderr)["error"]
    assert (result.exit_code, error["reason"], error["seq"]) == (7, "COMMAND_FAILED", 2)
    assert queued(served) == [("b", 2), ("c", 1)]


def test_a_missing_command_counts_no_failure(served: Served) -> None:
    assert served.run(*RECEIVE, "--exec", "./missing", "--retry-delay", "0").exit_code == 2
    assert queued(served) == [("a", 1), ("b", 1), ("c", 1)]


def test_a_retry_that_succeeds_is_a_success(served: Served) -> None:
    assert work(served, "test $KVRAFT_MESSAGE_ATTEMPT = 2", "--retry-delay", "0").exit_code == 0
    assert queued(served) == []


def test_each_delayed_message_counts_its_failures(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dead_letters, "ATTEMPTS_MAX", 2)
    assert work(served, "exit 3", "--retry-delay", "3600", "--count", "3").exit_code == 7
    assert queued(served) == [("a", 2), ("b", 2), ("c", 2)]
    assert served.run("msg", "nack", "jobs", "worker", "3").exit_code == 0
    assert queued(served) == [("a", 2), ("b", 2)]
    served.node.node.wall_ms += 3_600_000
    result = work(served, "exit 3", "--retry-delay", "3600")
    assert (result.exit_code, result.stderr.count("(attempt 2)"), queued(served)) == (7, 2, [])
    assert served.run("msg", "dead", "list", "jobs", "worker").stdout.count("exited with code 3") == 2


def test_the_removed_flag_of_nack_is_ignored(served: Served) -> None:
    result = served.run("msg", "nack", "jobs", "worker", "3", "--always-count")
    assert result.exit_code == 0
    assert "--always-count is ignored" in result.stderr


def test_an_interrupted_command_is_not_acknowledged_even_if_it_exits_with_0(served: Served) -> None:
    command = shlex.join(["sh", "-c", f"trap : TERM\n{JOB}\nexit 0"])
    with started(served, *RECEIVE, "--exec", command) as job:
        job.kvctl.terminate()
        assert (job.kvctl.wait(PATIENCE_S), job.running()) == (128 + signal.SIGTERM, [])
    assert queued(served) == [("a", 1), ("b", 1), ("c", 1)]


def test_a_worker_of_a_pool_leaves_a_running_job_to_the_other(served: Served) -> None:
    with started(served, *RECEIVE, "--exec", shlex.join(["sh", "-c", JOB]), "--retry-delay", "0") as job:
        assert work(served, "cat >> done", "--retry-delay", "0", "--count", "2").exit_code == 0
        assert Path("done").read_text() == "bc"
        job.kvctl.terminate()
        assert job.kvctl.wait(PATIENCE_S) == 128 + signal.SIGTERM
    assert (
        work(served, "echo $KVRAFT_MESSAGE_ID $KVRAFT_MESSAGE_ATTEMPT > done", "--retry-delay", "0").exit_code
        == 0
    )
    assert Path("done").read_text() == "id-a 1\n"


def test_another_consumer_ends_the_running_command(served: Served) -> None:
    with started(served, *RECEIVE, "--exec", shlex.join(["sh", "-c", JOB])) as job:
        assert len(served.run(*RECEIVE).stdout.splitlines()) == 3
        assert (job.kvctl.wait(PATIENCE_S), job.running()) == (1, [])


@pytest.mark.parametrize("command", ["echo a | false", "true && false", "echo a>out", "true ;false"])
def test_an_operator_of_the_shell_consumes_nothing(served: Served, command: str) -> None:
    result = served.run(*RECEIVE, "--exec", command)
    assert (result.exit_code, "sh -c" in result.stderr, len(queued(served))) == (2, True, 3)
    assert served.run(*RECEIVE, "--exec", "true '|' \"a&b\" \\;").exit_code == 0


def test_watch_refuses_an_operator(served: Served) -> None:
    served.run("put", "k", "v")
    result = served.run("watch", "k", "--start-revision=1", "--exec", "false | cat")
    assert (result.exit_code, "without a shell" in result.stderr) == (2, True)


@pytest.mark.parametrize(
    "options", [["--retry-delay", "1"], ["--lease", "5"], ["--count", "0"], ["--exec", ""]]
)
def test_invalid_options_consume_nothing(served: Served, options: list[str]) -> None:
    assert served.run(*RECEIVE, *options).exit_code == 2
    assert len(queued(served)) == 3
