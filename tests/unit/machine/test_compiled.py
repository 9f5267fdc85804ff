"""Compiled and interpreted nodes produce the same rows and results."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from kvraft import compiled
from tests.unit.machine import varied_log

SEEDS = range(2 * len(varied_log.STARTS))

replay = cache(varied_log.replay)


def replay_in_child(*, pure_python: str) -> list[str]:
    ran = subprocess.run(
        [sys.executable, "-m", varied_log.__name__, *map(str, SEEDS)],
        cwd=Path(__file__).parents[3],
        env=os.environ | {"KVRAFT_PURE_PYTHON": pure_python},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    return ran.stdout.split()


@pytest.mark.acceptance
def test_compiled_and_interpreted_digests_are_identical() -> None:
    is_compiled, *digests = replay_in_child(pure_python=str(int(compiled.in_use())))
    if is_compiled == str(compiled.in_use()):
        pytest.skip("the compiled modules are missing or stale; run `make install`")
    assert digests == [replay(seed)[0] for seed in SEEDS]


def test_scanning_does_not_change_digests() -> None:
    kinds = Counter[str]()
    for seed in range(len(varied_log.STARTS)):
        expected = varied_log.replay(seed, varied_log.NOT_PLAIN)
        assert replay(seed) == expected
        kinds += expected[1]
    covered = {"SendResult", "PutResult", "UserDataResult", "MESSAGE_ID_REUSED", "SEQ_NOT_GIVEN"}
    assert covered <= set(kinds)
