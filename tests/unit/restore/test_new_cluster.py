"""A survivor becomes a cluster of its own, whole or not at all."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from kvraft.commands.main import main
from kvraft.node.protocols import levels
from kvraft.process import exit_codes
from kvraft.raft.types import Standing
from kvraft.restore.inspection import Found, inspect
from kvraft.restore.terminal import WORDS
from kvraft.storage.data_directory import DataDirectory
from tests.unit.restore.nodes import make_node


def recover(path: Path, *words: str, typed: str = "") -> Result:
    return CliRunner().invoke(main, ["recover", str(path), *words], input=typed)


def found_in(path: Path) -> Found:
    found = inspect(path, reads_all=True)
    assert isinstance(found, Found), found
    return found


def test_recover_starts_a_new_cluster_with_all_the_survivors_data(tmp_path: Path) -> None:
    path = make_node(tmp_path / "node", 2, last=10, applied=5, term=3)
    started_us = time.time_ns() // 1_000
    result = recover(path, "--unsafe-new-cluster", typed=f"{WORDS}\n")
    assert result.exit_code == 0, result.output
    new, old = found_in(path), found_in(path / "replaced")
    assert new.identity.cluster_id != old.identity.cluster_id == 7
    assert new.identity.incarnation != old.identity.incarnation
    assert (new.identity.node_id, new.configuration.voters, new.configuration.last_id) == (2, (2,), 3)
    assert new.configuration.records[0].incarnation == new.identity.incarnation
    assert (new.rows, new.applied.index, new.configuration.level) == (13, 10, levels.OWN.level_max)
    assert started_us <= new.revision <= time.time_ns() // 1_000
    assert (old.revision, old.last_index, old.configuration.voters) == (5, 10, (1, 2, 3))
    assert f"{new.identity.cluster_id:016x}" in result.stdout


@pytest.mark.parametrize(
    ("words", "typed"),
    [
        (("--unsafe-new-cluster",), "yes\n"),
        (("--unsafe-new-cluster",), ""),
        (("--unsafe-new-cluster", "--yes", "y"), ""),
        ((), ""),
    ],
)
def test_recover_changes_nothing_without_confirmation(
    words: tuple[str, ...], typed: str, tmp_path: Path
) -> None:
    path = make_node(tmp_path / "node")
    assert recover(path, *words, typed=typed).exit_code != exit_codes.OK
    assert found_in(path).identity.cluster_id == 7
    assert not (path / "replaced").exists()


def test_recover_refuses_an_ineligible_data_directory(tmp_path: Path) -> None:
    words = ("--unsafe-new-cluster", "--yes", WORDS)
    diverged = make_node(tmp_path / "diverged", standing=Standing.DIVERGED)
    result = recover(diverged, *words)
    assert (result.exit_code, "choose another survivor" in result.stderr) == (4, True)
    running = make_node(tmp_path / "running")
    directory = DataDirectory.open(running)
    assert "in use by process" in recover(running, *words).stderr
    directory.close()
    (running / "replaced").mkdir()
    assert "replaced by an earlier recovery" in recover(running, *words).stderr
    assert found_in(running).identity.cluster_id == 7


def test_with_a_configuration_the_other_initial_members_need_no_invitation(tmp_path: Path) -> None:
    path, file = make_node(tmp_path / "node", 2, last=10, applied=5, term=3), tmp_path / "kvraft.toml"
    name = found_in(path).identity.cluster_name
    members = ",".join(
        f'{{id={each}, client_address="127.0.0.1:{each}1", peer_address="127.0.0.1:{each}2"}}'
        for each in (4, 5, 6)
    )

    def recover_with(settings: str) -> Result:
        file.write_text(f'data_dir="{path}"\nnode_id=5\ninitial_members=[{members}]\n{settings}')
        return recover(path, "--unsafe-new-cluster", f"--yes={WORDS}", f"--config={file}")

    for other in ('cluster_name="other"', f'cluster_name="{name}"\ncell=1'):
        assert recover_with(other).exit_code == exit_codes.DATA_DIRECTORY_REFUSED
        assert found_in(path).identity.cluster_id == 7
    result = recover_with(f'cluster_name="{name}"')
    assert "initial members (4, 6) with empty data directories" in result.output
    new = found_in(path)
    assert (new.identity.node_id, new.configuration.voters, new.configuration.learners) == (5, (5,), (4, 6))
    assert (new.rows, new.applied.index) == (13, 10)
