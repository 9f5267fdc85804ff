"""What a caller shows, and the judgement on them (`kvraft.rpc.authority` makes it)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple, Protocol

from google.protobuf.message import Message

from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.machine.caller import NOBODY, Caller
from kvraft.wire.pace import Pace

TOKEN_CHARACTERS_MAX = 12 << 10
EXPIRED = "the token has expired"


class Credentials(NamedTuple):
    """What a caller shows: one of these, or nothing."""

    token: str = ""
    certificate: str = ""
    """The common name in it."""
    is_local: bool = False
    """Whether they come by the socket that only the node's own user can open."""
    is_signed: bool = False
    """Whether the token looks as if an issuer had signed it (RFC 7519)."""


class Judgement(Protocol):
    """What somebody may do."""

    @property
    def caller(self) -> Caller:
        """Who it is."""
        ...

    @property
    def expire_ms(self) -> int:
        """When the token ends that was shown; 0: never."""
        ...

    @property
    def allows(self) -> object:
        """What they may do, in a form that can be compared; None: nothing."""
        ...

    @property
    def pace(self) -> Pace | None:
        """How much they may ask for; None: any number of operations."""
        ...

    def check(self, operation: Operation, request: Message | None) -> None:
        """Raises RequestError unless they may do it. An operation without an access only carries others."""
        ...


class Refused:
    """The judgement on a caller who is nobody."""

    __slots__ = ("cause", "issuer", "may_be_new", "reason")

    caller = NOBODY
    expire_ms = 0
    allows = None
    pace = None

    def __init__(
        self, reason: Reason, cause: str = "", *, may_be_new: bool = False, issuer: str = ""
    ) -> None:
        self.reason = reason
        self.cause = cause
        """For the log and the caller; never contains a part of the token."""
        self.may_be_new = may_be_new
        """Whether the token, issuer or key may be too new for this node to know."""
        self.issuer = issuer
        """The issuer whose key set lacks the token's key."""

    def check(self, _operation: Operation, _request: Message | None) -> None:
        """Raises RequestError."""
        raise RequestError.of(self.reason, self.cause)


@dataclass(slots=True, weakref_slot=True)
class LatestCredentials:
    """The credentials that a client presented last, shared by its open streams."""

    credentials: Credentials
    has_client_id: bool
    """False if the client is identified only by its connection, which a proxy may share."""
