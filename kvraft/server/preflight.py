"""Checks of the host before a node opens its data directory."""

from __future__ import annotations

import os
from dataclasses import replace

import structlog

from kvraft import compiled
from kvraft.api.addresses import check_address, check_socket
from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.config.settings import ServerConfig
from kvraft.process.descriptors import client_connections, raise_limit
from kvraft.transport.limits import CLIENT_KEEPALIVE_TIMEOUT_S, Limits
from kvraft.wire import transports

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


def client_limits(config: ServerConfig) -> Limits:
    """Returns the limits of the client port."""
    return Limits(
        message_bytes_max=CLIENT_MESSAGE_BYTES_MAX,
        connections_max=config.client_connections_max,
        keepalive_timeout_s=CLIENT_KEEPALIVE_TIMEOUT_S,
    )


def log_start(config: ServerConfig) -> None:
    """Logs the transport and whether the compiled modules are in use, which determine the throughput, and
    the notices about the configuration."""
    transport = transports.select(config.transport)
    if transport == "grpcio" and config.transport == "auto":
        cause = transports.why_unavailable()
        logger.warning("the nghttp2 transport is unavailable; using the slower grpcio", cause=cause)
    if advice := compiled.advice():
        logger.warning(advice)
    logger.info("starting", transport=transport, compiled=compiled.in_use())
    for notice in config.notices:
        logger.warning(notice)


def is_new(config: ServerConfig) -> bool:
    """Returns whether this start would create the data directory, which it must not if the node cannot
    listen. For an existing directory, its lock gives a better error than a port in use."""
    return not os.path.exists(config.data_dir)


def check_addresses(config: ServerConfig) -> None:
    for address in (config.client_address, config.peer_address):
        check_address(address)
    if config.local_socket is not None:
        check_socket(config.local_socket)
