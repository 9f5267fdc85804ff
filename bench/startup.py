"""`python -m bench.startup`: the instructions of one `kvctl get`, compared between versions.

Nearly all of them are imports. The floor is a process that imports only click, asyncio, gRPC and protobuf.
Every module has cached bytecode, as after `pip install`.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import click

from kvraft.client import SyncClient
from kvraft.local.child_nodes import TemporaryDirectory
from kvraft.testing import LocalCluster

GET = ("-c", "from kvctl.__main__ import main; main()", "get", "greeting", "--timeout", "120")
FLOOR = (
    "-c",
    "import gc, os; gc.disable(); from kvctl.process import deferred; deferred.install(); "
    "import click, asyncio, grpc, google.protobuf.duration_pb2; os._exit(0)",
)


def count(python: str, arguments: tuple[str, ...], endpoints: str) -> int:
    """Returns the instructions of a Python process, without the kernel's."""
    with TemporaryDirectory("kvraft-bench-") as directory:
        environment = {
            **os.environ,
            "KVRAFT_ENDPOINTS": endpoints,
            "PYTHONHASHSEED": "0",
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(directory),
        }
        callgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={directory}/counts"]
        for tool in ([], callgrind):  # the first run writes the bytecode
            subprocess.run(
                [*tool, python, "-P", *arguments], env=environment, check=True, capture_output=True
            )
        total = re.search(r"^totals: (\d+)", (directory / "counts").read_text(), re.MULTILINE)
    if total is None:
        raise click.ClickException("Callgrind reported no total")
    return int(total[1])


@click.command()
@click.option(
    "--before",
    type=click.Path(exists=True, dir_okay=False),
    help="The `kvctl` command of another installation.",
)
def main(before: str | None) -> None:
    """Count the instructions of `kvctl get`."""
    if shutil.which("valgrind") is None:
        raise click.ClickException("valgrind is not installed")
    runs: dict[str, tuple[str, tuple[str, ...]]] = {
        "kvctl get": (sys.executable, GET),
        "floor": (sys.executable, FLOOR),
    }
    if before is not None:
        runs["kvctl get, before"] = (str(Path(before).with_name("python")), GET)
    with LocalCluster(nodes=1) as cluster, SyncClient(cluster.endpoints) as client:
        client.kv.put(b"greeting", b"hello")
        for name, (python, arguments) in runs.items():
            click.echo(f"{name:20}{count(python, arguments, cluster.endpoints):14,}")


if __name__ == "__main__":
    main()
