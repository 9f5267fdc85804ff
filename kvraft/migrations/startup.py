"""Migrates a node's data directory before the node starts.

The node first converts and verifies its own data, so that most failures occur while the old release can still
be started. Then a majority chooses one log. A node whose log ends at the chosen position switches to its own
result; any other node fetches the state from one that has switched.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing, closing
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol, TypeVar

import structlog

from kvraft.config.settings import ServerConfig
from kvraft.internal.v1.migration_pb2 import AgreeResponse, LogPosition
from kvraft.migrations import conversion
from kvraft.migrations.agreement import Acceptor
from kvraft.migrations.peers import MigrationServicer, Peers, load_agreement, save_agreement
from kvraft.migrations.progress import Progress
from kvraft.migrations.staging import Staging
from kvraft.migrations.steps import Step, steps_from
from kvraft.node.membership.initial_members import first_members, new_incarnation
from kvraft.peers.port import PeerPort
from kvraft.process.supervisor import Supervisor
from kvraft.raft.types import HardState, SnapshotMetadata
from kvraft.storage.data_directory import FORMAT_VERSION, DataDirectory, write_format
from kvraft.storage.errors import DataDirectoryError, ExhaustedError, StorageError, is_exhaustion
from kvraft.storage.interfaces import Identity, InstalledSnapshot
from kvraft.tls.credentials import CallerCredentials, PortCredentials

logger = structlog.get_logger(__name__)

T = TypeVar("T")


class PeerTls(Protocol):
    """A node's credentials for peer connections; None without TLS."""

    peer_port: PortCredentials | None
    to_peers: CallerCredentials | None


@dataclass(frozen=True, slots=True)
class Converted:
    """A node whose converted state is staged."""

    identity: Identity
    snapshot: InstalledSnapshot
    hard_state: HardState


async def migrate(
    config: ServerConfig, directory: DataDirectory, supervisor: Supervisor, tls: PeerTls
) -> None:
    """Brings a locked directory to the current format. May be cancelled. Raises DataDirectoryError,
    CorruptionError, StorageError, AddressError."""
    postponing = asyncio.create_task(_postpone_start_timeout(supervisor))
    try:
        staging = Staging(directory)
        staging.resume()
        if steps := steps_from(staging.data_format):
            await _migrate(config, staging, steps, tls)
    except (OSError, ExhaustedError) as error:
        message = (
            f"migrating {directory.path} failed: {error}. No data was lost; fix the cause and start again"
        )
        if isinstance(error, ExhaustedError | PermissionError) or is_exhaustion(error):
            raise DataDirectoryError(message) from error
        raise StorageError(message) from error
    finally:
        postponing.cancel()


async def _postpone_start_timeout(supervisor: Supervisor) -> None:
    while True:
        supervisor.notify("EXTEND_TIMEOUT_USEC=90000000")
        await asyncio.sleep(5)


async def _migrate(config: ServerConfig, staging: Staging, steps: Sequence[Step], tls: PeerTls) -> None:
    directory, progress = staging.directory, Progress()
    has_log = directory.log_directory.exists() and directory.is_initialised
    if not has_log and not (directory.state_directory.exists() and any(directory.state_directory.iterdir())):
        write_format(directory.path, FORMAT_VERSION)  # the first start ended before it created the log
        return
    logger.info(
        "migration started", path=str(directory.path), source=staging.data_format, target=FORMAT_VERSION
    )
    try:
        own = await _in_thread(partial(convert_directory, config, staging, steps, progress), progress)
        snapshot = own.snapshot
        if len(own.identity.founders.voters) > 1:
            snapshot = await _reconcile(config, staging, own, progress, tls)
        term = snapshot.metadata.term
        staging.write_log(
            own.identity, snapshot, own.hard_state if own.hard_state.term >= term else HardState(term, None)
        )
    except BaseException:
        staging.discard()
        raise
    staging.switch()
    logger.info("migration finished", index=snapshot.metadata.index, term=term)


def convert_directory(
    config: ServerConfig, staging: Staging, steps: Sequence[Step], progress: Progress
) -> Converted:
    """Stages and verifies the state at the end of the node's own log."""
    with closing(steps[0].open(staging.directory)) as source:
        identity = _identity(config, source.log.identity, steps[-1].level)
        log = source.log.recovered
        last_term = log.term_starts[-1][1] if log.term_starts else log.base_term
        metadata = SnapshotMetadata(index=log.last_index, term=last_term, configuration=identity.founders)
        staging.begin(source.required_bytes())
        with source.replay(staging.state / "replay", progress) as old:
            generation = conversion.convert(
                old.state, steps, staging.state, metadata=metadata, row_count=old.row_count, progress=progress
            )
            conversion.copy_history(old, steps, staging.state, generation, progress)
    conversion.verify(staging.state, generation, progress)
    return Converted(identity, InstalledSnapshot(metadata=metadata, generation=generation), log.hard_state)


def _identity(config: ServerConfig, old: Identity, level: int) -> Identity:
    """The old directory has no addresses, so they come from the configuration."""
    members = replace(first_members(config.initial_members), level=level)
    if (old.cluster_name, old.node_id, old.founders.voters) != (
        config.cluster_name,
        config.node_id,
        members.voters,
    ):
        raise DataDirectoryError(
            f"{config.data_dir} belongs to node {old.node_id} of cluster {old.cluster_name!r} with members "
            f"{list(old.founders.voters)}, not to node {config.node_id} of cluster {config.cluster_name!r} "
            f"with members {list(members.voters)}. Nothing was changed"
        )
    return replace(old, cluster_id=config.cluster_id, incarnation=new_incarnation(), founders=members)


async def _reconcile(
    config: ServerConfig, staging: Staging, own: Converted, progress: Progress, tls: PeerTls
) -> InstalledSnapshot:
    """Returns the staged state once it is the one that the cluster continues from."""
    position = LogPosition(term=own.snapshot.metadata.term, index=own.snapshot.metadata.index)
    acceptor = _acceptor(staging, position)
    port = PeerPort(config.peer_address, tls.peer_port, config.transport)
    addresses = {member.node_id: member.peer_address for member in own.identity.founders.records}
    MigrationServicer(
        own.identity, acceptor.handle, address_of=addresses.get, is_encrypted=tls.to_peers is not None
    ).add_to(port)
    try:
        await port.open()
        async with aclosing(Peers(own.identity, tls.to_peers, progress, config.transport)) as peers:
            if await peers.agree(acceptor) == position:
                return own.snapshot
            staging.begin()
            fetched = await peers.fetch(staging.state)
        await _in_thread(partial(conversion.verify, staging.state, fetched.generation, progress), progress)
        return fetched
    finally:
        await port.close()


def _acceptor(staging: Staging, position: LogPosition) -> Acceptor:
    """The agreement file is valid only in a fenced directory: otherwise the log may have changed since."""
    file = staging.directory.agreement_file

    def persist(state: AgreeResponse) -> None:
        save_agreement(file, state)
        staging.fence()

    return Acceptor(load_agreement(file) if staging.is_fenced else AgreeResponse(position=position), persist)


async def _in_thread(work: Callable[[], T], progress: Progress) -> T:
    """On cancellation, waits until the thread has closed its files."""
    task = asyncio.create_task(asyncio.to_thread(work))
    try:
        await asyncio.wait((task,))
    except asyncio.CancelledError:
        progress.is_cancelled = True
        await asyncio.gather(task, return_exceptions=True)
        raise
    return task.result()
