"""SeaweedFS as an S3-compatible server on loopback."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from obstore.exceptions import BaseError
from obstore.store import S3Store

from bench.processes import START_S
from kvraft.local.ports import free_ports

MISSING = "seaweedfs (`weed`) is not installed; .ci/tools installs it from conda-forge"
BUCKET, _KEY_ID, _SECRET = "media", "kvraft-test", "kvraft-test-secret"
CREDENTIALS = {"AWS_ACCESS_KEY_ID": _KEY_ID, "AWS_SECRET_ACCESS_KEY": _SECRET}
"""The environment of nodes that use the server."""
_PORTS = ("master", "volume", "filer", "s3")


@dataclass(frozen=True)
class Seaweed:
    """A running server with one bucket."""

    endpoint: str
    pid: int

    def flags(self, prefix: str) -> list[str]:
        """Returns the flags of a node that stores its media below `prefix`."""
        return [f"--media-store=s3://{BUCKET}/{prefix}", f"--media-s3-endpoint={self.endpoint}"]

    def client(self, prefix: str) -> S3Store:
        """Returns a client for the objects below `prefix`."""
        return S3Store(
            BUCKET,
            prefix=prefix,
            endpoint=self.endpoint,
            access_key_id=_KEY_ID,
            secret_access_key=_SECRET,
            client_options={"allow_http": True, "timeout": "60s"},
            retry_config={"max_retries": 0},
        )


@contextlib.contextmanager
def seaweed(directory: Path) -> Iterator[Seaweed]:
    """Runs a server whose data and log are in `directory`."""
    ports = free_ports(2 * len(_PORTS))
    identity = {"name": "kvraft", "credentials": [{"accessKey": _KEY_ID, "secretKey": _SECRET}]}
    config = directory / "s3.json"
    config.write_text(json.dumps({"identities": [identity | {"actions": ["Admin"]}]}))
    command = ["weed", "server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.ip.bind=127.0.0.1"]
    command += [f"-dir={directory}", "-master.telemetry=false", "-master.peers=none", "-filer", "-s3"]
    command += [f"-s3.config={config}", "-s3.port.iceberg=0", "-s3.iam=false", "-volume.minFreeSpace=0"]
    command += ["-master.volumeSizeLimitMB=256", "-volume.max=32"]
    command += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
    for number, part in enumerate(_PORTS):
        command += [f"-{part}.port={ports[2 * number]}", f"-{part}.port.grpc={ports[2 * number + 1]}"]
    log = directory / "weed.log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, stdout=output, stderr=output, cwd=directory, env={"PATH": os.environ["PATH"]}
        )
    try:
        server, deadline = Seaweed(f"http://127.0.0.1:{ports[6]}", process.pid), time.monotonic() + START_S
        while not _is_ready(server, filer_port=ports[4]):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"seaweedfs did not start:\n{log.read_text(errors='replace')[-2000:]}")
            time.sleep(0.1)
        server.client("probe").put("warm", bytes(1 << 20))  # the first volume takes about 15 s
        yield server
    finally:
        process.kill()
        process.wait()


def _is_ready(server: Seaweed, filer_port: int) -> bool:
    """Creates the bucket, which is a directory of the filer, and writes to it."""
    try:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", filer_port, timeout=5)) as filer:
            filer.request("POST", f"/buckets/{BUCKET}/")
            filer.getresponse().read()
        server.client("probe").put("ready", b"ready")
    except (OSError, BaseError):
        return False
    return True
