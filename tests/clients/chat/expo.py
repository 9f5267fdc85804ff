"""Bundles the manual's Expo app, and runs it against a secured gateway: `make expo-drill`.

The steps are `build`, `test` and `bench`. clients/chat/test/expo has them, and the imitated native modules.

The Android and iOS bundles run in V8 with the real JavaScript of Expo and React Native. These native parts
are imitated: files, SQLite, HTTP, WebSocket, the network signal, the app's state, timers, tasks,
notifications, the picker and a renderer without layout. Other native modules do nothing.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys

from kvraft.testing import LocalCluster
from tests.clients.chat import build

STEPS = {
    "build": ["build.js"],
    "test": ["--test-reporter=spec", "app.test.js"],
    # V8 sizes its young generation for servers, and would collect garbage only after 16 MB. If another
    # thread freed the buffers, the peak would depend on when that thread runs.
    "bench": ["--expose-gc", "--max-semi-space-size=1", "--single-threaded-gc", "bench.js"],
}
USERS = [
    "bob",
    *(f"{name}-{os}" for name in ("ann", "cyd", "dan", "eve", "fay") for os in ("android", "ios")),
    *(f"bench-{index}" for index in range(4)),
]


def main(steps: list[str]) -> int:
    project = build.install(build.sdk() / "test" / "expo")
    with LocalCluster(1, auth=True) as cluster:
        tokens = {user_id: cluster.user_token(user_id) for user_id in USERS}
        access = {"gateway": cluster.gateway_url, "tokens": tokens, "adminToken": cluster.admin_token}
        environment = os.environ | {"CLUSTER": json.dumps(access)}
        for step in steps:
            ran = subprocess.run(
                ["node", *STEPS[step]], cwd=project, env=environment, timeout=900, check=False
            )
            if ran.returncode:
                return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or list(STEPS)))
