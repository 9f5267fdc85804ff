"""A gateway's limits on its callers, in addition to the nodes' permissions: `--policy-file`."""

from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Annotated

import structlog

from kvraft.api.errors import RequestError
from kvraft.api.operations import carried, names_of_rpcs, operations
from kvraft.api.reasons import Reason
from kvraft.client.errors import PermissionDenied, ResourceExhausted
from kvraft.config import reader
from kvraft.config.values import ExplainedError, integer, list_of, size
from kvraft.v1.pipeline_pb2 import WriteCommand
from kvraft.v1.user_data_pb2 import UserDataCommand
from kvraft.wire.rate_limit import Pace

DEFAULT_STREAMS_MAX = 100

_log = structlog.get_logger(__name__)


@cache
def _pipeline_methods() -> frozenset[str]:
    """Returns the methods that a Pipeline can carry."""
    commands = {*carried(WriteCommand).values(), *carried(UserDataCommand).values()} - {UserDataCommand}
    return frozenset({"Get", *(operations()[each].name for each in commands)})


def _read_methods(names: list[str]) -> tuple[str, ...]:
    for number, name in enumerate(names, 1):
        if name not in names_of_rpcs().values():
            raise ExplainedError(f"item {number} is not the name of an RPC")
    return tuple(names)


@dataclass(frozen=True, kw_only=True)
class Policy(reader.BaseSettings):
    """The settings of the file. None means unlimited."""

    methods: Annotated[tuple[str, ...] | None, list_of("a list of RPC names", "RPC", _read_methods)] = None
    requests_per_second: Annotated[int | None, integer(1, 1 << 40)] = None
    streams_max: Annotated[int | None, integer(0, 1 << 40)] = None
    request_bytes_max: Annotated[int | None, size(1, 1 << 50)] = None
    is_streams_max_default: bool = False
    """Then it spares the callers without a token, who may be all users of an open cluster. Not a key."""

    def bytes_max(self, usual: int) -> int:
        """Returns the size limit of a request, given its limit without a policy."""
        return usual if self.request_bytes_max is None else min(self.request_bytes_max, usual)

    def allowance(self, *, is_anonymous: bool = False) -> "Allowance":
        """Returns the allowance of a new caller."""
        return Allowance(
            replace(self, streams_max=0) if is_anonymous and self.is_streams_max_default else self
        )


class Allowance:
    """One caller's remaining rate limits."""

    __slots__ = ("_pace", "_policy", "is_restricted")

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._pace = None if policy.requests_per_second is None else Pace(policy.requests_per_second)
        self.is_restricted = policy.methods is not None or self._pace is not None
        """Whether methods or the request rate are limited."""

    def take(self, method: str) -> None:
        """Admits a request. Raises PermissionDenied, ResourceExhausted."""
        if method and self.is_restricted:  # health and reflection have no name here
            self.check_method(method)
            self.count(1)

    def check_method(self, method: str) -> None:
        """Raises PermissionDenied unless the policy allows a method."""
        allowed = self._policy.methods
        # It would hide any calls behind one name, and gains nothing here, where calls are batched anyway.
        hides = method == "BatchCall" and self.is_restricted
        if hides or (allowed is not None and method not in allowed):
            raise PermissionDenied(f"this gateway does not serve {method}", reason=Reason.FORBIDDEN.name)

    def count(self, requests: int, *, is_probe: bool = False) -> None:
        """Charges requests to the rate limit. Raises ResourceExhausted."""
        if self._pace is not None:
            try:
                (self._pace.probes if is_probe else self._pace).take(requests)
            except RequestError as error:
                raise _too_much(error.reason, "the gateway's request rate limit was exceeded") from None

    def check_streams(self, count: int) -> None:
        """Admits a stream in addition to `count` open ones. Raises ResourceExhausted."""
        if self._policy.streams_max and count >= self._policy.streams_max:
            raise _too_much(
                Reason.OVERLOADED,
                f"this caller has {count} streams open, the gateway's streams_max",
            )


def _too_much(reason: Reason, what: str) -> ResourceExhausted:
    return ResourceExhausted(what, reason=reason.name, retry_after_s=reason.retry_after_ms / 1_000)


def read_policy(path: Path | None) -> Policy:
    """Reads a policy file, if there is one. Raises ConfigError."""
    policy = reader.load(Policy, path, environment={}, flags={})
    if policy.methods and "Pipeline" in policy.methods and _pipeline_methods().isdisjoint(policy.methods):
        _log.warning("the policy lists Pipeline but none of its methods, so every call in it is refused")
    if policy.streams_max is None:
        return replace(policy, streams_max=DEFAULT_STREAMS_MAX, is_streams_max_default=True)
    return policy
