"""Writes the table of recommended settings for the manual and for the Helm chart: `make docs`."""

from __future__ import annotations

import json
from dataclasses import asdict

from kvraft.api.recommended import LATEST, RELEASES, SETTINGS, Component
from tools.codegen import ROOT

PAGE = ROOT / "docs" / "reference" / "recommended-settings.md"
CHART = ROOT / "deploy" / "helm" / "kvraft" / "recommended.json"

_HEAD = f"""\
# Recommended settings

Generated from the source by `make docs`.

An upgrade never changes a default, so these settings are opt-in. One key selects the values of a release for
a node, a gateway, a push worker or the Helm chart:

<!-- not run: tests/unit/config/test_defaults.py does -->
```toml
defaults = "{LATEST}"
```

It is also the flag `--defaults` and the variable `KVRAFT_DEFAULTS`. It selects each value below that was
introduced in that release or earlier, and a release's values never change. An explicit setting always wins,
even `false` or 0. [`kvraft init`](../operating/deploying.md) writes the key, and sets the rest.
With `require_auth`, a node serves no clients until you [enable auth](../operating/security.md#enable-rbac).

These commands name what a deployment lacks, without changing their exit codes:

| Command | Checks |
|---|---|
| `kvctl upgrade status` | Every running node, the cluster and its issuers |
| `kvraft config check` | A node's configuration |
| `kvraft gateway --check` | A gateway's configuration |
| `kvraft push check` | A push worker's configuration |
"""

_CHAT_SDK = """
## History import

Pass `--update --no-evict` to [`kvctl msg import --history`](../guides/importing.md#later-runs) (since 0.9).
Without them, an import that exceeds a limit evicts messages, and a later run carries over no edits.

## Chat SDK

Pass `sendUnstored: false` to [`connect`](chat-api.md#connectoptions) (since 0.8). Without it, `send` also
resolves if the storage has failed, and the message is lost if the app exits before sending it.
[`kvraft-chat/expo`](../clients/expo.md) sets it by default.

Pass `acknowledgeUnstored: false` (since 0.9) if any sender omits `keep_history`. Without it, such a message
is lost if the storage fails and the app then restarts. With it, a full storage delays new messages.

With [encryption](../clients/encryption.md), pass `{ required: true }` to `endToEnd` (since 0.9). Without it,
a tab or a start that lacks the `encryption` option acknowledges messages without decrypting them.
"""

_SECTIONS: dict[Component, tuple[str, str]] = {
    "node": (
        "Node",
        "`defaults` enables the [log archive](../operating/backups.md#log-archive) only if the node has a "
        "key and a place for it. It leaves `flush_replay_ms` off if you set `flush_interval_ms`.",
    ),
    "gateway": (
        "Gateway",
        "`defaults` also applies if the [policy file](../operating/gateway.md#policy) omits `streams_max`. "
        "There, 0 disables the limit.",
    ),
    "push": ("Push worker", "See [Push notifications](../guides/push.md#the-worker)."),
    "cluster": (
        "Cluster",
        "These are stored in the cluster, and most can delete data, so `defaults` never changes them in an "
        "existing cluster. Finalize the upgrade first. A new cluster already has the "
        "[lifetime policy](../operating/upgrades.md#lifetime-policy), the [quotas](../guides/quotas.md) and "
        "`evict_reactions`.",
    ),
    "issuer": (
        "JWT issuer",
        "These are stored with each [issuer](../guides/jwts.md). Pass `--keep-others` (since 0.9) to every "
        "`kvctl issuer set`. Without it, an update removes a rate limit that it does not repeat.",
    ),
    "chart": ("Helm chart", "See [Kubernetes](../operating/kubernetes.md)."),
}


def page() -> str:
    """Returns the text of docs/reference/recommended-settings.md."""
    text = _HEAD
    for component, (title, introduction) in _SECTIONS.items():
        text += (
            f"\n## {title}\n\n{introduction}\n\n| Setting | Since | Reason | Remedy |\n|---|---|---|---|\n"
        )
        for each in SETTINGS:
            if each.component == component:
                text += f"| `{each.assignment}` | {each.release} | {each.reason} | {each.remedy} |\n"
    return text + _CHAT_SDK


def chart_file() -> str:
    """Returns the text of the chart's recommended.json."""
    return json.dumps({"releases": RELEASES, "settings": list(map(asdict, SETTINGS))}, indent=2) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page())
    CHART.write_text(chart_file())
