"""Principals, roles and permissions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from kvraft.client import AuthState, Grant, InvalidArgument, Token
from kvraft.console.failures import cause_of
from kvraft.console.page_request import PageRequest
from kvraft.console.table import page


@page("/auth", "Auth")
async def auth(request: PageRequest) -> Mapping[str, object]:
    """Shows roles, principals and tokens, if permitted. Every user can check their own permissions."""
    wanted, answer, problem = request.text("can").strip(), None, ""
    if wanted:
        try:
            answer = await request.client.auth.can(Grant.parse(wanted))
        except (ValueError, InvalidArgument) as error:
            problem = cause_of(error)
    state: AuthState | None = None
    tokens: dict[str, list[Token]] = defaultdict(list)
    if request.is_allowed(Grant.parse("read:auth")):
        state = await request.client.auth.get()
        for token in state.tokens:
            tokens[token.principal].append(token)
    return {"state": state, "tokens": tokens, "wanted": wanted, "answer": answer, "problem": problem}
