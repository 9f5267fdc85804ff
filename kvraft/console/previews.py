"""Submitted forms, and confirmations that work once.

Every POST is stored as a preview, and redirected to the preview's URL. A GET of that URL only shows what is
stored, so no reload, Back or timer can apply anything. A confirmation applies the stored plan, and uses it up
whatever the outcome.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from time import monotonic

from kvraft.client import KvraftError, Unauthenticated
from kvraft.console.failures import EXPECTED, cause_of, status_of
from kvraft.console.page_request import PageRequest, link
from kvraft.console.plans import PartlyAppliedError, Plan
from kvraft.console.table import Action

LIFETIME_S = 8 * 3_600.0
BYTES_MAX = 64 << 20
_BYTES_PER_PREVIEW = 32 << 10
"""An allowance for a plan's small parts."""
_NOT_APPLIED = "The action was not applied."
_CHANGED = f"{_NOT_APPLIED} Its target has changed since the preview. Review it again."
_USED = "This confirmation was already used or has expired, so it was not applied now. Review the action."

Authenticate = Callable[[], Awaitable[PageRequest]]


@dataclass(slots=True)
class Preview:
    """A browser's form, with the plan and the outcome of its action."""

    cookie: str
    target: str
    """The URL of the action or page, without the preview's ID."""
    form: Mapping[str, str]
    id: str = field(default_factory=secrets.token_urlsafe)
    create_s: float = field(default_factory=monotonic)
    submit_time: datetime | None = None
    request: PageRequest | None = None
    """The request that built the plan; None if the browser was not authenticated."""
    plan: Plan | None = None
    confirmation: str = ""
    """The secret that applies the plan; empty once it is used up."""
    used_confirmation: str = ""
    """The secret of the latest submission, if that has tried to apply the plan."""
    is_superseded: bool = False
    """Whether another preview of the same target was confirmed since the latest submission began."""
    done: str = ""
    """The summary of an action that was applied."""
    problem: str = ""
    status: int = 200
    needs_login: bool = False
    work: asyncio.Task[None] | None = None
    """The handling of the latest submission. It continues if the browser disconnects."""

    @property
    def url(self) -> str:
        return link(self.target, preview=self.id)

    @property
    def size_bytes(self) -> int:
        """An estimate. The request and the plan each hold the URL and the form again."""
        input_bytes = len(self.target) + sum(len(name) + len(value) for name, value in self.form.items())
        return _BYTES_PER_PREVIEW + 3 * input_bytes + (self.plan.size_bytes if self.plan else 0)

    def refuse(self, problem: str, status: int = 409) -> None:
        self.problem, self.status = problem, status

    def fail(self, error: BaseException, outcome: str) -> None:
        """Names the cause of a failure, and then what became of the action."""
        self.needs_login = isinstance(error, Unauthenticated)
        self.refuse(f"{cause_of(error)} {outcome}".strip(), status_of(error))


class Previews:
    """The previews of all browsers, in memory only. Beyond `BYTES_MAX`, the oldest are dropped."""

    def __init__(self) -> None:
        self._previews: dict[str, Preview] = {}

    def find(self, preview_id: str, cookie: str) -> Preview | None:
        """Returns a browser's own preview, unless it has expired."""
        preview = self._previews.get(preview_id)
        if preview is None or preview.cookie != cookie or monotonic() - preview.create_s > LIFETIME_S:
            return None
        return preview

    def store(self, preview: Preview) -> Preview:
        """Adds a preview, or accounts for its new size. Those of unauthenticated browsers make room first."""
        self._previews.pop(preview.id, None)
        excess_bytes = sum(each.size_bytes for each in (preview, *self._previews.values())) - BYTES_MAX
        for other in sorted(self._previews.values(), key=lambda each: each.request is not None):
            if excess_bytes > 0 or self.find(other.id, other.cookie) is None:
                excess_bytes -= self._previews.pop(other.id).size_bytes
        self._previews[preview.id] = preview
        return preview

    def hand_over(self, cookie: str, new_cookie: str) -> None:
        """Keeps a browser's open forms for its next login. The plans were built with the old permissions."""
        for preview in self._previews.values():
            if preview.cookie == cookie and not preview.done:
                preview.cookie, preview.confirmation = new_cookie, ""

    def discard(self, cookie: str) -> None:
        """Drops a browser's previews."""
        self._previews = {key: each for key, each in self._previews.items() if each.cookie != cookie}

    async def submit(
        self, preview: Preview, action: Action, form: Mapping[str, str], authenticate: Authenticate
    ) -> None:
        """Handles a form: applies the plan that it confirms, or else builds a new one. A second submission,
        such as a double click, only waits for the outcome of the first."""
        is_repeated = (
            bool(preview.used_confirmation) and form.get("confirmation") == preview.used_confirmation
        )
        if not (preview.done or is_repeated) and (preview.work is None or preview.work.done()):
            preview.work = asyncio.create_task(self._submit(preview, action, form, authenticate))
        await settled(preview)

    async def _submit(
        self, preview: Preview, action: Action, form: Mapping[str, str], authenticate: Authenticate
    ) -> None:
        given = form.get("confirmation", "")
        is_valid = bool(given) and secrets.compare_digest(_encoded(given), _encoded(preview.confirmation))
        is_edited = any(form.get(name, "") != preview.form.get(name, "") for name in action.fields)
        previewed, previewing = preview.plan, preview.request
        preview.form = {name: form[name] for name in (*action.fields, *action.inputs) if name in form}
        preview.confirmation = preview.used_confirmation = ""
        preview.needs_login = preview.is_superseded = False
        preview.problem, preview.status, preview.submit_time = "", 200, datetime.now(UTC)
        self.store(preview)
        try:
            preview.request = request = await authenticate()
            request.update(preview.form)
            request.require(*action.needs(request))
            preview.plan = current = await action.plan(request)
        except EXPECTED as error:
            preview.fail(error, _NOT_APPLIED if given else "")
            return
        preview.confirmation = secrets.token_urlsafe()
        self.store(preview)
        if not given or (is_valid and is_edited):
            preview.problem = "Review the edited input, and confirm again." if given else ""
        elif not is_valid or previewed is None or previewing is None:
            preview.refuse(_USED)
        elif preview.is_superseded or current.state != previewed.state:
            preview.refuse(_CHANGED)
        elif previewed.phrase != form.get("typed", "").strip():
            preview.refuse(f"{_NOT_APPLIED} The confirmation text does not match.")
        else:
            previewing.update(preview.form)
            preview.used_confirmation = given
            await self._apply(preview, previewed)

    async def _apply(self, preview: Preview, plan: Plan) -> None:
        """Applies a plan. That uses up every confirmation for its target, also those of other tabs."""
        for each in (preview, *self._previews.values()):
            if each.target == preview.target:
                each.confirmation, each.is_superseded = "", True
        try:
            preview.done = await plan.apply() or ""
        except PartlyAppliedError as error:
            preview.fail(error.__cause__ or error, f"The action was applied only in part: {error}")
        except EXPECTED as error:
            is_unknown = isinstance(error, KvraftError) and error.applied != "no"
            unknown = "The action may have been applied, or may still be. Check that before you repeat it."
            preview.fail(error, unknown if is_unknown else _NOT_APPLIED)
        else:
            if not preview.done:
                preview.refuse(_CHANGED)


async def settled(preview: Preview) -> None:
    """Waits until a preview's latest submission is handled."""
    if preview.work is not None:
        await asyncio.shield(preview.work)


def _encoded(text: str) -> bytes:
    return text.encode(errors="replace")
