"""The preview of an action, which is applied only after confirmation."""

from __future__ import annotations

import hashlib
import hmac
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field

_KEY = secrets.token_bytes(32)


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """An action's description, and the function that applies it. Building a plan must change nothing."""

    title: str
    effects: Sequence[str]
    """One sentence for each effect."""
    apply: Callable[[], Awaitable[str | None]] | None
    """Applies the action and returns a summary, or None after a concurrent change. Raises KvraftError. The
    field is None if the form is invalid."""
    back: str
    """The URL to return to."""
    version: int = 0
    """The revision, term or other version of the previewed state. A change invalidates the confirmation."""
    warning: str = ""
    phrase: str = ""
    """The text that the user must type to confirm, if any."""
    inputs: Mapping[str, str] = field(default_factory=dict)
    """The labels of optional inputs, by name. The confirmation does not cover their values."""
    fields: Mapping[str, str] = field(default_factory=dict)
    """The submitted form fields, which the confirmation covers. The one named `value` stays editable."""
    difference: Sequence[str] = ()
    """The lines of a unified diff."""

    def confirmation(self, cookie: str, url: str) -> str:
        """Returns an HMAC that binds the preview to the session, URL, version and fields. It serves as a CSRF
        token, and detects a stale preview."""
        parts = (
            cookie,
            url,
            str(self.version),
            *(text for pair in sorted(self.fields.items()) for text in pair),
        )
        # Length prefixes keep the boundaries between the parts unambiguous.
        message = b"".join(b"%d:%s" % (len(part), part) for part in map(str.encode, parts))
        return hmac.new(_KEY, message, hashlib.sha256).hexdigest()
