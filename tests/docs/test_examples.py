"""Every command shows examples in its help, and they work: on one real cluster for all of them."""

from __future__ import annotations

import gzip
import inspect
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvctl.root import TOPICS, kvctl
from kvraft.client import AlreadyExists, ContactUpdate, LeaseExists, Put, SyncClient
from kvraft.commands.main import main as kvraft
from kvraft.testing import LocalCluster
from tests.support.launcher import relay
from tools.codegen.command_tree import commands, groups, named

JWKS = Path(__file__).parents[1] / "unit" / "cli" / "scripts" / "jwks.json"
PATIENCE_S = 60
USERS = ("ada", "alice", "bob", "carol", "cyd", "eve")
GOES_ON = re.compile(
    r"kvctl (watch|elect|top$|session watch|lease keep-alive|msg receive .*--follow|presence .*--watch)\b"
)
ELSEWHERE = "tests/cluster/operations/test_members.py changes clusters"
RIGHTS = "tests/cluster/security/test_auth.py does: nobody else would come in any more"
CELLS = "needs several cells: tests/cluster/cells/test_cell_operations.py and tests/unit/cli/scripts"
NOT_RUN = {
    **dict.fromkeys(
        (
            "kvctl cell add 1 10.0.1.1:7002 10.0.1.2:7002 10.0.1.3:7002",
            "kvctl cell drain 2",
            "kvctl cell rejoin 1",
            "kvctl cell rejoin 0,1,2",
            "kvctl --endpoints 10.0.1.1:7001 cell rejoin 0 10.0.9.1:7002",
            "kvctl cell remove 2 --audit-file audit-cell2.jsonl",
            "kvctl shard plan -f plan.json",
            "kvctl shard apply plan.json",
            "kvctl shard move 17 --to 2",
            "kvctl shard move 512-575 --to 1",
            "kvctl shard status",
            "kvctl shard status -o json | jq '.moves | length'",
            "kvctl shard abort 17",
            "kvctl cell label 1 eu",
            "kvctl cell label 1 --clear",
            "kvctl shard plan --by load -f plan.json",
            "kvctl shard label 0-511 eu -f plan.json",
            "kvctl shard label 0-511 --clear",
            "kvctl shard new-id eu",
            "kvctl shard new-id eu --prefix group- -n 10",
            "kvctl shard status --top 10 --by bytes",
            "kvctl scrub 2 --cell 1",
        ),
        CELLS,
    ),
    **dict.fromkeys(
        ("kvctl backup list /mnt/backups", "kvctl backup verify /mnt/backups --encryption-key backup.key"),
        "needs a log archive: tests/cluster/backups/test_point_in_time.py",
    ),
    "source <(kvctl completion zsh)": "needs zsh",
    "kvctl backup create - | ssh vault 'cat > monday.kvraft'": "needs another machine",
    "kvctl auth enable": RIGHTS,
    "kvctl token rm 1dc193b631636608": RIGHTS,
    "kvctl --token-file chat-service.token auth whoami": RIGHTS,
    "kvctl import etcd://10.0.0.9:2379": "needs etcd: tests/unit/cli/test_sources.py",
    "kvctl member add 10.0.0.4:7001 10.0.0.4:7002": ELSEWHERE,
    "kvctl member add 10.0.0.4:7001 10.0.0.4:7002 --label zone=b": ELSEWHERE,
    "kvctl member add 10.0.0.4:7001 10.0.0.4:7002 -o json | jq -r .invitation": ELSEWHERE,
    "kvctl member update 4 --peer-address 10.0.1.4:7002": ELSEWHERE,
    "kvctl member promote 4": ELSEWHERE,
    "kvctl member reseed 2": ELSEWHERE,
    "kvctl member remove 2": ELSEWHERE,
    "kvctl rolling-restart -- sh -c 'ssh $KVRAFT_MEMBER_HOST sudo systemctl restart kvraft'": ELSEWHERE,
}
ANSWERS_NO = {
    "kvctl cas counter --expect 17 4": "the counter is at another revision",
    "date | kvctl cas session/7 --expect 21 --keep-expiry": "there is no such key",
    "kvctl touch session/7 --ttl 30m": "there is no such key",
    "kvctl cas lock --expect 18 --delete": "at another revision",
    "kvctl contact sync alice --since 17": "this is before the first contact",
    "kvctl user erasure 42": "there is no such erasure",
}
"""Examples whose numbers are those of a reader: exit code 1."""
REMOVE = {"receive", "cas", "del", "delete", "erase", "purge", "revoke", "rm", "unsubscribe", "clear"}
"""Commands after which others would miss something."""
SHELL = re.compile(r"[|<>$]")
COMMAND_LINE = re.compile(r"""(?:^|[(|] ?)(kvctl|kvraft) ((?:'[^']*'|"[^"]*"|[^|<>)'"])*)""")
ASSIGNMENT = re.compile(r"^\w+=", re.MULTILINE)


def examples(command: click.Command) -> list[str]:
    """Returns the lines that a reader may copy; those with a variable together with all around them."""
    scripts: list[str] = []
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        mark, _, text = paragraph.partition("\n")
        lines = [re.sub(r" {2,}# .*", "", line) for line in text.splitlines()]
        if mark == "\b" and COMMAND_LINE.search(lines[0]):
            scripts += ["\n".join(lines)] if ASSIGNMENT.search(text) else lines
    return scripts


def test_every_command_has_an_example() -> None:
    every = [*commands(), *groups()]
    assert [named(path) for path, command in every if not examples(command)] == []


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """What the examples find where they run: files, and commands of the reader's own."""
    monkeypatch.chdir(tmp_path)
    for name in ("report", "reload", "deploy", "handle"):
        (tmp_path / name).write_text("#!/bin/sh\n")
        (tmp_path / name).chmod(0o755)
    message = json.dumps({"id": "m1", "from": "alice", "to": "bob", "text": "hello"}).encode()
    (tmp_path / "old").mkdir()
    for file in ("messages.jsonl.gz", "old/1.gz"):
        (tmp_path / file).write_bytes(gzip.compress(message))
    # Other examples send live messages to bob, after which his conversation accepts no import.
    imported = json.loads(message) | {"to": "ivy", "time": "2020-07-01T12:00:00Z"}
    (tmp_path / "chat.jsonl").write_text(json.dumps(imported))
    (tmp_path / "keys.jsonl.gz").write_bytes(gzip.compress(b'{"key": "a", "value": "b"}\n'))
    shutil.copy(JWKS, tmp_path)
    (tmp_path / "avatar.png").write_bytes(b"\x89PNG")
    (tmp_path / ".config/fish/completions").mkdir(parents=True)
    return tmp_path


def test_the_example_of_a_group_needs_no_preparation(folder: Path) -> None:
    """`test_help_examples_work` prepares users and devices, which a reader who starts here does not have."""
    failed = []
    with LocalCluster(nodes=1) as cluster:
        environment = {
            **os.environ,
            "KVRAFT_ENDPOINTS": cluster.endpoints,
            "PATH": relay.path(),
        }
        for name in (*TOPICS["Messaging"], *TOPICS["Users"]):
            if isinstance(group := kvctl.get_command(click.Context(kvctl), name), click.Group):
                for script in examples(group):
                    with_new_users = re.sub(rf"\b({'|'.join(USERS)})\b", rf"\1-{name}", script)
                    if _exit_code(with_new_users, environment):
                        failed.append(script)
    assert failed == []


def test_every_example_has_valid_commands_and_options() -> None:
    """Also those that need files, hosts or clusters that no test has, and those of `kvraft`."""
    programs = {"kvctl": kvctl, "kvraft": kvraft}
    for program in programs.values():
        for _, command in [*commands(program), *groups(program)]:
            for line in "\n".join(examples(command)).splitlines():
                for name, typed in COMMAND_LINE.findall(line):
                    _parse(programs[name], shlex.split(typed), line)


def _parse(command: click.Command, arguments: list[str], line: str) -> None:
    context = click.Context(command, **command.context_settings)
    try:
        _, rest, _ = command.make_parser(context).parse_args(arguments)
        if isinstance(command, click.Group):
            _, child, following = command.resolve_command(context, rest)
            assert child is not None
            _parse(child, following, line)
        else:
            assert not rest, line
    except click.UsageError as error:
        pytest.fail(f"{line}: {error}")


def test_the_examples_of_kvraft_certs_work(folder: Path) -> None:
    for script in examples(dict(groups(kvraft))[("certs",)]):
        assert CliRunner().invoke(kvraft, shlex.split(script)[1:]).exit_code == 0, script


@pytest.mark.needs("jq")
def test_help_examples_work(folder: Path) -> None:
    with LocalCluster() as cluster, SyncClient(cluster.endpoints) as client:
        environment = {
            **os.environ,
            "KVRAFT_ENDPOINTS": cluster.endpoints,
            "HOME": str(folder),
            "PATH": f"{folder}:{relay.path()}",
        }
        for _ in range(42):  # the revision that some ask for
            client.kv.put(b"counter", b"3")
        seen = set(NOT_RUN)
        exit_codes: dict[str, int] = {}
        going_on: dict[str, subprocess.Popen[bytes]] = {}
        try:
            _prepare(client)
            for path, command in [*commands(), *groups()]:
                for script in examples(command):
                    if script in seen:
                        continue
                    seen.add(script)
                    here = re.sub(r"\b10\.\d\.0\.\d:7001", cluster.endpoint(1), script)
                    if GOES_ON.search(here):
                        going_on[script] = _start(here, environment, folder / f"{len(going_on)}.log")
                    else:
                        exit_codes[script] = _exit_code(here, environment)
                if path and path[-1] in REMOVE:
                    _prepare(client)
            assert {script for script, code in exit_codes.items() if code} == set(ANSWERS_NO)
            assert [script for script, process in going_on.items() if process.poll() is not None] == []
        finally:
            for number, (script, process) in enumerate(going_on.items()):
                with suppress(ProcessLookupError):  # it has ended by itself, which it should not
                    os.killpg(process.pid, signal.SIGTERM)
                print(script, process.wait(PATIENCE_S), (folder / f"{number}.log").read_text(), sep="\n")


def _start(script: str, environment: dict[str, str], log: Path) -> subprocess.Popen[bytes]:
    with log.open("wb") as output:
        return subprocess.Popen(
            ["bash", "-euc", script],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )


def _exit_code(script: str, environment: dict[str, str]) -> int:
    if SHELL.search(script):
        shell = ["bash", "-o", "pipefail", "-euc", script]
        return subprocess.run(shell, env=environment, input=b"", timeout=PATIENCE_S, check=False).returncode
    _, *arguments = shlex.split(script)
    result = CliRunner().invoke(kvctl, arguments, env=environment, input="y\n", prog_name="kvctl")
    print(script, result.output)
    return result.exit_code


def _prepare(client: SyncClient) -> None:
    """What the examples are about is there, also if one of them has removed it."""
    client.kv.delete(b"lock")
    client.kv.batch_write([Put(key, b"3") for key in (b"greeting", b"avatar", b"users/1", b"counter")])
    for user in USERS:
        for device in ("phone", "tablet"):
            client.sessions.register_device(user, device)
    for lease_id in (1234, 5678):
        with suppress(LeaseExists):
            client.lease.grant(1_000, lease_id=lease_id)
    with suppress(AlreadyExists):
        client.groups.create("family", "ada", member_ids=["alice", "bob"])
    client.media.upload("alice", Path("avatar.png"), media_id="avatar")
    client.changes.subscribe("search")
    client.sessions.open("alice", "phone", 1234)
    client.auth.update_principal("chat-service", ["service"])
    client.contacts.update("alice", ContactUpdate(contact_id="bob", display_name="Bob"))
    for _ in range(3):
        client.messages.send("alice", to="bob", text="hello", keep_history=True)
