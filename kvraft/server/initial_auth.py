"""`initial_auth_file`: the roles, principals, token digests and issuers with which a new cluster starts.

A node of cell 0 proposes them in one log entry that also enables auth, unless auth has ever been
configured. Until then, `require_auth` keeps the node from serving clients. The same entry can set the
policy for absent devices, which is stored among the auth rows.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, cast

import structlog
from google.protobuf import json_format
from sortedcontainers import SortedDict

from kvraft.api import text_files
from kvraft.api.errors import RequestError
from kvraft.api.limits import DAY_MS, TOKEN_DAYS_MAX
from kvraft.api.reasons import Reason
from kvraft.api.units import parse_duration_ms
from kvraft.config.settings import ServerConfig
from kvraft.config.values import ConfigError
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine import features, shards
from kvraft.machine.caller import Caller
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Failed, ListResult
from kvraft.machine.users.auth.rbac import BUILT_IN
from kvraft.machine.users.core import calendar_time, keys
from kvraft.machine.users.core.rows import users_after
from kvraft.node.connection_limits import CALLER
from kvraft.node.serving import Serving
from kvraft.node.writes.refusals import request_error
from kvraft.rpc.users.user_requests import check_command
from kvraft.storage.data_directory import has_format
from kvraft.v1.user_data_pb2 import UserDataCommand

POLL_S = 0.05
LEADER_FIRST_S = 3.0
"""How long a follower leaves the entry to its leader. In a rolling restart, the leader lacks the file."""
_SECTIONS = ("roles", "principals", "tokens", "issuers")
_KEYS = (*_SECTIONS, "absent_after", "admin_certificate")
_ANONYMOUS = Caller(rights_revision=1)
"""Enabling auth rejects this caller's commands, so a delayed copy of the entry cannot undo later changes."""

_log = structlog.get_logger(__name__)


def check(config: ServerConfig) -> list[str]:
    """Raises ConfigError if a new node's file is invalid, and returns a warning if it is missing. A node
    starts without the file, because it is removed after its use."""
    if (file := config.initial_auth_file) is None or has_format(config.data_dir):
        return []
    if not os.path.lexists(file):
        return [f"initial_auth_file {file} does not exist, so a new cluster serves only its admin socket"]
    read(file)
    return []


async def run(node: Serving, config: ServerConfig) -> None:
    """Applies the file if the cluster may need it. Other cells copy the auth state of cell 0."""
    if config.initial_auth_file is None or config.cell or node.state.get(keys.AUTH) is not None:
        return
    try:
        commands = read(config.initial_auth_file)
    except ConfigError as error:
        _log.error("initial_auth_file was not applied", problem=str(error))
    else:
        await apply(node, commands, has_joined=config.join is not None)


def read(path: Path) -> list[UserDataCommand]:
    """Returns the commands that a file stands for. Raises ConfigError."""
    try:
        return commands_of(text_files.parse_json(text_files.read_text(path, text_files.DOCUMENT_BYTES_MAX)))
    except FileNotFoundError:
        raise ConfigError(
            f"initial_auth_file {path} does not exist; unless the cluster already has auth, create an "
            "administrator and enable auth through the admin socket"
        ) from None
    except OSError as error:
        raise ConfigError(f"initial_auth_file {path}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"initial_auth_file {path}: {error}") from None


def commands_of(document: Any) -> list[UserDataCommand]:
    """Returns the commands that a decoded file stands for. Raises ValueError."""
    if not isinstance(document, dict) or not document.keys() <= set(_KEYS):
        raise ValueError(f"must be a JSON object with only the keys {', '.join(_KEYS)}")
    commands = []
    for section in _SECTIONS:
        if not isinstance(entries := document.get(section, []), list):
            raise ValueError(f"{section} must be a list")
        commands += [_command(section, number, entry) for number, entry in enumerate(entries, 1)]
    bootstrap = _bootstrap_token(document["admin_certificate"]) if "admin_certificate" in document else []
    commands += bootstrap[:1]
    _check_references(commands)
    _check_repeats(commands)
    if "absent_after" in document:
        commands.insert(0, _absence_command(document["absent_after"]))
    commands += [UserDataCommand(enable_auth={}), *bootstrap[1:]]
    _rehearse(commands)
    return commands


def _bootstrap_token(principal: object) -> list[UserDataCommand]:
    """Returns the commands that create and revoke a token that nobody has. Enabling auth needs one, even if
    the administrator authenticates with a client certificate."""
    if not isinstance(principal, str):
        raise ValueError("admin_certificate must be the name of a principal")
    digest, expire_time = secrets.token_bytes(32), datetime.now(UTC) + timedelta(days=30)
    token = {"principal": principal, "sha256": digest, "expire_time": expire_time}
    return [UserDataCommand(create_token=token), UserDataCommand(delete_token={"token_id": digest[:8].hex()})]


def _command(section: str, number: int, entry: object) -> UserDataCommand:
    noun = section.removesuffix("s")
    try:
        if isinstance(entry, dict):
            entry = {key: _as_protobuf_json(key, value) for key, value in entry.items()}
        fields = {"create_token": entry} if noun == "token" else {f"update_{noun}": {noun: entry}}
        command = json_format.ParseDict(fields, UserDataCommand())
        check_command(command)
        if noun == "issuer":  # an explicit 0 means unlimited
            given = cast(dict[str, Any], entry).keys()
            command.update_issuer.clear_rate_limit = bool(
                {"operations_per_second", "operationsPerSecond"} & given
            )
    except (json_format.ParseError, RequestError, ValueError) as error:
        raise ValueError(f"invalid {noun}{f' number {number}' if number > 1 else ''}: {error}") from None
    return command


def _absence_command(period: object) -> UserDataCommand:
    command = UserDataCommand()
    try:
        command.update_quotas.absent_after.FromMilliseconds(
            int(parse_duration_ms(str(period), default_unit="s"))
        )
        check_command(command)
    except (RequestError, ValueError) as error:
        raise ValueError(f"invalid absent_after: {error}") from None
    return command


def _as_protobuf_json(key: str, value: Any) -> Any:
    """Converts the usual spellings of a digest, a key set and a time. Raises ValueError."""
    match key, value:
        case "sha256", str() if re.fullmatch("[0-9A-Fa-f]{64}", value):
            return base64.b64encode(bytes.fromhex(value)).decode()
        case "jwks", dict():
            return json.dumps(value)
        case "expire_time" | "expireTime", str():
            with suppress(ValueError):
                if (time := datetime.fromisoformat(value)).tzinfo is not None:
                    return time.isoformat()
            raise ValueError(f"{key} is {value!r}; it needs a time and a zone, as in 2030-01-31T00:00:00Z")
    return value


def _check_references(commands: list[UserDataCommand]) -> None:
    """The file is applied only once, so a failure of one of its commands could not be corrected."""
    roles = {*BUILT_IN, *(each.update_role.role.name for each in commands)}
    principals = {each.update_principal.principal.name: each.update_principal.principal for each in commands}
    holders = [each.create_token.principal for each in commands if each.HasField("create_token")]
    if unknown := {role for each in principals.values() for role in each.roles} - roles:
        raise ValueError(f"the role {min(unknown)!r} is not defined")
    if unknown := set(holders) - principals.keys():
        raise ValueError(f"the principal {min(unknown)!r} is not defined")
    if not any("admin" in principals[name].roles for name in holders):
        raise ValueError(
            "no token belongs to a principal with the role admin, and admin_certificate names none"
        )


def _subject(command: UserDataCommand) -> str:
    """Returns what a command creates, in words. It is unique within a file."""
    match command.WhichOneof(command.DESCRIPTOR.oneofs[0].name):
        case "update_role":
            return f"the role {command.update_role.role.name!r}"
        case "update_principal":
            return f"the principal {command.update_principal.principal.name!r}"
        case "update_issuer":
            return f"the issuer {command.update_issuer.issuer.name!r}"
        case "create_token":
            return f"the token with the sha256 {base64.b64encode(command.create_token.sha256).decode()}"
        case _:
            return "enabling auth"


def _check_repeats(commands: list[UserDataCommand]) -> None:
    """Only one of two different definitions would take effect."""
    firsts: dict[str, UserDataCommand] = {}
    for command in commands:
        if firsts.setdefault(_subject(command), command) != command:
            raise ValueError(f"{_subject(command)} occurs twice with different values")


def _rehearse(commands: list[UserDataCommand]) -> None:
    """Applies the entry to an empty state in memory, so that every limit of the state machine is checked.
    The time is just before the first token expires; `apply` checks the real time."""
    tokens = [each.create_token for each in commands if each.HasField("create_token")]
    time_ms = max(0, min(each.expire_time.ToMilliseconds() for each in tokens) - 1)
    batch = CommandBatch(version=BATCH_VERSION, time_ms=time_ms, groups=[{"commands": [_entry(commands)]}])
    (group,) = filter(None, Machine(_Rows()).apply(batch.SerializeToString(), 1))
    result = group.answers[0].result
    assert isinstance(result, ListResult)
    for done, (command, answer) in enumerate(zip(commands, result.answers, strict=True)):
        if not isinstance(failed := answer.result, Failed):
            continue
        if failed.reason is Reason.TOO_MUCH_WORK:
            raise ValueError(
                f"it is too large for one log entry: only about {done:,} of its {len(commands) - 1:,} "
                "items fit. Remove some tokens, and add them with `kvctl token add` when the cluster runs"
            )
        owner = f" of {command.create_token.principal!r}" if command.HasField("create_token") else ""
        problem = str(request_error(failed))
        if failed.reason is Reason.TIME_NOT_AHEAD:
            problem = f"all tokens must expire within the next {TOKEN_DAYS_MAX} days"
        raise ValueError(f"{_subject(command)}{owner} would be refused: {problem}")


class _Rows:
    """A `StateTransaction` in memory."""

    def __init__(self) -> None:
        self._rows: SortedDict[bytes, bytes] = SortedDict()

    def get(self, key: bytes) -> bytes | None:
        row: bytes | None = self._rows.get(key)
        return row

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        found = list(self._rows.irange(start, end, (True, False), reverse))
        return ((key, self._rows[key]) for key in found)

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:  # noqa: ARG002
        self._rows[key] = value

    def delete(self, key: bytes, previous: bytes) -> None:  # noqa: ARG002 - the protocol names it
        del self._rows[key]


def _entry(commands: list[UserDataCommand]) -> bytes:
    return Command(list={"commands": [Command(user_data=each) for each in commands]}).SerializeToString()


def _applicable(commands: list[UserDataCommand], node: Serving) -> list[UserDataCommand]:
    """Omits the policy for absent devices if it would delete existing users' data."""
    kept = [each for each in commands if not each.HasField("update_quotas")]
    is_new = shards.cell(node.state) is None and not any(users_after(node.state, ""))
    if is_new or len(kept) == len(commands):
        return commands
    _log.warning(
        "absent_after in initial_auth_file is ignored",
        error="the cluster is not new, and the policy deletes queued messages. To enable it, run "
        "`kvctl quota set --absent-after`",
    )
    return kept


async def apply(node: Serving, commands: list[UserDataCommand], *, has_joined: bool = False) -> None:
    """Returns once auth has been configured, by any node or administrator, or the commands have failed. A
    node that has joined proposes them only as the leader: adding a member must not lock out the clients."""
    CALLER.set(_ANONYMOUS)
    followed_s = 0.0
    while node.state.get(keys.AUTH) is None:
        followed_s = 0 if node.leader_id is None or has_joined else followed_s + POLL_S
        may_propose = node.knows_all_committed or followed_s >= LEADER_FIRST_S
        if may_propose and node.feature_level >= features.SERVED:
            try:
                await _propose(node, commands)
            except RequestError as error:
                _log.warning("initial_auth_file is not applied yet", error=str(error))
                await asyncio.sleep(1)
                continue
            return
        await asyncio.sleep(POLL_S)


async def _propose(node: Serving, commands: list[UserDataCommand]) -> None:
    """Raises RequestError if it should be tried again."""
    if not node.knows_all_committed:
        await node.fresh()
        if node.state.get(keys.AUTH) is not None:
            return
    if problem := _expiry_problem(commands, calendar_time.at(node.state, node.time_ms())):
        _log.error("initial_auth_file was not applied", problem=problem)
        return
    result = (await node.write(_entry(_applicable(commands, node)), grows_state=False)).result
    assert isinstance(result, ListResult)
    if failures := [each.result for each in result.answers if isinstance(each.result, Failed)]:
        _log.error("initial_auth_file was applied in part", problem=str(request_error(failures[0])))
    else:
        _log.info("initial_auth_file was applied")


def _expiry_problem(commands: list[UserDataCommand], now_ms: int) -> str:
    for token in (each.create_token for each in commands if each.HasField("create_token")):
        if not 0 < token.expire_time.ToMilliseconds() - now_ms <= TOKEN_DAYS_MAX * DAY_MS:
            return (
                f"the token of {token.principal} expires at {token.expire_time.ToJsonString()}, which is not "
                f"within the next {TOKEN_DAYS_MAX} days; check the clock, or correct expire_time and restart"
            )
    return ""
