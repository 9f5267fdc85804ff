"""A node as a process: opens the data directory, joins the peers, serves clients, stops in order.

Order of starting: data directory (lock, migration), log, state, replica, peer port, client port. Order of
stopping: health says NOT_SERVING, new requests are refused, leadership is handed over, what was
accepted is answered, ports close, the state is flushed, files close, the lock is released.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Coroutine, Set
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import structlog

from kvraft import compiled
from kvraft.api.addresses import AddressError, MemberAddresses
from kvraft.api.authorization import AUTH_DISABLED_WARNING
from kvraft.api.reasons import Reason
from kvraft.config.settings import RELOADABLE, ServerConfig
from kvraft.config.values import ConfigError
from kvraft.machine.errors import UnknownCommandError
from kvraft.node.cells import leading as cell_tasks
from kvraft.node.disk_threads import ThreadedDisk
from kvraft.node.membership.initial_members import AddressBook
from kvraft.node.node import Node
from kvraft.node.protocols.levels import FeatureLevelError
from kvraft.node.replica.alarms import name_of
from kvraft.node.replica.replica import Replica
from kvraft.peers.network import PeerNetwork
from kvraft.peers.port import PeerPort
from kvraft.peers.service import RaftServicer
from kvraft.process import exit_codes, reload_socket, signals
from kvraft.process.descriptors import disable_core_dumps
from kvraft.process.heap import Heap, collect_rarely
from kvraft.process.logs import set_log_level
from kvraft.process.supervisor import Supervisor
from kvraft.process.tasks import until_set
from kvraft.raft.ready import RoleChange
from kvraft.raft.types import NodeId
from kvraft.rpc.auth.auth_alarms import AuthAlarms
from kvraft.rpc.auth.open_nodes import OpenProxies
from kvraft.rpc.client_port import ClientPort
from kvraft.rpc.cluster.cluster_service import ClusterServicer
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.server import admin_socket, delays, initial_auth, sharding
from kvraft.server.identity import DELETE_DATA, create_log, new_identity, open_log
from kvraft.server.join_flags import join_flags
from kvraft.server.mismatches import MismatchRecord
from kvraft.server.ops.readiness import is_serving
from kvraft.server.preflight import check_addresses, client_limits, is_new, log_start, within_limits
from kvraft.server.replica_settings import node_settings, raft_settings
from kvraft.server.scans import ScanSchedule
from kvraft.server.tls import NodeTls
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import CorruptionError, DamagedStateError, DataDirectoryError, StorageError
from kvraft.storage.interfaces import StateStore
from kvraft.storage.log.segmented_log import SegmentedLog
from kvraft.storage.state import FIRST_GENERATION, LayeredState, open_state, receive_state
from kvraft.transport.interfaces import BatchingServer
from kvraft.v1 import cluster_pb2
from kvraft.wire import servers, transports

if TYPE_CHECKING:
    from kvraft.backup_writer.archiver import Archiver
    from kvraft.backup_writer.location_watch import Locations
    from kvraft.backup_writer.scheduled_backups import ScheduledBackups
    from kvraft.server.ops.endpoint import OpsEndpoint
    from kvraft.server.tracing.spans import Tracing

logger = structlog.get_logger(__name__)

T = TypeVar("T")

DRAIN_TIMEOUT_S, DRAIN_TIMEOUT_S_MAX = 5.0, 15.0
"""How long an orderly stop waits for a successor and for the answers it owes, and how long on slow disks."""
WATCH_INTERVAL_S = 0.5
REMOVED = (
    "this node was removed from the cluster and is exiting; to reuse the machine, start a new node with an "
    "empty data directory and an invitation from `kvctl member add`"
)
STOP_GRACE_S = 2.0
"""The timeout for calls in flight once the ports close."""


async def run(config: ServerConfig, load: Callable[[], ServerConfig]) -> int:
    """Runs a node until it is stopped or fails, and returns the exit code. `load` rereads the
    configuration."""
    collect_rarely()
    stop_requested = asyncio.Event()
    loop = asyncio.get_running_loop()
    signals.on_stop(lambda: loop.call_soon_threadsafe(stop_requested.set))
    disable_core_dumps()
    config = within_limits(config)
    initial_auth.check(config)  # before the data directory is created
    log_start(config)
    try:
        with contextlib.ExitStack() as stack:
            ops = None
            if config.ops_address is not None:
                from kvraft.server.ops.endpoint import (
                    OpsEndpoint,  # a tenth of a second, for those who want it
                )

                ops = stack.enter_context(contextlib.closing(OpsEndpoint(config.ops_address)))
            if is_new(config):
                check_addresses(config)
            supervisor = Supervisor()
            if (old := DataDirectory.open_to_migrate(config.data_dir)) is not None:
                from kvraft.migrations.startup import migrate  # imports the state machines of old releases

                with contextlib.closing(old):
                    check_addresses(config)
                    await _unless(stop_requested, migrate(config, old, supervisor, NodeTls(config)))
                if stop_requested.is_set():
                    return exit_codes.OK
            directory = stack.enter_context(contextlib.closing(DataDirectory.open(config.data_dir)))
            if directory.is_removed:
                logger.error(
                    "the data directory belongs to a member that was removed from the cluster: "
                    f"{DELETE_DATA}, with an unused invitation from `kvctl member add`",
                    data_dir=str(config.data_dir),
                )
                return exit_codes.REMOVED
            check_addresses(config)
            return await _serve(config, load, directory, stop_requested, ops, supervisor=supervisor)
    except DataDirectoryError as error:
        logger.error("data directory refused", error=str(error))
        return exit_codes.DATA_DIRECTORY_REFUSED
    except AddressError as error:
        logger.error("cannot listen", error=str(error))
        return exit_codes.ADDRESS_IN_USE
    except CorruptionError as error:
        logger.critical("stored data is corrupt; stopping this node", error=str(error))
        return exit_codes.CORRUPTION
    except StorageError as error:
        logger.critical("storage failure; stopping this node", error=str(error))
        return exit_codes.STORAGE_FAILURE
    except FeatureLevelError as error:
        logger.critical("this version does not support the cluster's feature level", error=str(error))
        return exit_codes.FEATURE_LEVEL
    except UnknownCommandError as error:
        logger.critical("this node must stop", error=str(error))
        return exit_codes.UNKNOWN_COMMAND


async def _serve(
    config: ServerConfig,
    load: Callable[[], ServerConfig],
    directory: DataDirectory,
    stop_requested: asyncio.Event,
    ops: OpsEndpoint | None,
    *,
    supervisor: Supervisor,
) -> int:
    tls = NodeTls(config)
    peer_port = PeerPort(config.peer_address, tls.peer_port, config.transport)
    try:
        if not directory.is_initialised:
            identity = await _unless(stop_requested, new_identity(config, tls, peer_port))
            if identity is None:
                return exit_codes.OK
            create_log(directory, identity, config)
        directory.remove_scratch()
        data = _open_data(directory, config)
        if data.scans.must_scan_first:
            if ops is not None:
                ops.note_data_open()
            await _unless(stop_requested, data.scans.scan_first(data.state, supervisor))
            if stop_requested.is_set():
                data.state.close()
                data.log.close()
                return exit_codes.OK
        with data.scans.assembling(data.state):
            server = _Server(
                config,
                tls=tls,
                peer_port=peer_port,
                data=data,
                stop_requested=stop_requested,
                ops=ops,
                supervisor=supervisor,
            )
        loop = asyncio.get_running_loop()
        signals.on_reload(lambda: loop.call_soon_threadsafe(server.reload, load))
        async with reload_socket.listening(lambda: server.reload(load)):
            return await server.run()
    finally:
        await peer_port.close()


class _Data(NamedTuple):
    """The open contents of the data directory."""

    directory: DataDirectory
    log: SegmentedLog
    state: LayeredState
    scans: ScanSchedule


def _open_data(directory: DataDirectory, config: ServerConfig) -> _Data:
    log = open_log(directory, config)
    installed = log.recovered.installed_snapshot
    generation = FIRST_GENERATION if installed is None else installed.generation
    state = open_state(directory.state_directory, generation, configuration=log.identity.founders)
    return _Data(directory, log, state, ScanSchedule(directory, generation))


def _tracing(config: ServerConfig) -> Tracing | None:
    """Returns the tracer, if a tracing endpoint is configured."""
    if config.tracing_endpoint is None:
        return None
    from kvraft.server.tracing.spans import Tracing

    return Tracing(
        config.tracing_endpoint,
        cluster_name=config.cluster_name,
        node_id=config.node_id,
        client_address=config.client_address,
    )


async def _unless(stop_requested: asyncio.Event, work: Coroutine[Any, Any, T]) -> T | None:
    """Returns the result, or None if the node is asked to stop first."""
    working, stopped = asyncio.create_task(work), asyncio.create_task(stop_requested.wait())
    await asyncio.wait((working, stopped), return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    if working.done():
        return working.result()
    working.cancel()
    await asyncio.wait((working,))
    return None


class _Server:
    """One life of a node."""

    def __init__(
        self,
        config: ServerConfig,
        *,
        tls: NodeTls,
        peer_port: PeerPort,
        data: _Data,
        stop_requested: asyncio.Event,
        ops: OpsEndpoint | None,
        supervisor: Supervisor,
    ) -> None:
        """Assembles the node, without serving yet."""
        self._ops, self._config = ops, config
        self._tls = tls
        self._peer_port = peer_port
        directory, state = data.directory, data.state
        self._directory, self._log, self._scans = directory, data.log, data.scans
        identity = self._identity = self._log.identity
        self._address_book = AddressBook(identity.founders, config.initial_members)
        self._stop_requested, self._supervisor = stop_requested, supervisor
        self._role_changed = asyncio.Event()
        self._network = PeerNetwork(
            identity=identity,
            address_book=self._address_book,
            vote_timeout_ms=raft_settings(config).vote_timeout_ms,
            credentials=self._tls.to_peers,
            transport=config.transport,
        )
        self._disk = ThreadedDisk(
            log=self._log,
            state=state,
            state_directory=directory.state_directory,
            loop=asyncio.get_running_loop(),
            on_failure=self._on_disk_failure,
        )
        self._tracing = _tracing(config)
        self._node = Node(lambda now_ms: self._make_replica(state, now_ms), tls.alarms)
        self._scans.attach(self._node, self._disk)
        self._mismatch = MismatchRecord(self._disk, self._node.replica.fence)
        self._logged_alarms: Set[tuple[cluster_pb2.AlarmKind, int]] = frozenset()
        self._cell_links = sharding.connect(
            config, self._node, identity, tls, peer_port, address_book=self._address_book, directory=directory
        )
        self._disk.start(self._node)
        self._network.start(self._node)
        self._client_server = servers.server(client_limits(config), config.transport)
        open_proxies = None if config.require_auth else OpenProxies()
        self._client_port = self._make_client_port(open_proxies)
        self._auth_alarms = AuthAlarms(self._node, self._client_port.authority, open_proxies)
        self._add_alarm_sources()
        self._locations = self._make_locations()
        self._backups = self._make_backups()
        self._archiver = self._make_archiver()
        self._apply(config)
        self._serve_late_members()

    def _add_alarm_sources(self) -> None:
        self._node.alarms.sources += [self._auth_alarms.find, self._client_port.media.health.alarms]
        if self._config.tls_client_ca_file is None:
            return
        from kvraft.server.client_certificates import ClientCertificates

        calls = self._client_port.gate.calls
        certificates = ClientCertificates(self._identity.node_id, calls.streams)
        calls.on_call = certificates.note_call
        if isinstance(self._client_server, BatchingServer):
            self._client_server.on_expired_certificate = certificates.note_refusal
        self._node.alarms.sources.append(certificates.alarms)

    def _make_locations(self) -> Locations | None:
        if self._config.backup_directory is None and not self._config.backup_archive_interval_ms:
            return None
        from kvraft.backup_writer.location_watch import Locations

        return Locations(self._node.jobs, self._config)

    def _make_backups(self) -> ScheduledBackups | None:
        if self._locations is None or self._config.backup_directory is None:
            return None
        from kvraft.backup_writer.scheduled_backups import ScheduledBackups  # imports ciphers and zstd

        return ScheduledBackups(self._node, self._identity, self._config, self._locations.backups)

    def _make_archiver(self) -> Archiver | None:
        if self._locations is None or not self._config.backup_archive_interval_ms:
            return None
        from kvraft.backup_writer.archiver import Archiver

        archiver = Archiver(self._node, self._identity, self._log, self._config, self._locations.archive)
        self._node.alarms.sources.append(archiver.alarms)
        return archiver

    def _backups_until(self, erase_time: datetime) -> datetime | None:
        if (kept := self._config.backups_kept) is None:
            return None
        held_ms = (
            self._archiver.maintenance.held_until_ms(round(erase_time.timestamp() * 1e3))
            if self._archiver
            else 0
        )
        return max(erase_time + kept, datetime.fromtimestamp(held_ms / 1e3, UTC))

    def _serve_late_members(self) -> None:
        if (agreement_file := self._directory.agreement_file).exists():
            from kvraft.migrations.peers import serve_late_members

            serve_late_members(self._peer_port, agreement_file, self._node, self._network)

    def _make_replica(self, state: StateStore, now_ms: int) -> Replica:
        config = self._config
        return Replica(
            node_id=NodeId(config.node_id),
            settings=node_settings(config),
            raft_settings=raft_settings(config),
            log=self._log,
            state=state,
            peers=self._network,
            disk=self._disk,
            on_role_change=self._on_role_change,
            rng=random.Random(),
            now_ms=now_ms,
            entry_traces=None if self._tracing is None else self._tracing.entry_traces,
        )

    def _peer_service(self) -> RaftServicer:
        return RaftServicer(
            check_commands=check_commands,
            cell=self._config.cell,
            node=self._node,
            network=self._network,
            new_receiver=lambda: receive_state(self._directory.state_directory),
        )

    def _make_client_port(self, open_proxies: OpenProxies | None) -> ClientPort:
        node = self._node
        headers = ResponseHeaders(node, self._identity.cluster_id, self._address_book)
        cluster = ClusterServicer(
            node,
            headers,
            self._log,
            address_book=self._address_book,
            cell=self._config.cell,
            serve_flags=join_flags(self._config),
            open_proxies=open_proxies,
            transport=transports.select(self._config.transport),
            is_compiled=compiled.in_use(),
        )
        port = ClientPort(
            self._client_server,
            node=node,
            headers=headers,
            cluster=cluster,
            backups_until=self._backups_until,
            media=self._config.media,
            require_auth=bool(self._config.require_auth),
            expects_auth=bool(self._config.initial_auth_file or self._config.join),
        )
        if self._config.requires_credentials:
            has_ca = self._config.tls_client_ca_file is not None
            port.authority.require_credentials(verifies_certificates=has_ca)
        return port

    def reload(self, load: Callable[[], ServerConfig]) -> str | None:
        """Reloads the settings that may change at run time. On an error or any other change, applies nothing
        and returns the reason."""
        try:
            changed = within_limits(load())
            self._config.check_reload(changed, RELOADABLE)
        except ConfigError as error:
            logger.error("configuration not reloaded", error=str(error))
            return str(error)
        self._config = changed
        self._apply(changed)
        self._measure_space()  # a new quota must apply by the time that the reload is reported
        self._show()
        logger.info("reloaded", **{key: getattr(changed, key) for key in sorted(RELOADABLE)})
        return None

    def _apply(self, config: ServerConfig) -> None:
        """Lets count what is not looked up in the configuration each time."""
        set_log_level(config.log_level)
        meters = self._client_port.gate.calls.meters
        meters.slow_s, meters.tracer = config.slow_call_ms / 1_000, self._tracing
        if self._tracing is not None:
            self._tracing.ratio = config.tracing_ratio

    async def run(self) -> int:
        """Serves until a signal, until the node is removed, or until the owner task ends with what stops the
        node. Returns the exit code."""
        node, start = self._node, asyncio.create_task
        background = [
            start(delays.measure(self._disk, node.replica.leader_transfers)),
            start(self._account_for_replaced_data()),
            start(self._scans.run(node, self._config, self._identity.cluster_id)),
        ]
        owner, stop_requested = start(node.run()), start(self._stop_requested.wait())
        vital = [
            start(self._watch()),
            start(self._tls.watch(self._connect_anew, self._advertised)),
            start(cell_tasks.run(node)),
        ]
        background += [start(each.run()) for each in (self._locations, self._backups, self._archiver) if each]
        background += [start(self._client_port.media.run()), start(initial_auth.run(node, self._config))]
        try:
            await self._peer_port.serve(self._peer_service())
            servers.listen(self._client_server, self._config.client_address, "client", self._tls.client_port)
            admin_socket.listen(self._client_server, self._config)
            await self._client_server.start()
            logger.info(
                "serving",
                clients=self._config.client_address,
                peers=self._config.peer_address,
            )
            self._supervisor.notify("READY=1")
            self._show()
            await asyncio.wait((owner, *vital, stop_requested), return_when=asyncio.FIRST_COMPLETED)
            if stop_requested.done():
                await self._drain(owner)
        finally:
            await self._close(owner, *vital, *background, stop_requested)
        return exit_codes.REMOVED if self._node.replica.members.is_removed else exit_codes.OK

    async def _account_for_replaced_data(self) -> None:
        """Reports no erasure as clean while the data directory has an earlier copy of the node."""
        with contextlib.closing(self._node.jobs.begin()) as job:
            job.clean_revision = 0
            for path in self._directory.replaced_copies():
                logger.warning("erasures are not complete until you delete the replaced data", path=str(path))
            while paths := self._directory.replaced_copies():
                self._node.jobs.replaced_directories = list(map(str, paths))
                await asyncio.sleep(WATCH_INTERVAL_S)
            self._node.jobs.replaced_directories = []

    def _show(self) -> None:
        if self._ops is not None:
            from kvraft.server.ops.metrics import Subject

            subject = Subject(
                config=self._config,
                node=self._node,
                calls=self._client_port.gate.calls,
                authority=self._client_port.authority,
                auth_alarms=self._auth_alarms,
                disk=self._disk,
                log=self._log,
                tls=self._tls,
                pulse=self._ops.pulse,
                backups=self._backups,
                archiver=self._archiver,
                media=self._client_port.media.keeper,
            )
            self._ops.show(subject)

    def _connect_anew(self) -> None:
        self._network.connect_anew()
        self._cell_links.connect_anew()

    def _advertised(self) -> MemberAddresses | None:
        member = self._node.members.member(self._node.node_id)
        return None if member is None else self._address_book.addresses_of(member)

    def _on_disk_failure(self, error: BaseException) -> None:
        self._node.stop(error)

    def _on_role_change(self, change: RoleChange) -> None:
        logger.info("role", role=change.role.value, term=change.term, leader=change.leader)
        self._network.on_role_change(change)
        self._role_changed.set()

    async def _watch(self) -> None:
        """Checks for a leader, a usable state and free disk space, at each role change and twice per second.
        Also releases the memory that a burst has left."""
        heap = Heap()
        serving: bool | None = None
        was_auth_enabled: bool | None = None
        self._node.replica.health.start(self._role_changed.set)
        while True:
            self._role_changed.clear()
            replica = self._node.replica
            authority = self._client_port.authority
            authority.poll(self._client_port.gate.calls.streams)
            can_serve = is_serving(self._node)
            if can_serve and self._auth_alarms.poll() and authority.is_enabled is not was_auth_enabled:
                was_auth_enabled = authority.is_enabled
                self._log_auth(is_enabled=was_auth_enabled)
            can_serve = can_serve and (authority.is_enabled or not authority.is_required)
            if can_serve is not serving:
                serving = can_serve
                await self._client_port.set_health(serving=serving)
            self._measure_space()
            self._disk.test_if_idle(replica)
            self._supervisor.notify("WATCHDOG=1")
            self._log_alarms()
            if replica.members.is_removed and not self._stop_requested.is_set():
                logger.error(REMOVED, node=self._identity.node_id)
                with contextlib.suppress(OSError):  # on a full disk the others have to say it again
                    self._directory.mark_removed()
                self._stop_requested.set()
            await self._mismatch.update()
            await asyncio.to_thread(heap.trim)
            await until_set(self._role_changed, WATCH_INTERVAL_S)

    def _measure_space(self) -> None:
        self._node.replica.maintenance.measured(
            self._directory.space(),
            reserve_bytes=self._config.disk_reserve_bytes,
            quota_bytes=self._config.state_quota_bytes,
        )

    def _log_auth(self, *, is_enabled: bool) -> None:
        if is_enabled:
            logger.info("auth is enabled")
        elif self._config.require_auth and self._node.cells.is_new:
            logger.warning("refusing clients until `kvctl cell add` adds this cell")
        elif self._config.require_auth:
            logger.warning(f"refusing clients: {Reason.AUTH_DISABLED.what}; {Reason.AUTH_DISABLED.advice}")
        elif self._config.tls_cert_file is not None:
            logger.warning(AUTH_DISABLED_WARNING)

    def _log_alarms(self) -> None:
        """Logs what is wrong when it begins, and when it ends."""
        found = {(alarm.kind, alarm.member_id): alarm for alarm in self._node.active_alarms()}
        for (kind, node_id), alarm in found.items():
            if (kind, node_id) not in self._logged_alarms:
                logger.warning("alarm", kind=name_of(kind), member=node_id, message=alarm.message)
        for kind, node_id in self._logged_alarms - found.keys():
            logger.info("alarm cleared", kind=name_of(kind), member=node_id)
        self._logged_alarms = found.keys()

    async def _drain(self, owner: asyncio.Task[None]) -> None:
        """Refuses new requests, hands over leadership, and waits for the answers that are owed."""
        logger.info("stopping")
        self._supervisor.notify("STOPPING=1")
        await self._client_port.stop_serving()
        if self._archiver is not None:
            await self._archiver.finish()
        replica = self._node.replica
        replica.stopping = True
        deadline = time.monotonic() + min(DRAIN_TIMEOUT_S + self._node.slack_s, DRAIN_TIMEOUT_S_MAX)
        if _needs_successor(replica):
            replica.members.transfer_leadership(None)
        self._node.wake()
        while time.monotonic() < deadline and not owner.done():
            handed_over = not _needs_successor(replica)
            if handed_over and (replica.proposals.in_flight == 0 or replica.members.is_removed):
                break
            await asyncio.sleep(0.02)

    async def _close(self, owner: asyncio.Task[None], *others: asyncio.Task[object]) -> None:
        if self._ops is not None:
            self._ops.show(None)
        self._node.replica.fail_requests()
        await self._client_server.stop(STOP_GRACE_S)
        await self._peer_port.close()
        for task in (owner, *others):
            task.cancel()
        await self._network.close()
        await self._cell_links.close()
        results = await asyncio.gather(owner, *others, return_exceptions=True)
        failure = next((e for e in results if isinstance(e, Exception)), None)
        if isinstance(failure, DamagedStateError):
            self._node.replica.fence.close_damaged(str(failure))  # for the next start
        can_flush = self._node.replica.close()
        self._disk.close(flush=failure is None and can_flush)
        if self._tracing is not None:
            self._tracing.close()
        if failure is not None:
            raise failure
        logger.info("stopped")


def _needs_successor(replica: Replica) -> bool:
    """Returns whether this node leads, and another could. A leader that is being removed is no voter."""
    return replica.leads and any(voter != replica.node_id for voter in replica.raft.configuration.voters)
