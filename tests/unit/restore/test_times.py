"""The times that operators type."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from kvraft.restore.commands import parse_until


@pytest.mark.parametrize(
    "text",
    [
        "2026-12-20T14:05:00Z",
        "2026-12-20 14:05:00 UTC",
        " 2026-12-20t14:05z ",
        "2026-12-20 15:05:00 +01:00",
        "2026-12-20 09:05-05",
        "2026-12-20 09:05:00 -0500",
        "20261220T140500Z",
    ],
)
def test_a_time_with_a_zone_is_read(text: str) -> None:
    assert parse_until(text) == datetime(2026, 12, 20, 14, 5, tzinfo=UTC).timestamp() * 1_000


@pytest.mark.parametrize(
    "text", ["2026-12-20 14-05", "2026-12-20T14-05-00", "2026-12-20", "2026-12-20 14:05 CET", ""]
)
def test_a_time_that_could_be_misread_is_refused(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        parse_until(text)
    assert "a time with a zone" in capsys.readouterr().err
