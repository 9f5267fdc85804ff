"""The names that 0.9.0 documents and that no longer select anything.

A process accepts each of them in a file, a flag or a variable, and prints one notice. Any other unknown name
is refused. The changelog describes the behavior that applies instead.
"""

from __future__ import annotations

DEFAULTS = "defaults"
"""Means `require_auth = true`, unless that is set. `kvraft init` of 0.9.0 closed a cluster with this key."""
SUCCESSORS = {DEFAULTS: "require_auth", "hook_fail_open": "hook_fail_open_on_outage"}
"""The removed keys that turn on another one, unless that is set."""

NODE = (
    "avoid_slow_nodes",
    "backup_erasure_copies",
    "confirm_damage",
    "fence_damaged_state",
    "media_expires_with_message",
    "pace_writes",
    "report_all_members",
    "silence_unused_tokens",
    "stay_ready_on_stall",
    "strict_backup_location",
    "strict_delete_range",
    "strict_etcd_compaction",
    "strict_import",
    "strict_update_mask",
)
GATEWAY = ("hook_confirm_outage", "keep_removed_out", "queue_by_timeout", "require_leader", "strict_settings")
PUSH = ("defaults", "fast_recovery", "per_conversation")
KVCTL = {
    "issuer set": ("keep_others",),
    "msg nack": ("always_count",),
    "session revoke": ("stolen",),
}
"""Flags, by command."""

PYTHON_KEYWORDS = (
    "always_count",
    "per_conversation",
    "silent_messages",
    "stolen",
)
"""Keyword arguments of the Python library. The methods that had one are marked `@ignores_removed`."""


def notice(source: str) -> str:
    """Returns the message for a removed name. `source` says where it was found, as in `--pace-writes`."""
    return f"{source} is ignored, because kvraft 1.0 has removed this setting; see the changelog"


def successor_notice(source: str, successor: str) -> str:
    """Returns the message for a key of `SUCCESSORS`. A rollback still needs that key."""
    return f"{source} only implies {successor} = true; after finalizing, replace it with that setting"
