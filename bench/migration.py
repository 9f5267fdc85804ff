"""Time and peak heap of a format 2 migration: `python -m bench.migration --users=100000 --users=1000000`.

Release 0.1.0, taken from git, writes the data once per size (`migration_data.py`); later runs reuse it. Heap
is the anonymous resident memory of `kvraft serve`, which excludes LMDB's file mappings.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import click

from kvraft.local.child_nodes import loopback_members, serve_command
from kvraft.storage.data_directory import FORMAT_VERSION

ROOT = Path(__file__).parents[1]
RELEASE = "0e30f34"
HEAP_MIB_MAX = 500


def generate(cache: Path, users: int) -> Path:
    """Returns a format 2 data directory."""
    node = cache / f"{users}-users"
    if not node.exists():
        with tempfile.TemporaryDirectory(dir=cache) as tree:
            source = subprocess.check_output(["git", "archive", RELEASE, "kvraft"], cwd=ROOT)
            subprocess.run(["tar", "-xC", tree], input=source, check=True)
            script = shutil.copy(Path(__file__).with_name("migration_data.py"), tree)
            subprocess.run([sys.executable, script, f"{tree}/node", str(users)], check=True)
            os.rename(f"{tree}/node", node)
    return node


def measure(node: Path) -> tuple[float, float, int]:
    """Migrates a directory. Returns elapsed seconds, CPU seconds and the peak heap in MiB."""
    command = serve_command(node_id=1, cluster_name="bench", data_directory=node, members=loopback_members(1))
    started, cpu_before, heap_kib = time.monotonic(), sum(os.times()[2:4]), 0
    with subprocess.Popen([*command, "--log-level=warning"]) as process:
        try:
            while (node / "FORMAT").read_text().strip() != str(FORMAT_VERSION):
                if process.poll() is not None:
                    raise click.ClickException(f"the node exited with {process.returncode}")
                status = Path(f"/proc/{process.pid}/status").read_text()
                heap_kib = max([heap_kib, *map(int, re.findall(r"RssAnon:\s+(\d+)", status))])
                time.sleep(0.02)
        finally:
            process.kill()
    return time.monotonic() - started, sum(os.times()[2:4]) - cpu_before, heap_kib >> 10


def state_mib(node: Path) -> int:
    return sum(file.stat().st_size for file in node.glob("state/*/data.mdb")) >> 20


@click.command(help=__doc__)
@click.option("--users", "sizes", type=click.IntRange(10), multiple=True, default=(100_000, 1_000_000))
@click.option("--cache", type=click.Path(path_type=Path), default=ROOT / "dist" / "migration")
def main(sizes: tuple[int, ...], cache: Path) -> None:
    cache.mkdir(parents=True, exist_ok=True)
    print("| users | old state, MiB | new state, MiB | time, s | CPU, s | µs per user | peak heap, MiB |")
    print("|---:" * 7 + "|")
    for users in sizes:
        original = generate(cache, users)
        with tempfile.TemporaryDirectory(dir=cache) as temporary:
            node = Path(temporary) / "node"
            shutil.copytree(original, node)
            seconds, cpu, heap = measure(node)
            print(
                f"| {users:,} | {state_mib(original):,} | {state_mib(node):,} | {seconds:.1f} | {cpu:.1f} "
                f"| {1e6 * seconds / users:.0f} | {heap} |",
                flush=True,
            )
        if heap > HEAP_MIB_MAX:
            raise click.ClickException(f"the heap exceeded {HEAP_MIB_MAX} MiB")


if __name__ == "__main__":
    main()
