"""Known bugs of sharding. Each is an edit of one production function's source."""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Callable
from typing import NamedTuple

import pytest

from kvraft import compiled
from kvraft.client.wire.batches import WriteBatch
from kvraft.machine import shards
from kvraft.machine.cells import (
    commands,
    copies,
    directory,
    erasure_notices,
    inbox,
    indexes,
    moves,
    named_users,
    numbering,
    references,
    rejoining,
    restores,
    retried_sends,
    routing,
)
from kvraft.machine.cells.tracker import Tracker
from kvraft.machine.machine import Machine
from kvraft.machine.space import KvSpace
from kvraft.machine.users import erasure
from kvraft.machine.users.accounts import gateway_leases
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time, effects, erasing, fingerprints, outbox, timers
from kvraft.machine.users.groups import backfill, broadcasts, repairs
from kvraft.machine.users.history import history
from kvraft.machine.users.messages import permissions, reactions, read_markers
from kvraft.machine.users.queues import bodies
from kvraft.node.cells import courier, host, leading, mover, parts, rejoin, remote_rows, routed_write
from kvraft.node.cells.batch_limit import BatchLimit
from kvraft.node.cells.courier import Courier
from kvraft.node.cells.frames import Frames, Stream
from kvraft.node.cells.replicator import LeaseWatch
from kvraft.node.cells.router import RoutedParts
from kvraft.node.replica.leader_clock import LeaderClock
from kvraft.peers.cell_deadlines import Deadline
from kvraft.peers.cell_probes import Probes
from kvraft.peers.cell_relay import Relay
from kvraft.peers.cell_route import Route
from kvraft.rpc.auth.jwt_cache import JwtCache
from kvraft.rpc.batching.earlier_attempts import EarlierAttempts


def _edit(owner: object, name: str, old: str, new: str) -> Callable[[pytest.MonkeyPatch], None]:
    """Replaces the code of a function of a module or class, so that every reference to it sees the bug.

    The function is looked up only then, because a compiled module hides its private ones."""

    def inject(patch: pytest.MonkeyPatch) -> None:
        assert not compiled.in_use(), "mutants need the interpreted modules"
        function = getattr(owner, name)
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1, f"{function.__qualname__} no longer contains {old!r} once"
        defined = {}
        source = source[source.index("def ") - 6 * inspect.iscoroutinefunction(function) :]  # no decorators
        exec("from __future__ import annotations\n" + source.replace(old, new), function.__globals__, defined)
        patch.setattr(function, "__code__", defined[name].__code__)

    return inject


class Mutant(NamedTuple):
    """A bug, which may consist of several edits where the design has several defenses."""

    name: str
    edits: tuple[Callable[[pytest.MonkeyPatch], None], ...]

    def inject(self, patch: pytest.MonkeyPatch) -> None:
        for edit in self.edits:
            edit(patch)


def _mutant(name: str, *edits: Callable[[pytest.MonkeyPatch], None]) -> Mutant:
    return Mutant(name, edits)


def _not_copied(condition: str) -> tuple[Callable[[pytest.MonkeyPatch], None], ...]:
    """Leaves rows out of both the copy and its digest."""
    return (
        _edit(mover, "_counted", "digest.replace(", f"if {condition}: continue\n        digest.replace("),
        _edit(Tracker, "_is_tracked", "return shard is", f"return not ({condition}) and shard is"),
    )


_NO_DIGEST = _edit(moves, "_verify", "(seal.rows, seal.digest) != (row.rows, row.digest)", "False")

MUTANTS = (
    _mutant("a move trusts its source's scan", _edit(mover._Copy, "send_snapshot", "!= digests", "is None")),
    _mutant(
        "ownership not checked at apply",
        _edit(
            routing,
            "refusal",
            "status = table[shard]",
            "status = table[shard] if shard >= HOME else SERVED[0]",
        ),
    ),
    _mutant("a frozen shard accepts writes", _edit(routing, "refusal", "in SERVED", "in (*SERVED, FROZEN)")),
    _mutant(
        "reads not checked",
        _edit(remote_rows, "serve", "table[shard] not in shards.SERVED", "False"),
    ),
    _mutant(
        "the source unfreezes without asking cell 0",
        _edit(
            mover, "_settle", "if move is None:", "if move is None or row.phase == moves.MOVE_PHASE_FROZEN:"
        ),
    ),
    _mutant("adoption without a commit", _edit(mover, "clean_up", "move.committed and ", "")),
    _mutant(
        "a committed move can be aborted",
        _edit(directory, "_abort", "if move.committed:", "if False:"),
    ),
    _mutant(
        "an attempt is resumed under its ID, without a digest check",
        _edit(
            mover,
            "_settle",
            'apply(host, 0, CellCommand(change_map={"retry": move.move_id}))',
            "_attempt(host, move)",
        ),
        _NO_DIGEST,
    ),
    _mutant(
        "steps do not compare the attempt",
        _edit(
            moves,
            "find",
            "row = state.get(_key(move))",
            "row = next((each.SerializeToString() for each in scan(state) "
            "if each.move.first_shard == move.first_shard), None)",
        ),
    ),
    _mutant(
        "a lost chunk goes unnoticed",
        _edit(moves, "_import", "command.chunk > row.chunks + 1 or ", ""),
        _edit(
            mover._Copy,
            "_flush",
            "self._chunks += 1",
            "self._chunks += 1\n        if self._chunks == 2: return",
        ),
        _NO_DIGEST,
    ),
    _mutant(
        "a repeated chunk is imported again, without a digest check",
        _edit(
            moves,
            "_import",
            'return ""',
            "command = ShardCommand(rows=command.rows, bodies=command.bodies, chunk=row.chunks)",
        ),
        _NO_DIGEST,
    ),
    _mutant("a change during the copy not noted", _edit(Tracker, "put", "self._is_tracked(key)", "False")),
    _mutant(
        "a deletion during the copy not noted", _edit(Tracker, "delete", "self._is_tracked(key)", "False")
    ),
    _mutant("message deduplication left out", *_not_copied("key[0] == 5")),
    _mutant("request deduplication left out", *_not_copied("key[0] == 3")),
    _mutant("inbox rows left out", *_not_copied("key[0] == 4 and key[3] == 6")),
    _mutant("due index left out", *_not_copied("key[0] == 6")),
    _mutant(
        "a new owner does not look at its channels",
        _edit(outbox, "_index_key_of", "if channel.last > channel.confirmed else", "if False else"),
    ),
    _mutant(
        "an inbox accepts any number",
        _edit(inbox, "deliver", " and previous <= at.applied:", ":"),
        _edit(Courier, "_batch", "commands.append(", "commands.insert(0, "),
    ),
    _mutant(
        "a duplicate outbox entry is applied",
        _edit(inbox, "deliver", "entry.seq > at.applied else", "entry.seq >= at.applied else"),
    ),
    _mutant(
        "a refused outbox entry is confirmed",
        _edit(Courier, "deliver", "if not isinstance(answer.result, Failed):", "if True:"),
    ),
    _mutant(
        "a local effect overtakes its channel",
        _edit(outbox, "is_direct", " and is_empty(space.state, source, destination)", ""),
    ),
    _mutant(
        "a sweep ignores its attempt",
        _edit(
            moves,
            "apply",
            "if command.step in (",
            "if row is None and command.step == ShardCommand.STEP_SWEEP:\n"
            "        outcome, ranges = '', shards.ranges(space.state, shards_of(command.move))\n"
            "        for key, stored in [each for bounds in ranges for each in space.state.scan(*bounds)]:\n"
            "            indexes.write(space, key, None, stored)\n"
            "    elif command.step in (",
        ),
    ),
    _mutant(
        "a move begins before the last is cleaned up", _edit(moves, "_begin", "if any(", "if False and any(")
    ),
    _mutant("two moves of one shard", _edit(directory, "_begin", "in shard_map.moves:", "in ():")),
    _mutant("revision not raised at adoption", _edit(moves, "_adopt", "row.seal.revision + 1", "0")),
    _mutant(
        "revision not raised at delivery",
        _edit(inbox, "_advance", "space.advance_to(effect.revision + 1)", "pass"),
    ),
    _mutant("a shard's clock goes back", _edit(moves, "apply", "leads_ms)) > 0", "leads_ms)) > 10**9")),
    _mutant(
        "the clock jumps forward at a move",
        _edit(
            Machine,
            "_execute_cell",
            "users = self._users(space)",
            "self.clock_ms = max(self.clock_ms, command.cell.shard.seal.clock_ms)\n"
            "    users = self._users(space)",
        ),
    ),
    _mutant("timers of unserved shards fire", _edit(timers, "_due", "shards.served(state)", "state")),
    _mutant(
        "sessions of unserved shards end",
        _edit(commands.sessions, "indexed", "placement.served(state)", "state"),
    ),
    _mutant(
        "leases are looked up in the wrong cell",
        _edit(LeaseWatch, "poll", 'not row.HasField("value") or', "host.state.get(row.key) is None or"),
    ),
    _mutant(
        "ended leases keep their sessions", _edit(commands, "_end_sessions", "session is not None", "False")
    ),
    _mutant(
        "a gateway lease does not follow its sessions",
        _edit(moves, "_serve", "gateway_leases.adopt(", "("),
    ),
    _mutant(
        "a move does not renew a gateway lease",
        _edit(gateway_leases, "adopt", "in slots:", "in slots and expiry_of(space.state, lease_id) is None:"),
    ),
    _mutant(
        "leases are polled too rarely",
        lambda patch: patch.setattr(leading, "LEASES_S", 4.0),
    ),
    _mutant(
        "each cell grants its own lease IDs",
        _edit(
            routing, "shard_of_command", "kind in _OF_EVERY_CELL", 'kind in (*_OF_EVERY_CELL, "grant_lease")'
        ),
        _edit(routed_write.Write, "_apply_at_home", " and is_whole and not self._has_id", ""),
    ),
    _mutant(
        "an import is reported to watchers",
        _edit(
            indexes,
            "write",
            "space.put(row_key, row, previous)",
            "space.put(row_key, row, previous); space.space.record(row_key, row, previous)",
        ),
    ),
    _mutant(
        "a session change stays in its cell",
        _edit(commands.sessions, "_record", "[effects.HOME]", "[user_id]"),
    ),
    _mutant(
        "a stored SHARD_MOVED is final",
        _edit(routed_write.Write, "_apply_at_home", " and not has_moved(each)", ""),
    ),
    _mutant(
        "an erasure is not announced", _edit(erasure_notices, "announce", "copy_notice(space, ", "(space, ")
    ),
    _mutant(
        "an older map replaces a newer one",
        _edit(copies, "copy_map", "version > directory", "version != directory"),
    ),
    _mutant(
        "a retry gets a new shard key",
        _edit(
            routed_write.Write,
            "_new_part",
            "request_ids.shard_key(self._request, position)",
            "self._host.random_key()",
        ),
    ),
    _mutant(
        "a command without a request ID is retried",
        _edit(routed_write.Write, "_retry", "not part.is_idempotent", "False"),
    ),
    _mutant(
        "a failed retry hides an unknown outcome",
        _edit(
            routed_write.Write,
            "_fail",
            "in_doubt(error) if part.is_in_doubt else error",
            "RequestError.of(Reason.NO_LEADER)",
        ),
    ),
    _mutant(
        "a request from before sharding is applied again",
        _edit(routed_write.Write, "_start_parsed", "self._may_predate_sharding()", "False"),
    ),
    _mutant(
        "a shared body stays behind",
        _edit(bodies, "shared_entry", "entry.body_id and not entry.body_owner", "False"),
    ),
    _mutant(
        "a sweep keeps its references", _edit(moves, "_sweep", 'bodies.release(space, "", entry.body_id)', "")
    ),
    _mutant("a replaced entry keeps its reference", _edit(moves, "_import", "in released:", "in ():")),
    _mutant(
        "a body that is already there gets one reference",
        _edit(
            moves, "_share_bodies", "found[body.body_id], references[body.body_id]", "found[body.body_id], 1"
        ),
    ),
    _mutant(
        "an entry keeps the source's body ID",
        _edit(moves, "_import", "entry.body_id = body_ids[entry.body_id]", "pass"),
    ),
    _mutant(
        "a body changes on its way, without a digest check",
        _edit(
            mover._Copy, "_import", "= chunk.bodies[body_id]", '= chunk.bodies[body_id] + b"\\xf8\\x07\\x01"'
        ),
        _NO_DIGEST,
    ),
    _mutant(
        "a hold does not pause the outbox",
        _edit(commands, "deliver", "bool(_hold_id(space))", "False"),
    ),
    _mutant(
        "the last shard's rows are not found",
        _edit(
            shards,
            "range_of",
            "prefix_end(prefix) if shards.stop",
            "prefix + first_slot(SHARDS - 1) if shards.stop",
        ),
    ),
)

SENDS_OVERTAKE = _mutant(
    "a send overtakes one that waits", _edit(parts.Part, "blocker", "return earlier", "return None")
)
LISTS_STALL = _mutant(
    "a list waits for its slowest command",
    _edit(routed_write.Write, "_stall", "self._is_stalled = True", "pass"),
)
"""These two show only in the stories of `test_cell_outages`."""

FINGERPRINT_MUTANTS = {
    "writes_to_a_peer": _mutant(
        "commands leave no fingerprint", _edit(named_users, "without_fingerprint", "found |= named", "pass")
    ),
    "holds_a_lease": _mutant(
        "callers leave no fingerprint", _edit(named_users, "without_fingerprint", "{caller}", "set()")
    ),
    "opens_a_session": _mutant(
        "effects leave no fingerprint", _edit(named_users, "_parsed", "_message(command.cell, named)", "pass")
    ),
    "is_a_contact": _mutant(
        "any command counts as at home",
        _edit(
            named_users, "_are_at_home", "len(named) == 1 and table[named.pop()] in shards.COMPLETE", "True"
        ),
    ),
    "writes_to_a_neighbor_who_moves": _mutant(
        "a move leaves the fingerprints behind",
        _edit(fingerprints, "merge", "_unite(space.state, row_key, row)", "pass"),
    ),
    "stays_alone": _mutant(
        "every cell rewrites", _edit(fingerprints, "may_hold", "has(state, user)", "True")
    ),
}
"""By the story of `test_cell_erasures` that shows each."""

REOPENING_MUTANTS = {
    "erases_another_user": _mutant(
        "a notice reopens all erasures",
        _edit(erasure_notices, "copy_notice", "_first_after(newer, known)", "0"),
    ),
    "has_a_neighbor_who_moves": _mutant(
        "a move reopens all erasures", _edit(erasure_notices, "first_moved_ms", "concerned.since_ms", "0")
    ),
}
"""By the story of `test_cell_erasures` that shows each."""

STEPPED_ERASURE_MUTANTS = (
    _mutant("a user is readable until the last step", _edit(erasing, "hides", "prefix is _NO_USER", "True")),
    _mutant(
        "a shard moves during an erasure",
        _edit(erasing, "is_in_shards", "return any(", "return False and any("),
    ),
    _mutant(
        "the other cells never learn of a long erasure",
        _edit(erasure, "proceed", "yield from _report(space, user_id, progress.create_ms)", "pass"),
    ),
    _mutant(
        "another cell stops removing reactions",
        _edit(reactions, "_erase", "if effect.is_delayed:", "if False:"),
    ),
)
"""`test_cell_erasure_steps` shows each."""

RESTORE_MUTANTS = (
    _mutant(
        "restored channels reuse their numbers",
        _edit(numbering, "advance_shard", "outbox.renumber(space, shard, restore.incarnation)", "pass"),
    ),
    _mutant(
        "an inbox waits for lost entries",
        _edit(inbox, "deliver", "entry.previous_seq if names_previous else ", ""),
    ),
    _mutant(
        "a retry across the loss is delivered again",
        _edit(retried_sends, "_record", "return earlier", "return {}"),
    ),
    _mutant(
        "restored queues reuse their numbers",
        _edit(numbering, "_skip_sequences", "row.skip_through(space.revision)", "pass"),
    ),
    _mutant(
        "a restored history reuses its numbers",
        _edit(repairs, "skip_numbers", "previous is None or log.last_number >= space.revision", "True"),
    ),
    _mutant(
        "an old incarnation is not fenced",
        _edit(restores, "successors", "own, known = ", "return 0, 0\n    own, known = "),
    ),
    _mutant(
        "a restored cell keeps the shards that have left",
        _edit(rejoining, "resume", "restore.released_shards.append(shard)", "table[shard] = shards.OWNED"),
    ),
    _mutant(
        "a restored cell 0 keeps its map",
        _edit(
            rejoin,
            "_owner",
            "    for statuses in",
            "    return peers[0].shard_map.owners[shard]\n    for statuses in",
        ),
    ),
    _mutant("erased users return", _edit(rejoining, "is_erased", "if not record.erase_time_ms", "if True")),
    _mutant(
        "a restored cell 0 keeps its auth rows",
        _edit(rejoin, "_copy_rows", "if [row.value", "if False and [row.value"),
    ),
    _mutant(
        "memberships are not repaired",
        _edit(references, "_compare_member", "if joined != listed:", "if False:"),
    ),
    _mutant("views are not repaired", _edit(repairs, "lacks_entries", "return True", "return False")),
)
"""These show in the runs of `restoring`."""

CLOCK_MUTANTS = {
    _mutant(
        "a corrected clock is not recorded",
        _edit(LeaderClock, "correction", "if not is_wrong and", "if True or"),
    ): "+2h-birth-restart",
    _mutant(
        "a logout keeps the time of a fast clock",
        _edit(revocations, "_limited", "<= limit_ms:", "<= 1 << 62:"),
    ): "+2h-restart-restart",
    _mutant(
        "a logout is stamped with the lead",
        _edit(revocations, "now_ms", "return ", "return space.clock_ms or "),
    ): "+2h-birth-restart",
    _mutant(
        "a jump sweeps revocations",
        _edit(calendar_time.Calendar, "is_unsettled", "self.step_ms > 0", "False"),
        _edit(calendar_time, "correct", "0 if has_missed else ", ""),
    ): "+26280h-restart-restart",
    _mutant(
        "a logout keeps the time of a slow clock", _edit(JwtCache, "_needs_refresh", "cutoff_ms > 0", "False")
    ): "-2h-birth-live",
    _mutant(
        "a destination waits for the lead",
        _edit(moves, "clock_lag_ms", "source_lead_ms - destination_lead_ms", "0"),
    ): "+2h-birth-restart",
    _mutant(
        "a deadline ignores the lead", _edit(calendar_time, "deadline", "read(state).lead_ms", "0")
    ): "+2h-restart-live",
    _mutant(
        "the lead expires a message of another cell",
        _edit(effects, "_postpone_by_lead", "if lead_ms <= 0:", "if True:"),
    ): "+2h-restart-live",
    _mutant(
        "the lead expires the sender's copy",
        _edit(effects, "_has_deadline", 'posted.kind == "keep_for_sender"', "False"),
    ): "+2h-restart-live",
    _mutant(
        "devices get the lead", _edit(calendar_time, "for_devices", "if is_sharded", "if False")
    ): "+2h-restart-live",
    _mutant(
        "the lead expires an edit", _edit(effects, "_has_deadline", 'posted.kind == "change"', "False")
    ): "+2h-restart-live",
    _mutant(
        "a move expires messages", _edit(mover, "_attempt", "arrival_ms if is_ahead else 0", "0")
    ): "+2h-birth-restart",
}
"""Each with the jump of `clocks` that shows it."""

FRAME_MUTANTS = {
    _mutant(
        "a refused entry of a frame is confirmed", _edit(Stream, "_end_entry", "if is_applied:", "if True:")
    ): "test_a_paused_channel_resumes_after_the_backup",
    _mutant(
        "the courier never gets a streamed channel",
        _edit(Stream, "give_up", "self.channels.pop(channel, None)", "pass"),
    ): "test_a_paused_channel_resumes_after_the_backup",
    _mutant(
        "a reply ignores its sender's entries",
        _edit(Frames, "propose", ".received < write.after_seq", ".received < 0"),
    ): "test_a_reply_does_not_overtake_an_entry_that_has_failed",
    _mutant(
        "a silent stream stays open",
        _edit(Stream, "sweep", "entries) and self._heard_s < late_s", "entries) and False"),
    ): "test_a_silent_stream_is_closed_and_its_writes_and_entries_arrive_once",
    _mutant(
        "a stream's timeout ignores slow disks", _edit(Stream, "on_frame", "= frame.slack_ms", "= 0")
    ): "test_a_stream_waits_for_a_cell_with_slow_disks",
    _mutant(
        "a stream outlives a restore",
        _edit(Frames, "check", "restores.generation(self.cells.state)", "0"),
    ): "test_a_replaced_cell_loses_its_streams",
    _mutant(
        "an election closes a stream at once",
        _edit(Stream, "on_frame", "self.retire()", "return self.close()"),
    ): "test_writes_that_meet_a_handover_have_their_results",
    _mutant(
        "a stream has no window", _edit(Stream, "has_room", "< WINDOW_ITEMS", "< 1_000")
    ): "test_writes_beyond_the_stream_window_fall_back_to_calls",
    _mutant(
        "a late receipt replaces a higher one",
        _edit(Frames, "confirm", "self._applied.get((stream, channel), 0)", "0"),
    ): "test_the_outbox_empties_if_receipts_arrive_out_of_order",
    _mutant(
        "a partial confirmation counts as complete",
        _edit(Frames, "_on_confirmed", ".confirmed < seq", ".confirmed < 0"),
    ): "test_the_outbox_empties_if_a_confirmation_exceeds_its_limit",
}
"""Each with the story of `test_cell_frames` that shows it."""

FULL_CELL_MUTANTS = (
    _mutant(
        "a full cell gets no deletions",
        _edit(courier, "_is_removal", "return kind in", "return False\n    return kind in"),
    ),
    _mutant("a full cell gets all messages", _edit(host, "_grows", 'command.HasField("deliver") or ', "")),
    _mutant(
        "the reserve has no limit", _edit(courier, "_through_removals", "ahead_bytes <= left_bytes", "True")
    ),
)
"""These show in `test_cell_incidents`."""

LINK_MUTANTS = {
    "sends_during_a_partition": _mutant(
        "calls return to an unreachable leader", _edit(Route, "note_leader", " and not self.is_indirect", "")
    ),
    "calls_for_the_leader": _mutant(
        "a follower relays nothing", _edit(Relay, "takes", "envelope.may_relay", "False")
    ),
    "an_open_tunnel": _mutant(
        "a tunnel stays with an unreachable node", _edit(Probes, "_watch", "tunnels.interrupt()", "pass")
    ),
    "large_calls": _mutant(
        "a call has a fixed deadline",
        _edit(Deadline, "_check", "liveness.alive_s > self._started_s", "False"),
    ),
    "a_backlog_behind_one_queue": _mutant(
        "a batch is retried at its size", _edit(BatchLimit, "note_timeout", "size_bytes > BYTES_MIN", "False")
    ),
    "a_missed_release": _mutant(
        "refused entries are sent again", _edit(Courier, "_channels", "each not in self._refused and ", "")
    ),
    "a_full_cell": _mutant(
        "a full cell is sent the backlog again", _edit(Courier, "_send", "if self._is_full:", "if False:")
    ),
    "a_move_with_broken_connections": _mutant(
        "one failed chunk restarts a move", _edit(mover._Copy, "_import", "and backoff_s:", "and False:")
    ),
}
"""By the story of `test_cell_network` that shows each."""

OWNED_KEY_MUTANTS = (
    _mutant(
        "an owner's command has no shard key",
        _edit(routed_write.Write, "_new_part", "if self._has_id:", "if self._has_id and not is_of_keys:"),
    ),
    _mutant("an owner's keys stay behind", *_not_copied("key[0] == 4 and key[3] == 11")),
    _mutant("an expired key is read until its timer fires", _edit(KvSpace, "get", "self.clock_ms", "0")),
)
"""These show in `owned_keys`."""

OUTCOME_MUTANTS = (
    _mutant(
        "the library doubts only unavailable cells",
        _edit(WriteBatch, "answered", "not is_stored(result.error)", 'result.error.reason == "NO_LEADER"'),
    ),
    _mutant(
        "a refusal of the router counts as stored",
        _edit(EarlierAttempts, "mark_stored", "isinstance(answer.result, RoutingFailure)", "False"),
    ),
    _mutant(
        "the router forgets its doubt when it gives up on a cell",
        _edit(
            RoutedParts,
            "_fail",
            "if part.is_in_doubt",
            "if part.is_in_doubt and error.reason not in TRANSIENT",
        ),
    ),
)
"""These show in `outcomes`."""

_REPEATABLE_VIEW = _edit(history, "extend_view", "view.last_number != before", "view.last_number < before")
"""Lets a repeated post reach the checker. It would otherwise fail an assertion of the state on most seeds."""

CHANNEL_MUTANTS = (
    _mutant(
        "exactly once: a step begins at the last reader of the previous one",
        _edit(broadcasts, "_advance", "rows[-1][0][len(prefix) :]", "rows[0][0][len(prefix) :]"),
        _REPEATABLE_VIEW,
    ),
    _mutant(
        "exactly once: an author is served again in their turn",
        _edit(broadcasts._Broadcast, "is_for", "self.number < reader.next_number", "False"),
        _REPEATABLE_VIEW,
    ),
    _mutant(
        "order: an author catches up with the newest post first",
        _edit(broadcasts, "catch_up", "for each in waiting:", "for each in reversed(waiting):"),
    ),
    _mutant(
        "membership: a post reaches those who joined after it",
        _edit(broadcasts._Broadcast, "is_for", " < self.stored.revision", ""),
    ),
    _mutant(
        "deletion: former members keep their copies",
        _edit(broadcasts._Broadcast, "is_for", "or 0 < self._deleted", "or False and 0 < self._deleted"),
    ),
    _mutant(
        "history: a new member lacks the earlier edits",
        _edit(backfill, "_show", "versions.show_edits_before(space, place, given.join_revision)", "pass"),
    ),
    _mutant(
        "privacy: read markers are shared",
        _edit(read_markers, "_receive", "if channel_rows.is_channel(space.state, group_id)", "if False"),
    ),
    _mutant(
        "privacy: subscribers send silent messages",
        _edit(permissions, "refusal", " and not channel_rows.is_channel(state, group_id)", ""),
    ),
)
"""Each name begins with the violation that must reveal it."""
RESTORED_CHANNEL_MUTANTS = (
    _mutant(
        "a restored channel repeats its posts",
        _edit(broadcasts._Broadcast, "send", "self._needs_deduplication(space)", "False"),
    ),
    _mutant(
        "a repair overtakes the pending posts",
        _edit(repairs, "repair", "broadcasts.catch_up(space, group_id, user_id)", "()"),
    ),
)
