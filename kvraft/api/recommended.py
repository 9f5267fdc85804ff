"""The recommended settings, and the values that `defaults = "RELEASE"` selects from them.

`kvraft init`, the checks, the chart and the manual all read `SETTINGS`. The values that a release selects
never change: to recommend another value, add a row with the same key and a later release. A release gains a
row only for a policy that it applied without a setting, so that its `defaults` keep their effect.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Literal

Component = Literal["node", "gateway", "push", "cluster", "issuer", "chart"]
Value = bool | int | str

RELEASES = ("0.8", "0.9")
"""The valid values of `defaults`, oldest first."""
LATEST = RELEASES[-1]


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """One recommendation."""

    component: Component
    key: str
    """For the cluster, a key of `initial_auth_file` if there is a value. For an issuer, a field's name."""
    value: Value | None
    """As in a configuration file. None if it needs the user's input or a command."""
    release: str
    """The release that introduced the recommendation."""
    reason: str
    remedy: str

    @property
    def assignment(self) -> str:
        """The key, with its value if it has one."""
        return self.key if self.value is None else f"{self.key} = {json.dumps(self.value)}"


SETTINGS = (
    Setting(
        component="node",
        key="require_auth",
        value=True,
        release="0.4",
        reason="Without it, anonymous clients have full access whenever auth is disabled.",
        remedy="Enable auth, and then set `require_auth = true`.",
    ),
    Setting(
        component="node",
        key="backup_directory",
        value=None,
        release="0.4",
        reason="Replication does not protect against a mistaken deletion or the loss of all disks.",
        remedy="Set `backup_directory` to separate storage that all nodes mount, or archive the log to "
        "`backup_archive_store`.",
    ),
    Setting(
        component="node",
        key="backup_key_file",
        value=None,
        release="0.4",
        reason="Without a key, backups are not encrypted, and there is no log archive.",
        remedy="Set `backup_key_file` to a file of at least 32 random bytes, and keep a copy elsewhere.",
    ),
    Setting(
        component="node",
        key="backup_archive_interval_ms",
        value="10s",
        release="0.5",
        reason="Without the log archive, a restore loses every write since the last backup.",
        remedy='Set `backup_archive_interval_ms = "10s"`. It needs `backup_key_file`, and '
        "`backup_directory` or `backup_archive_store`.",
    ),
    Setting(
        component="node",
        key="strict_backup_location",
        value=True,
        release="0.9",
        reason="Without it, backups continue on a wrong or emptied volume, with only a warning in the log.",
        remedy="Make sure that no script deletes the marker in the backup directory, and then set "
        "`strict_backup_location = true`.",
    ),
    Setting(
        component="node",
        key="backup_erasure_copies",
        value=True,
        release="0.9",
        reason="Without it, `backup_command` can upload an incomplete erasure list over the complete one.",
        remedy="Make sure that any `backup_command` accepts every `*-erasures.jsonl`, and then set "
        "`backup_erasure_copies = true`.",
    ),
    Setting(
        component="node",
        key="pace_writes",
        value=True,
        release="0.6",
        reason="Without it, one user's messages to large groups can delay all other users.",
        remedy="Set `pace_writes = true`.",
    ),
    Setting(
        component="node",
        key="avoid_slow_nodes",
        value=True,
        release="0.7",
        reason="Without it, a leader with a slow disk keeps leading, and delays every write.",
        remedy="Set `avoid_slow_nodes = true` on all nodes.",
    ),
    Setting(
        component="node",
        key="flush_replay_ms",
        value="5s",
        release="0.7",
        reason="Without it, each message writes about three times as much to disk.",
        remedy='Set `flush_replay_ms = "5s"`. A restart then takes up to about 5 s longer.',
    ),
    Setting(
        component="node",
        key="memory_bytes_max",
        value="auto",
        release="0.9",
        reason="Without it, a node with a large state and under 2 GiB of memory can be killed in a flush.",
        remedy='Set `memory_bytes_max = "auto"`. Such a node then flushes more often, and stops applying '
        "writes sooner if its disk is full.",
    ),
    Setting(
        component="node",
        key="queue_timeout_ms",
        value="8s",
        release="0.8",
        reason="Without it, a flood of writes without deadlines can queue for minutes.",
        remedy='Give a deadline to calls that may wait longer, and then set `queue_timeout_ms = "8s"`.',
    ),
    Setting(
        component="node",
        key="fence_damaged_state",
        value=True,
        release="0.8",
        reason="Without it, a node that finds its state damaged exits with code 6, and no longer votes.",
        remedy="Alert on the alarm `DIVERGED`, and then set `fence_damaged_state = true`.",
    ),
    Setting(
        component="node",
        key="confirm_damage",
        value=True,
        release="0.9",
        reason="Without it, a digest mismatch that all nodes share, as a bug can cause, stops them all.",
        remedy="Set `confirm_damage = true` on all nodes. It needs `fence_damaged_state`.",
    ),
    Setting(
        component="node",
        key="stay_ready_on_stall",
        value=True,
        release="0.8",
        reason="Without it, a load balancer removes every node when all disks stall, and stale reads fail.",
        remedy="Set `stay_ready_on_stall = true`.",
    ),
    Setting(
        component="node",
        key="report_all_members",
        value=True,
        release="0.8",
        reason="Without it, `kvctl status --check` at one node or a load balancer misses the others' alarms.",
        remedy="Set `report_all_members = true` on all nodes.",
    ),
    Setting(
        component="node",
        key="silence_unused_tokens",
        value=True,
        release="0.8",
        reason="Without it, a forgotten token that has expired fails `kvctl status --check`.",
        remedy="Set `silence_unused_tokens = true`.",
    ),
    Setting(
        component="node",
        key="strict_etcd_compaction",
        value=True,
        release="0.8",
        reason="Without it, an etcd client's `Compact` can succeed and leave earlier revisions readable.",
        remedy="Grant `write:keys:` to etcd clients that compact, and then set "
        "`strict_etcd_compaction = true` on all nodes.",
    ),
    Setting(
        component="node",
        key="strict_delete_range",
        value=True,
        release="0.9",
        reason="Without it, a `DeleteRange` that omits its range deletes every key.",
        remedy="Make clients that delete all keys pass an empty range, and then set "
        "`strict_delete_range = true` on all nodes.",
    ),
    Setting(
        component="node",
        key="strict_update_mask",
        value=True,
        release="0.9",
        reason="Without it, an update of a contact or a group without a mask clears fields that it omits.",
        remedy="Make clients with generated stubs or REST pass `update_mask`, and then set "
        "`strict_update_mask = true` on all nodes.",
    ),
    Setting(
        component="node",
        key="media_expires_with_message",
        value=True,
        release="0.9",
        reason="Without it, the file of a message with neither history nor a `ttl` fills its owner's quota "
        "forever.",
        remedy="Make apps download such files within 30 days, and then set "
        "`media_expires_with_message = true` on all nodes.",
    ),
    Setting(
        component="node",
        key="strict_import",
        value=True,
        release="0.9",
        reason="Without it, a repeated import of history succeeds although messages differ from their lines, "
        "and returns reactions that users have removed.",
        remedy="Set `strict_import = true` on all nodes.",
    ),
    Setting(
        component="gateway",
        key="require_auth",
        value=True,
        release="0.4",
        reason="Without it, the gateway serves anonymous clients whenever auth is disabled.",
        remedy="Enable auth, and then set `require_auth = true`.",
    ),
    Setting(
        component="gateway",
        key="streams_max",
        value=100,
        release="0.5",
        reason="Without a limit, one token can take all of a gateway's connections.",
        remedy="Set `streams_max = 100` in the policy file.",
    ),
    Setting(
        component="gateway",
        key="require_leader",
        value=True,
        release="0.8",
        reason="Without it, a rollout can replace working gateways with ones that cannot reach a leader.",
        remedy="Set `require_leader = true`.",
    ),
    Setting(
        component="gateway",
        key="keep_removed_out",
        value=True,
        release="0.8",
        reason="Without it, a removed device registers again if its token has no login time and is "
        "refreshed, or if its app has a chat SDK before 0.8.",
        remedy="Give your tokens a login time, name it with `kvctl issuer set --login-time-claim`, and then "
        "set `keep_removed_out = true`.",
    ),
    Setting(
        component="gateway",
        key="queue_by_timeout",
        value=True,
        release="0.9",
        reason="Without it, a burst is refused after 2 s, even if its callers would wait longer.",
        remedy="Set `queue_by_timeout = true`.",
    ),
    Setting(
        component="gateway",
        key="strict_settings",
        value=True,
        release="0.9",
        reason="Without it, an invalid origin is ignored, and a policy that lists `Pipeline` without its "
        "methods allows all of them.",
        remedy="Set `strict_settings = true`, and run `kvraft gateway --check`.",
    ),
    Setting(
        component="gateway",
        key="hook_confirm_outage",
        value=True,
        release="0.9",
        reason="Without it, content that stalls or crashes an authorization hook that fails open is allowed.",
        remedy="Make the hook respond to probes, and then set `hook_confirm_outage = true`.",
    ),
    Setting(
        component="push",
        key="per_conversation",
        value=True,
        release="0.7",
        reason="Without it, a device is alerted only to its latest chat, and misses the others.",
        remedy="Make your apps handle silent updates, and then set `per_conversation = true`.",
    ),
    Setting(
        component="push",
        key="badge_excludes_muted",
        value=True,
        release="0.7",
        reason="Without it, the badge counts muted chats.",
        remedy="Set `badge_excludes_muted = true`.",
    ),
    Setting(
        component="push",
        key="fast_recovery",
        value=True,
        release="0.7",
        reason="Without it, notifications can wait for 15 minutes after a provider's outage.",
        remedy="Set `fast_recovery = true`.",
    ),
    Setting(
        component="cluster",
        key="auth",
        value=None,
        release="0.4",
        reason="While auth is disabled, no token or permission is checked.",
        remedy="Create an administrator, and run `kvctl auth enable`.",
    ),
    Setting(
        component="cluster",
        key="lifetime_policy",
        value=None,
        release="0.4",
        reason="Under the legacy policy, files, queued copies and dead letters outlive their message.",
        remedy="Run `kvctl policy set standard`, first with `--dry-run`. This deletes data.",
    ),
    Setting(
        component="cluster",
        key="quotas",
        value=None,
        release="0.4",
        reason="Without all four quotas, one account can make a user unreachable or fill the disk.",
        remedy="Set each, or run `kvctl quota set --defaults`. This deletes the history that exceeds them.",
    ),
    Setting(
        component="cluster",
        key="evict_reactions",
        value=None,
        release="0.6",
        reason="Without it, a group with many reactions refuses new ones.",
        remedy="Run `kvctl quota set --evict-reactions`. This deletes such a group's oldest reactions.",
    ),
    Setting(
        component="cluster",
        key="absent_after",
        value="7d",
        release="0.7",
        reason="Without it, a device that never returns holds 30 days of messages and receipts.",
        remedy="Run `kvctl quota set --absent-after 7d`. This deletes queued copies that history can supply.",
    ),
    Setting(
        component="issuer",
        key="login_time_claim",
        value="auth_time",
        release="0.5",
        reason="Without it, a refreshed token undoes a logout or a revocation.",
        remedy="Repeat your `kvctl issuer set` command with `--login-time-claim auth_time`.",
    ),
    Setting(
        component="issuer",
        key="operations_per_second",
        value=100,
        release="0.5",
        reason="Without a rate limit, one end user can overload a node.",
        remedy="Repeat your `kvctl issuer set` command with `--operations-per-second 100`.",
    ),
    Setting(
        component="chart",
        key="tls.enabled",
        value=True,
        release="0.8",
        reason="Without TLS, other pods can read the traffic and impersonate a node.",
        remedy="Set `tls.enabled` to true. All nodes of an existing release must restart together.",
    ),
    Setting(
        component="chart",
        key="auth.enabled",
        value=True,
        release="0.8",
        reason="Without it, the release accepts anonymous requests, also after all volumes are lost.",
        remedy="Set `auth.enabled` to true.",
    ),
    Setting(
        component="chart",
        key="gateway.replicas",
        value=2,
        release="0.8",
        reason="Browsers and apps need a gateway, and a second one serves while the first restarts.",
        remedy="Set `gateway.replicas` to 2 or more.",
    ),
    Setting(
        component="chart",
        key="gateway.inheritScheduling",
        value=True,
        release="0.8",
        reason="Without it, gateways ignore `nodeSelector`, `tolerations` and `priorityClassName`.",
        remedy="Set `gateway.inheritScheduling` to true, or give the gateway its own values.",
    ),
    Setting(
        component="chart",
        key="resources.requests.cpu",
        value="250m",
        release="0.8",
        reason="With a core for each node, a first installation does not fit on a small cluster.",
        remedy="Set `resources.requests.cpu` to a node's usage at peak load.",
    ),
    Setting(
        component="chart",
        key="setupJob",
        value=True,
        release="0.8",
        reason="Without it, the backup key and a restored claim are manifests that some tools prune.",
        remedy="Set `setupJob` to true.",
    ),
    Setting(
        component="chart",
        key="strictChecks",
        value=True,
        release="0.8",
        reason="Without it, an upgrade deletes a serving cell or member if its check cannot reach the pods.",
        remedy="Set `strictChecks` to true. Delete a removed cell's StatefulSet before you lower `cells`.",
    ),
    Setting(
        component="chart",
        key="guardJob",
        value=True,
        release="0.9",
        reason="Without it, a rollback or Argo CD can delete serving members and cells.",
        remedy="Set `guardJob` to true.",
    ),
    Setting(
        component="chart",
        key="tls.watchAuthorities",
        value=True,
        release="0.9",
        reason="Without it, nothing reports that cert-manager has replaced a deleted CA, until a renewal "
        "breaks connections.",
        remedy="Set `tls.watchAuthorities` to true.",
    ),
    Setting(
        component="chart",
        key="gateway.memoryMaxPercent",
        value=80,
        release="0.9",
        reason="Without it, SSE or gRPC clients can exceed a gateway's memory limit before its connection "
        "limit.",
        remedy="Set `gateway.memoryMaxPercent` to 80.",
    ),
    Setting(
        component="chart",
        key="livenessProbe.timeoutSeconds",
        value=10,
        release="0.9",
        reason="With a timeout of 1 s, the kubelet kills a node that is short of CPU time.",
        remedy="Set `livenessProbe.timeoutSeconds` to 10.",
    ),
)


def parse_release(value: object) -> str:
    """Returns the release that a value of `defaults` names, such as 0.8, "0.8" or "0.8.0". Raises
    ValueError."""
    found = re.fullmatch(r"v?(\d+\.\d+)(\.\d+)?", str(value).strip())
    if found is None or found[1] not in RELEASES:
        known = ", ".join(f'"{each}"' for each in RELEASES)
        raise ValueError(f"this version of kvraft has no defaults of release {value!r}; it has {known}")
    return found[1]


def settings(component: Component, release: str = LATEST) -> list[Setting]:
    """Returns a component's recommendations as of a release."""
    newest: dict[str, Setting] = {}
    for each in sorted(SETTINGS, key=lambda each: _number(each.release)):
        if each.component == component and _number(each.release) <= _number(release):
            newest[each.key] = each
    return list(newest.values())


def values(component: Component, release: str | None) -> dict[str, Value]:
    """Returns the values that `defaults` selects for a component, by key. None selects nothing."""
    if release is None:
        return {}
    return {each.key: each.value for each in settings(component, release) if each.value is not None}


def _number(release: str) -> tuple[int, ...]:
    return tuple(map(int, release.split(".")))
