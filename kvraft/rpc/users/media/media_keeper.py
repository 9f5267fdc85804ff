"""Ties the object store to the replicated state: which store is the cluster's, and who may change it.

The state records a store ID and a marker, and the store holds that marker. A node compares them before it
writes or deletes, so it notices a private directory, a missing mount or another cluster's store. A restore
clears the recorded marker, which leaves the store read-only until an operator adopts it.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import islice
from typing import Any

import structlog

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.internal.v1.cell_peer_pb2 import ReadRowsRequest
from kvraft.internal.v1.media_row_pb2 import MediaStoreRow
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import UserDataResult
from kvraft.machine.users.media import media_rows
from kvraft.media.settings import MediaSettings
from kvraft.media.store import SHARDS, MediaStore, StoreError
from kvraft.node.cells.host import read_map
from kvraft.node.cells.retry import Retries
from kvraft.node.protocols import levels
from kvraft.node.serving import Serving
from kvraft.rpc.core.failures import request_error_of
from kvraft.rpc.users.media.media_rewrites import Rewrites

POLL_S = 0.5
FOLLOWER_POLLS = 10
"""A follower collects garbage that the leader has left for this many polls: the leader may have no store."""
RETRY_S, RETRY_S_MAX = 5.0, 60.0
_BATCH = 64
_NAMES_AT_ONCE = 1_000
_DELETES_AT_ONCE = 4
_NOT_SET = "`media_store` is not set; a cluster of several nodes needs one store that all of them share"
_FOREIGN = "this node's `media_store` is not the store that holds the cluster's files"
_NOT_OWNED = (
    "the media store is read-only because this cluster does not own it; after a restore, run "
    "`kvctl media adopt`"
)

_log = structlog.get_logger(__name__)


class MediaKeeper:
    """The object store of one node, and its garbage collection."""

    def __init__(self, node: Serving, settings: MediaSettings) -> None:
        self._node = node
        self.cells = node.cells
        self.settings = settings
        self.store = MediaStore(settings)
        self.rewrites = Rewrites()
        self.counts = Counter[str]()
        """For metrics: uploaded_bytes, downloaded_bytes, deleted_files, store_errors."""
        self.undeletable: dict[bytes, tuple[float, float]] = {}
        """The garbage entries that this node has failed to delete, each with the time of the failure and its
        backoff."""
        self._tried = b""
        """The last entry of the garbage list that this node has tried to delete."""
        self._binding = asyncio.Lock()
        self._copy = MediaStoreRow()
        self._prefetch_s = 0.0

    async def write(self, kind: str, *, grows: bool = False, **fields: Any) -> tuple[int, Any]:
        """Proposes an internal media command. Returns its revision and response. Raises RequestError."""
        command = command_pb2.Command(user_data={kind: fields})
        answer = await self._node.write(command.SerializeToString(), grows_state=grows)
        assert isinstance(answer.result, UserDataResult), answer
        return answer.revision, answer.result.response

    @contextmanager
    def reporting(self) -> Iterator[None]:
        """Turns a StoreError into a RequestError. Paths and endpoints appear only in the log."""
        try:
            yield
        except StoreError as error:
            self.counts["store_errors"] += 1
            _log.error("media store failed", error=str(error))
            raise RequestError.of(Reason.MEDIA_STORE_UNAVAILABLE) from None

    async def is_in_use(self, user_id: str, media_id: str, object_name: bytes) -> bool:
        """Returns whether an object still belongs to a file or reservation. Raises RequestError."""
        file = media_rows.file_key(user_id, media_id)
        row = await self.cells.read(lambda state: media_rows.find(state, file))
        return row is not None and row.object_name == object_name

    async def _identity(self, *, refresh: bool = False) -> MediaStoreRow:
        """Returns the store's ID and marker. Cell 0 records them, and other cells keep a copy, so that they
        serve files while it is down."""
        if not self.cells.cell_id:
            return media_rows.store(self._node.state)
        if refresh or not self._copy.store_id:
            self._copy = await self.cells.read(media_rows.store)
        return self._copy

    async def readable_id(self) -> bytes:
        """Returns the ID under which this node looks for objects. Raises RequestError."""
        if not self.settings.location:
            raise self._misconfigured(_NOT_SET)
        return (await self._identity()).store_id

    async def owned_id(self) -> bytes:
        """Returns the store ID if this cluster owns this node's store. Raises RequestError, StoreError."""
        store_id = await self.readable_id()
        if problem := await self._ownership_problem(store_id):
            raise self._misconfigured(problem)
        return store_id

    async def _ownership_problem(self, store_id: bytes) -> str:
        """Returns why this cluster does not own the store, or "". A mismatch is checked again with a fresh
        copy, because an adoption changes the marker."""
        found = await self.store.marker(store_id)
        if found is None:
            return _FOREIGN
        for refresh in (False, True):
            recorded = (await self._identity(refresh=refresh)).marker
            if recorded and found == recorded.hex().encode():
                return ""
        return _NOT_OWNED

    @property
    def is_unset(self) -> bool:
        """Whether uploads need a `media_store`, because the default is private to this node."""
        return self.settings.is_private and (len(self._node.members.members) > 1 or self.cells.is_sharded)

    async def check(self) -> str:
        """Returns what is misconfigured; empty if nothing is. Raises RequestError, StoreError."""
        self.store.notice_remount()
        if store_id := media_rows.store(self._node.state).store_id or self._copy.store_id:
            if self.is_unset:
                return _NOT_SET
            if await self._ownership_problem(store_id):
                await self._node.fresh()  # this node may be behind an adoption
                if problem := await self._ownership_problem(store_id):
                    return problem
        if not self.is_unset:
            await self.store.probe()
        return ""

    async def id_for_upload(self) -> bytes:
        """Like `owned_id`. The cluster's first upload records the store."""
        self._check_shared()
        await self._node.fresh()
        async with self._binding:
            if not await self.readable_id():
                await self._bind(b"")
        return await self.owned_id()

    async def missing(self) -> RequestError:
        """Returns the error for a stored file whose content this node cannot read. Raises StoreError."""
        if await self.store.marker(await self.readable_id()) is None:
            return self._misconfigured(_FOREIGN)
        self.counts["store_errors"] += 1
        return RequestError.of(Reason.MEDIA_LOST)

    async def adopt(self) -> int:
        """Takes over this node's store. Returns the revision. Raises RequestError, StoreError."""
        self._check_shared()
        await self._node.fresh()
        async with self._binding:
            return await self._bind(await self.readable_id())

    async def _unknown(self, names: list[bytes]) -> list[bytes]:
        """Returns the listed objects that no cell has a row for. An upload is reserved before it is stored,
        so a fresh state knows every object that is in use."""
        await self._node.fresh()
        if not self.cells.is_sharded:
            return [each for each in names if self._node.state.get(media_rows.OBJECTS + each) is None]
        return await Retries(self.cells).run(partial(self._unknown_to_cells, names))

    async def _unknown_to_cells(self, names: list[bytes]) -> list[bytes]:
        """Asks every cell for the objects. If the map changed meanwhile, raises SHARD_MOVED for a retry,
        because a move could hide an object from both of its cells."""
        request = ReadRowsRequest(keys=[media_rows.OBJECTS + each for each in names])
        unknown, before = set(request.keys), await read_map(self.cells)
        for cell_id in set(before.owners):
            rows = (await self.cells.read_rows(cell_id, request)).rows
            unknown &= {each.key for each in rows if not each.HasField("value")}
        if (await read_map(self.cells)).version != before.version:
            raise RequestError.of(Reason.SHARD_MOVED)
        return [each for each in names if media_rows.OBJECTS + each in unknown]

    async def delete_unknown(self) -> int:
        """Deletes the objects that no cell lists. Raises RequestError, StoreError."""
        deleted = failed = 0
        for shard in range(SHARDS):
            store_id = await self.owned_id()
            names = await self.store.names(store_id, shard)
            for first in range(0, len(names), _NAMES_AT_ONCE):
                for name in await self._unknown(names[first : first + _NAMES_AT_ONCE]):
                    is_deleted = await self._delete(store_id, name)
                    deleted, failed = deleted + is_deleted, failed + (not is_deleted)
                await asyncio.sleep(0)
        if failed:
            raise StoreError(f"{failed} unknown objects cannot be deleted; {deleted} others were")
        return deleted

    async def collect_garbage(self) -> None:
        """Deletes the objects on the garbage list until it is cancelled. New entries precede retries."""
        oldest, polls = list[bytes](), 0
        while self.settings.location:
            await self._prefetch_identity()
            may_delete = self._node.refusal is None and levels.is_served(self._node.feature_level)
            first = self._untried(1) if may_delete else []
            # A follower joins in once the same entry has stayed first for `FOLLOWER_POLLS`, and until the
            # list is empty.
            is_left = polls >= FOLLOWER_POLLS
            oldest, polls = first, polls + 1 if first and (first == oldest or is_left) else 0
            entries = self._untried(_BATCH) if first and (self._node.leads or is_left) else []
            entries = entries or (self._due_again() if may_delete else [])
            if not entries:
                await asyncio.sleep(POLL_S)
                continue
            try:
                with self.reporting():
                    await self._collect(entries)
            except Exception as error:  # noqa: BLE001 - `request_error_of` logs unexpected errors
                failure = request_error_of(error, self._node.fail, "media garbage collection")
                _log.warning("media garbage not collected", reason=failure.reason.name)
                await asyncio.sleep(RETRY_S)

    async def _prefetch_identity(self) -> None:
        """Reads the copy before a request needs it, when cell 0 may be down."""
        cells, now_s = self.cells, time.monotonic()
        if cells.cell_id and cells.is_sharded and not self._copy.store_id and now_s >= self._prefetch_s:
            self._prefetch_s = now_s + RETRY_S
            with suppress(RequestError):
                await self._identity()

    def _untried(self, count: int) -> list[bytes]:
        """Returns the next entries of the garbage list, which grows only at its end."""
        rows = self._node.state.scan(media_rows.GARBAGE + self._tried + b"\0", prefix_end(media_rows.GARBAGE))
        return [row_key[len(media_rows.GARBAGE) :] for row_key, _ in islice(rows, count)]

    def _due_again(self) -> list[bytes]:
        """Returns a few of the entries that have failed. Forgets those that another node has deleted."""
        due, now_s = list[bytes](), time.monotonic()
        for entry, (failed_s, delay_s) in list(islice(self.undeletable.items(), _BATCH)):
            if self._node.state.get(media_rows.GARBAGE + entry) is None:
                del self.undeletable[entry]
            elif now_s >= failed_s + delay_s:
                due.append(entry)
        return due[:_DELETES_AT_ONCE]

    async def _collect(self, entries: list[bytes]) -> None:
        """Deletes the objects of garbage entries, and only then their entries, so that a crash leaks no
        object. A failure doubles that entry's backoff."""
        store_id, deleted = await self.owned_id(), list[bytes]()
        for first in range(0, len(entries), _DELETES_AT_ONCE):
            some = entries[first : first + _DELETES_AT_ONCE]
            results = await asyncio.gather(
                *(self._delete(store_id, each[-media_rows.NAME_BYTES :]) for each in some)
            )
            for entry, is_deleted in zip(some, results, strict=True):
                if is_deleted:
                    deleted.append(entry)
                else:
                    _, delay_s = self.undeletable.pop(entry, (0.0, RETRY_S / 2))
                    self.undeletable[entry] = time.monotonic(), min(2 * delay_s, RETRY_S_MAX)
        if deleted:
            await self.write("forget_media", entries=deleted)
            self.counts["deleted_files"] += len(deleted)
        for entry in deleted:
            self.undeletable.pop(entry, None)
        self._tried = max(self._tried, *entries)

    async def _delete(self, store_id: bytes, name: bytes) -> bool:
        """Returns whether an object is gone. A failure is logged and counted."""
        try:
            await self.store.delete(store_id, name)
        except StoreError as error:
            self.counts["store_errors"] += 1
            _log.error("media store cannot delete an object", object=name.hex(), error=str(error))
            return False
        return True

    async def _bind(self, known_id: bytes) -> int:
        """Records this node's store as the cluster's, and returns the revision. The new marker is written
        first, so that the state never names a store without one."""
        store_id = known_id or secrets.token_bytes(media_rows.NAME_BYTES)
        marker = secrets.token_bytes(media_rows.NAME_BYTES)
        await self.store.set_marker(store_id, marker.hex().encode())
        revision, _ = await self.write(
            "bind_media_store", store_id=store_id, marker=marker, adopt=bool(known_id)
        )
        if not self.cells.cell_id:
            await self._node.at_least(revision)
        if (await self._identity(refresh=True)).store_id != store_id:  # another node was first
            await self.store.discard(store_id)
        return revision

    def _check_shared(self) -> None:
        if self.is_unset:
            raise self._misconfigured(_NOT_SET)

    def _misconfigured(self, what: str) -> RequestError:
        self.counts["store_errors"] += 1
        _log.error("media store misconfigured", error=what, media_store=self.settings.location)
        return RequestError.of(Reason.MEDIA_STORE_MISCONFIGURED, what)
