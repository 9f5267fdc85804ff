"""What the scripts say to a library: a small program in its language, its *driver*, does it.

The driver reads a JSON object from each line of its input, and writes one on each line of its output, at
once. It begins each request as it comes and waits for none before the next. `id` is the request's own:

    {"id": 1, "do": "connect", "endpoints": "127.0.0.1:7001,127.0.0.1:7003", "timeout_s": 5}
    {"id": 2, "do": "put", "key": "greeting", "value": "hello"}
                                                                {"id": 1, "ok": {}}
                                                                {"id": 2, "ok": {"revision": 7}}

A request ends with `ok`, or with `error` and what the library says of it:

    {"id": 3, "error": {"reason": "LEASE_NOT_FOUND", "applied": "no", "message": "..."}}

What goes on for a while has an `event` each time before, until it fails or is stopped:

    {"id": 4, "do": "hold", "ttl_s": 5}                         {"id": 4, "event": {"lease_id": 9}}
    {"id": 5, "do": "stop", "of": 4}                            {"id": 4, "ok": {}}
                                                                {"id": 5, "ok": {}}

| `do` | with | answers | events |
|---|---|---|---|
| `connect` | `endpoints`, `timeout_s`; perhaps `ca_file`, `cert_file`, `key_file`, `token[_file]` | | |
| `put` | `key`, `value`; perhaps `lease_id` | `revision` | |
| `get` | `key` | `value`, `version`; nothing if there is none | |
| `increment` | `key`, `ttl_s`; perhaps `owner` | `value`, `expire_s` (Unix time) | |
| `touch` | the same | `value`, `expire_s`; nothing if there is none | |
| `register` | `user_id`, `device_id` | | |
| `revoke` | `user_id` | | |
| `send` | `sender_id`, `user_id`, `message_id`, `text` | `revision`, `duplicate` | |
| `send_batch` | the same, as a BatchSendMessages | fails with the message's error | |
| `receive` | `user_id`, `device_id`; perhaps `is_worker` | | each: `seq`, `message_id`, `text`, `edited` |
| `ack` | `of` (the `id` of a `receive`), `seq` | when it is confirmed | |
| `watch` | `prefix`, `start_revision` | | each revision: `revision`, `keys`, in order |
| `hold` | `ttl_s` | when the lease is revoked | once: `lease_id` |
| `lock` | `name`, `ttl_s` | when it is unlocked | once it is locked: `fencing_token` |
| `converse` | see `conversation` | see `conversation` | |
| `stop` | `of` | when that has ended | |
| `load` | `callers`, `seconds`, `plain` | `puts`, so many were answered | |

`is_worker` sets `fail_on_disconnect`. Only an edit has `edited`.
Keys and values are text. `connect` may come again: a new client takes the place of the one before. At the
end of its input the driver closes its client and exits with 0; what it writes to stderr is shown if a script
fails. A lease or a lock that is lost ends with the reason LEASE_LOST.

`load` is for `speed` alone: each caller puts 256 bytes to a key of its own again and again, through the
library or, if it is `plain`, by a unary call of the generated code, all over one connection. Such a call is
made again where it fails with UNAVAILABLE: a node refuses more than 1,024 at a time.

docs/internals/development.md says how a language is added.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
from asyncio.subprocess import PIPE, Process
from collections.abc import Sequence
from typing import Any, Self

LINE_BYTES_MAX = 1 << 20


class Refused(Exception):
    """The library says that a request has failed."""

    def __init__(self, reason: str, applied: str, message: str) -> None:
        super().__init__(f"{message} [{reason}, applied: {applied}]")
        self.reason = reason
        self.applied = applied


class Request:
    """What the driver was told to do."""

    def __init__(self, driver: Driver, number: int) -> None:
        self._driver = driver
        self.number = number
        self.ended: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self.events: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

    async def event(self) -> dict[str, Any]:
        """Returns the next event. Raises Refused if there is none any more."""
        event = asyncio.ensure_future(self.events.get())
        await asyncio.wait((event, self.ended), return_when=asyncio.FIRST_COMPLETED)
        if event.done():
            return event.result()
        event.cancel()
        ended = await self.ended
        raise AssertionError(f"it has ended, with {ended}")

    async def stop(self) -> None:
        """Ends it, in good order."""
        await self._driver.do("stop", of=self.number)
        await self.ended


class Driver:
    """A driver that runs. Its client is closed at the end."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._numbers = itertools.count(1)
        self._requests: dict[int, Request] = {}

    async def __aenter__(self) -> Self:
        self._process: Process = await asyncio.create_subprocess_exec(
            *self._command, stdin=PIPE, stdout=PIPE, limit=LINE_BYTES_MAX
        )
        self._reader = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        assert self._process.stdin is not None
        with contextlib.suppress(ProcessLookupError):
            if kind is not None:
                self._process.kill()
        self._process.stdin.close()
        code = await self._process.wait()
        await self._reader
        assert kind is not None or code == 0, f"the driver ended with {code}"

    def begin(self, what: str, **arguments: object) -> Request:
        """Tells it to do something, and does not wait."""
        assert self._process.stdin is not None
        request = Request(self, next(self._numbers))
        self._requests[request.number] = request
        line = json.dumps({"id": request.number, "do": what, **arguments})
        self._process.stdin.write(line.encode() + b"\n")
        return request

    async def do(self, what: str, **arguments: object) -> dict[str, Any]:
        """Returns what it answers. Raises Refused."""
        return await self.begin(what, **arguments).ended

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            said = json.loads(line)
            request = self._requests[said["id"]]
            if "event" in said:
                request.events.put_nowait(said["event"])
                continue
            del self._requests[said["id"]]
            if request.ended.done():  # who waited is gone
                continue
            if "error" in said:
                request.ended.set_exception(Refused(**said["error"]))
                request.ended.exception()  # perhaps nobody waits
            else:
                request.ended.set_result(said["ok"])
        for request in self._requests.values():
            if not request.ended.done():  # whoever waited may be gone
                request.ended.set_exception(ConnectionError("the driver has ended"))
                request.ended.exception()
