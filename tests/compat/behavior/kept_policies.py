"""A pytest plugin for a release's tests: their nodes get the policies that it applied without a setting."""

from __future__ import annotations

import os

import pytest

from kvraft.api import recommended
from kvraft.config.settings import environment_variable
from tests.compat.releases import EARLIER, KEPT_POLICIES

VERSION = os.environ.get("KVRAFT_TEST_RELEASE", EARLIER[-1])


@pytest.fixture(scope="session", autouse=True)
def kept_policies() -> None:
    release = VERSION.rpartition(".")[0]
    for key in KEPT_POLICIES.get((release, "node"), ()):
        os.environ[environment_variable(key)] = str(recommended.values("node", release)[key]).lower()
