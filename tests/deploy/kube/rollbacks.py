"""Rollbacks of the release `chat`."""

from __future__ import annotations

import pytest

from tests.deploy.kube.kubectl import get
from tests.deploy.kube.messenger import MAINTENANCE
from tests.deploy.lab.reader import Reader


def roll_back(reader: Reader, revision: int) -> None:
    reader.follow(MAINTENANCE, "Rollback", 0, replacing={"REVISION": str(revision)})


def refused_rollback(reader: Reader, revision: int) -> str:
    """Returns the reason. Asserts that no workload has changed, also by the manual's next step."""

    def workloads() -> dict[str, dict]:
        return {each["metadata"]["uid"]: each["spec"] for each in get("statefulsets,deployments")}

    before = workloads()
    with pytest.raises(AssertionError, match="chat-pre-rollback"):
        roll_back(reader, revision)
    assert workloads() == before
    reason = reader.follow(MAINTENANCE, "Rollback", 1)
    assert workloads() == before
    return reason
