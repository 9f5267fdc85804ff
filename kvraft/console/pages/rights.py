"""Who may do what."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from kvraft.client import AuthState, Grant, PermissionDenied, Token
from kvraft.console.page_request import Asked
from kvraft.console.table import page


@page("/auth", "Auth")
async def auth(asked: Asked) -> Mapping[str, object]:
    """Roles, principals and tokens, for those who may see them; and for everybody what they may do."""
    wanted, answer, problem = asked.text("can").strip(), None, ""
    if wanted:
        try:
            answer = await asked.may(Grant.parse(wanted))
        except ValueError as error:
            problem = str(error)
    state: AuthState | None = None
    tokens: dict[str, list[Token]] = defaultdict(list)
    try:
        state = await asked.client.auth.get()
    except PermissionDenied as error:
        problem = problem or str(error)
    else:
        for token in state.tokens:
            tokens[token.principal].append(token)
    return {"state": state, "tokens": tokens, "wanted": wanted, "answer": answer, "problem": problem}
