"""The exit codes of `kvraft serve`. docs/operating/operations.md has the remedy for each."""

from __future__ import annotations

OK = 0
"""A clean shutdown on request."""
UNEXPECTED = 1
"""A bug; the log has the details."""
USAGE = 2
"""The arguments, environment or configuration file are invalid; nothing was started."""
ADDRESS_IN_USE = 3
"""Another process listens at the client or the peer address."""
DATA_DIRECTORY_REFUSED = 4
"""The data directory is locked by another process, or belongs to another node or cluster."""
STORAGE_FAILURE = 5
"""A read, write or fsync failed."""
CORRUPTION = 6
"""Stored data failed an integrity check."""
UNKNOWN_COMMAND = 7
"""The log holds a command this version does not know."""
REMOVED = 8
"""The node was removed from its cluster, and exited."""
FEATURE_LEVEL = 9
"""The cluster is at a feature level that this version does not support."""

MEANINGS = {
    OK: "graceful shutdown",
    UNEXPECTED: "unexpected error",
    USAGE: "invalid arguments or configuration",
    ADDRESS_IN_USE: "address in use",
    DATA_DIRECTORY_REFUSED: "data directory refused",
    STORAGE_FAILURE: "storage failure",
    CORRUPTION: "corrupt data",
    UNKNOWN_COMMAND: "unknown command in the log",
    REMOVED: "removed from the cluster",
    FEATURE_LEVEL: "unsupported feature level",
}
"""A short human-readable description of each code."""
