"""kvctl diagnose"""

from __future__ import annotations

import io
import json
import tarfile
import time
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

import click

from kvctl import library
from kvctl.cluster.connection import PROBE_S, connect
from kvctl.cluster.endpoints import healths, objects_of
from kvctl.input_output import OUTPUT
from kvctl.printing.objects import to_object
from kvctl.printing.output import print_note, show
from kvctl.printing.progress import bar
from kvctl.process.files import STDOUT, open_output
from kvctl.settings import Command, Settings
from kvctl.sharding.unlisted import statuses_at, unlisted
from kvraft.config.values import ADDRESS
from kvraft.version import __version__

OPS_PATHS = ("readyz", "metrics", "debug/stacks", "debug/tasks", "debug/profile?seconds=3", "debug/logs")
TIMEOUT_S = 20.0
APART_S = 1.0
"""The interval between two samples of the nodes, which are compared."""


@click.command(cls=Command)
@click.argument("file", type=OUTPUT)
@click.option(
    "--ops",
    "ops_addresses",
    multiple=True,
    type=ADDRESS,
    help="A node's ops_address, from which to collect metrics and, if the node is on this host, "
    "stacks, tasks and a profile. Repeat for each node.",
)
def diagnose(settings: Settings, *, file: Path, ops_addresses: tuple[str, ...]) -> None:
    """Write a support bundle to FILE (.tar.gz).

    The bundle contains two consecutive status samples from every endpoint and cell, the data from --ops, and
    any collection errors. It includes addresses, labels and principal names, but no keys, values, messages,
    users or tokens.

    \b
    kvctl diagnose kvraft.tar.gz
    """
    with (
        open_output(file, is_private=True, may_compress=False) as out,
        tarfile.open(fileobj=out, mode="w:gz") as bundle,
        bar("gathering", lambda: float(1 + len(ops_addresses))) as tell,
    ):
        _add_nodes(bundle, settings)
        for number, address in enumerate(ops_addresses, 1):
            tell(float(number), address)
            for path in OPS_PATHS:
                name = f"{address.replace(':', '_')}/{path.partition('?')[0].replace('/', '-')}.txt"
                _add(bundle, name, _fetched(address, path))
    if file == STDOUT:
        return
    show(
        settings,
        {"file": str(file), "bytes": file.stat().st_size},
        f"{file}: review the contents before sharing",
    )


def _add_nodes(bundle: tarfile.TarFile, settings: Settings) -> None:
    with connect(settings) as client:
        shard_map = library.ShardMap()
        with suppress(library.KvraftError):  # the statuses show why
            shard_map = client.with_timeout(PROBE_S).cells.shard_map(linearizable=False)
        first = client.cluster.status_of_all(with_load=True)
        others = unlisted(first, shard_map.live_cells)
        first |= statuses_at(settings, others, with_load=True)
        time.sleep(APART_S)
        answers = client.cluster.status_of_all(with_load=True) | statuses_at(settings, others, with_load=True)
    for sample, found in (("first", first), ("second", answers)):
        shown = [to_object(each, hexadecimal=False, without=()) for each in objects_of(found)]
        _add(bundle, f"status-{sample}.json", json.dumps(shown, indent=1).encode())
    lines = [f"kvctl {__version__}", *(f"{each.endpoint}  {each.text}" for each in healths(answers))]
    _add(bundle, "health.txt", "\n".join(lines).encode())


def _fetched(address: str, path: str) -> bytes:
    """Returns what a node answers there, or why it does not."""
    try:
        with urllib.request.urlopen(f"http://{address}/{path}", timeout=TIMEOUT_S) as response:
            answer: bytes = response.read()
    except urllib.error.HTTPError as error:
        with error:
            answer = error.read()
    except OSError as error:
        print_note(f"{address}/{path}: {error}")
        answer = f"no response: {error}\n".encode()
    return answer


def _add(bundle: tarfile.TarFile, name: str, data: bytes) -> None:
    info = tarfile.TarInfo(f"kvraft/{name}")
    info.size, info.mtime = len(data), int(time.time())
    bundle.addfile(info, io.BytesIO(data))
