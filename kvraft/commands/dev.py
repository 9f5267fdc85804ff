"""`kvraft dev`: a cluster of child processes on this machine, and a line for whatever happens to them.

The nodes are ordinary `kvraft serve` processes, and do not depend on this module. A node that exits is not
restarted, so that the user can observe the failover.
"""

from __future__ import annotations

import asyncio
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from shlex import quote

import click

from kvraft import compiled
from kvraft.api.addresses import AddressError, check_address
from kvraft.api.reasons import Reason
from kvraft.client import Client, DeadlineExceeded, KvraftError, Role, TlsFiles, Unavailable
from kvraft.etcd.server import EtcdServer
from kvraft.local.auth import LocalAuth
from kvraft.local.cells import Members, endpoints_of, join_cells, loopback_cells
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import gateway_log_path, log_path, start_gateway, start_node
from kvraft.local.issuer import LocalIssuer
from kvraft.process import exit_codes, signals
from kvraft.process.usage import install_advice, refuse
from kvraft.proxy.backend import Backend
from kvraft.storage.data_directory import ADMIN_SOCKET
from kvraft.storage.log import read_identity

STOP_TIMEOUT_S = 15.0
"""After SIGTERM; then SIGKILL."""
AUTH_STEP_S, JOIN_STEP_S = 2.0, 5.0
"""Timeout of each step in enabling RBAC and in joining cells, after which a stop signal is noticed."""
POLL_INTERVAL_S = 0.2
"""How often the nodes are looked at, and asked who leads."""
_NEEDS_PORT = "needs it: free the port, or choose other ports with --base-port"


@dataclass(slots=True)
class _Child:
    """A process of the cluster: a node, or the gateway before them."""

    name: str
    address: str
    """Where it serves."""
    log_path: Path
    process: subprocess.Popen[bytes]
    cell: int = 0
    answered: bool = False

    def report(self, event: str) -> None:
        click.echo(f"{self.name}: {event}")


def run(
    *,
    nodes: int,
    cells: int,
    data_directory: Path,
    base_port: int,
    secure: bool,
    gateway: bool,
    etcd_address: str | None,
    auth: bool,
    origins: Sequence[str],
    gateway_config: Path | None = None,
) -> int:
    """Runs the cluster until a signal; the exit code. With `secure` links are encrypted, with certificates
    that lie beside the data. With `gateway` there is one, at the port behind those of the nodes. With
    `etcd_address` etcd's clients are served there. `auth` implies `secure` and `gateway`, and enables
    RBAC."""
    secure, gateway = secure or auth, gateway or auth or bool(origins or gateway_config)
    layout = loopback_cells(cells, nodes, base_port)
    members = {node_id: each for cell in layout for node_id, each in cell.items()}
    gateway_address = f"127.0.0.1:{base_port + 2 * len(members)}" if gateway else None
    try:
        for node_id, member in members.items():
            for address in (member.client_address, member.peer_address):
                _check_address(address, f"node{node_id} {_NEEDS_PORT}")
        if gateway_address is not None:
            _check_gateway(gateway_address)
        if etcd_address is not None:
            _check_address(etcd_address, "Choose another address with --etcd HOST:PORT")
        _check_data(data_directory, nodes, cells)
        if not auth and LocalIssuer.exists(data_directory):
            refuse(
                f"{data_directory} holds a cluster with RBAC enabled: add --auth, or use another --data-dir",
                exit_codes.DATA_DIRECTORY_REFUSED,
            )
        data_directory.mkdir(parents=True, exist_ok=True)
        for node_id in members:
            log_path(data_directory, node_id).open("ab").close()
        certificates = LocalCertificates(data_directory / "certs", members) if secure else None
        credentials = LocalAuth(data_directory, certificates) if auth and certificates else None
    except (OSError, ValueError) as error:
        refuse(
            f"the data directory {data_directory} cannot be used: {error}", exit_codes.DATA_DIRECTORY_REFUSED
        )
    if advice := compiled.advice():
        click.echo(advice, err=True)
    return asyncio.run(
        _run(
            layout,
            data_directory,
            certificates,
            credentials,
            gateway_address=gateway_address,
            etcd_address=etcd_address,
            origins=origins,
            gateway_config=gateway_config,
        )
    )


def _check_address(address: str, remedy: str) -> None:
    try:
        check_address(address)
    except (ValueError, AddressError) as error:
        refuse(f"{error}. {remedy}", exit_codes.ADDRESS_IN_USE)


def _check_gateway(address: str) -> None:
    if missing := [
        module for module in ("h2corn", "starlette", "websockets", "yaml") if find_spec(module) is None
    ]:
        refuse(f"the gateway needs {', '.join(missing)}; {install_advice('gateway')}, or make quickstart")
    _check_address(address, f"the gateway {_NEEDS_PORT}")


def _check_data(data_directory: Path, nodes: int, cells: int) -> None:
    """Refuses to start another cluster's nodes together with those that bootstrap a new one."""
    if not data_directory.exists():
        return
    # (`Path.glob` finds nothing in a directory that it may not read.)
    last_id = 0
    for node in sorted(data_directory.iterdir()):
        log = node / "log"
        identity = read_identity(log) if node.name.startswith("node") and log.is_dir() else None
        if identity is None:
            continue
        last_id = max(last_id, identity.node_id)
        first_id = identity.node_id - (identity.node_id - 1) % nodes
        if identity.founders.voters != tuple(range(first_id, first_id + nodes)):
            count = len(identity.founders.voters)
            refuse(
                f"{data_directory} holds a cluster of {count} nodes, not {nodes}: start it with "
                f"--nodes {count}, or use another --data-dir",
                exit_codes.DATA_DIRECTORY_REFUSED,
            )
    if last_id > nodes * cells:
        count = -(-last_id // nodes)
        refuse(
            f"{data_directory} holds a cluster of {count} cells, not {cells}: start it with --cells {count}, "
            "or use another --data-dir",
            exit_codes.DATA_DIRECTORY_REFUSED,
        )


def _start_nodes(
    layout: Sequence[Members], directory: Path, certificates: LocalCertificates | None
) -> Iterator[_Child]:
    for cell, members in enumerate(layout):
        for node_id, member in members.items():
            process = start_node(
                node_id=node_id,
                cluster_name="dev",
                cell=cell,
                directory=directory,
                members=members,
                flags=certificates.flags(node_id) if certificates else (),
            )
            name = f"node{node_id}" if len(layout) == 1 else f"node{node_id} (cell {cell})"
            yield _Child(name, member.client_address, log_path(directory, node_id), process, cell)


async def _run(
    layout: Sequence[Members],
    data_directory: Path,
    certificates: LocalCertificates | None,
    credentials: LocalAuth | None,
    *,
    gateway_address: str | None,
    etcd_address: str | None,
    origins: Sequence[str],
    gateway_config: Path | None,
) -> int:
    stopping = asyncio.Event()
    loop = asyncio.get_running_loop()
    signals.on_stop(lambda: loop.call_soon_threadsafe(stopping.set))
    nodes: list[_Child] = []
    gateway: _Child | None = None
    tls = None if certificates is None else certificates.caller
    observer_tls = tls if credentials is None else credentials.admin_tls
    try:
        nodes.extend(_start_nodes(layout, data_directory, certificates))
        endpoints = endpoints_of(layout[0])
        click.echo(f"export KVRAFT_ENDPOINTS={endpoints}")
        if tls is not None:
            click.echo(tls.exports)
        if credentials is not None and await _enable_rbac(
            credentials, endpoints, data_directory, nodes[: len(layout[0])], stopping
        ):
            _print_credentials(credentials, data_directory)
        if len(layout) > 1:
            await _join_cells(layout, observer_tls, data_directory, nodes, stopping)
        if gateway_address is not None and not stopping.is_set():
            process = start_gateway(
                directory=data_directory,
                members=layout[0],
                address=gateway_address,
                tls=tls,
                origins=origins,
                config=gateway_config,
            )
            gateway = _Child("gateway", gateway_address, gateway_log_path(data_directory), process)
        async with AsyncExitStack() as stack:
            if etcd_address is not None:
                server = EtcdServer(Backend(endpoints, tls, 5.0), (f"http://{etcd_address}",))
                await stack.enter_async_context(server.serving(etcd_address))
                click.echo(f"export ETCDCTL_ENDPOINTS={etcd_address}")
            addresses = [node.address for node in nodes]
            client = await stack.enter_async_context(Client(addresses, tls=observer_tls, timeout_s=2))
            return await _watch(nodes, gateway, client, stopping)
    finally:
        for child in [*nodes, *([] if gateway is None else [gateway])]:
            _kill(child)


async def _enable_rbac(
    credentials: LocalAuth, endpoints: str, directory: Path, nodes: list[_Child], stopping: asyncio.Event
) -> bool:
    """Enables RBAC as soon as the cluster serves. Returns False after a stop signal. Exits on failure."""
    has_asked = False
    while not stopping.is_set():
        try:
            await asyncio.to_thread(credentials.provision, endpoints, timeout_s=AUTH_STEP_S)
        except KvraftError as error:
            has_quorum = 2 * sum(node.process.poll() is None for node in nodes) > len(nodes)
            if has_quorum and error.reason == Reason.FEATURE_LEVEL.name:
                if not has_asked:
                    socket = quote(f"unix:{directory / 'node1' / ADMIN_SOCKET}")
                    click.echo(f"# to open this old data, run: kvctl upgrade finalize --endpoints {socket}")
                has_asked = True
                await asyncio.sleep(POLL_INTERVAL_S)
            elif not has_quorum or not isinstance(error, Unavailable | DeadlineExceeded):
                problem = f"cannot enable RBAC: {error}; the node logs are in {directory}"
                refuse(problem, exit_codes.UNEXPECTED)
        else:
            return True
    return False


def _print_credentials(credentials: LocalAuth, directory: Path) -> None:
    click.echo(f"export KVRAFT_TOKEN_FILE={quote(str(credentials.service_token_file))}")
    click.echo(f"# administrator: kvctl --token-file {quote(str(credentials.admin_token_file))} ...")
    click.echo(f"# end-user JWT: kvraft dev-token --data-dir {quote(str(directory))} USER")


async def _join_cells(
    layout: Sequence[Members],
    tls: TlsFiles | None,
    directory: Path,
    nodes: list[_Child],
    stopping: asyncio.Event,
) -> None:
    """Joins the cells as soon as they run, and prints their shares. Exits on failure."""
    while not stopping.is_set():
        try:
            shard_map = await asyncio.to_thread(join_cells, layout, tls, timeout_s=JOIN_STEP_S)
        except KvraftError as error:
            all_run = all(node.process.poll() is None for node in nodes)
            if not all_run or not isinstance(error, Unavailable | DeadlineExceeded):
                problem = f"cannot join the cells: {error}; the node logs are in {directory}"
                refuse(problem, exit_codes.UNEXPECTED)
        else:
            for cell in shard_map.live_cells:
                click.echo(f"cell {cell.cell_id}: owns {len(shard_map.shards_of(cell.cell_id))} shards")
            return


async def _watch(nodes: list[_Child], gateway: _Child | None, client: Client, stopping: asyncio.Event) -> int:
    """Reports events until a signal arrives or no node is left."""
    ends = [asyncio.create_task(_report_end(node)) for node in nodes]
    all_gone = asyncio.gather(*ends)
    children = [*nodes]
    if gateway is not None:
        children.append(gateway)
        ends.append(asyncio.create_task(_report_gateway(gateway)))
    stop = asyncio.create_task(stopping.wait())
    observer = asyncio.create_task(_report_elections(nodes, client))
    await asyncio.wait((all_gone, stop, observer), return_when=asyncio.FIRST_COMPLETED)
    if observer.done():
        observer.result()
    observer.cancel()
    if not stop.done():
        stop.cancel()
        click.echo("kvraft: all nodes have exited", err=True)
        codes = {node.process.returncode for node in nodes}
        code = codes.pop()
        return exit_codes.UNEXPECTED if codes or code not in exit_codes.MEANINGS else code
    for child in children:
        if child.process.poll() is None:
            child.process.terminate()
    await asyncio.wait(ends, timeout=STOP_TIMEOUT_S)
    for child in children:
        if _kill(child):
            child.report(f"did not stop within {STOP_TIMEOUT_S:.0f} s, and was killed")
    await asyncio.gather(*ends)
    return exit_codes.OK


async def _report_gateway(gateway: _Child) -> None:
    """Reports when the gateway is ready, and how it exits."""
    while gateway.process.poll() is None and not gateway.answered:
        try:
            _, writer = await asyncio.open_connection(*gateway.address.split(":"))
        except OSError:
            await asyncio.sleep(POLL_INTERVAL_S)
        else:
            writer.close()
            gateway.answered = True
            gateway.report(f"started, serves http://{gateway.address}, logs to {gateway.log_path}")
    await _report_end(gateway)


async def _report_end(node: _Child) -> None:
    while (code := node.process.poll()) is None:  # noqa: ASYNC110 - a Popen has no event
        await asyncio.sleep(POLL_INTERVAL_S)
    if code == exit_codes.OK:
        node.report("stopped")
    elif code < 0:
        node.report(f"died ({signal.Signals(-code).name}); its log is {node.log_path}")
    else:
        meaning = exit_codes.MEANINGS.get(code, "not a kvraft exit code")
        node.report(f"died (exit code {code}, {meaning}); its log is {node.log_path}")


async def _report_elections(nodes: list[_Child], client: Client) -> None:
    """Polls the nodes, and reports each one's first response and each new leader."""
    led_terms = dict.fromkeys((node.cell for node in nodes), 0)
    while True:
        for node in nodes:
            if node.process.poll() is not None:
                continue
            try:
                status = await client.cluster.status(node.address)
            except KvraftError:
                continue  # not up yet, or exiting, which is reported separately
            if not node.answered:
                node.answered = True
                node.report(f"started, serves clients at {node.address}, logs to {node.log_path}")
            if status.role is Role.LEADER and status.header.term > led_terms[node.cell]:
                led_terms[node.cell] = status.header.term
                node.report(f"elected leader in term {status.header.term}")
        await asyncio.sleep(POLL_INTERVAL_S)


def _kill(child: _Child) -> bool:
    """Kills a process. Returns whether there was still something to kill."""
    if child.process.poll() is not None:
        return False
    child.process.kill()
    return True
