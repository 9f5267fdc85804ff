"""A short run of the fuzz targets with a fixed seed. `make fuzz` runs them longer, with sanitizers."""

from __future__ import annotations

import random

import pytest
from structlog.testing import capture_logs

from tests.unit.transport import fuzzing


@pytest.mark.parametrize(
    ("target", "runs"), [(0, 1_000), (1, 150), (2, 150)], ids=["binding", "server", "client"]
)
def test_random_transport_input_logs_no_errors(target, runs):
    source = random.Random(target)
    with capture_logs() as logs:
        for _ in range(runs):
            fuzzing.run(bytes([target]) + source.randbytes(600))
    assert [each for each in logs if each["log_level"] == "error"] == []
