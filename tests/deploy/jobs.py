"""Runs the rendered Jobs that use Kubernetes' API in this process, with the permissions of their Roles."""

from __future__ import annotations

import os
import re
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from tests.deploy.api_server import Api, api_server
from tests.deploy.rendering import Objects

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


@dataclass(frozen=True)
class Outcome:
    error: str
    """Empty if the Job has succeeded."""
    delays_s: list[float]
    """Its sleeps, which take no time."""


def run_job(
    objects: Objects, suffix: str, api: Api, *, account: Path | None = None, host: str = "127.0.0.1"
) -> Outcome:
    """Runs the Job whose name ends with the suffix, and any digest. `account` gets its token."""
    (job,) = (each for name, each in objects.items() if re.fullmatch(rf"Job/.*-{suffix}(-\w{{5}})?", name))
    pod = job["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    (subject,) = objects[f"RoleBinding/{pod['serviceAccountName']}"]["subjects"]
    api.rules = objects[f"Role/{subject['name']}"]["rules"]
    delays_s = []
    with tempfile.TemporaryDirectory() as scratch, api_server(api, account or Path(scratch), host) as port:
        source = container["command"][2].replace("$$", "$").replace(ACCOUNT, str(account or scratch))
        environment = {each["name"]: each["value"].replace("$$", "$") for each in container["env"]}
        environment |= {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": str(port)}
        with (
            mock.patch.dict(os.environ, environment),
            mock.patch.object(time, "sleep", delays_s.append),
            mock.patch.object(time, "monotonic", side_effect=lambda: sum(delays_s)),
        ):
            try:
                exec(source, {"__name__": "__main__"})
            except SystemExit as failure:
                return Outcome(str(failure), delays_s)
    return Outcome("", delays_s)
