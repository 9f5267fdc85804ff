"""Follows the manual to add a cell to a deployment of `kvraft init`, and to restore it."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kvraft.api.shards import shard_of
from kvraft.backup.archive import catalog
from kvraft.backup.archive.store import open_store
from kvraft.client import KvraftError, SyncClient, TlsFiles, Unauthenticated
from kvraft.local.ports import free_ports
from kvraft.version import __version__
from tests.cluster.support.archives import newest_history
from tests.cluster.support.harness import PATIENCE_S, until
from tests.cluster.support.machines import documented
from tests.docs.blocks import ROOT
from tests.docs.running import commands_of, looks_like
from tests.docs.systemd_hosts import Hosts
from tests.support.launcher import relay
from tests.unit.commands.apply.workstation import write_wheel

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux has all of 127.0.0.0/8"),
]


class Workstation(ExitStack):
    """An operator's shell, and the nodes that it has started."""

    def __init__(self, root: Path) -> None:
        super().__init__()
        self.root, self.port = root, free_ports(2)[0]
        self._hosts, self._sourced = Hosts(root / "hosts"), ""
        self._nodes: list[subprocess.Popen[bytes]] = []
        self.callback(self.kill)

    def run(self, line: str, *, exit_code: int = 0) -> str:
        if line.startswith(". "):
            self._sourced += f"{line}\n"
        if line.endswith("&"):
            self._start([sys.executable, "-m", *shlex.split(line)[:-1]])
            return ""
        path = f"{self._hosts.programs}:{relay.path()}"
        ran = subprocess.run(
            ["sh", "-ec", self._sourced + line],
            cwd=self.root,
            env=os.environ | {"PATH": path},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=3 * PATIENCE_S,
            check=False,
        )
        assert ran.returncode == exit_code, f"{line}\n{ran.stdout}"
        return ran.stdout

    def _start(self, command: list[str]) -> None:
        flags = ["--segment-bytes=4194304", "--backup-archive-interval-ms=200"]
        self._nodes.append(subprocess.Popen([*command, *flags], cwd=self.root))

    def kill(self) -> None:
        self._hosts.kill()
        for node in self._nodes:
            node.kill()
            node.wait()

    def follow(self, printed: str) -> None:
        """Runs the commands at the end of what `kvraft init` has printed."""
        for line in printed.rsplit("\n\n", maxsplit=1)[-1].splitlines()[1:]:
            if not re.search("gateway|shard (plan|apply)", line):
                self.run(line.strip())

    def client(self, role: str, token: str = "", *, deployment: str = "chat") -> SyncClient:
        own = self.root / deployment / role
        endpoint = tomllib.loads((own / "../node1/kvraft.toml").read_text())["initial_members"][0][
            "client_address"
        ]
        tls = TlsFiles(ca_file=own / "ca.pem", cert_file=own / "client.pem", key_file=own / "client-key.pem")
        token = token or (own / "token").read_text()
        client = self.enter_context(SyncClient(endpoint, tls=tls, token=token, timeout_s=PATIENCE_S))

        def has_auth() -> bool:
            with suppress(KvraftError):
                return bool(client.auth.who_am_i().principal)
            return False

        until(has_auth, "the token is valid")
        return client

    def archived(self, *cell_ids: int) -> str:
        """Waits until these cells can be restored to this moment, and returns it."""
        now_s, store = time.time() + 0.1, open_store(str(self.root / "backups"), "chat")
        for cell_id in cell_ids:

            def reaches(cell_id: int = cell_id) -> bool:
                periods = catalog.ranges(newest_history(store, cell_id))
                return bool(periods) and periods[-1][1] > 1_000 * now_s

            until(reaches, "the archive reaches the present")
        return datetime.fromtimestamp(now_s, UTC).isoformat()


@pytest.fixture
def shell() -> Iterator[Workstation]:
    # `tmp_path` is too long for the paths of the nodes' sockets.
    with tempfile.TemporaryDirectory() as root, Workstation(Path(root)) as workstation:
        yield workstation


def texts(client: SyncClient, user_id: str) -> list[str]:
    deliveries = client.messages.pull(user_id, "phone").deliveries
    return [each.message.text for each in deliveries if each.message.event is None]


def test_two_cells_return_after_the_loss_of_their_machines(shell: Workstation) -> None:
    first, joined, other = (f"127.0.0.1{each}:{shell.port}" for each in (1, 2, 3))
    shell.run(f"kvraft init chat {first} --systemd --metrics-port 0 --media-store /mnt/media")
    shutil.rmtree(shell.root / "chat/gateway")  # test_deploying.py installs one
    config = shell.root / "chat/node1/kvraft.toml"
    config.write_text(config.read_text().replace("/var/lib/kvraft", "/srv/kvraft"))
    write_wheel(shell.root / "dist", __version__, ROOT / "kvraft")
    shell.run("kvraft apply chat --wheels dist")
    admin, old = shell.client("admin"), shell.client("service")
    shell.run(f"kvraft init chat --add node {joined}")
    adding = re.sub(r" 10\.0\.1\.[23](:7002)?", "", documented("sharding.md", "--add cell"))
    adding = adding.replace("10.0.1.1:7002", f"127.0.0.13:{shell.port + 1}").replace(" 10.0.1.1", f" {other}")
    for command, _ in commands_of(adding):
        if "shard apply" not in command:  # one node and one shard suffice
            shell.run(command)
    admin.cells.move(shard_of("bob"), 1)
    until(lambda: not admin.cells.shard_map().moves, "the shard has moved")
    old.sessions.register_device("bob", "phone")
    old.messages.send("ann", to="bob", text="before")
    old.media.upload("bob", b"before", mime_type="text/plain")
    shell.archived(0, 1)

    refusal = shell.run("kvraft init chat --restore 2020-01-01T00:00:00Z", exit_code=2)
    assert "the earliest reachable time is" in refusal
    assert texts(old, "bob") == ["before"]
    assert not list(shell.root.glob("hosts/*/srv/kvraft/re[ps][lt]*"))
    shell.archived(0, 1)

    shell.kill()
    for machine in ("127.0.0.11", "127.0.0.13"):
        shutil.rmtree(shell.root / "hosts" / machine)
    shell.run("kvraft apply chat --no-start")
    commands = commands_of(
        re.sub(r"--restore \S+", "--restore latest", documented("restoring.md", "media adopt"))
    )
    assert len(commands) <= 6
    for command, shown in commands:
        if not command.startswith(("scp", "kvraft apply chat gateway")):
            printed = shell.run(command.replace("0,1,2", "0,1"))
            assert looks_like(shown, printed), printed

    admin, service = shell.client("admin"), shell.client("service")
    service.messages.send("ann", to="bob", text="after")
    assert texts(service, "bob") == ["before", "after"]
    service.media.upload("bob", b"after", mime_type="text/plain")
    until(lambda: [each.learner for each in admin.cluster.status().members] == [False] * 2, "both nodes vote")
    with pytest.raises(Unauthenticated):
        old.auth.who_am_i()

    shell.archived(1)
    for command, shown in commands_of(documented("restoring.md", "--cell 1")):
        printed = shell.run(command)
        assert looks_like(shown, printed), printed
    assert texts(service, "bob") == ["before", "after"]


def test_a_mistake_is_undone_on_one_machine(shell: Workstation) -> None:
    shell.follow(
        shell.run(f"kvraft init chat 127.0.0.11:{shell.port} --metrics-port 0 --backup-directory backups")
    )
    old = shell.client("service")
    shell.archived(0)
    old.kv.put(b"key", b"value")
    before = shell.archived(0)
    old.kv.delete(b"key")
    assert "stop the node" in shell.run(f"kvraft init chat --restore {before}", exit_code=2)
    ((preview, _),) = commands_of(documented("restoring.md", "--dry-run"))
    assert "Lost: the writes after" in shell.run(re.sub(r"--restore \S+", f"--restore {before}", preview))
    shell.kill()
    for flag in ("--dry-run", "--help"):
        shell.run(f"kvraft init chat --restore {before} -- {flag}", exit_code=2)
    assert not list(shell.root.glob("chat/node1/data/replaced-*"))
    config = shell.root / "chat/node1/kvraft.toml"
    text = re.sub(r"(?ms)^(initial_members = .*?\])$", r"\1  # founders", config.read_text())
    config.write_text(text := f"{text}# keep me [1]\n")
    assert "# founders" in text
    shell.follow(shell.run(f"kvraft init chat --restore {before}"))
    assert config.read_text() == text
    assert shell.client("service").kv.get(b"key").kv.value == b"value"
    assert len(list(shell.root.glob("chat/node1/data/replaced-*/log"))) == 1
    shell.archived(0)
    listed = map(json.loads, shell.run("kvctl backup list backups -o json").splitlines())
    assert [each["kind"] for each in listed].count("archive") == 2

    shell.run("kvctl backup create backups/monday.kvraft --encryption-key chat/backup.key")
    shell.run("kvctl del key && kvctl audit export -f erasures.jsonl")
    shell.kill()
    shell.follow(
        shell.run("kvraft init chat --restore backups/monday.kvraft -- --erasures $PWD/erasures.jsonl")
    )
    assert shell.client("service").kv.get(b"key").kv.value == b"value"


@pytest.mark.release(covered_by="test_two_cells_return_after_the_loss_of_their_machines")
def test_a_rehearsal_beside_the_original_changes_nothing_there(shell: Workstation) -> None:
    ports = free_ports(6)
    shell.follow(
        shell.run(f"kvraft init chat 127.0.0.11:{shell.port} --metrics-port 0 --backup-directory backups")
    )
    shell.follow(shell.run(f"kvraft init chat --add cell 127.0.0.13:{shell.port}"))
    admin, service = shell.client("admin"), shell.client("service")
    admin.cells.move(shard_of("bob"), 1)
    until(lambda: not admin.cells.shard_map().moves, "the shard has moved")
    for user_id in ("ann", "bob"):
        service.sessions.register_device(user_id, "phone")
    service.messages.send("ann", to="bob", text="before")
    before = shell.archived(0, 1)
    folders = sorted(shell.root.glob("backups/*/*/*"))

    page = documented("restoring.md", "--from").replace("/mnt/backups", "backups")
    page = page.replace("backup.key", "chat/backup.key --metrics-port 0").replace(":8001", f":{ports[0]}")
    commands = commands_of(page)
    assert len(commands) <= 5
    assert "Plan for cell 1" in shell.run(f"{commands[0][0].strip()} --dry-run")
    assert not (shell.root / "rehearsal").exists()
    for command, shown in commands:
        printed = shell.run(command)
        assert looks_like(shown, printed), printed
    copy = shell.client("admin", deployment="rehearsal")
    assert texts(copy, "bob") == ["before"]
    copy.messages.send("ann", to="bob", text="rehearsed")
    copy.admin.erase_user("ann")
    shell.run("kvctl check")
    service.messages.send("ann", to="bob", text="after")
    assert texts(service, "bob") == ["before", "after"]
    shell.archived(0, 1)
    assert sorted(shell.root.glob("backups/*/*/*")) == folders

    shell.kill()
    again = f"kvraft init rehearsal --restore {before} --from backups"
    assert "its erased users would return" in shell.run(again, exit_code=2)
    shell.run("cp -a backups partial && rm -r partial/chat.archive/cell1")
    key = "--encryption-key chat/backup.key"
    assert "cell1 has no history" in shell.run(f"kvctl backup verify partial {key}", exit_code=1)
    assert "lacks cell 1" in shell.run(
        f"kvraft init new localhost --restore latest --from partial {key}", exit_code=2
    )

    for time_text, expected in (("latest", ["before", "after"]), (before, ["before"])):
        shell.kill()
        shell.follow(shell.run(f"kvraft init chat --restore {time_text}"))
        service = shell.client("service")
        assert texts(service, "bob") == expected
        assert len(service.sessions.list_devices("ann").devices) == 1
        shell.archived(0, 1)
