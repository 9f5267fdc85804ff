"""The files of `kvctl msg import --history`, on a node with a media store."""

from __future__ import annotations

import json
from pathlib import Path

from kvraft.testing import LocalCluster
from tests.unit.cli.served import run_at
from tests.unit.cli.test_history_import import line, text_of


def test_an_oversized_file_costs_only_its_line_and_a_replaced_one_is_named(tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(bytes(2 << 20))
    (small := tmp_path / "small").write_bytes(b"first")
    lines = line(1), line(2, media={"path": "large"}), line(3, media={"path": "small"}), line(4)
    (file := tmp_path / "history.jsonl").write_text(text_of(*lines))
    with LocalCluster(flags=[f"--media-file-bytes-max={1 << 20}"]) as cluster:

        def load(*options: str) -> tuple[int, dict[str, int], str]:
            result = run_at(
                cluster.endpoints, "-o", "json", "msg", "import", "--history", str(file), *options
            )
            return result.exit_code, json.loads(result.stdout), result.stderr

        exit_code, _, notes = load()
        assert (exit_code, "--bad-lines skip" in notes) == (10, True)
        for imported in (3, 0):
            exit_code, counts, notes = load("--bad-lines=skip")
            assert (exit_code, counts["imported"], counts["present"]) == (0, imported, 3 - imported)
            assert (counts["skipped"], "line 2: skipped" in notes) == (1, True)
        small.write_bytes(b"other")
        exit_code, counts, notes = load("--bad-lines=skip", "--update")
        assert (exit_code, counts["conflicts"], "line 3 has the ID" in notes) == (10, 1, True)
