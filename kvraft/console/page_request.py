"""The request object that pages and actions receive."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import parse_qsl, quote, urlencode

from starlette.exceptions import HTTPException

from kvraft.client import Access, Client, Grant, KeyRange, Users, WhoAmIResult
from kvraft.console.sessions import Session
from kvraft.console.values import literal, printable, read_id, read_key

_KEY_FIELDS = ("key", "prefix", "delimiter")
_LEVELS = {Access.READ: 1, Access.WRITE: 2, Access.ADMIN: 3}


class Parameters:
    """The values of a URL's query and of a form. IDs and keys are read as the console shows them, so any
    of them survives the round trip through `link` or a text field."""

    def __init__(self, url: str) -> None:
        self._query = read_pairs(url.partition("?")[2])
        self.update({})

    def update(self, form: Mapping[str, str]) -> None:
        """Replaces the form. It overrides the query."""
        self.form = form
        self._values = {**self._query, **form}

    def has(self, name: str) -> bool:
        return name in self._values

    def text(self, name: str, default: str = "") -> str:
        """Returns a value as it was typed."""
        return self._values.get(name, default).encode(errors="surrogateescape").decode(errors="replace")

    def shown(self, name: str, default: str = "") -> str:
        """Returns an ID or key for a text field, which cannot hold every byte."""
        try:
            return printable(self.key(name, default) if name in _KEY_FIELDS else self.id(name))
        except ValueError:
            return self.text(name)

    def id(self, name: str) -> str:
        """Returns an ID. Raises ValueError."""
        return read_id(self.text(name))

    def key(self, name: str, default: str = "") -> bytes:
        """Returns a key. Raises ValueError."""
        return read_key(self._values.get(name, default))

    def number(self, name: str) -> int:
        """Returns an integer, or 0 if it is absent. Raises HTTPException."""
        text = self.text(name).strip() or "0"
        if not (text.isascii() and text.isdecimal()):
            raise HTTPException(400, f"the field {name!r} must be a number, not {text!r}")
        return int(text)


class PageRequest(Parameters):
    """A request's session and parameters. Its permissions only decide what is offered; the cluster enforces
    them."""

    def __init__(
        self, session: Session, me: WhoAmIResult, url: str, *, is_live: bool = False, is_reload: bool = False
    ) -> None:
        """`is_live`: render only the parts that auto-refresh. `is_reload`: the user has reloaded the page."""
        super().__init__(url)
        self.session = session
        self.me = me
        self.is_live = is_live
        self.is_reload = is_reload

    @property
    def client(self) -> Client:
        """A client with the session's permissions."""
        return self.session.client

    def scopes(self, access: Access = Access.READ) -> list[object]:
        """Returns the key ranges, users and resources to which the login has this access."""
        return [grant.scope for grant in self.me.grants if _LEVELS[grant.access] >= _LEVELS[access]]

    def is_allowed(self, *grants: Grant) -> bool:
        """Returns whether the login has all of these permissions."""
        return not self.me.enabled or all(
            any(_covers(scope, grant.scope) for scope in self.scopes(grant.access)) for grant in grants
        )

    def require(self, *grants: Grant) -> None:
        """Raises HTTPException unless the login has all of these permissions."""
        for grant in grants:
            if not self.is_allowed(grant):
                raise HTTPException(403, f"your roles lack the permission `{grant}`")

    def may_read(self, target: str | bytes) -> bool:
        """Returns whether the login may read a user's data, or a key."""
        scope = Users(target) if isinstance(target, str) else KeyRange.single(target)
        return self.is_allowed(Grant(Access.READ, scope))

    def may_read_some(self, kind: type[KeyRange | Users]) -> bool:
        """Returns whether the login may read any keys, or any users."""
        return not self.me.enabled or any(isinstance(scope, kind) for scope in self.scopes())


def _covers(granted: object, wanted: object) -> bool:
    if isinstance(granted, KeyRange) and isinstance(wanted, KeyRange):
        ends_within = not granted.end or b"" < wanted.end <= granted.end
        return granted.start <= wanted.start and ends_within
    if isinstance(granted, Users) and isinstance(wanted, Users):
        return wanted.prefix.startswith(granted.prefix)
    return granted == wanted


def link(url: str, **values: object) -> str:
    """Returns a URL with further query parameters. Values of None are omitted."""
    given = {
        name: literal(value) if isinstance(value, str | bytes) else value
        for name, value in values.items()
        if value is not None
    }
    query = urlencode(given, safe="/", quote_via=quote)
    return f"{url}{'&' if '?' in url else '?'}{query}" if query else url


def read_pairs(pairs: str) -> dict[str, str]:
    """Parses a query string or a URL-encoded form. Raises ValueError."""
    return dict(parse_qsl(pairs, keep_blank_values=True, errors="surrogateescape", max_num_fields=100))
