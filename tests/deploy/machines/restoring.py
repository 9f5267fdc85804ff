"""What the tests of restores share."""

from __future__ import annotations

import json
import time

from tests.deploy.lab.commands import eventually
from tests.deploy.machines.deployment import NODES, Deployment
from tests.deploy.machines.machine import PATIENCE_S

A_TIME = "2026-12-20T14:05:00Z"
"""The one in the manual."""


def archived_moment(deployment: Deployment) -> str:
    """Returns a time after all earlier writes, once the archive has it. A later write is `made`."""
    time.sleep(1)
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    time.sleep(1)
    deployment.operator.type(f"kvctl put after-{moment} made")

    def is_archived() -> bool:
        listed = deployment.machines[NODES[1]].console("kvctl backup list /mnt/backups --output=json")
        periods = [each for each in map(json.loads, listed.splitlines()) if each["cell_id"] is not None]
        current = {each["cell_id"] for each in periods if each["last_time"][:19] > moment[:19]}
        return bool(current) and current == {each["cell_id"] for each in periods}

    eventually(is_archived, PATIENCE_S)
    return moment
