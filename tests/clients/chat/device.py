"""A device: a Node process with the chat SDK, its storage, its network and its user's login service."""

from __future__ import annotations

import asyncio
import itertools
import json
import signal
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.clients.chat.network import Network
from tests.cluster.support.harness import PATIENCE_S, eventually

Target = tuple[str, str]
"""A conversation, from one user's side: ("peerId", user ID) or ("groupId", group ID)."""


class Rejected(Exception):
    """A method of the SDK failed, or the app was killed first. The argument is the reason, or TRANSIENT."""


class Device:
    def __init__(
        self, user_id: str, device_id: str, directory: Path, network: Network, mint: Callable[..., str]
    ) -> None:
        self.user_id, self.device_id, self.network = user_id, device_id, network
        self._directory = directory / f"{user_id}-{device_id}"
        self._directory.mkdir()
        self.storage = self._directory / "storage.json"
        self._mint = mint
        self._ids = itertools.count()
        self._results: dict[int, asyncio.Future[Any]] = {}
        self.token_lifetime_s = 3_600
        self.can_log_in = True
        self.phone: dict[str, Any] = {"clockErrorMs": 0, "quota": None}
        """The error of its clock, and the size beyond which its storage cannot grow."""
        self.is_suspended = False
        self.status = ""
        self.statuses: list[str] = []
        """Every status so far, with its error's reason."""
        self.announced = Counter[str]()
        """The calls of `onMessage`, by message ID and revision."""
        self.violations: list[object] = []

    def __repr__(self) -> str:
        return f"{self.user_id}/{self.device_id}"

    async def start(self) -> None:
        script = Path(__file__).with_name("device.mjs")
        self._process = await asyncio.create_subprocess_exec(
            *("node", script),
            *(self.network.url, self.user_id, self.device_id, self._directory, json.dumps(self.phone)),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            limit=1 << 24,
        )
        self._reader = asyncio.create_task(self._read())

    async def kill(self) -> None:
        if self._process.returncode is None:
            self._process.kill()
        else:
            self.violations.append(f"the app exited with {self._process.returncode}")
        await self._reader
        await self._process.wait()
        self._process.stdin.close()

    def suspend(self, is_suspended: bool) -> None:
        self.is_suspended = is_suspended
        self._process.send_signal(signal.SIGSTOP if is_suspended else signal.SIGCONT)

    async def change_phone(self, **changes: object) -> None:
        self.phone |= changes
        await self.do("phone", None, changes)

    async def do(self, method: str, target: Target | None = None, *values: object) -> Any:
        """Runs a command of device.mjs, or a method of the conversation. Raises Rejected."""
        if self._reader.done():
            raise Rejected("KILLED")
        result = self._results[self._write(method, target, *values)] = asyncio.Future()
        return await asyncio.wait_for(result, PATIENCE_S)

    async def has_status(self, status: str) -> None:
        async def has_it() -> bool:
            return self.status == status

        await eventually(has_it, f"{self} is {status}")

    def _write(self, method: str, target: Target | None, *values: object) -> int:
        command = {"id": next(self._ids), "method": method, "target": target and dict([target])}
        self._process.stdin.write(json.dumps({**command, "values": values}).encode() + b"\n")
        return command["id"]

    async def _read(self) -> None:
        while (line := await self._process.stdout.readline()).endswith(b"\n"):
            match json.loads(line):
                case {"login": _}:
                    options = {"device_id": self.device_id, "lifetime_s": self.token_lifetime_s}
                    self._write("token", None, self.can_log_in and self._mint(self.user_id, **options))
                case {"status": status, "reason": reason}:
                    self.status = status
                    self.statuses.append(f"{status} {reason}".strip())
                case {"announced": message}:
                    self.announced[message] += 1
                case {"violation": timeline}:
                    self.violations.append(timeline)
                case {"id": number, **outcome} if (
                    result := self._results.pop(number, None)
                ) and not result.done():
                    if "error" in outcome:
                        result.set_exception(Rejected(outcome["error"]))
                    else:
                        result.set_result(outcome.get("result"))
        self.status = ""
        for result in self._results.values():
            if not result.done():
                result.set_exception(Rejected("KILLED"))
        self._results.clear()
