"""How the benchmark of all features selects, measures and reports its rows."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from click.testing import CliRunner

from bench.features import __main__ as command
from bench.features.rows import Client, Load, Work
from bench.features.samples import Round, Sample, expect
from bench.features.servers import Site


def _client(name: str, seconds_each: float, turns: list[str], *, loses_a_key: bool = False) -> Client:
    @contextmanager
    def driver(_: Site, load: Load) -> Iterator[Round]:
        def perform() -> Sample:
            turns.append(name)
            expect("keys", load.size - loses_a_key, load.size)
            operations = round(8 / seconds_each)
            return Sample(operations=operations, seconds=8, server_cpu_s=operations, client_cpu_s=0)

        yield perform

    return Client(name, None, driver)


def test_rows_alternate_and_are_printed_worst_first_after_the_failures(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    turns: list[str] = []
    ours = [
        _client("fast", 1, turns),
        _client("lossy", 1, turns, loses_a_key=True),
        _client("slow", 8, turns),
        _client("unselected", 1, turns),
    ]
    work = Work("range", "Range of {}", dict.fromkeys(ours, _client("peer", 2, turns)), (1_000,))
    monkeypatch.setattr(command, "FEATURES", {"ranges": [work]})

    ran = CliRunner().invoke(command.main, ["--runs=2", "--scale=0.1", "range*FAST", "lossy", "/slow/"])

    assert ran.exit_code == 1
    assert [line for line in ran.stdout.splitlines() if line.startswith("| Range")] == [
        "| Range of 100 | lossy | peer | FAILED |  |  |  |  |",
        "| Range of 100 | slow | peer | 4.0 | 1.0 |  | 8,000 | 2,000 |",
        "| Range of 100 | fast | peer | 0.50 | 1.0 |  | 1,000 | 2,000 |",
    ]
    assert "lossy: WrongResult: keys: found 99, expected 100" in ran.stderr
    assert turns[:6] == ["fast", "peer", "peer", "fast", "fast", "peer"]


def test_every_row_has_its_own_name_and_a_pattern_must_match_one() -> None:
    names = CliRunner().invoke(command.main, ["--list"]).stdout.splitlines()
    assert len(set(names)) == len(names) > 0
    assert CliRunner().invoke(command.main, ["--list", "no such row"]).exit_code == 2
