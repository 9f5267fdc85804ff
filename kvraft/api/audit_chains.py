"""The hash chains of the audit log.

Deletions have a chain for each principal and method, because each such chain drops its oldest entries on its
own. All other entries form the main chain.
"""

from __future__ import annotations

MAIN = ("", "")


def chain_of(action: str, principal: str, subject: str) -> tuple[str, str]:
    """Returns the chain of an entry. `action` is spelled as in an export."""
    return (principal, subject.partition(" ")[0]) if action == "delete" else MAIN
