"""`kvraft init --restore --from`: a new deployment from another's log archive, which it only reads."""

from __future__ import annotations

import secrets
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from google.protobuf import json_format

from kvraft.backup.archive.names import format_time
from kvraft.backup.archive.store import SUFFIX, cluster_names, open_store
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.commands.init.deployment import Address, Node
from kvraft.commands.init.secrets import PRINCIPALS
from kvraft.media.settings import S3_SCHEME
from kvraft.restore import overview
from kvraft.restore.common_point import APART_MS_MAX
from kvraft.v1.cell_pb2 import Cell


@dataclass(frozen=True, slots=True, kw_only=True)
class Original:
    """The deployment that is copied, as its archive shows it."""

    location: str
    s3_endpoint: str | None
    s3_region: str | None
    cluster_name: str
    until_ms: int | None
    cells: overview.Overview

    @classmethod
    def read(
        cls,
        location: str,
        s3: tuple[str | None, str | None],
        *,
        cluster_name: str | None,
        key: bytes,
        until_ms: int | None,
        history_ids: Collection[int],
    ) -> Original:
        """`s3` is the endpoint and the region. Raises ValueError, OSError."""
        location = _normalized(location)
        if location.endswith(SUFFIX):
            location, _, folder = location.rpartition("/")
            cluster_name = folder.removesuffix(SUFFIX)
        names = cluster_names(location, *s3)
        if cluster_name is None and len(names) == 1:
            cluster_name = names[0]
        if cluster_name not in names:
            if not names:
                raise ValueError(f"{location} holds no log archive")
            raise ValueError(f"choose a cluster of {location} with --cluster-name: {', '.join(names)}")
        assert cluster_name is not None
        store = open_store(location, cluster_name, *s3)
        try:
            cells = overview.of(store, key, until_ms, history_ids)
        except AmbiguousError as error:
            raise ValueError(f"{store}: {error}\n{error.choices}\nNo history was chosen") from None
        except BackupError as error:
            raise ValueError(f"{store}: {error}") from None
        first_ms, last_ms = min(cells.ends_ms.values()), max(cells.ends_ms.values())
        is_running = len(cells.ends_ms) > 1 and _is_recent(last_ms) and last_ms - first_ms <= APART_MS_MAX
        if until_ms is None and is_running:
            until_ms = first_ms  # the end would move while the cells are restored in turn
        return cls(
            location=location,
            s3_endpoint=s3[0],
            s3_region=s3[1],
            cluster_name=cluster_name,
            until_ms=until_ms,
            cells=cells,
        )

    def divide(self, hosts: Sequence[Address]) -> dict[int, list[Address]]:
        """Returns the hosts of each cell. One loopback host runs a node of every cell. Raises ValueError."""
        cell_ids = sorted(self.cells.ends_ms)
        if len(hosts) == 1 and hosts[0].is_loopback:
            hosts = [hosts[0], *[Address(hosts[0].host, 0)] * (len(cell_ids) - 1)]
        count, left = divmod(len(hosts), len(cell_ids))
        if left:
            raise ValueError(
                f"the archive has {len(cell_ids)} cells: give the same number of hosts for each, in order"
            )
        return {cell_id: list(hosts[count * n : count * (n + 1)]) for n, cell_id in enumerate(cell_ids)}

    def check_apart(self, nodes: Sequence[Node], stores: Sequence[str]) -> None:
        """Raises ValueError if the new nodes would write to the original's store, or take its addresses."""
        if self.location in map(_normalized, stores):
            raise ValueError(
                f"the new nodes would write their backups to the source {self.location}: choose another "
                "--backup-directory, or mount the source elsewhere"
            )
        used = {(each.names[0], each.port) for each in map(Address.parse, self.cells.peer_addresses)}
        for node in nodes if _is_recent(max(self.cells.ends_ms.values())) else ():
            if (node.address.names[0], node.address.peer.port) in used:
                raise ValueError(
                    f"the original had a node at {node.address} less than a minute ago: choose another host "
                    "or port"
                )
        if missing := self.cells.ends_ms.keys() ^ {each.cell for each in nodes}:
            raise ValueError(f"only one of the archive and the deployment has a cell {min(missing)}")

    def check_includes(self, nodes: Sequence[Node]) -> None:
        """Raises ValueError unless the source also has the archive of these nodes, which have served."""
        if self.cells.all_peer_addresses.isdisjoint(str(each.address.peer) for each in nodes):
            raise ValueError(
                f"{self.location} lacks the archive of this deployment, so its erased users would "
                "return. Copy both archives into one directory, and restore from that"
            )

    def flags(self, nodes: Sequence[Node]) -> list[str]:
        """Returns those of `kvraft restore`."""
        flags = [
            f"--until={'latest' if self.until_ms is None else format_time(self.until_ms)}",
            f"--from={self.location}",
            f"--from-s3-endpoint={self.s3_endpoint or ''}",
            f"--from-s3-region={self.s3_region or ''}",
            f"--new-deployment={secrets.token_hex(16)}",
            *(f"--new-principal={principal}={role}" for role, principal in PRINCIPALS.items()),
        ]
        for cell_id, members in groupby(nodes, lambda each: each.cell):
            cell = Cell(cell_id=cell_id)
            for each in members:
                cell.members.add(
                    node_id=each.id, client_address=str(each.address), peer_address=str(each.address.peer)
                )
            flags.append(f"--new-cell={json_format.MessageToJson(cell, indent=None)}")
        return flags


def _normalized(store: str) -> str:
    return store.rstrip("/") if store.startswith(S3_SCHEME) else str(Path(store).expanduser().resolve())


def _is_recent(time_ms: int) -> bool:
    """Returns whether a cluster that wrote at this time may still be running."""
    return time.time() * 1_000 - time_ms < APART_MS_MAX
