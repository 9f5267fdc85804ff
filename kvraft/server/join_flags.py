"""The flags with which a new member gets this node's settings."""

from __future__ import annotations

from kvraft.config.reader import declared, flag
from kvraft.config.settings import ServerConfig

_OWN = {
    *("node_id", "cluster_name", "cell", "initial_members", "join", "initial_auth_file"),
    *("data_dir", "client_address", "peer_address", "ops_address", "local_socket"),
}
"""The keys that an invitation replaces, or that differ between nodes."""
_DEFAULT_DEPENDS_ON = {
    "backup_archive_interval_ms": "backup_key_file",
    "flush_replay_ms": "flush_interval_ms",
}


def join_flags(config: ServerConfig) -> list[str]:
    """Returns a flag of `kvraft serve` for each shared setting that does not have its default."""
    defaults = {key: each.default for key, each in declared(ServerConfig).items() if key not in _OWN}
    changed = {key for key, default in defaults.items() if getattr(config, key) != default}
    changed |= {key for key, other in _DEFAULT_DEPENDS_ON.items() if other in changed}
    return [_as_flag(key, getattr(config, key)) for key in defaults if key in changed]


def _as_flag(key: str, value: object) -> str:
    """Returns the flag, with a placeholder for a command or a URL that may hold a password."""
    if isinstance(value, bool):
        return flag(key if value else f"no_{key}")
    if key.endswith("_command"):
        value = "COMMAND"
    elif key.endswith("_endpoint") and not set("@?").isdisjoint(str(value)):
        value = "URL"
    return f"{flag(key)}={value}"
