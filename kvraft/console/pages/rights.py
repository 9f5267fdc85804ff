"""Principals, roles and permissions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from kvraft.client import AuthState, Grant, PermissionDenied, Token
from kvraft.console.page_request import PageRequest
from kvraft.console.table import page


@page("/auth", "Auth")
async def auth(request: PageRequest) -> Mapping[str, object]:
    """Shows roles, principals and tokens, if permitted. Every user can check their own permissions."""
    wanted, answer, problem = request.text("can").strip(), None, ""
    if wanted:
        try:
            answer = await request.is_allowed(Grant.parse(wanted))
        except ValueError as error:
            problem = str(error)
    state: AuthState | None = None
    tokens: dict[str, list[Token]] = defaultdict(list)
    try:
        state = await request.client.auth.get()
    except PermissionDenied as error:
        problem = problem or str(error)
    else:
        for token in state.tokens:
            tokens[token.principal].append(token)
    return {"state": state, "tokens": tokens, "wanted": wanted, "answer": answer, "problem": problem}
