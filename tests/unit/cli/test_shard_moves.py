"""When kvctl stops moving shards, and what it refuses."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import Result

from kvctl.sharding import moving
from kvraft.local.ports import free_ports
from kvraft.v1 import admin_pb2, cell_pb2, cluster_pb2
from tests.support.fakes.cell_service import FakeCells, fake_cells
from tests.unit.cli.served import run_at


@pytest.fixture
def cells(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCells]:
    """Two cells, and a plan for them in plan.json."""
    monkeypatch.chdir(tmp_path)
    with fake_cells() as cells:
        run_at(cells.endpoints, "cell", "add", "1", "10.0.1.1:7002")
        run_at(cells.endpoints, "shard", "plan", "-f", "plan.json", "--shards-per-move", "64")
        yield cells


def reason_of(result: Result) -> str:
    assert result.exit_code == 1, result.output
    return str(json.loads(result.stderr)["error"]["reason"])


@pytest.mark.parametrize("words", [("shard", "apply", "plan.json"), ("cell", "drain", "0")])
@pytest.mark.parametrize("problem", ["alarm", "unreachable cell"])
def test_an_unhealthy_cluster_is_left_unchanged(
    cells: FakeCells, problem: str, words: tuple[str, ...]
) -> None:
    if problem == "alarm":
        cells.alarms.append(cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_SPACE_LOW, member_id=1))
    else:
        cells.unreachable.add(1)
    before = cells.map.SerializeToString()
    assert reason_of(run_at(cells.endpoints, *words, "-o", "json")) == "UNHEALTHY"
    assert cells.map.SerializeToString() == before


@pytest.mark.parametrize(
    "words", [("shard", "apply", "plan.json"), ("shard", "move", "0", "--to=1"), ("cell", "drain", "0")]
)
@pytest.mark.parametrize(
    ("alarmed", "kind", "exit_code"),
    [
        (0, "NO_SPACE", 0),
        (0, "SPACE_LOW", 0),
        (0, "DIVERGED", 1),
        (1, "SPACE_LOW", 1),
    ],
)
def test_a_space_alarm_stops_only_the_moves_that_grow_its_cell(
    cells: FakeCells,
    words: tuple[str, ...],
    alarmed: int,
    kind: str,
    exit_code: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(moving, "POLL_S", 0)
    with fake_cells() as other:
        other.alarms.append(cluster_pb2.Alarm(kind=f"ALARM_KIND_{kind}", member_id=1))
        cells.map.cells[alarmed].members[0].client_address = other.endpoints
        result = run_at(cells.endpoints, *words)
    assert result.exit_code == exit_code, result.output
    assert (1 in cells.map.owners) == (exit_code == 0)


def test_no_shard_moves_while_alarms_cannot_be_read(cells: FakeCells) -> None:
    cells.map.cells[1].members[0].client_address = f"127.0.0.1:{free_ports(1)[0]}"
    result = run_at(cells.endpoints, "shard", "move", "0", "--to=1")
    assert (result.exit_code, 1 in cells.map.owners) == (1, False)
    assert "cell 1 may have alarms, but they cannot be read" in result.stderr


def test_a_failed_move_describes_the_endpoints_that_it_was_sent_to(cells: FakeCells) -> None:
    cells.loses_leader_at_move = True
    down = f"127.0.0.1:{free_ports(1)[0]}"
    result = run_at(f"{cells.endpoints},{down}", "shard", "move", "0", "--to=1", "--timeout=1")
    assert f"\n  {cells.endpoints}: " in result.stderr
    assert f"\n  {down}: " in result.stderr


def test_apply_stops_at_an_aborted_move_and_resumes(cells: FakeCells) -> None:
    cells.aborted.add(640)
    assert reason_of(run_at(cells.endpoints, "shard", "apply", "plan.json", "-o", "json")) == "MOVE_ABORTED"
    assert list(cells.map.owners).count(1) == 128
    cells.aborted.clear()
    cells.alarms.append(cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_SPACE_LOW, member_id=1))
    resumed = run_at(cells.endpoints, "shard", "apply", "plan.json", "--ignore-alarms")
    assert resumed.stdout == "moved 384 shards; 128 had already moved\n"
    assert list(cells.map.owners) == [0] * 512 + [1] * 512


def test_a_cell_is_not_removed_with_the_only_record_of_an_erasure(cells: FakeCells) -> None:
    cells.audit.append(admin_pb2.AuditEntry(revision=5, action="ACTION_ERASE_USER", user_id_sha256=b"\x01"))
    run_at(cells.endpoints, "cell", "drain", "1")
    assert reason_of(run_at(cells.endpoints, "cell", "remove", "1", "-o", "json")) == "AUDIT_LOG_NEEDED"
    assert cells.map.cells[1].state == cell_pb2.CELL_STATE_DRAINING
    exported = run_at(cells.endpoints, "audit", "export", "--cell", "1").stdout
    assert run_at(cells.endpoints, "cell", "remove", "1", "--audit-file", "audit.jsonl").exit_code == 0
    assert Path("audit.jsonl").read_text() == exported
    assert json.loads(exported)["cell_id"] == 1


@pytest.mark.parametrize(
    "words", [("user", "erasure", "5"), ("audit", "export", "--since", "5"), ("backup", "create", "-")]
)
def test_ambiguous_commands_are_refused_on_a_sharded_cluster(
    cells: FakeCells, words: tuple[str, ...]
) -> None:
    result = run_at(cells.endpoints, *words)
    assert (result.exit_code, result.stdout) == (2, "")
    assert "sharded" in result.stderr
