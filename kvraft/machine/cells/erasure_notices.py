"""Decides whether this cell must rewrite its files for a user whom another cell has erased.

Effects, attached rows and session changes of other cells' users pass through a cell's log, and leave a
fingerprint (`users.core.fingerprints`). An erasure is reported to cell 0, which sends all cells an
`ErasureNotice` with the digests of the latest erased users. A cell rewrites its files if it has a fingerprint
of one of them, or has missed erasures that the notice no longer lists.

Each such deletion and each move records the erasures that it concerns, so a finished one stays finished.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from itertools import islice

from kvraft.internal.v1.cell_pb2 import ErasedUser, ErasureNotice, MoveRow, OpenErasures
from kvraft.machine import erased_answers, shards
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.auth import audit
from kvraft.machine.users.core import calendar_time, effects, fingerprints, outbox, rewrites
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

RECENT_MAX = 100
"""The erasures that a notice lists."""
LATE_MS = 3_600_000
"""For this long after an erasure, a cell's first command that names the user causes a rewrite."""
_CHANNELS_MAX = 2_000
"""A cell with more waiting channels does not count as settled."""


def notice(state: StateReader) -> ErasureNotice:
    """Returns the latest notice, or an empty one."""
    return ErasureNotice.FromString(state.get(shards.ERASURE_NOTICE) or b"")


@effects.handler("erasure", always_posted=True)
@effects.handler("erased_user", always_posted=True)
def announce(space: UserSpace, _: object, effect: effects.Effect) -> None:
    """Records an erasure in cell 0."""
    space.touched.cells = True
    known = notice(space.state)
    newer = ErasureNotice(revision=space.revision, erase_ms=max(effect.clock_ms, known.erase_ms))
    if isinstance(effect.body, ErasedUser):
        newer.unlisted_revision, newer.unlisted_ms = _unlisted(known)
        newer.recent.extend((*known.recent, effect.body))
        newer.recent[-1].erase_ms, newer.recent[-1].revision = effect.clock_ms, space.revision
        if len(newer.recent) > RECENT_MAX:
            oldest = newer.recent.pop(0)
            newer.unlisted_revision = oldest.revision
            newer.unlisted_ms = max(newer.unlisted_ms, oldest.erase_ms)
    copy_notice(space, newer)


def _unlisted(known: ErasureNotice) -> tuple[int, int]:
    """Returns the highest revision and time of the erasures that a notice does not list."""
    return (known.unlisted_revision, known.unlisted_ms) if known.recent else (known.revision, known.erase_ms)


def copy_notice(space: UserSpace, newer: ErasureNotice) -> None:
    """Stores a newer notice, and requires a rewrite if the files may hold one of its users."""
    known = notice(space.state).revision
    if newer.revision > known:
        row = newer.SerializeToString(deterministic=True)
        space.put(shards.ERASURE_NOTICE, row, space.get(shards.ERASURE_NOTICE))
        erased = (each for each in newer.recent if each.revision > known)
        if _unlisted(newer)[0] > known or _may_hold(space, erased):
            is_new_cell = not known and space.shards is not None and not any(space.shards)
            rewrites.note(space, space.clock_ms if is_new_cell else _first_after(newer, known))


def _first_after(known: ErasureNotice, revision: int) -> int:
    """Returns a time that no erasure precedes of which cell 0 has learned after a revision."""
    if _unlisted(known)[0] > revision:
        return 0
    later_ms = (each.erase_ms for each in known.recent if each.revision > revision)
    return min(later_ms, default=rewrites.NEVER_MS)


def _may_hold(space: UserSpace, erased: Iterable[ErasedUser]) -> bool:
    """Returns whether this cell's files may hold bytes of one of these users. Without fingerprints, it must
    assume so."""
    if not fingerprints.is_enabled(space):
        return True
    fingerprints.begin(space, space.clock_ms + fingerprints.CLOCK_MARGIN_MS)
    return any(fingerprints.may_hold(space.state, each.digest, each.create_ms) for each in erased)


@lru_cache(maxsize=4)  # every outbox entry is compared with it
def _erase_ms(row: bytes | None) -> int:
    return ErasureNotice.FromString(row or b"").erase_ms


def note_if_overtaken(space: UserSpace, posted_ms: int) -> None:
    """Requires another rewrite for an outbox entry that may name a user who has been erased since."""
    if posted_ms <= _erase_ms(space.get(shards.ERASURE_NOTICE)):
        known = notice(space.state)
        erased = (each for each in known.recent if posted_ms <= each.erase_ms)
        if posted_ms <= _unlisted(known)[1] or _may_hold(space, erased):
            rewrites.note(space, posted_ms)


def add_fingerprints(space: UserSpace, users: set[bytes]) -> None:
    """Adds the fingerprints of a command. It requires a rewrite if an erasure's notice has overtaken it."""
    for user in sorted(users):
        fingerprints.add(space, user)
    space.looked_at += len(users)
    named_ms = (each.erase_ms for each in notice(space.state).recent if each.digest in users)
    if late_ms := [each for each in named_ms if space.clock_ms < each + LATE_MS]:
        rewrites.note(space, min(late_ms), max(late_ms))


def after_restore(space: UserSpace) -> None:
    """After cell 0 was restored alone, issues a notice that stands for the erasures that it has lost."""
    if space.shards is not None and space.shards[shards.HOME] == shards.OWNED:
        erase_ms = max(space.clock_ms, notice(space.state).erase_ms)
        copy_notice(space, ErasureNotice(revision=space.revision, erase_ms=erase_ms))


def open_erasures(state: StateReader, clock_ms: int) -> OpenErasures:
    """Returns the erasures whose data may leave this cell in a move that begins now."""
    swept = erased_answers.erased_before(state)
    since_ms = min(
        clock_ms - max(0, calendar_time.read(state).lead_ms),  # the destination's clock may lack the lead
        _oldest_posted_ms(state),
        rewrites.first_concerned_ms(state, swept),
        *(each.time.ToMilliseconds() for each in audit.erasures_after(state, swept)),
    )
    return OpenErasures(since_ms=since_ms, notice_revision=notice(state).revision)


def first_moved_ms(state: StateReader, move: MoveRow) -> int:
    """Returns the time of the earliest erasure whose data may be in the rows of a move."""
    concerned = move.open_erasures
    return min(concerned.since_ms, _first_after(notice(state), concerned.notice_revision))


def _oldest_posted_ms(state: StateReader) -> int:
    """Returns a time that no entry of the outbox precedes."""
    if next(islice(outbox.waiting(state), _CHANNELS_MAX, None), None) is not None:
        return 0
    posted_ms = outbox.oldest_ms(state, _CHANNELS_MAX)
    return rewrites.NEVER_MS if posted_ms is None else posted_ms


def is_settled(state: StateReader, erase_ms: int) -> bool:
    """Returns whether the cell knows of an erasure, and has no move and no outbox entry with its data."""
    cell, known = shards.cell(state), notice(state)
    # An erasure from before sharding has no notice. That of a later one may have overtaken this one's.
    unlisted_ms = max(_unlisted(known)[1], 0 if cell is None else cell.since_ms)
    is_known = erase_ms <= unlisted_ms or any(each.erase_ms == erase_ms for each in known.recent)
    moves = (MoveRow.FromString(row) for _, row in state.scan(shards.MOVES, prefix_end(shards.MOVES)))
    if not is_known or any(first_moved_ms(state, each) <= erase_ms for each in moves):
        return False
    return _oldest_posted_ms(state) > erase_ms
