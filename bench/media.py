"""Throughput and peak memory of one large upload and download through a gateway, on both media stores.

python -m bench.media [--megabytes 100]
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from bench import seaweed
from bench.processes import resident_bytes, running
from kvraft.client import SyncClient
from kvraft.local.child_nodes import loopback_members, serve_command
from kvraft.local.ports import free_ports
from kvraft.machine import features

ADDED_MIB_MAX = 32
_BLOCK = random.Random(1).randbytes(1_000_000)


def _blocks(megabytes: int) -> Iterator[bytes]:
    return (number.to_bytes(8) + _BLOCK[8:] for number in range(megabytes))


def _peak_bytes(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM:"))


def _transfer(port: int, megabytes: int, pause_s: float = 0) -> tuple[float, float]:
    """Uploads a file and downloads it, after a pause that fills the buffers. Returns both durations."""
    sent, received = hashlib.sha256(), hashlib.sha256()
    for block in _blocks(megabytes):
        sent.update(block)
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        began_s, headers = time.perf_counter(), {"Content-Length": str(megabytes * len(_BLOCK))}
        connection.request(
            "POST", f"/v1/users/ann/media?sha256={sent.hexdigest()}", _blocks(megabytes), headers
        )
        uploaded = json.load(connection.getresponse())
        assert "media" in uploaded, uploaded
        uploaded_s = time.perf_counter()
        connection.request("GET", f"/v1/users/ann/media/{uploaded['media']['mediaId']}/content")
        response = connection.getresponse()
        time.sleep(pause_s)
        while block := response.read(1 << 20):
            received.update(block)
    assert received.digest() == sent.digest()
    return uploaded_s - began_s, time.perf_counter() - uploaded_s - pause_s


def _measure(store: str, directory: Path, flags: Sequence[str], megabytes: int) -> bool:
    """Prints one row. Returns whether both processes stayed within the limit."""
    directory.mkdir()
    members, (port,) = loopback_members(1), free_ports(1)
    address = members[1].client_address
    node = serve_command(node_id=1, cluster_name="bench", data_directory=directory / "node", members=members)
    gateway = [
        sys.executable,
        "-m",
        "kvraft",
        "gateway",
        f"--listen=127.0.0.1:{port}",
        f"--endpoints={address}",
    ]
    with running([[*node, *flags], gateway], [int(address.rpartition(":")[2]), port], directory) as pids:
        with SyncClient(address, timeout_s=30) as client:
            client.sessions.register_device("ann", "phone")
            while client.cluster.status().feature_level < features.MEDIA:
                time.sleep(0.05)
        idle = resident_bytes(pids[0])
        _transfer(port, 1)  # loads obstore and opens the connections
        before = [resident_bytes(pid) for pid in pids]
        for pid in pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
        upload_s, download_s = _transfer(port, megabytes)
        _transfer(port, megabytes, pause_s=2)
        added = [(_peak_bytes(pid) - start) / (1 << 20) for pid, start in zip(pids, before, strict=True)]
    print(
        f"| {store} | {megabytes / upload_s:.0f} | {megabytes / download_s:.0f} | {added[0]:.1f} | "
        f"{added[1]:.1f} | {(before[0] - idle) / (1 << 20):.1f} |"
    )
    return max(added) < ADDED_MIB_MAX


@click.command(help=__doc__)
@click.option("--megabytes", default=100, show_default=True, help="Size of the file.")
def main(megabytes: int) -> None:
    print("| Store | Upload, MB/s | Download, MB/s | Node, MiB added | Gateway, MiB added | First use, MiB |")
    print("|---|---|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="kvraft-media-") as name:
        directory = Path(name)
        is_within = _measure("Directory", directory / "local", [], megabytes)
        if seaweed.is_installed():
            os.environ.update(seaweed.CREDENTIALS)
            with seaweed.seaweed(directory) as server:
                is_within &= _measure("S3", directory / "s3", server.flags("bench"), megabytes)
        else:
            print(f"SKIPPED S3: {seaweed.MISSING}")
    if not is_within:
        raise click.ClickException(f"a transfer added {ADDED_MIB_MAX} MiB or more")


if __name__ == "__main__":
    main()
