"""Imports the conversations of a `Spool`: many at once, and the requests of each one after the other.

The cluster recognizes imported messages, so every request can be retried, and a run needs no checkpoint.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from google.protobuf.message import Message

from kvctl.import_export.history_batches import Batch, batches, empty_request
from kvctl.import_export.history_former_ids import FormerIds
from kvctl.import_export.history_lines import direct_conversation, direct_users
from kvctl.import_export.history_order import Turn, Turns
from kvctl.import_export.history_report import PROBLEMS, Counts, Demand, Note, Scope
from kvctl.import_export.history_spool import Spool
from kvctl.import_export.message_import import RETRY_S, RETRY_S_MAX, Policy
from kvraft.api import limits, media_uris
from kvraft.client import Client, errors
from kvraft.client.users.commands import write
from kvraft.v1.group_pb2 import ImportGroupRequest
from kvraft.v1.message_pb2 import ImportHistoryRequest, ImportHistoryResponse

T = TypeVar("T")
_Response = ImportHistoryResponse
_TRANSIENT = (errors.Unavailable, errors.DeadlineExceeded, errors.OutcomeUnknown, errors.ResourceExhausted)
_OF_CONVERSATION = (
    "IMPORT_REFUSED",
    "INVALID_ARGUMENT",
    "GROUP_",
    "TOO_MANY_GROUPS",
    "TOO_MANY_MEDIA",
    "MEDIA_",
)
"""Prefixes of the reasons that stop only one conversation."""
_REMEDIES = {
    "GROUP_NOT_FOUND": "; give it a valid `group` line",
    "MEDIA_TOO_LARGE": "; raise `media_file_bytes_max`, or omit the message with --bad-lines skip",
}
_WRITTEN = (_Response.OUTCOME_IMPORTED, _Response.OUTCOME_UPDATED)


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The options of `kvctl msg import --history`."""

    dry_run: bool = False
    update: bool = False
    prune: bool = False
    no_evict: bool = True
    bad_lines: Policy = Policy.STOP
    concurrency: int
    """It bounds the messages in flight, so that live traffic waits little."""
    patience_s: float


async def create_user(client: Client, user_id: str) -> None:
    """Creates a missing user without a device, by an empty import."""
    await write(client._pipeline, "import_history", ImportHistoryRequest(user_id=user_id, peer_id=user_id))


def _ends_with_conflict(request: ImportHistoryRequest, response: ImportHistoryResponse) -> bool:
    """Returns `follows_conflict` for the next request."""
    for outcome in reversed(response.outcomes):
        if outcome == _Response.OUTCOME_CONFLICT or (
            request.update and outcome == _Response.OUTCOME_OUT_OF_ORDER
        ):
            return True
        if outcome in (_Response.OUTCOME_PRESENT, _Response.OUTCOME_IMPORTED):
            return False
    return request.follows_conflict


class HistoryImporter:
    """One run. `note` receives the lines for stderr."""

    def __init__(self, client: Client, spool: Spool, options: Options, note: Note) -> None:
        self._client, self._spool, self._options, self._note = client, spool, options, note
        self._room, self._is_freed = options.concurrency, asyncio.Event()
        self._counts, self._demand, self._turns = Counts(), Demand(), Turns()
        self._incomplete: set[str] = set()
        self._written: set[str] = set()
        """The conversations that this run has changed."""
        self._skipped_lines: set[int] = set()
        """The numbers of the lines that were skipped."""
        self._is_sharded = False
        self.done = 0
        """The messages that have an outcome."""

    async def run(self) -> Counts:
        """Raises KvraftError if the cluster refuses all imports, or stays unavailable."""
        await self._adopt_former_ids()
        await self._for_each(self._spool.conversations(), self._import)
        if self._is_sharded and self._written:
            # An unchanged conversation can have lost messages to those of another.
            complete = (each for each in self._spool.conversations() if each[0] not in self._incomplete)
            await self._for_each(complete, self._verify)
        for limit, remedy in self._demand.exceeded():
            self._counts.exceeded_limits.append(limit)
            self._note(f"kvctl: too low: {limit}; use '{remedy}'")
        return self._counts

    async def _adopt_former_ids(self) -> None:
        former = FormerIds(
            self._spool, self._write, lambda group_id: self._call(partial(self._client.groups.get, group_id))
        )
        await former.adopt_groups()
        await former.adopt_messages()

    async def _for_each(
        self, conversations: Iterable[tuple[str, int]], step: Callable[[str, Turn], Awaitable[None]]
    ) -> None:
        try:
            async with asyncio.TaskGroup() as tasks:
                for conversation, size in conversations:
                    while self._room <= 0:
                        self._is_freed.clear()
                        await self._is_freed.wait()
                    self._room -= (batch_size := min(size, limits.IMPORT_MESSAGES_MAX))
                    turn = self._turns.take(self._users_of(conversation))
                    tasks.create_task(self._run_step(step, conversation, turn, batch_size))
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None

    def _users_of(self, conversation: str) -> list[str]:
        """Returns the users who list a conversation, if the file names them."""
        if users := direct_users(conversation):
            return users
        line = self._spool.group_line(conversation)
        return [each.user_id for each in ImportGroupRequest.FromString(line.encoded).members] if line else []

    async def _run_step(
        self, step: Callable[[str, Turn], Awaitable[None]], conversation: str, turn: Turn, batch_size: int
    ) -> None:
        """Runs a step for a conversation, and then frees its turn and its share of the concurrency. An error
        that concerns only this conversation is reported, and any other ends the import."""
        try:
            await step(conversation, turn)
        except errors.KvraftError as error:
            if not error.reason.startswith(_OF_CONVERSATION):
                raise
            self._report_refusal(conversation, f"{error}{_REMEDIES.get(error.reason, '')}")
        except OSError as error:
            self._report_refusal(conversation, str(error))
        await self._turns.end(turn)
        self._room += batch_size
        self._is_freed.set()

    def _report_refusal(self, conversation: str, cause: str) -> None:
        name = " and ".join(direct_users(conversation)) or f"group {conversation}"
        self._incomplete.add(conversation)
        self._counts.refused.append(name)
        self._note(f"kvctl: refused: {name}: {cause}")

    async def _import(self, conversation: str, turn: Turn) -> None:
        options, charged, inexact = self._options, set[Scope](), set[str]()
        if (line := self._spool.group_line(conversation)) is not None:
            group = ImportGroupRequest.FromString(line.encoded)
            group.update, group.validate_only = options.update, options.dry_run
            await self._write("import_group", group)
        elif options.dry_run and not direct_users(conversation):  # a validation accepts a missing group
            await self._call(partial(self._client.groups.get, conversation))
        follows_conflict = False
        for batch in batches(self._spool, conversation):
            if batch.is_last and not options.dry_run:
                await turn.wait()
            request, response = await self._send(batch, follows_conflict=follows_conflict)
            follows_conflict = _ends_with_conflict(request, response)
            if response.is_sharded and request.peer_id:
                await self._compare_peer(request, response)
            await self._count(conversation, batch, request, response)
            self._demand.add(request, response, charged)
            inexact.update(response.inexact_read_user_ids)
        self._report_read_lines(conversation, inexact)
        self._demand.forget_met(charged)
        # If IDs have changed, a message that the file seems to lack may be another line's only copy.
        if options.prune and conversation not in self._incomplete:
            await self._prune(conversation)

    async def _send(
        self, batch: Batch, *, follows_conflict: bool
    ) -> tuple[ImportHistoryRequest, ImportHistoryResponse]:
        """Imports a batch. Its file is uploaded only if the cluster asks for it, so that no deleted file
        returns. If that is skipped, its line is removed from the batch."""
        options, request = self._options, batch.request()
        request.update, request.validate_only = options.update, options.dry_run
        request.follows_conflict = follows_conflict
        request.allow_eviction = not (options.no_evict or options.dry_run)
        # A cluster at feature level 8 needs these three.
        request.prevent_eviction = options.no_evict and not options.dry_run
        request.update_views = request.keep_user_reactions = True
        try:
            return request, await self._write("import_history", request)
        except errors.NotFound as error:
            if not (batch.lines and batch.lines[-1][1].path) or error.reason != "MEDIA_NOT_FOUND":
                raise
        if not await self._upload(batch, request):
            del batch.lines[-1], request.messages[-1]
        return request, await self._write("import_history", request)

    async def _upload(self, batch: Batch, request: ImportHistoryRequest) -> bool:
        """Uploads the file of a batch. Returns False if its line is skipped instead."""
        (number, line), media = batch.lines[-1], request.messages[-1].message.media
        user_id, media_id = media_uris.parse(media.uri) or ("", "")
        await self._call(partial(create_user, self._client, user_id))
        upload = self._client.media.upload
        try:
            await self._call(
                partial(upload, user_id, line.path, mime_type=media.mime_type, media_id=media_id)
            )
        except errors.KvraftError as error:
            if error.reason != "MEDIA_TOO_LARGE" or self._options.bad_lines is not Policy.SKIP:
                self._note(f"kvctl: line {number:,}: cannot upload {line.path!r}")
                raise
            self._note(f"kvctl: line {number:,}: skipped {line.path!r}: {error}")
            self._skipped_lines.add(number)
            self._counts.skipped += 1
            self.done += 1
            return False
        return True

    async def _compare_peer(self, request: ImportHistoryRequest, response: ImportHistoryResponse) -> None:
        """Corrects the outcomes of messages that a user has hidden, whose text only the peer's cell has."""
        hidden = [
            at for at, each in enumerate(response.outcomes) if each == _Response.OUTCOME_CHANGED_BY_USER
        ]
        if not hidden:
            return
        reverse = empty_request(direct_conversation(request.peer_id, request.user_id))
        reverse.validate_only, reverse.update = True, request.update and request.validate_only
        reverse.messages.extend(request.messages[at] for at in hidden)
        for at, outcome in zip(hidden, (await self._write("import_history", reverse)).outcomes, strict=True):
            response.outcomes[at] = outcome

    async def _count(
        self, conversation: str, batch: Batch, request: ImportHistoryRequest, response: ImportHistoryResponse
    ) -> None:
        counts, options = self._counts, self._options
        counts.unlinked_replies += response.unlinked_replies
        counts.evicted += response.evicted
        self._is_sharded |= response.is_sharded
        for (number, line), outcome in zip(batch.lines, response.outcomes, strict=True):
            # An earlier run may have skipped the file, and then imported later messages.
            may_be_skipped = line.path and options.bad_lines is Policy.SKIP and not options.dry_run
            if (
                outcome == _Response.OUTCOME_OUT_OF_ORDER
                and may_be_skipped
                and not await self._upload(batch, request)
            ):
                continue
            self.done += 1
            counts.add(outcome)
            if outcome in PROBLEMS:
                self._note(f"kvctl: line {number:,} {PROBLEMS[outcome]} (ID {line.key!r})")
                self._incomplete.add(conversation)
            elif outcome in _WRITTEN and not options.dry_run:
                self._written.add(conversation)

    def _report_read_lines(self, group_id: str, user_ids: set[str]) -> None:
        """Names the `read` lines that the cluster could not place exactly."""
        self._counts.inexact_read_lines += len(user_ids)
        for user_id in sorted(user_ids):
            self._note(
                f"kvctl: the `read` line of {user_id!r} in group {group_id!r} may have left messages unread, "
                "because too many membership events or deleted messages lie between the imported ones"
            )

    async def _prune(self, conversation: str) -> None:
        """Deletes the imported messages that the file lacks. Either user of a direct conversation may be the
        only one who has a message."""
        users = direct_users(conversation)
        other_side = direct_conversation(*reversed(users)) if users else conversation
        deleted: set[str] = set()
        for side in dict.fromkeys((conversation, other_side)):
            listing = empty_request(side)
            listing.validate_only, listing.list_after_revision = True, 0
            while True:
                page = await self._write("import_history", listing)
                gone = [
                    each
                    for each in dict.fromkeys(page.listed_message_ids)
                    if each not in deleted and not self._spool.has_message(conversation, each)
                ]
                await self._delete(side, gone)
                deleted.update(gone)
                if not page.next_revision:
                    break
                listing.list_after_revision = page.next_revision

    async def _delete(self, conversation: str, message_ids: list[str]) -> None:
        for start in range(0, len(message_ids), limits.IMPORT_MESSAGES_MAX):
            request = empty_request(conversation)
            request.update, request.validate_only = True, self._options.dry_run
            request.deleted_message_ids.extend(message_ids[start : start + limits.IMPORT_MESSAGES_MAX])
            await self._write("import_history", request)
            self._counts.deleted += len(request.deleted_message_ids)

    async def _verify(self, conversation: str, _: Turn) -> None:
        """Compares a conversation again. The cell of a peer applies its part after the response, and may then
        drop messages or evict others. A cell may also have been restored meanwhile."""
        for batch in batches(self._spool, conversation):
            batch.lines = [each for each in batch.lines if each[0] not in self._skipped_lines]
            request = batch.request()
            request.update = request.validate_only = True
            response = await self._write("import_history", request)
            for (number, line), outcome in zip(batch.lines, response.outcomes, strict=True):
                if outcome in PROBLEMS:
                    cause = PROBLEMS[outcome]
                elif outcome in _WRITTEN and conversation in self._written:
                    cause = "did not reach every cell; import again with --update"
                else:
                    continue
                self._counts.missing += 1
                self._note(f"kvctl: line {number:,} {cause} (ID {line.key!r})")

    async def _write(self, kind: str, request: Message) -> Any:
        """The library has no method for these commands, whose requests kvctl builds from stored bytes."""
        return (await self._call(partial(write, self._client._pipeline, kind, request)))[1]

    async def _call(self, call: Callable[[], Awaitable[T]]) -> T:
        """Retries a call while the cluster is unavailable or busy."""
        now_s = asyncio.get_running_loop().time
        gives_up_s, backoff_s = now_s() + self._options.patience_s, RETRY_S
        while True:
            try:
                return await call()
            except _TRANSIENT as error:
                if now_s() >= gives_up_s or error.reason == "MEDIA_QUOTA_EXCEEDED":
                    raise
            await asyncio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, RETRY_S_MAX)
