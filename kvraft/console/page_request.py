"""The request object that pages and actions receive."""

from __future__ import annotations

from urllib.parse import parse_qsl, quote, urlencode

from starlette.exceptions import HTTPException

from kvraft.api.limits import KEY_BYTES_MAX
from kvraft.client import Client, Grant, WhoAmIResult
from kvraft.console.sessions import Session
from kvraft.console.values import printable


class PageRequest:
    """A request's session and parameters. Arbitrary bytes survive the round trip through `link` and
    `data`."""

    def __init__(
        self,
        session: Session,
        me: WhoAmIResult,
        cookie: str,
        url: str,
        form: dict[str, str],
        *,
        is_live: bool,
    ) -> None:
        """`url`: path and query, which override the form. `is_live`: render only the parts that
        auto-refresh."""
        self.session = session
        self.me = me
        self.cookie = cookie
        self.url = url
        self.is_live = is_live
        self._allowed: dict[Grant, bool] = {}
        self._values = form | read_pairs(url.partition("?")[2])

    @property
    def client(self) -> Client:
        """A client with the session's permissions."""
        return self.session.client

    async def is_allowed(self, grant: Grant) -> bool:
        """Checks a permission with the cluster. The result is cached for this request."""
        if self.me.enabled and grant not in self._allowed:
            self._allowed[grant] = await self.client.auth.can(grant)
        return self._allowed.get(grant, True)

    def text(self, name: str, default: str = "") -> str:
        return self.data(name, default.encode()).decode(errors="replace")

    def data(self, name: str, default: bytes = b"") -> bytes:
        """A text field cannot hold every byte. It shows its initial value escaped, and the form sends the
        original as `NAME_hex`, which replaces that text again."""
        value = self._values.get(name)
        if value is None:
            return default
        original = bytes.fromhex(self._values.get(f"{name}_hex", ""))
        if len(original) > KEY_BYTES_MAX or not value.startswith(printable(original)):
            original = b""
        return original + value.removeprefix(printable(original)).encode("utf-8", "surrogateescape")

    def number(self, name: str) -> int:
        """Returns an integer parameter, or 0 if it is absent. Raises HTTPException."""
        text = self.text(name).strip() or "0"
        if not (text.isascii() and text.isdecimal()):
            raise HTTPException(400, f"{name} must be a number, not {text!r}")
        return int(text)


def link(path: str, **values: object) -> str:
    """Returns a path with a query string. Values of None are omitted."""
    given = {name: value for name, value in values.items() if value is not None}
    query = urlencode(given, safe="/", quote_via=quote)
    return f"{path}?{query}" if query else path


def read_pairs(pairs: str) -> dict[str, str]:
    """Parses a query string or a URL-encoded form. Raises ValueError."""
    return dict(parse_qsl(pairs, keep_blank_values=True, errors="surrogateescape", max_num_fields=100))
