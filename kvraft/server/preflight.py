"""Checks of the host before a node opens its data directory."""

from __future__ import annotations

import os
from dataclasses import replace

import structlog

from kvraft.api.addresses import check_address, check_socket
from kvraft.config.settings import ServerConfig
from kvraft.process.descriptors import client_connections, raise_limit

logger = structlog.get_logger(__name__)


def within_limits(config: ServerConfig) -> ServerConfig:
    """Returns the configuration with as many connections as there can be open files. Raises
    TooFewDescriptorsError."""
    limit = raise_limit()
    connections_max = client_connections(config.client_connections_max, limit)
    if connections_max < config.client_connections_max:
        logger.warning(
            "the open file limit restricts client connections",
            limit=limit,
            client_connections_max=connections_max,
        )
    return replace(config, client_connections_max=connections_max)


def is_new(config: ServerConfig) -> bool:
    """Returns whether the start would make the data directory: not if the node cannot listen. Of one that is
    there its lock says more than a port that is taken."""
    return not os.path.exists(config.data_dir)


def check_addresses(config: ServerConfig) -> None:
    for address in (config.client_address, config.peer_address):
        check_address(address)
    if config.local_socket is not None:
        check_socket(config.local_socket)
