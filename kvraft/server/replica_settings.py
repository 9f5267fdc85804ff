"""Derives the settings of a node's replica from its configuration."""

from __future__ import annotations

from dataclasses import replace

import structlog

from kvraft.config.settings import ServerConfig
from kvraft.machine import features
from kvraft.node.settings import NodeSettings
from kvraft.process import memory
from kvraft.raft.settings import Settings

logger = structlog.get_logger(__name__)


def node_settings(config: ServerConfig) -> NodeSettings:
    """Returns the replica's timeouts and limits."""
    settings = NodeSettings(
        leaderless_timeout_ms=config.election_timeout_ms,
        flush_interval_ms=config.flush_interval_ms,
        flush_replay_ms=config.flush_replay_ms,
        queue_timeout_ms=config.queue_timeout_ms,
        erasure_delay_ms=config.erasure_delay_ms,
        erasure_deadline_ms=config.erasure_deadline_ms,
        log_retained_bytes=config.log_retained_bytes,
        history_revisions_max=config.history_revisions_max,
        history_bytes_max=config.history_bytes_max,
        history_age_ms_max=config.history_age_ms_max,
    )
    if config.memory_bytes_max != "auto":
        return replace(settings, memory_bytes_max=config.memory_bytes_max)
    limit_bytes = memory.limit_bytes()
    fitted = settings.within_memory(limit_bytes)
    if fitted != settings:
        logger.info(
            "limited the unflushed writes to fit the memory",
            memory_bytes=limit_bytes,
            memory_bytes_max=fitted.memory_bytes_max,
        )
    return fitted


def raft_settings(config: ServerConfig) -> Settings:
    """Returns the settings of the consensus protocol."""
    return Settings(
        election_timeout_ms=config.election_timeout_ms,
        heartbeat_interval_ms=config.heartbeat_interval_ms,
        thrift_ms=config.thrift_ms,
        lease_reads=config.lease_reads,
        lease_level=features.LEASE_READS,
    )
