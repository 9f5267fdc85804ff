"""The check Job: fails if a pod that the upgrade would delete still serves.

It uses only the ops port, which needs no credentials. A pod that it cannot reach counts as removed, so that a
network policy does not prevent the removal of a cell.
"""

import json
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException

PATIENCE_S = 10.0
"""For a node to apply a removal that has just been committed."""
TIMEOUT_S = 5.0


def get(address: str, path: str) -> str | None:
    """Returns the body of a successful response, or None."""
    try:
        with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
    except (OSError, HTTPException) as error:
        print(f"cannot reach {address}: {error}", flush=True)
        return None


def serves(pod: dict[str, str]) -> bool:
    """A removed member is not ready. The nodes of a removed cell are, but they own no shard."""
    if get(pod["address"], "/readyz") is None:
        return False
    if pod["kind"] == "member":
        return True
    if (metrics := get(pod["address"], "/metrics")) is None:
        return True
    shards = re.search(r"^kvraft_cell_shards (\S+)", metrics, re.MULTILINE)
    return shards is not None and float(shards[1]) > 0


def problems(pods: list[dict[str, str]], patience_s: float) -> list[str]:
    """Returns the messages of the pods that still serve after that time."""
    deadline_s = time.monotonic() + patience_s
    with ThreadPoolExecutor(32) as pool:
        while True:
            pods = [pod for pod, is_serving in zip(pods, pool.map(serves, pods), strict=True) if is_serving]
            if not pods or time.monotonic() >= deadline_s:
                return sorted({pod["problem"] for pod in pods})
            time.sleep(0.5)


if __name__ == "__main__":
    if found := problems(json.loads(os.environ["LEAVING"]), PATIENCE_S):
        sys.exit("\n".join(found))
