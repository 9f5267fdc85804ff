"""The invitation that `kvctl member add` prints and `--join` accepts.

The cluster binds an invitation to the first data directory that uses it.
"""

from __future__ import annotations

import base64
import binascii
import json
from dataclasses import asdict, dataclass

_PREFIX = "kvraft1-"
_FIELDS = {"cluster_id": int, "cluster_name": str, "node_id": int, "client_address": str, "peer_address": str}


@dataclass(frozen=True, slots=True, kw_only=True)
class Invitation:
    """The identity and addresses of a new member."""

    cluster_id: int
    cluster_name: str
    node_id: int
    """ID assigned to the new node."""
    client_address: str
    peer_address: str
    """Advertised peer address, as host:port."""
    cell: int = 0

    def encode(self) -> str:
        """Returns the text: letters, digits, hyphens and underscores."""
        fields = json.dumps(asdict(self), separators=(",", ":")).encode()
        return _PREFIX + base64.urlsafe_b64encode(fields).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Invitation:
        """Parses the output of `encode`. Raises ValueError."""
        encoded = text.strip().removeprefix(_PREFIX)
        if encoded == text.strip():
            raise ValueError(f"{text!r} does not begin with {_PREFIX}")
        try:
            padded = encoded + "=" * (-len(encoded) % 4)
            fields = json.loads(base64.b64decode(padded, altchars=b"-_", validate=True))
        except (binascii.Error, UnicodeDecodeError, RecursionError) as error:
            raise ValueError(f"{text!r} is truncated or corrupt") from error
        types = {name: type(value) for name, value in fields.items()} if isinstance(fields, dict) else {}
        if types not in (_FIELDS, {**_FIELDS, "cell": int}):
            raise ValueError(f"{text!r} was created by another version")
        return cls(**fields)
