"""Times, durations and sizes on the command line."""

from __future__ import annotations

from datetime import UTC, datetime

import click
import pytest

from kvctl.arguments.parameters import LIFETIME, SIZE
from kvctl.arguments.units import TIME
from kvraft.api.units import duration_text, size_text
from kvraft.config.values import seconds

DURATION = seconds(at_least=1)


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        (DURATION, "90", 90),
        (DURATION, "1.5h", 5_400),
        (DURATION, "1d12h", 129_600),
        (DURATION, "2w", 1_209_600),
        (LIFETIME, "off", 0),
        (SIZE, "0", 0),
        (SIZE, "1048576", 1_048_576),
        (DURATION, "24H", 86_400),
        (DURATION, "7D", 604_800),
        (DURATION, "1h 30m", 5_400),
        (DURATION, "1H30M", 5_400),
        (DURATION, "30min", 1_800),
        (DURATION, "2 Days 1 sec", 172_801),
        (SIZE, "64MiB", 67_108_864),
        (SIZE, "64 mib", 67_108_864),
        (SIZE, "1.5Gi", 1_610_612_736),
        (SIZE, "500MB", 500_000_000),
        (TIME, "2030-01-31T14:00:00+02:00", datetime(2030, 1, 31, 12, tzinfo=UTC)),
    ],
)
def test_values_with_units_are_parsed(kind: click.ParamType[object], text: str, value: object) -> None:
    assert kind.convert(text, None, None) == value


@pytest.mark.parametrize(
    ("kind", "text", "problem"),
    [
        (DURATION, "off", "not a duration"),
        (DURATION, "5ms", "not a duration from 1s"),
        (DURATION, "1h30", "not a duration"),
        (DURATION, "1M", "could mean months"),
        (DURATION, "1M 2D", "could mean months"),
        (DURATION, "1 month", "not a duration"),
        (DURATION, "0", "not a duration from 1s"),
        (LIFETIME, "367d", "1s to 366d"),
        (SIZE, "64 potatoes", "not a size"),
        (SIZE, "0.5", "not a size from 0 B"),
        (SIZE, "99999999TiB", "not a size from 0 B"),
        (TIME, "2030-01-31", "write 2030-01-31T00:00:00Z"),
    ],
)
def test_invalid_values_with_units_are_rejected(
    kind: click.ParamType[object], text: str, problem: str
) -> None:
    with pytest.raises(click.BadParameter, match=problem):
        kind.convert(text, None, None)


def test_durations_and_sizes_are_formatted_with_units() -> None:
    assert [duration_text(each) for each in (1.5, 90, 5_400, 129_600, 604_800)] == [
        "1.5s",
        "90s",
        "90m",
        "36h",
        "7d",
    ]
    assert [size_text(each) for each in (0, 1_023, 1_536, 64 << 20)] == ["0 B", "1023 B", "1.5 KiB", "64 MiB"]
