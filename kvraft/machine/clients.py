"""Registered clients and their stored responses, which make writes safe to retry (dissertation 6.3).

A command with a request ID is applied once. Its response is a row of the same state, so it is on every node
and in every snapshot that has the command's effect. The row begins with the command's fingerprint, so a
different command with the same ID is rejected. The in-memory client state is reloaded from rows at startup.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from itertools import islice

import xxhash

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys
from kvraft.machine.answers import OF_OWNER, decode_answer, encode_answer
from kvraft.machine.caller import NOBODY, Caller
from kvraft.machine.results import Answer, Failed
from kvraft.machine.work import PAGE_BYTES
from kvraft.storage.interfaces import StateReader, StateTransaction

CLIENT_IDLE_MS = 60 * 60 * 1000
"""A client that sends nothing for this long is unregistered."""
ANSWERS_MAX = 1_024
ANSWER_BYTES_MAX = 4 << 20
"""Limits of one client's stored responses. At either, its writes fail until it acknowledges some."""
FORGOTTEN_WORK_MAX = 10_000
"""The work that one command spends on removing idle clients and their responses."""
IN_MEMORY_MAX = 10_000
"""The size of the client cache. An evicted client is reloaded from its rows, so it affects no result."""
_SEEN_RESOLUTION_MS = 10_000
"""The resolution of a client's last activity, which saves writing its row for every command."""

# last activity, first unacknowledged sequence number; followed by the owner's name
_CLIENT = struct.Struct(">QQ")
FINGERPRINT_BYTES = 8
_NO_FINGERPRINT = bytes(FINGERPRINT_BYTES)
"""Matches every command: responses migrated from data format 2 have no fingerprint."""
_CLIENT_ID_TAG = command_pb2.Command(client_id=1).SerializeToString()[:-8]
"""The protobuf tag of `Command.client_id`, a fixed64."""


class _Client:
    """A client's decoded row, and the sizes of its stored responses."""

    __slots__ = ("answer_bytes", "answers", "first_unacknowledged", "owner", "row", "row_key", "seen_ms")

    def __init__(self, client_id: int, row: bytes, answers: dict[int, int]) -> None:
        self.row_key = keys.client_key(client_id)
        self.row = row
        self.seen_ms: int
        self.first_unacknowledged: int
        self.seen_ms, self.first_unacknowledged = _CLIENT.unpack_from(row)
        self.owner = row[_CLIENT.size :].decode()
        self.answers = answers
        """The size of each stored response, by sequence number."""
        self.answer_bytes = sum(answers.values())

    def is_stale(self, sequence: int) -> bool:
        """Returns whether the client has acknowledged this response, which is therefore deleted."""
        return sequence < self.first_unacknowledged


class Clients:
    """The clients of one state."""

    __slots__ = ("_clients", "_state")

    def __init__(self, state: StateTransaction) -> None:
        self._state = state
        self._clients: dict[int, _Client] = {}

    def register(self, client_id: int, clock_ms: int, owner: str) -> None:
        """Registers a client. Its ID is the command's revision, so no ID is ever reused."""
        self._state.put(keys.client_key(client_id), _CLIENT.pack(clock_ms, 1) + owner.encode(), None)

    def forget(self, client_id: int, caller: Caller = NOBODY) -> bool:
        """Deletes a client and its responses. Returns False if it is unknown or belongs to another caller."""
        client = self._find(client_id)
        if client is None or not caller.may_use(client.owner):
            return False
        for sequence in list(client.answers):
            self._forget_answer(client_id, client, sequence)
        self._state.delete(client.row_key, client.row)
        del self._clients[client_id]
        return True

    def forget_idle(self, client_ids: Iterable[int], clock_ms: int) -> tuple[bool, int]:
        """Deletes the idle clients among the leader's candidates, up to `FORGOTTEN_WORK_MAX`. Returns whether
        any was deleted, and the work."""
        forgotten, work = False, 0
        for client_id in client_ids:
            if work >= FORGOTTEN_WORK_MAX:
                break
            client = self._find(client_id)
            # The client may have written since the leader chose it.
            if client is not None and is_idle(client.seen_ms, clock_ms):
                work += 1 + len(client.answers) + client.answer_bytes // PAGE_BYTES
                forgotten = self.forget(client_id)
        return forgotten, work

    def recall(
        self, command: command_pb2.Command, fingerprint: bytes, *, clock_ms: int, revision: int
    ) -> Answer | None:
        """Returns the stored response of a retry, or why the request ID is refused. With None, the caller
        applies the command and calls `remember`. `revision` is the state's."""
        client_id, sequence = command.client_id, command.sequence
        client = self._find(client_id)
        if client is None or not caller_of(command).may_use(client.owner):
            return Answer(revision, Failed(Reason.UNKNOWN_CLIENT, client_id))
        # First, because an acknowledgement frees room under the limits below.
        self._record_activity(client_id, client, command.first_unacknowledged, clock_ms)
        if sequence in client.answers:
            row = self._answer_row(client_id, sequence)
            if not row.startswith((fingerprint, _NO_FINGERPRINT)):
                return Answer(revision, Failed(Reason.REQUEST_ID_REUSED, sequence))
            return answer_of_row(row)
        # A delayed duplicate, which must not be applied again now that its response is gone.
        if client.is_stale(sequence):
            return Answer(revision, Failed(Reason.STALE_SEQUENCE, sequence))
        if len(client.answers) >= ANSWERS_MAX or client.answer_bytes >= ANSWER_BYTES_MAX:
            return Answer(revision, Failed(Reason.TOO_MANY_UNACKNOWLEDGED, client_id))
        return None

    def remember(
        self, command: command_pb2.Command, fingerprint: bytes, answer: Answer, is_of_owner: bool = False
    ) -> None:
        """Stores the response to a command for which `recall` returned None."""
        client_id, sequence = command.client_id, command.sequence
        client = self._find(client_id)
        if client is None:
            return  # this command has unregistered the client
        row = fingerprint + encode_answer(answer) + (OF_OWNER if is_of_owner else b"")
        if len(row) > ANSWER_BYTES_MAX:
            # The write stands. The marker keeps a retry from applying it again.
            too_large = Failed(Reason.ANSWER_TOO_LARGE, sequence)
            row = fingerprint + encode_answer(Answer(answer.revision, too_large))
        self._state.put(keys.answer_key(client_id, sequence), row, None)
        client.answers[sequence] = len(row)
        client.answer_bytes += len(row)

    def replace_answer(self, row_key: bytes, row: bytes, instead: bytes) -> None:
        """Overwrites a row of `keys.ANSWERS`, and keeps the cached sizes of its client equal to those that a
        restart would load."""
        self._state.put(row_key, instead, row)
        number = keys.request_id_of_row(row_key)
        client = None if number is None else self._clients.get(number[0])
        if number is not None and client is not None:
            client.answers[number[1]] = len(instead)
            client.answer_bytes += len(instead) - len(row)

    def _answer_row(self, client_id: int, sequence: int) -> bytes:
        row = self._state.get(keys.answer_key(client_id, sequence))
        assert row is not None, f"answer {sequence} of client {client_id} is kept"
        return row

    def _forget_answer(self, client_id: int, client: _Client, sequence: int) -> None:
        client.answer_bytes -= client.answers.pop(sequence)
        self._state.delete(keys.answer_key(client_id, sequence), self._answer_row(client_id, sequence))

    def _record_activity(
        self, client_id: int, client: _Client, first_unacknowledged: int, clock_ms: int
    ) -> None:
        """Records a client's activity, and deletes the responses that it has acknowledged."""
        if first_unacknowledged > client.first_unacknowledged:
            client.first_unacknowledged = first_unacknowledged
            for sequence in [each for each in client.answers if each < first_unacknowledged]:
                self._forget_answer(client_id, client, sequence)
        elif clock_ms - client.seen_ms < _SEEN_RESOLUTION_MS:
            return
        client.seen_ms = clock_ms
        row = _CLIENT.pack(clock_ms, client.first_unacknowledged) + client.owner.encode()
        self._state.put(client.row_key, row, client.row)
        client.row = row

    def _find(self, client_id: int) -> _Client | None:
        """Returns a client from the cache or its rows. A full cache evicts the oldest entry."""
        client = self._clients.get(client_id)
        if client is not None:
            return client
        row = self._state.get(keys.client_key(client_id))
        if row is None:
            return None
        answers = {
            keys.sequence_of_row(row_key): len(answer)
            for row_key, answer in self._state.scan(*keys.answer_range(client_id))
        }
        if len(self._clients) >= IN_MEMORY_MAX:
            del self._clients[next(iter(self._clients))]
        client = self._clients[client_id] = _Client(client_id, row, answers)
        return client


def caller_of(command: command_pb2.Command) -> Caller:
    """Returns the caller of a command."""
    if not command.principal and not command.rights_revision:
        return NOBODY
    return Caller(command.principal, command.is_operator, command.rights_revision)


def fingerprint_of(data: bytes, client_id: int) -> bytes:
    """Returns an 8-byte hash of the encoded command without its request ID, which is encoded last and whose
    `first_unacknowledged` differs between attempts."""
    number_at = data.rfind(_CLIENT_ID_TAG + client_id.to_bytes(8, "little"))
    return xxhash.xxh3_64_digest(data[:number_at])


def answer_of_row(row: bytes) -> Answer:
    """Decodes the response that follows the fingerprint in a row."""
    return decode_answer(row[FINGERPRINT_BYTES:])


def is_idle(seen_ms: int, clock_ms: int) -> bool:
    """Returns whether a client has been inactive long enough to be unregistered."""
    return clock_ms - seen_ms >= CLIENT_IDLE_MS


def seen_after(reader: StateReader, client_id: int, most: int) -> list[tuple[int, int]]:
    """Returns the ID and last activity of up to `most` clients after `client_id`. The leader pages through
    them to find idle ones."""
    rows = islice(reader.scan(keys.client_key(client_id + 1), keys.CLIENTS[1]), most)
    return [(keys.client_of_row(row_key), _CLIENT.unpack_from(row)[0]) for row_key, row in rows]
