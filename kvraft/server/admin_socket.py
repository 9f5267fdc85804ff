"""The admin socket, at which the node's own user has all permissions without a token."""

from __future__ import annotations

import structlog

from kvraft.api.addresses import AddressError, check_socket
from kvraft.config.settings import ServerConfig
from kvraft.storage.data_directory import ADMIN_SOCKET
from kvraft.wire import servers

_log = structlog.get_logger(__name__)


def listen(server: servers.Server, config: ServerConfig) -> None:
    """Creates the socket. The node must hold its data directory's lock. Raises AddressError for a configured
    path. The default one stops no node, because not every file system can hold a socket."""
    if config.local_socket is not None:
        servers.listen_locally(server, config.local_socket)
        return
    path = config.data_dir.absolute() / ADMIN_SOCKET
    try:
        check_socket(path)
        servers.listen_locally(server, path)
    except AddressError as error:
        _log.warning("this node has no admin socket; set local_socket", error=str(error))
