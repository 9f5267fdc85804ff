"""The examples of the capacity page follow from its formula."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from bench.year.__main__ import age
from kvraft.api.shards import SHARDS
from kvraft.node.deliveries.delivery import NODE_ATTACHMENTS_MAX
from kvraft.storage.state.sizes import KINDS

DOCS = Path(__file__).parents[2] / "docs"
PAGE = (DOCS / "operating" / "capacity.md").read_text()
BENCHMARKS = (DOCS / "reference" / "benchmarks.md").read_text()
(FORMULA,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)


def table(heading: str, page: str = PAGE) -> list[list[str]]:
    section = page.split(f"## {heading}\n")[1].split("\n## ", maxsplit=1)[0]
    lines = [line for line in section.splitlines() if line.startswith("|")][2:]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


def test_capacity_examples_follow_from_the_formula() -> None:
    names: dict[str, Any] = {}
    exec(FORMULA, names)
    rows = [[cell.replace(",", "") for cell in row] for row in table("Examples")]
    for users, messages, days, encrypted, rate, *results in rows:
        assert int(rate) == round(int(users) * int(messages) / 86_400)
        planned = names["plan"](int(users), int(messages), int(days), encrypted=encrypted == "Yes")
        assert results == (["Over 1024", *[""] * 5] if planned is None else list(map(str, planned)))
    assert max(int(row[0]) for row in rows) == 10**9


def test_the_formula_uses_the_unit_costs_and_the_real_limits() -> None:
    for _, cost, _ in table("Unit costs", BENCHMARKS):
        for number in re.findall(r"\d[\d,]*", cost):
            assert re.search(rf"\b{number.replace(',', '_')}(\b|e)", FORMULA), cost
    assert f"SHARDS = {SHARDS:_}" in FORMULA
    assert f"UTILIZATION * {NODE_ATTACHMENTS_MAX:_}" in FORMULA


def test_the_formula_is_within_a_quarter_of_the_published_sizes() -> None:
    names: dict[str, Any] = {}
    exec(FORMULA, names)
    for days, size_kb in zip((37, 366), table("Size of a user", BENCHMARKS)[0][2:], strict=True):
        assert names["user_bytes"](20, days) == pytest.approx(1_000 * int(size_kb.replace(",", "")), rel=0.25)


@pytest.mark.release(covered_by="test_the_formula_is_within_a_quarter_of_the_published_sizes")
def test_the_published_size_of_day_37_is_current() -> None:
    assert age(37)[1][37] == pytest.approx(int(table("Size of a user", BENCHMARKS)[0][2]), rel=0.1)


def test_every_kind_of_data_is_described() -> None:
    rows = table("Measuring a running cluster", (DOCS / "operating" / "disk-space.md").read_text())
    described = [kind for row in rows for kind in re.findall(r"\w+", row[0])]
    assert sorted(described) == sorted(KINDS)
