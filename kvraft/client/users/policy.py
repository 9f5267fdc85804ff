"""The cluster's lifetime policy."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from kvraft.client.results import Header
from kvraft.v1 import admin_pb2


class LifetimePolicy(StrEnum):
    """How long files, queued messages and dead letters are kept."""

    STANDARD = "standard"
    """They end with their message."""
    LEGACY = "legacy"
    """The results of release 0.3.0."""


POLICIES = {
    LifetimePolicy.STANDARD: admin_pb2.LIFETIME_POLICY_STANDARD,
    LifetimePolicy.LEGACY: admin_pb2.LIFETIME_POLICY_LEGACY,
}


@dataclass(frozen=True, slots=True)
class LifetimePolicyResult:
    header: Header
    policy: LifetimePolicy
    """The policy in effect."""


@dataclass(frozen=True, slots=True)
class LifetimePolicyPreview:
    """The data that the legacy policy keeps and the standard policy deletes."""

    expired_dead_letters: int
    """Dead letters whose message has expired."""
    other_dead_letters: int
    """Dead letters that are deleted when their message expires."""
    attached_files: int
    """Files that are deleted when their last message leaves the history."""
    attached_file_bytes: int
    """Total size of those files."""
