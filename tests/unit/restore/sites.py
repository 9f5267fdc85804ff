"""Clusters of one node in this process, with the real archiver and restore, on a clock that the test sets."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvraft.backup.archive.store import open_store
from kvraft.backup.origin import Origin
from kvraft.backup_writer.archiver import Archiver
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.internal.v1.command_pb2 import Command, CommandBatch, CommandGroup
from kvraft.machine import features
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed
from kvraft.node.disk.jobs import Jobs
from kvraft.node.membership.initial_members import AddressBook, first_members
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Entry, EntryKind
from kvraft.restore import new_cluster, point_in_time
from kvraft.restore.options import Options
from kvraft.restore.restoring import Restored
from kvraft.storage.interfaces import Identity
from kvraft.storage.log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, open_state

KEY = bytes(range(32))
KEEP_MS = 3_600_000


class World(contextlib.ExitStack):
    """A store, a key and a clock, which every site shares."""

    def __init__(
        self, root: Path, monkeypatch: pytest.MonkeyPatch, store: str = "", *flags: tuple[str, str]
    ) -> None:
        super().__init__()
        self.root, self.now_ms, self._count = root, 1_790_000_000_000, 0
        self.location, self.flags = store or str(root / "backups"), dict(flags)
        (root / "backups").mkdir()
        (root / "key").write_bytes(KEY)
        self.store = open_store(self.location, "chat", self.flags.get("backup_s3_endpoint"))
        self.run = self.enter_context(asyncio.Runner()).run
        clock = SimpleNamespace(
            time_ns=lambda: self.tick() * 1_000_000, time=lambda: self.now_ms / 1_000, sleep=bool
        )
        monkeypatch.setattr(new_cluster, "time", clock)

    def tick(self, ms: int = 10) -> int:
        self.now_ms += ms
        return self.now_ms

    def config(self, port: int) -> ServerConfig:
        """Returns that of a node with a new data directory."""
        self._count += 1
        flags = {
            "node_id": "1",
            "cluster_name": "chat",
            "data_dir": str(self.root / f"node{self._count}"),
            "initial_members": f"1=127.0.0.1:{port},127.0.0.1:{port + 1}",
            "backup_archive_store": self.location,
            "backup_archive_interval_ms": "10s",
            "backup_archive_keep_ms": str(KEEP_MS),
            "backup_key_file": str(self.root / "key"),
        }
        return reader.load(ServerConfig, None, {}, flags | self.flags)

    def found(self, port: int = 7001, *, level: int = features.LATEST) -> Site:
        """Starts an empty node."""
        config = self.config(port)
        founders = first_members(config.initial_members)
        origin = Origin(history_id=self._count, deployment_id=self._count).encode()
        members = replace(
            founders,
            records=tuple(
                replace(each, build=levels.OWN, incarnation=self._count) for each in founders.records
            ),
            level=level,
            origin=origin if level >= features.HISTORY_IDS else "",
        )
        identity = Identity(
            cluster_id=config.cluster_id, cluster_name="chat", node_id=1, incarnation=1, founders=founders
        )
        (config.data_dir / "state").mkdir(parents=True)
        site = Site(self, config, identity, FIRST_GENERATION)
        site.apply(EntryKind.CONFIGURATION, members.encode())
        site.write(put={"key": b"founded"})
        site.archive()
        return site

    def restore(
        self, until_ms: int | None = None, port: int = 7001, *, source: Path | None = None, **options: object
    ) -> tuple[Site, Restored]:
        """Restores a node, which archives nothing until it is asked to."""
        config, store = self.config(port), self.store if source is None else open_store(str(source), "chat")
        try:
            restored = point_in_time.restore(store, config, KEY, until_ms, Options(**options))
        except Exception:
            assert not list(config.data_dir.glob("*/*"))
            raise
        with contextlib.closing(SegmentedLog.open(config.data_dir / "log")) as log:
            return Site(self, config, log.identity, log.recovered.installed_snapshot.generation), restored


class Site:
    """Has what the archiver needs of a node."""

    node_id = leader_id = term = 1
    leads = knows_all_committed = True
    is_stopping = False
    refusal = None

    def __init__(self, world: World, config: ServerConfig, identity: Identity, generation: int) -> None:
        self._world = world
        self.state = open_state(config.data_dir / "state", generation, configuration=identity.founders)
        self.machine = Machine(self.state)
        self.replica = SimpleNamespace(
            applying=SimpleNamespace(),
        )
        self.jobs = Jobs()
        self.cells = SimpleNamespace(
            cell_id=0,
            identity=SimpleNamespace(refusal=None),
            endpoint=SimpleNamespace(address_book=AddressBook(Configuration(), {})),
        )
        self.views = SimpleNamespace(admit=contextlib.nullcontext)
        self.archiver, self._cluster_id = Archiver(self, identity, None, config), identity.cluster_id
        self._ending = world.enter_context(contextlib.ExitStack())
        self._ending.callback(self.state.close)
        self._ending.callback(self.archiver._threads.close)

    @property
    def members(self) -> Configuration:
        return self.state.applied.configuration

    @property
    def origin(self) -> Origin:
        return Origin.of(self.members.origin, self._cluster_id)

    @property
    def clock_ms(self) -> int:
        return self.machine.clock_ms

    def time_ms(self) -> int:
        return self._world.now_ms

    def status(self) -> SimpleNamespace:
        return SimpleNamespace(state_bytes=0)

    async def fresh(self) -> None:
        """Every write has been applied."""

    def check_no_mismatch(self) -> None:
        """Its state is never scanned."""

    async def moment(self):
        return self.state.view()

    def apply(self, kind: EntryKind, data: bytes) -> list:
        entry, groups = Entry(self.state.applied.index + 1, max(1, self.state.applied.term), kind, data), []
        if kind is EntryKind.COMMAND:
            groups = list(filter(None, self.machine.apply(data, entry.term, self.members.level)))
            self.state.mark_applied(entry.index, entry.term)
        else:
            new_cluster.apply_entry(self.machine, self.state, entry)
        self.replica.applying.on_committed([entry])
        return groups

    def write(self, **command: object) -> int:
        """Returns the time of the command, which must succeed."""
        group = CommandGroup(commands=[Command(**command).SerializeToString()])
        batch = CommandBatch(version=BATCH_VERSION, time_ms=self._world.tick(), groups=[group])
        ((answer,),) = (each.answers for each in self.apply(EntryKind.COMMAND, batch.SerializeToString()))
        assert not isinstance(answer.result, Failed), answer
        return batch.time_ms

    def archive(self) -> int:
        """Runs a cycle, and waits for its base if it begins one. Returns the time that can now be
        restored."""

        async def cycle() -> None:
            await self.archiver._cycle()
            if self.archiver._basing is not None:
                await asyncio.wait((self.archiver._basing,))
                self._world.tick()
                await self.archiver._cycle()

        self._world.tick()
        self._world.run(cycle())
        return self._world.now_ms

    def prune(self) -> None:
        self._world.run(self.archiver.maintenance._maintain(may_change=True))

    def stop(self) -> None:
        self._ending.close()


def register(site: Site, user_id: str, device_id: str = "phone", key: bytes = b"") -> None:
    device = {"user_id": user_id, "device_id": device_id}
    site.write(user_data={"register_device": device})
    if key:
        site.write(user_data={"upload_prekeys": device | {"identity_key": key}})


def erase(site: Site, user_id: str) -> int:
    return site.write(user_data={"erase_user": {"user_id": user_id}})


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    with World(tmp_path, monkeypatch) as found:
        yield found
