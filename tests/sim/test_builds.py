"""A seed gives the same run compiled and interpreted, so the tests take the paths of production."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from kvraft import compiled
from tests.sim import digests


@pytest.mark.release(
    covered_by="unit/machine/test_compiled.py::test_compiled_and_interpreted_digests_are_identical"
)
def test_the_other_build_has_the_same_digests() -> None:
    """The other process also has another hash seed."""
    environment = os.environ | {"KVRAFT_PURE_PYTHON": str(int(compiled.in_use())), "PYTHONHASHSEED": "1"}
    command = [sys.executable, "-m", digests.__name__]
    with subprocess.Popen(command, cwd=digests.ROOT, env=environment, stdout=subprocess.PIPE) as child:
        own = digests.of_all_runs()
        output, _ = child.communicate()
    assert child.returncode == 0
    other = json.loads(output)
    assert other["digests"] == own
    if other["is_compiled"] == compiled.in_use():
        pytest.skip("the compiled modules are missing or stale; run `make install`")
