"""What a new node is told to join a cluster: the text that `kvctl member add` prints and `--join` takes.

It is good for one data directory: the cluster remembers the first one that comes with it.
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
    """A place in a cluster."""

    cluster_id: int
    cluster_name: str
    node_id: int
    """The id that the new node was given."""
    client_address: str
    peer_address: str
    """host:port where the others will look for it."""

    def encode(self) -> str:
        """Returns the text: letters, digits, hyphens and underscores."""
        fields = json.dumps(asdict(self), separators=(",", ":")).encode()
        return _PREFIX + base64.urlsafe_b64encode(fields).decode().rstrip("=")

    @classmethod
    def decode(cls, text: str) -> Invitation:
        """Returns what a text says. Raises ValueError if `encode` does not write such a one."""
        encoded = text.strip().removeprefix(_PREFIX)
        if encoded == text.strip():
            raise ValueError(f"{text!r} does not begin with {_PREFIX}")
        try:
            padded = encoded + "=" * (-len(encoded) % 4)
            fields = json.loads(base64.b64decode(padded, altchars=b"-_", validate=True))
        except (binascii.Error, UnicodeDecodeError, RecursionError) as error:
            raise ValueError(f"{text!r} was cut short or changed") from error
        if not isinstance(fields, dict) or {name: type(value) for name, value in fields.items()} != _FIELDS:
            raise ValueError(f"{text!r} is of another version")
        return cls(**fields)
