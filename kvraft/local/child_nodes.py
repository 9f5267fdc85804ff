"""Runs `kvraft serve` and `kvraft gateway` as child processes.

They do not inherit the parent's configuration. Each stops when its stdin pipe closes, so it exits with the
parent even if that is killed.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import IO
from weakref import WeakSet

from kvraft.api.addresses import MemberAddresses
from kvraft.local.ports import free_ports
from kvraft.process import children
from kvraft.tls.files import TlsFiles

PROGRAM = tuple(children.command("kvraft"))
_INHERITED = ("KVRAFT_TRANSPORT", "KVRAFT_PURE_PYTHON")
"""These select the implementation, not the cluster."""
_PROXIES = {"http_proxy", "https_proxy", "grpc_proxy", "all_proxy", "no_proxy", "no_grpc_proxy"}

_children: WeakSet[subprocess.Popen[bytes]] = WeakSet()


def _close_inherited_pipes() -> None:
    """Closes the children's stdin pipes in a fork, whose copies would keep them running after the parent
    exits."""
    for child in list(_children):
        if child.stdin is not None:
            child.stdin.close()
            child.stdin = None


if hasattr(os, "register_at_fork"):  # not on Windows, where pytest still imports this module
    os.register_at_fork(after_in_child=_close_inherited_pipes)


def loopback_members(nodes: int, base_port: int | None = None) -> dict[int, MemberAddresses]:
    """Members on 127.0.0.1: two ports each from `base_port` on, or free ones."""
    ports = free_ports(2 * nodes) if base_port is None else range(base_port, base_port + 2 * nodes)
    return {
        number + 1: MemberAddresses(f"127.0.0.1:{ports[2 * number]}", f"127.0.0.1:{ports[2 * number + 1]}")
        for number in range(nodes)
    }


def serve_command(
    *,
    node_id: int,
    cluster_name: str,
    data_directory: Path,
    members: Mapping[int, MemberAddresses],
    program: Sequence[str] = PROGRAM,
) -> list[str]:
    """Returns the command line of one node as a child process."""
    return [
        *program,
        "serve",
        f"--node-id={node_id}",
        f"--cluster-name={cluster_name}",
        f"--data-dir={data_directory}",
        *(
            f"--initial-member={member_id}={member.client_address},{member.peer_address}"
            for member_id, member in members.items()
        ),
    ]


def environment() -> dict[str, str]:
    """Returns this process's environment without kvraft's settings and proxy variables."""
    return {
        name: value
        for name, value in os.environ.items()
        if name in _INHERITED or not (name.startswith("KVRAFT_") or name.lower() in _PROXIES)
    }


def start_node(
    *,
    node_id: int,
    cluster_name: str,
    directory: Path,
    members: Mapping[int, MemberAddresses],
    cell: int = 0,
    flags: Iterable[str] = (),
    program: Sequence[str] = PROGRAM,
) -> subprocess.Popen[bytes]:
    """Starts a node with its data in `directory`/node*i* and its log appended to `directory`/node*i*.log.

    All nodes share the media store `directory`/media, unless `flags` name another.
    The node stops when this process exits.
    """
    command = serve_command(
        node_id=node_id,
        cluster_name=cluster_name,
        data_directory=directory / f"node{node_id}",
        members=members,
        program=program,
    )
    if cell:
        command.append(f"--cell={cell}")
    shared = f"--media-store={directory / 'media'}"
    with log_path(directory, node_id).open("ab") as log:
        return _start([*command, "--stop-at-eof", shared, *flags], log, environment())


def start_gateway(
    *,
    directory: Path,
    members: Mapping[int, MemberAddresses],
    address: str,
    tls: TlsFiles | None,
    origins: Iterable[str] = (),
    config: Path | None = None,
) -> subprocess.Popen[bytes]:
    """Starts a gateway at `address`, with its log appended to `directory`/gateway.log. `tls` is for its
    connections to the nodes."""
    files = {} if tls is None else {"ca": tls.ca_file, "cert": tls.cert_file, "key": tls.key_file}
    command = [
        *(*PROGRAM, "gateway", "--stop-at-eof", f"--listen={address}"),
        f"--endpoints={','.join(member.client_address for member in members.values())}",
        *(f"--{name}-file={path}" for name, path in files.items()),
        *(f"--allow-origin={origin}" for origin in origins),
        *([] if config is None else [f"--config={config}"]),
    ]
    with gateway_log_path(directory).open("ab") as log:
        return _start(command, log, environment())


def gateway_log_path(directory: Path) -> Path:
    """Returns the log file of a gateway from `start_gateway`."""
    return directory / "gateway.log"


def _start(
    command: list[str], output: IO[bytes] | int, env: dict[str, str] | None = None
) -> subprocess.Popen[bytes]:
    """Starts a child whose stdin closes when this process exits. The child has its own session, so Ctrl-C
    reaches only this process, which then stops its children."""
    child = subprocess.Popen(  # noqa: S603 - our own command line
        command, stdin=subprocess.PIPE, stdout=output, stderr=output, env=env, start_new_session=True
    )
    _children.add(child)
    return child


def log_path(directory: Path, node_id: int) -> Path:
    """Returns the log file of a node from `start_node`."""
    return directory / f"node{node_id}.log"


class TemporaryDirectory:
    """A temporary directory for nodes, which is deleted even if this process is killed."""

    def __init__(self, prefix: str) -> None:
        from kvraft.local import reaper

        self._clean_exit = reaper.CLEAN_EXIT
        self.path = Path(tempfile.mkdtemp(prefix=prefix))
        command = [sys.executable, "-I", "-S", reaper.__file__, str(self.path)]
        self._reaper = _start(command, subprocess.DEVNULL)

    def close(self) -> None:
        """Deletes the directory. Its nodes must have exited."""
        self._reaper.communicate(self._clean_exit)

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self.close()
