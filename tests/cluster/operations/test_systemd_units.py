"""The servers under the commands and variables of their units, with a socket in place of systemd."""

from __future__ import annotations

import os
import re
import select
import shlex
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from kvraft.local.ports import free_ports
from kvraft.push import keys
from tests.cluster.support.harness import PATIENCE_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd")
UNITS = Path(__file__).parents[3] / "kvraft" / "commands" / "init"
KVRAFT = [sys.executable, "-m", "kvraft"]


class Service:
    """A unit whose runtime directory is `directory`."""

    def __init__(self, unit: str, directory: Path, systemd: socket.socket) -> None:
        self.text = re.sub(r"/run/kvraft[\w-]*/", "./", (UNITS / unit).read_text())
        self.directory, self._systemd = directory, systemd
        self.variables = os.environ | dict(re.findall(r"^Environment=(\w+)=(.*)$", self.text, re.MULTILINE))

    def notifications_until(self, state: str) -> list[str]:
        received = [self._systemd.recv(100).decode()]
        while received[-1] != state:
            received.append(self._systemd.recv(100).decode())
        return received

    def run(self, option: str) -> tuple[int, str]:
        """Runs a command of the unit, and returns its exit code and stderr."""
        (line,) = re.findall(rf"^{option}=(.*)$", self.text, re.MULTILINE)
        words = shlex.split(line.replace("/opt/kvraft/bin/kvraft", shlex.join(KVRAFT)))
        ran = subprocess.run(
            words,
            cwd=self.directory,
            env=self.variables,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        return ran.returncode, ran.stderr


@contextmanager
def running(unit: str, directory: Path, *arguments: str, **variables: str) -> Iterator[Service]:
    with ExitStack() as stack:
        systemd = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind("")
        systemd.settimeout(PATIENCE_S)
        service = Service(unit, directory, systemd)
        assert "\nType=notify\n" in service.text
        variables["NOTIFY_SOCKET"] = f"@{systemd.getsockname()[1:].decode()}"
        process = stack.enter_context(
            subprocess.Popen(
                [*KVRAFT, *arguments],
                cwd=directory,
                env=service.variables | variables,
                stdin=subprocess.DEVNULL,
            )
        )
        stack.callback(process.kill)
        yield service
        # Watchdog notifications fill the socket in about five seconds, and the server drops further ones.
        while select.select([systemd], [], [], 0)[0]:
            systemd.recv(100)
        process.terminate()
        service.notifications_until("STOPPING=1")
        assert process.wait(PATIENCE_S) == 0


@pytest.mark.parametrize("workers", [1, 2])
def test_a_gateway_is_ready_without_a_cluster_and_reports_its_reloads(tmp_path: Path, workers: int) -> None:
    config, policy, (port, node) = tmp_path / "gateway.toml", tmp_path / "policy.toml", free_ports(2)
    config.write_text('policy_file = "policy.toml"\nrequire_auth = true\n')
    policy.write_text("")
    flags = f"--listen=127.0.0.1:{port}", f"--endpoints=127.0.0.1:{node}", f"--workers={workers}"
    with running("kvraft-gateway.service", tmp_path, "gateway", f"--config={config}", *flags) as service:
        assert service.notifications_until("WATCHDOG=1") == [
            "WATCHDOG_USEC=30000000",
            "READY=1",
            "WATCHDOG=1",
        ]
        assert service.notifications_until("WATCHDOG=1") == ["WATCHDOG=1"]
        policy.write_text("methods = [")
        code, error = service.run("ExecReload")
        assert (code, "policy.toml" in error) == (2, True)
        policy.write_text('methods = ["Put"]')
        assert service.run("ExecReload") == (0, "")
        config.write_text(f"{config.read_text()}sse_online = true")
        code, error = service.run("ExecReload")
        assert (code, "sse_online changed, which needs a restart" in error) == (2, True)


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, ["WATCHDOG_USEC=30000000", "READY=1"]),
        ({"WATCHDOG_USEC": "5000000"}, ["READY=1"]),
        ({"KVRAFT_WATCHDOG_SEC": "0"}, ["READY=1"]),
    ],
    ids=["unit", "WatchdogSec", "disabled"],
)
@pytest.mark.sampled
def test_a_push_worker_is_ready_without_a_cluster(
    tmp_path: Path, variables: dict[str, str], expected: list[str]
) -> None:
    keys.create_p256(tmp_path / "vapid.pem")
    (tmp_path / "push.toml").write_text(
        f'endpoints = "127.0.0.1:{free_ports(1)[0]}"\n'
        '[providers.webpush]\nkey_file = "vapid.pem"\nsubject = "mailto:ops@example.org"\n'
    )
    with running("kvraft-push.service", tmp_path, "push", "--config=push.toml", **variables) as service:
        assert service.notifications_until("READY=1") == expected
        for _ in range(2):
            assert service.notifications_until("WATCHDOG=1") == ["WATCHDOG=1"]


def test_the_reload_of_a_node_fails_unless_it_is_applied(tmp_path: Path) -> None:
    file, (client, peer) = tmp_path / "kvraft.toml", free_ports(2)
    file.write_text("")
    flags = "--node-id=1", "--cluster-name=chat", f"--initial-member=1=127.0.0.1:{client},127.0.0.1:{peer}"
    with running(
        "kvraft.service", tmp_path, "serve", f"--config={file}", "--data-dir=data", *flags
    ) as service:
        service.notifications_until("READY=1")
        for text, problem in (
            ("slow_call_ms = [", "kvraft.toml"),
            ('log_format = "json"', "needs a restart"),
        ):
            file.write_text(text)
            code, error = service.run("ExecReload")
            assert (code, problem in error) == (2, True)
        file.write_text("slow_call_ms = 1")
        assert service.run("ExecReload") == (0, "")
