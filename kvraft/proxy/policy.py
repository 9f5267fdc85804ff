"""A gateway's limits on its callers, in addition to the nodes' permissions: `--policy-file`, in TOML.

    methods = ["SendMessage", "PullMessages", "AcknowledgeMessages"]   # all others are refused
    requests_per_second = 50       # of one token
    streams_max = 5                # of one token, at a time; 0: unlimited
    request_bytes_max = "64KiB"    # or a number of bytes

What is left out is not limited, except for the streams of a token. Callers without a token count as one.
"""

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from functools import cache
from pathlib import Path

import structlog

from kvraft.api import text_files
from kvraft.api.errors import RequestError
from kvraft.api.operations import carried, names_of_rpcs, operations
from kvraft.api.reasons import Reason
from kvraft.api.units import parse_size
from kvraft.client.errors import PermissionDenied, ResourceExhausted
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


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The settings of the file."""

    methods: tuple[str, ...] | None = None
    requests_per_second: int | None = None
    streams_max: int | None = None
    request_bytes_max: int | None = None
    is_streams_max_default: bool = False
    """Then it spares the callers without a token, who may be all users of an open cluster. Not a key."""

    def bytes_max(self, usual: int) -> int:
        """Returns the size limit of a request, given its limit without a policy."""
        return usual if self.request_bytes_max is None else min(self.request_bytes_max, usual)

    def allowance(self, *, is_anonymous: bool = False) -> Allowance:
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
    """Reads a policy file, if there is one. Raises ValueError, which names what is wrong."""
    try:
        found = {} if path is None else text_files.parse_toml(text_files.read_settings(path))
    except OSError as error:
        raise ValueError(f"{path}: {error.strerror}") from None
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None
    keys = {field.name for field in fields(Policy)} - {"is_streams_max_default"}
    if unknown := found.keys() - keys:
        raise ValueError(f"{path}: unknown setting {min(unknown)}")
    methods = found.pop("methods", None)
    if methods is not None:
        if not isinstance(methods, list):
            raise ValueError(f"{path}: methods must be a list of RPC names")
        if strange := [each for each in methods if each not in names_of_rpcs().values()]:
            raise ValueError(f"{path}: methods: unknown RPC {strange[0]}")
    if isinstance(size := found.get("request_bytes_max"), str):
        try:
            found["request_bytes_max"] = int(parse_size(size))
        except ValueError as error:
            raise ValueError(f"{path}: request_bytes_max: {error}") from None
    for name, value in found.items():
        may_be_off = name == "streams_max"
        if type(value) is not int or value < (0 if may_be_off else 1):
            raise ValueError(f"{path}: {name} must be a positive integer{' or 0' * may_be_off}")
    if methods is not None and "Pipeline" in methods and _pipeline_methods().isdisjoint(methods):
        _log.warning("the policy lists Pipeline but none of its methods, so every call in it is refused")
    if "streams_max" not in found:
        found |= {"streams_max": DEFAULT_STREAMS_MAX, "is_streams_max_default": True}
    return Policy(methods=None if methods is None else tuple(methods), **found)
