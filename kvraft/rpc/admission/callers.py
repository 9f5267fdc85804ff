"""A caller's credentials, and the permissions that `kvraft.rpc.auth.authentication` derives from them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from google.protobuf.message import Message

from kvraft.api.authorization import ANONYMOUS, is_jwt, token_in
from kvraft.api.errors import RequestError
from kvraft.api.operations import Operation
from kvraft.api.reasons import Reason
from kvraft.machine.caller import NOBODY, Caller
from kvraft.rpc.core.context import CallerContext
from kvraft.transport.listeners import LOCAL
from kvraft.wire.rate_limit import Pace

TOKEN_CHARACTERS_MAX = 12 << 10
EXPIRED = "the token has expired"


class Credentials(NamedTuple):
    """The credentials that a caller presents: a token, a certificate, the admin socket, or none."""

    token: str = ""
    certificate: str = ""
    """The common name of the client certificate."""
    is_local: bool = False
    """Whether the call came through the admin socket, which only the node's own user can open."""
    is_signed: bool = False
    """Whether the token has the form of a JWT (RFC 7519). It has not been verified."""


class Permissions(Protocol):
    """The result of authentication: a caller's identity and permissions."""

    @property
    def caller(self) -> Caller:
        """The identity under which the caller's commands are applied."""
        ...

    @property
    def expire_ms(self) -> int:
        """When the caller's token expires; 0: never."""
        ...

    @property
    def allows(self) -> object:
        """A comparable value that changes when the permissions do; None: nothing is allowed."""
        ...

    @property
    def pace(self) -> Pace | None:
        """The caller's rate limit; None: unlimited."""
        ...

    def check(self, operation: Operation, request: Message | None) -> None:
        """Raises RequestError unless the operation is allowed. One without an `access` is only a container,
        whose parts are checked separately."""
        ...


class Member(Protocol):
    """The permissions of an end user."""

    user_id: str

    def check_member(self, group_id: str) -> None:
        """Raises RequestError unless this cell serves the group and the user is a member."""
        ...


class Refused:
    """The result of a failed authentication, which permits nothing."""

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
    on_change: set[Callable[[], None]] = field(default_factory=set)
    """Passes a new token on to the other cells that serve these streams."""


def credentials_of(context: CallerContext) -> Credentials:
    """Returns a caller's credentials. A token takes precedence over the admin socket and a certificate."""
    if (header := header_of(context, "authorization")) is not None:
        token = token_in(header)
        # A proxy sends ANONYMOUS for a client without a token, which must not get the proxy's own
        # certificate.
        return Credentials() if token == ANONYMOUS else credentials_of_token(token)
    if context.peer().startswith(LOCAL):
        return Credentials(is_local=True)
    auth_context: Mapping[str, Iterable[bytes]] = context.auth_context()
    names = [name.decode(errors="replace") for name in auth_context.get("x509_common_name", ())]
    return Credentials(certificate=names[0] if names else "")


def credentials_of_token(token: str) -> Credentials:
    """Returns the credentials of a caller who presents a token."""
    # One character more than the limit bounds the memory, and still fails verification as too long.
    return Credentials(token[: TOKEN_CHARACTERS_MAX + 1], is_signed=is_jwt(token))


def header_of(context: CallerContext, wanted: str) -> str | None:
    """Returns the first value of a request header."""
    for name, value in context.invocation_metadata() or ():
        if name == wanted and isinstance(value, str):
            return value
    return None
