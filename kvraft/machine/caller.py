"""The caller of a command when auth is enabled, and whose resources it may use."""

from __future__ import annotations

from typing import NamedTuple

END_USER = "user:"
"""What the name of an end user begins with where that of a principal could stand."""


class Caller(NamedTuple):
    """A principal. Leases and registered clients are of who has asked for them."""

    name: str = ""
    """Empty if auth was disabled, or the caller is a node."""
    is_operator: bool = False
    """Whether they administer the cluster, and may use what is others'."""
    rights_revision: int = 0
    """The permissions revision at authentication; 0: later permission changes do not matter."""

    def may_use(self, owner: str) -> bool:
        """Returns whether they may use what is `owner`'s; empty: what is nobody's in particular."""
        return not owner or not self.name or self.is_operator or owner == self.name


NOBODY = Caller()
