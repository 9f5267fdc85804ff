"""A check that could not run reports neither damage nor success."""

from __future__ import annotations

import errno
import json
import os
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import pytest
from click.testing import CliRunner, Result

from kvraft.api import text_files
from kvraft.backup.archive import catalog, reader
from kvraft.backup.archive.names import Kind
from kvraft.backup.errors import BackupError
from kvraft.backup_writer import restore_tests
from kvraft.commands.main import main
from kvraft.process import children, exit_codes
from kvraft.process.children import IncompleteCheckError
from kvraft.restore import rehearsal, terminal
from kvraft.restore.inspection import Found, inspect
from kvraft.restore.options import Options
from kvraft.storage import data_directory
from tests.unit.cli.served import run_at
from tests.unit.restore.nodes import make_node
from tests.unit.restore.sites import KEY, World, erase, register
from tests.unit.restore.test_inspection import contents

SCRIPTS = Path(__file__).parents[3] / "deploy" / "helm" / "kvraft" / "scripts"
KILLED = "kill -KILL $$"
READING = "echo 'kvraft: reading'"


def failing(code: int) -> Callable[..., NoReturn]:
    def fail(*_: object, **__: object) -> NoReturn:
        raise OSError(code, os.strerror(code))

    return fail


def refuse_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    def submit(*_: object) -> NoReturn:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(reader.ThreadPoolExecutor, "submit", submit)


def replace_child(monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    monkeypatch.setattr(children, "command", lambda _: ["sh", "-c", f"ulimit -c 0; {script}"])


@pytest.mark.usefixtures("reads_apart")
@pytest.mark.parametrize("kind", ["private", "deleted", "with modules"])
def test_a_sound_state_is_sound_from_any_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    node, home = make_node(tmp_path / "node"), tmp_path / "home"
    home.mkdir()
    monkeypatch.chdir(home)
    for name in ("HOME", "TMPDIR"):
        monkeypatch.setenv(name, str(home))
    if kind == "deleted":
        home.rmdir()
    elif kind == "private":
        home.chmod(0)
    else:
        for name in ("kvraft", "lmdb", "pickle", "multiprocessing"):
            (home / f"{name}.py").write_text("raise SystemExit(1)")
    try:
        found = inspect(node, reads_all=True)
    finally:
        os.chdir(tmp_path)
        if home.exists():
            home.chmod(0o700)
    assert isinstance(found, Found), found


@pytest.mark.usefixtures("reads_apart")
@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (f"{READING}; {KILLED}", "perhaps for lack of memory"),
        (f"{READING}; kill -TERM $$", "signal 15"),
        (f"{READING}; exit 0", "exited with code 0"),
        ("exit 1", "exited with code 1"),
        ("kill -SEGV $$", "signal 11"),  # as in an import without memory
        (f"{READING}; if mkdir crashed; then kill -ABRT $$; fi; rmdir crashed; {KILLED}", "SIGKILL"),
        ("", "Too many open files"),
    ],
)
def test_a_reader_that_does_not_finish_has_found_no_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, cause: str
) -> None:
    node, other = str(make_node(tmp_path / "node")), str(make_node(tmp_path / "other", 2))
    before = contents(Path(node))
    monkeypatch.chdir(tmp_path)
    replace_child(monkeypatch, script)
    if not script:
        monkeypatch.setattr(subprocess, "Popen", failing(errno.EMFILE))
    recovered = CliRunner().invoke(main, ["recover", node, "--unsafe-new-cluster", "--yes", terminal.WORDS])
    assert recovered.exit_code == exit_codes.STORAGE_FAILURE
    assert ("could not finish" in recovered.stderr, cause in recovered.stderr) == (True, True)
    assert contents(Path(node)) == before
    inspected = CliRunner().invoke(main, ["inspect", node, other])
    assert inspected.exit_code == exit_codes.STORAGE_FAILURE
    assert "may have newer data" in inspected.stdout


def test_an_inaccessible_directory_is_not_called_missing_or_unused(tmp_path: Path) -> None:
    (loop := tmp_path / "loop").symlink_to(loop)
    for result in (
        CliRunner().invoke(main, ["inspect", str(loop)]),
        run_at("127.0.0.1:1", "backup", "verify", str(loop)),
    ):
        assert (result.exit_code, "cannot be accessed" in result.stderr) == (2, True), result.output
    with pytest.raises(OSError, match="symbolic links"):
        data_directory.is_in_use(loop)
    assert not data_directory.is_in_use(tmp_path / "missing")


def verify(world: World) -> Result:
    key = f"--encryption-key={world.root / 'key'}"
    return run_at("127.0.0.1:1", "backup", "verify", world.location, key, "-o", "json")


@pytest.mark.parametrize("code", [errno.EACCES, errno.EMFILE, errno.EIO, errno.ENOENT])
def test_an_archive_that_cannot_be_read_is_not_verified(
    world: World, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    world.found()
    monkeypatch.setattr(reader.Downloads, "path", failing(code))
    result = verify(world)
    assert (result.exit_code, json.loads(result.stderr)["error"]["reason"]) == (2, "FILE_ERROR")


def test_an_archive_that_is_unmounted_meanwhile_is_not_verified(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unmount(*_: object) -> NoReturn:
        shutil.rmtree(str(world.store), ignore_errors=True)
        raise FileNotFoundError

    world.found()
    monkeypatch.setattr(reader.Downloads, "path", unmount)
    result = verify(world)
    assert (result.exit_code, "disappeared" in result.stderr) == (2, True)


def test_a_lack_of_threads_is_not_called_a_bug(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    world.found()
    refuse_threads(monkeypatch)
    result = verify(world)
    assert (result.exit_code, "cannot start a thread" in result.stderr) == (6, True)
    assert "bug" not in result.stderr


def test_a_restore_does_not_skip_erasure_lists_that_it_cannot_find(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def restore(options: Options) -> int:
        return terminal.restore_until(world.location, world.config(7001), None, world.root / "key", options)

    world.found().stop()
    monkeypatch.setattr(terminal, "lists_in", failing(errno.EACCES))
    assert restore(Options()) == exit_codes.STORAGE_FAILURE
    assert restore(Options(accept_resurrection=True)) == exit_codes.OK


def test_an_unreadable_key_does_not_make_the_archive_corrupt(
    world: World, capsys: pytest.CaptureFixture[str]
) -> None:
    def restore() -> int:
        config = replace(world.config(7001), backup_key_file=world.root)
        return terminal.restore_until(world.location, config, time_ms, world.root / "old", Options())

    (world.root / "old").write_bytes(KEY)
    site = world.found()
    register(site, "ann")
    time_ms = site.archive()
    assert restore() == exit_codes.OK
    assert "backup_key_file was not used" in capsys.readouterr().err
    (world.root / "key").write_text("new" * 16)
    erase(site, "ann")
    site.archiver._survey_due_s = 0
    world.tick(60_000)
    site.archive()
    assert restore() == exit_codes.STORAGE_FAILURE
    assert "backup_key_file cannot be read" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("echo the backup is damaged; exit 1", BackupError),
        ("echo Too many open files; exit 2", IncompleteCheckError),
        ("exit 1", IncompleteCheckError),
        (KILLED, IncompleteCheckError),
    ],
)
def test_only_a_finding_fails_a_restore_test(
    world: World, monkeypatch: pytest.MonkeyPatch, script: str, expected: type[Exception]
) -> None:
    replace_child(monkeypatch, script)
    with pytest.raises(expected):
        world.run(restore_tests._execute(()))


@pytest.mark.parametrize(("fault", "expected"), [("bad sector", 1), ("no descriptor", 2), ("no thread", 2)])
def test_an_archive_fails_its_test_only_if_its_files_are_at_fault(
    world: World, monkeypatch: pytest.MonkeyPatch, fault: str, expected: int
) -> None:
    site = world.found()
    register(site, "ann")
    site.archive()
    if fault == "no thread":
        refuse_threads(monkeypatch)
    else:
        code = errno.EIO if fault == "bad sector" else errno.EMFILE
        monkeypatch.setattr(reader.Downloads, "path", failing(code))
    paths = str(world.root / "key"), str(world.root / "scratch")
    assert rehearsal.run(world.location, "chat", "", "", "0", *paths) == expected


def test_a_restore_test_runs_in_any_directory_and_reports_its_own_errors(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    (world.root / "kvraft.py").write_text("")  # it would pass every test
    monkeypatch.chdir(world.root)
    with pytest.raises(IncompleteCheckError, match="Is a directory"):
        world.run(restore_tests._execute(("--backup", world.root, "", world.root / "scratch")))


def test_a_killed_test_of_the_archive_is_repeated_without_a_new_base(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = world.found()
    maintenance, files = site.archiver.maintenance, catalog.parse(world.store.listing())
    replace_child(monkeypatch, KILLED)
    monkeypatch.setattr(type(site.jobs), "may_copy", lambda *_: True)
    monkeypatch.setattr(maintenance, "_replay", lambda *_: restore_tests._execute(()))
    world.run(maintenance._rehearse(files))
    (failure,) = site.jobs.failures
    assert "could not finish" in failure
    assert (list(site.archiver.alarms()), maintenance._retry_s > 0) == ([], True)
    assert len(catalog.of_kind(catalog.parse(world.store.listing()), Kind.BASE)) == 1


def run_script(name: str, root: Path, kvraft: str) -> subprocess.CompletedProcess[str]:
    """Runs a script of the chart on the volume `root/data`, with shell code in place of `kvraft`."""
    (root / "data").mkdir(exist_ok=True)
    for program, code in (("kvraft", kvraft), ("sync", "true")):
        (root / program).write_text(f"#!/bin/sh\n{code}\n")
        (root / program).chmod(0o700)
    variables = {
        "PATH": f"{root}:{os.environ['PATH']}",
        "KVRAFT_DATA_DIR": str(root / "data"),
        "VOLUME": str(root / "data"),
        "CLUSTER_ID": "0000000000000007",
    }
    return subprocess.run(["sh", SCRIPTS / name], env=variables, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("code", [5, 137])
def test_the_charts_recovery_does_not_take_a_failed_inspection_for_another_cluster(
    tmp_path: Path, code: int
) -> None:
    ran = run_script("recover.sh", tmp_path, f"exit {code}")
    assert (ran.returncode, "does not have cluster" in ran.stderr) == (code, False)


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_the_charts_restore_deletes_only_the_files_of_an_interrupted_one(
    tmp_path: Path, *, is_interrupted: bool
) -> None:
    (old := tmp_path / "data" / "log" / "old").mkdir(parents=True)
    if is_interrupted:
        (tmp_path / "data" / "unfinished-restore").mkdir()
    ran = run_script(
        "restore.sh", tmp_path, '[ "$1" = inspect ] || { mkdir -p "$2/log" "$2/state" && : > "$2/FORMAT"; }'
    )
    assert (ran.returncode, old.exists()) == ((0, False) if is_interrupted else (4, True)), ran.stderr


@pytest.mark.parametrize("damage", ["missing", "truncated"])
def test_a_check_reads_the_watch_history_which_a_recovery_does_not_need(tmp_path: Path, damage: str) -> None:
    node, behind = make_node(tmp_path / "node", has_history=True), make_node(tmp_path / "behind", 2, last=8)
    words = ["inspect", "--check", str(node), str(behind)]
    assert CliRunner().invoke(main, words).exit_code == exit_codes.OK
    (blocks,) = node.rglob("*.blocks")
    if damage == "missing":
        blocks.unlink()
    else:
        blocks.write_bytes(b"")
    checked = CliRunner().invoke(main, words)
    assert checked.exit_code == exit_codes.CORRUPTION
    assert f"{node}: the watch history is damaged: {blocks}" in checked.output
    described = json.loads(CliRunner().invoke(main, [*words, "-o", "json"]).output.splitlines()[0])
    assert (described["survivor"], str(blocks) in described["history_problem"]) == (True, True)
    assert terminal.recover(node, terminal.WORDS, None) == exit_codes.OK
    assert CliRunner().invoke(main, words[:3]).exit_code == exit_codes.OK


@pytest.mark.parametrize("problem", ["at least 32 are required", "Permission denied"])
def test_a_configuration_is_not_good_if_no_backup_could_use_its_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, problem: str
) -> None:
    (key := tmp_path / "key").write_bytes(bytes(32))
    words = ["config", "check", "--node-id=1", "--cluster-name=chat", f"--data-dir={tmp_path / 'data'}"]
    words += ["--initial-member=1=127.0.0.1:7001,127.0.0.1:7002", f"--backup-key-file={key}"]
    with_backups = [*words, f"--backup-directory={tmp_path / 'missing'}"]
    assert CliRunner().invoke(main, with_backups).exit_code == exit_codes.OK
    if problem == "Permission denied":
        monkeypatch.setattr(text_files, "read_bytes", failing(errno.EACCES))
    else:
        key.write_bytes(bytes(31))
    checked = CliRunner().invoke(main, with_backups)
    assert checked.exit_code == exit_codes.USAGE
    assert f"backup_key_file {key}" in checked.output
    assert problem in checked.output
    assert CliRunner().invoke(main, words).exit_code == exit_codes.OK, "a node without backups reads no key"
