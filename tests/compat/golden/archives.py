"""A recorded log archive: restoring it with the operator's commands, and reading the result."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from click.testing import CliRunner

from kvraft.commands.main import main
from tests.cluster.support.harness import PATIENCE_S
from tests.compat.golden.chapters import b64
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.story import GOLDEN
from tests.compat.upgrading import finalize_unless_served
from tests.unit.cli.served import run_at

LOG_ARCHIVES = sorted(GOLDEN.glob("archives/*/*.tar.xz"))
STORE, KEY, OLD_KEY = "store", "current.key", "old.key"
"""The names in a recording."""


class Target(NamedTuple):
    """What to restore."""

    until: str
    key: str = KEY


def messenger(directory: Path, kind: str, *flags: str) -> Messenger:
    return Messenger(directory, "sharded" if kind == "sharded" else "single", *flags)


def restore(m: Messenger, cell_id: int, recording: Path, target: Target, time_s: float, *flags: str) -> None:
    """Runs `kvraft restore` for a cell without data, with the clock set to a time."""
    member = m.cells[cell_id].members[1]
    words = ["restore", str(recording / STORE), f"--until={target.until}", *flags]
    words += [f"--encryption-key={recording / target.key}", f"--cell={cell_id}", "--cluster-name=test"]
    words += ["--node-id=1", f"--data-dir={m.cells[cell_id].data_directory(1)}"]
    words += [f"--initial-member=1={member.client_address},{member.peer_address}"]
    environment = {"KVRAFT_BACKUP_KEY_FILE": str(recording / KEY)}
    right_ns, ahead_ns = time.time_ns, int(time_s - time.time()) * 1_000_000_000
    with mock.patch("time.time_ns", lambda: right_ns() + ahead_ns):  # noqa: PT008 - it advances
        result = CliRunner().invoke(main, words, env=environment, catch_exceptions=False)
    assert result.exit_code == 0, result.output


async def rejoin(m: Messenger, cell_id: int, *flags: str) -> None:
    words = ["cell", "rejoin", str(cell_id), *m.cells.peer_addresses(cell_id), f"--timeout={PATIENCE_S}"]
    result = await asyncio.to_thread(run_at, m.cells.endpoints, *words, *flags)
    assert result.exit_code == 0, result.output


async def restore_all(m: Messenger, recording: Path, target: Target, time_s: float) -> None:
    """Restores and starts every cell. At a time shortly after the recording, nothing has expired."""
    for cell_id in m.cells.clusters:
        restore(m, cell_id, recording, target, time_s)
    await m.start(time_s)
    if m.is_sharded:
        await rejoin(m, 1, "--no-wait")
        await rejoin(m, 0)
        await rejoin(m, 1)
    await finalize_unless_served(*m.cells)
    if m.is_sharded:
        for cell_id in m.cells.clusters:  # below level 8, the repair of references has waited until now
            await rejoin(m, cell_id)
        await m.cells.settled()


async def contents(m: Messenger, users: Sequence[str]) -> dict[str, Any]:
    """Returns the keys, the auth configuration, and the data of some users."""
    everything = {"range": {"prefix": b64("chat/")}}
    auth = await m.call("Auth.GetAuth", {})
    return {
        "keys": [[each["key"], each["value"]] for each in (await m.call("Kv.Range", everything))["kvs"]],
        "auth": {field: auth[field] for field in ("enabled", "roles", "principals", "issuers")},
        "users": {user: await _of_user(m, user) for user in users},
    }


async def _of_user(m: Messenger, user: str) -> dict[str, Any] | None:
    listed = await m.call("Session.ListDevices", {"user_id": user})
    assert listed.get("error") in (None, "NOT_FOUND"), listed
    if not listed.get("devices"):
        return None
    status = await m.call("Admin.GetUserStatus", {"user_id": user})
    return await m.seen_by(user) | {
        "devices": [each["device_id"] for each in listed["devices"]],
        "suspended until": status.get("suspension_end_time"),
        "annotations": await m.annotations_of(user),
    }
