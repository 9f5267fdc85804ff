"""Applies Raft entries: batches of commands, stamped with the leader's clock.

The revision and replicated time are one row (`keys.MACHINE`), written once per entry in the same transaction
as the entry's changes, so a state always has its revision.

An entry may take longer than a heartbeat interval, so `apply` pauses between commands when the caller's work
allowance is used up (`kvraft.machine.work`). At such a pause the state is consistent with its revision and
may be read, but it does not correspond to any log index.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeVar, cast

from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from kvraft.api.limits import LIST_ANSWER_BYTES_MAX, LIST_WORK_MAX, REMOVED_BYTES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import (
    expiry,
    features,
    keyed_answers,
    keys,
    kv,
    lease_commands,
    plain,
    shards,
    txn,
    undo,
)
from kvraft.machine.caller import NOBODY, Caller
from kvraft.machine.cells import commands as cell_commands
from kvraft.machine.cells import erasure_notices, foreign, named_users, routing, shard_answers
from kvraft.machine.cells.load import ShardLoad
from kvraft.machine.cells.tracker import Tracker
from kvraft.machine.clients import Clients, fingerprint_of
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.plain import (
    Acknowledgement,
    Confirmation,
    Delivery,
    MarkRead,
    Outgoing,
    Plain,
    Put,
    Scanned,
)
from kvraft.machine.results import (
    PLAIN_PUT,
    Answer,
    DoneResult,
    Failed,
    ListResult,
    RegisterClientResult,
    Result,
    UserDataResult,
    has_failed,
    returned_bytes,
)
from kvraft.machine.send_result import SendResult
from kvraft.machine.space import KvSpace
from kvraft.machine.users import administration
from kvraft.machine.users import commands as user_data
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time, erasing, owned_keys, policy, quotas
from kvraft.machine.users.core.owned_keys import OwnerRows
from kvraft.machine.users.core.registry import Steps
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.messages import acknowledgements, leasing, read_markers, sends
from kvraft.machine.users.queues import outcomes
from kvraft.machine.work import COMMAND_WORK_MAX, ENDLESS, KEPT_BYTES_MAX
from kvraft.storage import row_access
from kvraft.storage.interfaces import Change, StateReader, StateTransaction

BATCH_VERSION = 1
"""The format of `CommandBatch` this machine applies."""
TIME_MS_MAX = 253_402_300_799_999
"""The end of the year 9999, the limit of a Timestamp. Later times are clamped to it."""

# format version, revision, clock
_REVISION_ROW = struct.Struct(">BQQ")
_REVISION_ROW_VERSION = 1

ResultT = TypeVar("ResultT")
ReaderT = TypeVar("ReaderT", bound=StateReader)
_Pauses = Generator[None, None, Answer]
"""The remainder of a command that may pause: it yields None at each pause, and returns the response."""


@dataclass
class AppliedGroup:
    """The responses to one group of commands, in order."""

    origin_id: int
    group_id: int
    answers: list[Answer]


def read_revision(reader: StateReader) -> int:
    """Returns the revision of a state."""
    return read_memory(reader)[0]


class Machine:
    """The state machine over one state."""

    __slots__ = (
        "_caller",
        "_clients",
        "_counts",
        "_has_request_id",
        "_is_erasing",
        "_level",
        "_migrated",
        "_needs_result",
        "_removed_bytes",
        "_revision_row",
        "_rows",
        "_state",
        "_store",
        "_tracker",
        "_work",
        "allowance",
        "changes",
        "clock_ms",
        "is_amid_command",
        "load",
        "local_work",
        "node_id",
        "reads_slowly",
        "revision",
        "shards",
        "touched",
        "work_max",
    )

    def __init__(self, state: StateTransaction) -> None:
        self._store = state
        self._tracker: Tracker | None = None
        self.revision, self.clock_ms = read_memory(state)
        """`clock_ms`: replicated time, the highest stamp of any leader, ms since the Unix epoch."""
        self._revision_row = state.get(keys.MACHINE)
        self._migrated = state.get(keys.MIGRATED)
        """Only a migration writes this row, before any machine exists."""
        self.shards = state.get(shards.TABLE)
        """The status of each shard (`shards`); None unless the cluster is sharded."""
        self._wrap_store()
        self.load = ShardLoad(self.clock_ms)
        self._counts = self.load.counts
        self._has_request_id = False
        self._clients = Clients(state)
        self._caller = NOBODY
        """The caller of the current command."""
        self._rows = row_access.of(self._store)
        self._level = features.LATEST
        self.allowance = ENDLESS
        """The work that remains until `apply` pauses. The caller sets it; it may become negative."""
        self.work_max = COMMAND_WORK_MAX
        """The budget of a command. Only a state that no node serves may have another."""
        self.local_work: Callable[[], int] = int
        """Returns this node's uncounted work since the last call. It only uses up `allowance`."""
        self.reads_slowly = False
        """Whether this node waits for its disk, so that a command may need to pause whatever it announces."""
        self.node_id: int | None = None
        """If set, the responses to the groups of other nodes are discarded, and may be incomplete."""
        self._needs_result = True
        self._work = 0
        """The total work of this instance."""
        self._removed_bytes = 0
        """The sum of `KvSpace.removed_bytes` in the current entry."""
        self.is_amid_command = False
        """Whether `apply` is paused inside a command, whose changes must not be read. At the first such
        pause, the command has changed nothing yet."""
        self.changes: list[tuple[int, list[Change]]] = []
        """The watchable changes since the entry began or resumed, by revision."""
        self.touched = Touched()
        """The changes to user data since then."""

    def apply(self, data: bytes, term: int, level: int = features.LATEST) -> Iterator[AppliedGroup | None]:
        """Applies the `CommandBatch` of an entry of `term`. Yields each group when it completes, and None at
        each pause. The iterator must be exhausted before the next entry. `level` is the feature level of the
        last configuration before the entry.

        A malformed batch changes nothing and a malformed command gets an error result: every node has the
        entry in its log, so stopping there would stop them all permanently. Data that a newer version may
        understand raises UnknownCommandError instead, which must stop the node."""
        self._reset_changes()
        self._level, self._removed_bytes = level, 0
        batch = _decode_batch(data)
        if batch is None:
            return
        if batch.version != BATCH_VERSION:
            raise UnknownCommandError(
                f"a batch has format version {batch.version}, but this node supports only {BATCH_VERSION}"
            )
        before_ms, self._rows.is_applying = self.clock_ms, True
        # A new leader's clock may be behind, and replicated time must never go back.
        self.clock_ms = max(self.clock_ms, min(batch.time_ms, TIME_MS_MAX))
        if level >= features.CALENDAR_TIME and batch.HasField("correction"):
            self.touched.revocations = calendar_time.correct(
                self._state,
                batch.correction,
                batch.time_ms,
                (before_ms, self.clock_ms),
                self.shards is not None,
            )
        if self.shards is not None:
            self.load.advance(self.clock_ms)
        for group in batch.groups:
            answers: list[Answer] = []
            is_local = self.node_id is None or self.node_id == group.origin_id
            # A slice is faster than iterating over a repeated field, which ends with an IndexError.
            for command in group.commands[:]:
                if self.allowance <= 0:
                    yield from self._pause()
                done = self._apply_command(command, term, is_local)
                answers.append(done if isinstance(done, Answer) else (yield from done))
            yield AppliedGroup(group.origin_id, group.group_id, answers)
        self._write_revision()
        self._rows.is_applying = False

    def initialize(self, level: int, previous_level: int = 0) -> None:
        """Applies a configuration: writes the rows that a cluster gets with its first or a higher level."""
        if level and not previous_level:
            quotas.initialize(self._state, level)
        if level > previous_level:
            policy.initialize(self._state, level, previous_level)
            outcomes.initialize(self._state, level, previous_level, self.clock_ms)

    def skip_to(self, revision: int) -> None:
        """Advances the revision between two entries. Later changes get higher revisions."""
        assert revision >= self.revision, (revision, self.revision)
        self.revision = revision
        self._write_revision()

    def track(self, moving: range) -> Tracker:
        """Between two entries, begins to record the changes to these shards, instead of any others."""
        self._tracker = tracker = Tracker(self._store, moving)
        self._wrap_store()
        return tracker

    def untrack(self, tracker: Tracker) -> bool:
        """Stops recording. Returns False if it had already stopped, as when a snapshot is installed."""
        if self._tracker is not tracker:
            return False
        self._tracker = None
        self._wrap_store()
        return True

    def reader(self, state: ReaderT) -> ReaderT:
        """Returns the store or a current read snapshot as clients see it, without the users who are being
        erased. The store's reader also skips the index entries of a move faster."""
        if state is self._store:
            return cast(ReaderT, self._state)
        return cast(ReaderT, erasing.Hiding(state)) if self._is_erasing else state

    def _wrap_store(self) -> None:
        """Rebuilds the layers over the store. Call it whenever the tracker, the shard table or the users who
        are being erased change."""
        tracked = self._tracker or self._store
        self._is_erasing = any(erasing.users(tracked))
        self._state = shards.skipping_unserved(
            erasing.Hiding(tracked) if self._is_erasing else tracked, self.shards
        )

    def _users(self, space: KvSpace) -> UserSpace:
        users = UserSpace(space, self.clock_ms, self.touched, self._level, self._migrated)
        users.shards, users.work_max = self.shards, self.work_max
        return users

    def _pause(self) -> Iterator[None]:
        """Returns control to the node, which publishes `changes` and `touched`. The revision is written
        first, because the state may be read meanwhile."""
        self._write_revision()
        self._rows.is_applying = False
        yield None
        self._rows.is_applying = True
        self._reset_changes()

    def _reset_changes(self) -> None:
        """Starts new collections of changes. The node may still hold the previous ones."""
        self.changes = []
        self.touched = Touched()

    def _write_revision(self) -> None:
        row = _REVISION_ROW.pack(_REVISION_ROW_VERSION, self.revision, self.clock_ms)
        self._state.put(keys.MACHINE, row, self._revision_row)
        self._revision_row = row

    def _apply_command(self, data: bytes, term: int, is_local: bool) -> Answer | _Pauses:
        """Decodes and applies one command of a batch. Most return their response at once, which saves a
        generator."""
        scanned, command = plain.scan(data), None
        if not scanned.is_whole:
            try:
                command = plain.parse(data, scanned)
            except DecodeError:
                return Answer(self.revision, Failed(Reason.INVALID_ARGUMENT))
        if self.shards is not None and self._level >= features.TARGETED_REWRITES:
            # Before any refusal, because the command's bytes are in the log either way.
            self._add_fingerprints(
                named_users.without_fingerprint(self._state, self.shards, scanned, command)
            )
        self._caller = NOBODY
        if scanned.principal or scanned.rights_revision:
            self._caller = tuple.__new__(  # skips the Python-level constructor
                Caller, (scanned.principal, scanned.is_operator, scanned.rights_revision)
            )
        self._has_request_id = command is not None and bool(command.client_id or command.idempotency_key)
        self._needs_result = is_local or self._has_request_id  # every node stores it for retries
        if command is not None and self._has_request_id:
            return self._apply_once(data, scanned, command, term)
        return self._refusal(scanned) or self._dispatch(scanned, command, term)

    def _apply_once(self, data: bytes, scanned: Scanned, command: command_pb2.Command, term: int) -> _Pauses:
        """Applies a command with a request ID or idempotency key, unless it is a retry."""
        fingerprint, known = self._recall(data, command)
        known = known or self._refusal(scanned)  # a refusal is not stored: the caller retries
        if known is not None:
            return known
        done = self._dispatch(scanned, command, term)
        answer = done if isinstance(done, Answer) else (yield from done)
        if has_failed(answer, Reason.ERASURE_IN_PROGRESS) or leasing.is_empty(command, answer):
            return answer
        is_of_owner = owned_keys.are_named(command, scanned)
        if command.client_id:
            self._clients.remember(command, fingerprint, answer, is_of_owner)
        else:
            keyed_answers.remember(self._state, command, fingerprint, answer, self.clock_ms, is_of_owner)
        return answer

    def _refusal(self, scanned: Scanned) -> Answer | None:
        """Refuses a command whose caller's permissions have changed since a node admitted it."""
        if scanned.rights_revision and revocations.rights_changed(self._state, self._caller):
            return Answer(self.revision, Failed(Reason.CALLER_CHANGED))
        return None

    def _dispatch(self, scanned: Scanned, command: command_pb2.Command | None, term: int) -> Answer | _Pauses:
        """Chooses the path for a list, a plain command or a parsed one. `command` is None if `scanned` is
        whole."""
        if scanned.is_list:
            self._needs_result = True  # the size of the results limits the list
            return self._execute_list(
                () if command is None else command.list.commands, scanned.commands, term
            )
        if (only := scanned.commands[0]) is not None:
            return self._execute_plain(only, scanned.foreign_revision, command)
        assert command is not None
        return self._execute(command, term)

    def _add_fingerprints(self, without_fingerprint: set[bytes]) -> None:
        """Records the users that a command has brought into the log, even if it is refused."""
        if without_fingerprint:
            users = self._users(KvSpace(self._state, self.revision + 1, NOBODY))
            erasure_notices.add_fingerprints(users, without_fingerprint)
            self._finish_users(users, DoneResult())

    def _recall(self, data: bytes, command: command_pb2.Command) -> tuple[bytes, Answer | None]:
        """Returns the fingerprint of a deduplicated command, and its stored response if it is a retry."""
        clock_ms, revision = self.clock_ms, self.revision
        if command.client_id:
            fingerprint = fingerprint_of(data, command.client_id)
            known = self._clients.recall(command, fingerprint, clock_ms=clock_ms, revision=revision)
        else:
            fingerprint = keyed_answers.fingerprint_of(data, command.idempotency_key)
            known = keyed_answers.recall(
                self._state, command, fingerprint, clock_ms=clock_ms, revision=revision
            )
        return fingerprint, known

    def _execute_list(
        self, parsed: Sequence[command_pb2.Command], all_scanned: list[Plain | None], term: int
    ) -> _Pauses:
        """Executes each command separately, and refuses the rest once the work or response limit is
        reached."""
        answers: list[Answer] = []
        left, answer_bytes_left = LIST_WORK_MAX, LIST_ANSWER_BYTES_MAX
        removed_max = self._removed_bytes + self._removed_max()
        for position, scanned in enumerate(all_scanned):
            if left <= 0 or answer_bytes_left <= 0 or self._removed_bytes >= removed_max:
                answers.append(Answer(self.revision, Failed(Reason.TOO_MUCH_WORK, LIST_WORK_MAX)))
                continue
            if self.allowance <= 0:
                yield from self._pause()
            before = self._work
            done = (
                self._execute(parsed[position], term)
                if scanned is None
                else self._execute_plain(scanned, 0, None)
            )
            answer = done if isinstance(done, Answer) else (yield from done)
            answers.append(answer)
            left -= self._work - before
            if answer.result is not PLAIN_PUT:  # the common case returns nothing
                answer_bytes_left -= returned_bytes(answer.result)
        return Answer(self.revision, ListResult(tuple(answers)))

    def _execute_plain(
        self, command: Plain, foreign_revision: int, parsed: command_pb2.Command | None
    ) -> Answer | _Pauses:
        """Executes a command as `_execute` would. `parsed` has its foreign rows, if there are any."""
        space = KvSpace(self._state, self.revision + 1, self._caller, self.clock_ms)
        if isinstance(command, (Delivery, Confirmation)):
            return self._execute_channel(space, command)
        if self.shards is not None:
            shard = shards.HOME if isinstance(command, Put) else shards.of_owner(command.user_id)
            if refused := routing.refusal(self.shards, shard, self._has_request_id):
                return Answer(self.revision, refused)
            self._counts[shard] += 1
        if isinstance(command, Put):
            space.put(command.key, command.value)
            return self._finish(space, PLAIN_PUT, changed=False)
        users = self._users(space)
        if self.shards is not None and (foreign_revision or isinstance(command, MarkRead)):
            foreign.attach(users, self.shards, foreign_revision, parsed)
        done: SendResult | UserDataResult | Failed | Steps
        if isinstance(command, Outgoing):
            kind, done = "send_message", sends.send_plain(users, command)
        elif isinstance(command, Acknowledgement):
            kind, done = "acknowledge_messages", acknowledgements.apply(users, command, [])
        else:
            kind, done = "mark_read", read_markers.apply(users, command)
        if not isinstance(done, (SendResult, UserDataResult, Failed)):
            return self._execute_in_steps(users, user_data.in_steps(users, kind, done))
        return self._finish_users(users, user_data.result_of(users, kind, done))

    def _execute_channel(self, space: KvSpace, entry: Delivery | Confirmation) -> Answer | _Pauses:
        """Applies another shard's outbox entry, or deletes entries that their destination has applied."""
        users = self._users(space)
        if isinstance(entry, Confirmation):
            return self._finish_users(users, cell_commands.confirm(users, entry))
        done = cell_commands.deliver(users, entry)
        if isinstance(done, (DoneResult, Failed)):
            # A duplicate or refused entry does not count as load.
            if users.changed:
                self._counts[entry.destination] += 1
            return self._finish_users(users, done)
        self._counts[entry.destination] += 1
        return self._execute_in_steps(users, done)

    def _execute(self, command: command_pb2.Command, term: int) -> Answer | _Pauses:
        """Executes a command, or returns the remaining steps of a long one."""
        if self.shards is not None and (shard := routing.shard_of_command(command)) is not None:
            if refused := routing.refusal(self.shards, shard, self._has_request_id):
                return Answer(self.revision, refused)
            self._counts[shard] += 1
            if shard == shards.HOME:
                self.touched.cells |= command.HasField("user_data")  # the auth rows are copied to each cell
            elif command.shard_key and (shard != shards.FEED or self._level >= features.PUSH_FEED_RETRIES):
                return self._execute_once(command, term, shard)
        return self._execute_owned(command, term)

    def _execute_once(self, command: command_pb2.Command, term: int, shard: int) -> _Pauses:
        """Executes a command with a `shard_key`, unless it is a retry. Its response is stored in the shard's
        rows, so deduplication survives a move."""
        self._needs_result = True
        record = shard_answers.Record(self._state, command, shard, self.clock_ms)
        if (known := record.recall(self.revision)) is not None:
            return known
        done = self._execute_owned(command, term)
        answer = done if isinstance(done, Answer) else (yield from done)
        is_refused = has_failed(answer, Reason.SHARD_MOVING, Reason.ERASURE_IN_PROGRESS)
        if not (is_refused or leasing.is_empty(command, answer)):
            record.remember(answer)
        return answer

    def _execute_cell(self, space: KvSpace, command: command_pb2.Command) -> _Pauses:
        """Executes a cell command, and reloads the cached shard table if the command has changed it."""
        if self._is_erasing and command.cell.HasField("shard"):  # a move copies and deletes hidden rows too
            space.state = self._tracker or self._store
        users = self._users(space)
        result = yield from self._run_steps(users, cell_commands.apply(users, command.cell))
        if (table := self._state.get(shards.TABLE)) != self.shards:
            self.load.note_table(self.shards, table or b"", self.clock_ms)
            self.shards = table
            self._wrap_store()
        return (yield from self._finish_steps(space, result, changed=users.changed))

    def _execute_owned(self, command: command_pb2.Command, term: int) -> Answer | _Pauses:
        """Executes a parsed command whose shard this cell serves."""
        space = KvSpace(self._state, self.revision + 1, self._caller, self.clock_ms)
        if (kind := command.WhichOneof("command")) and kind in owned_keys.COMMANDS:
            return self._execute_keys(space, command, kind)
        changed = False
        result: Result
        match kind:
            case "of_owner":
                owner_id, inner = command.of_owner.owner_id, command.of_owner.command
                if not (self._is_erasing and owned_keys.are_hidden(self._state, owner_id)):
                    space.state = owned_keys.open_rows(self._state, owner_id)
                    return self._execute_keys(space, inner, inner.WhichOneof("command") or "")
                result = Failed(Reason.ERASURE_IN_PROGRESS, name=owner_id)
            case "user_data":
                users = self._users(space)
                users.needs_result = self._needs_result
                if self.shards is not None:
                    foreign.attach(users, self.shards, command.foreign_revision, command)
                done = user_data.apply(users, command.user_data)
                if isinstance(done, (SendResult, UserDataResult, Failed)):
                    return self._finish_users(users, done)
                return self._execute_in_steps(users, done)
            case "compact_revision":
                result = kv.compact(space, command.compact_revision)
            case "register_client":
                self._clients.register(space.revision, self.clock_ms, self._caller.name)
                result, changed = RegisterClientResult(space.revision), True
            case "unregister_client":
                changed = self._clients.forget(command.unregister_client.client_id, self._caller)
                result = DoneResult()
            case "grant_lease":
                result = lease_commands.grant(space, command.grant_lease, self.clock_ms)
                changed = not isinstance(result, Failed)
            case "renew_leases":
                result = lease_commands.renew(self._state, command.renew_leases, self.clock_ms)
            case "revoke_lease":
                return self._execute_revoke(space, command.revoke_lease)
            case "expire":
                return self._execute_expire(space, command.expire, term)
            case "cell":
                if (entry := cell_commands.channel_command(command.cell)) is not None:
                    return self._execute_channel(space, entry)
                return self._execute_cell(space, command)
            case "list":
                result = Failed(Reason.INVALID_ARGUMENT)  # lists cannot be nested
            case None if not len(UnknownFieldSet(command)):  # empty, not of a newer version
                result = Failed(Reason.INVALID_ARGUMENT)
            case _:
                raise UnknownCommandError(f"unknown command kind {kind}")
        return self._finish(space, result, changed=changed)

    def _execute_keys(self, space: KvSpace, command: command_pb2.Command, kind: str) -> Answer | _Pauses:
        """Executes a command for keys, with or without an owner."""
        changed = False
        result: Result
        match kind:
            case "put":
                result = kv.put(space, command.put)
            case "delete" | "compare_and_set" | "increment":
                result = kv.WITHOUT_STEPS[kind](space, getattr(command, kind))
            case "touch":
                result = kv.touch(space, command.touch)
                changed = not isinstance(result, Failed) and result.record is not None
            case "delete_range":
                deletion = partial(kv.delete_range, space, command.delete_range, self._removed_max())
                if command.delete_range.audit or self._caller.name:
                    deletion = partial(administration.with_entry, self._unowned(space), space, deletion)
                return self._execute_in_steps(self._users(space), deletion())
            case "batch_write":
                batch = partial(kv.batch_write, space, command.batch_write, self._removed_max())
                return self._execute_atomic(space, batch)
            case "txn":
                transaction = partial(txn.steps, space, command.txn, self._removed_max())
                if command.txn.audit:
                    transaction = partial(administration.with_entry, self._unowned(space), space, transaction)
                return self._execute_atomic(space, transaction, is_long=txn.is_long(command.txn))
            case _:
                result = Failed(Reason.INVALID_ARGUMENT)  # no other kind can have an owner
        return self._finish(space, result, changed=changed)

    def _unowned(self, space: KvSpace) -> UserSpace:
        """Returns the user data for a command whose own space may have only an owner's keys."""
        return self._users(KvSpace(self._state, space.revision, self._caller))

    def _removed_max(self) -> int:
        """Returns the size of the values that one command or list may delete or replace."""
        return REMOVED_BYTES_MAX if self._level >= features.BUDGETS else ENDLESS

    def _execute_atomic(
        self, space: KvSpace, steps: Callable[[], Generator[int, None, Result]], *, is_long: bool = False
    ) -> Answer | _Pauses:
        """Executes a command whose work depends on the size of the rows that it finds."""
        if not is_long and (result := undo.briefly(space, steps())) is not None:
            return self._finish(space, result, changed=False)
        return self._execute_in_steps(self._users(space), undo.announced(steps()))

    def _execute_in_steps(self, users: UserSpace, steps: Generator[int, None, Result]) -> _Pauses:
        result = yield from self._run_steps(users, steps)
        return (yield from self._finish_steps(users.space, result, changed=users.changed))

    def _execute_revoke(self, space: KvSpace, command: command_pb2.RevokeLeaseCommand) -> _Pauses:
        """Revokes a lease. That takes a revision even if it had no keys or sessions."""
        users = self._users(space)
        result = yield from self._run_steps(users, lease_commands.revoke(users, command))
        return (yield from self._finish_steps(space, result, changed=not isinstance(result, Failed)))

    def _execute_expire(self, space: KvSpace, command: command_pb2.ExpireCommand, term: int) -> _Pauses:
        """Does nothing for a deposed leader, which may not know the latest renewals."""
        users = self._users(space)
        steps = expiry.apply(
            users, command, self._clients, removed_bytes=self._removed_bytes, reads_slowly=self.reads_slowly
        )
        changed = command.term == term and (yield from self._run_steps(users, steps))
        return (yield from self._finish_steps(space, DoneResult(), changed=changed))

    def _run_steps(
        self, users: UserSpace, steps: Generator[int, None, ResultT]
    ) -> Generator[None, None, ResultT]:
        """Runs the steps of a command, pausing whenever the allowance is used up. Its changes stay invisible,
        and no other command runs, until it completes."""
        charged, is_first = 0, True
        while True:
            try:
                work = next(steps)
            except StopIteration as end:
                users.space.work += users.work - charged
                result: ResultT = end.value
                return result
            if self.is_amid_command:
                self._spend(users.work - charged)
                # ENDLESS is an announcement, not work that was done. After an early pause, others can be too.
                is_announced = work >= ENDLESS or self.reads_slowly
                self.allowance -= min(work, max(0, self.allowance)) if is_announced else work
                charged = users.work
                if self.allowance <= 0:
                    yield None
            elif not users.changed and (work > self.allowance or self._waits_for_disk(users, work, is_first)):
                # The announced work does not fit. Pausing before the first change lets the node take the read
                # snapshot that serves reads until the command completes.
                self.is_amid_command = True
                yield from self._pause()
                users.touched = self.touched  # `_pause` has replaced it
            is_first = False

    def _waits_for_disk(self, users: UserSpace, work: int, is_first: bool) -> bool:
        """Returns whether to pause although the announced work fits. The command's own reads may show that
        the disk is slow. Their work is dropped, because a shorter allowance could start a pause after a
        change."""
        if not (is_first or work) or users.space.changes:
            return False
        self.local_work()
        return self.reads_slowly

    def _finish_steps(self, space: KvSpace, result: Result, *, changed: bool) -> _Pauses:
        """Like `_finish`. A command that has paused does so once more, so that the node publishes its changes
        before the next command begins."""
        answer = self._finish(space, result, changed=changed)
        if self.touched.erasing:
            self._wrap_store()
        if self.is_amid_command:
            self.is_amid_command = False
            yield from self._pause()
        return answer

    def _spend(self, work: int) -> None:
        """Charges work. Node-local work only shortens the allowance: `_work` limits lists, and must be equal
        on all nodes."""
        self.allowance -= work + self.local_work()
        self._work += work

    def _finish_users(self, users: UserSpace, result: Result) -> Answer:
        users.space.work += users.work
        return self._finish(users.space, result, users.changed)

    def _finish(self, space: KvSpace, result: Result, changed: bool) -> Answer:
        """Charges a command's work, and advances the revision if the command changed something."""
        if result is not PLAIN_PUT and space.removed_bytes and self._caller.is_operator:
            administration.record_deleted_keys(self._unowned(space), space)
        self._spend(space.work)
        self._removed_bytes += space.removed_bytes
        if self._removed_bytes > KEPT_BYTES_MAX:
            space.drop_removed()
        if changed or space.changes:
            self.revision = space.revision
            if space.changes and type(space.state) is not OwnerRows:  # no watch sees an owner's keys
                self.changes.append((space.revision, space.changes))
        return Answer(self.revision, result)


def _decode_batch(data: bytes) -> command_pb2.CommandBatch | None:
    """Decodes a batch, or returns None if it is malformed. Every format of `CommandBatch` has a version of at
    least 1 and is decodable by all releases, so all nodes agree on that."""
    try:
        batch = command_pb2.CommandBatch.FromString(data)
    except DecodeError:
        return None
    return batch if batch.version else None


def read_memory(reader: StateReader) -> tuple[int, int]:
    """Returns the revision and the replicated time of a state, which are 0 for an empty one."""
    row = reader.get(keys.MACHINE)
    return (0, 0) if row is None else decode_memory(row)


def decode_memory(row: bytes) -> tuple[int, int]:
    """Returns the revision and the replicated time, in milliseconds, in a `keys.MACHINE` row."""
    version, revision, clock_ms = _REVISION_ROW.unpack(row)
    if version != _REVISION_ROW_VERSION:
        raise UnknownCommandError(
            f"the state has format version {version}, but this node supports {_REVISION_ROW_VERSION}"
        )
    return revision, clock_ms
