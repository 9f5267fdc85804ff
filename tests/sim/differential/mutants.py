"""Known bugs of the mechanisms that make several cells behave like one."""

from __future__ import annotations

from kvraft.machine.cells import foreign, inbox
from kvraft.machine.users.core import incarnations, previews
from kvraft.machine.users.history import history, retention
from kvraft.machine.users.media import media_shares
from kvraft.machine.users.messages import sends
from kvraft.node.cells import urgent
from tests.sim.cells.mutants import _edit, _mutant

MUTANTS = (
    _mutant(
        "a send ignores its sender's revision",
        _edit(foreign.attach, "command.foreign_revision + 1", "0"),
        _edit(sends._follows, "if not message.group_id:", "if False:"),
    ),
    _mutant(
        "a reply overtakes the copy of its question",
        _edit(sends._follows, "if not message.group_id:", "if False:"),
    ),
    _mutant("a write does not await its effects", _edit(urgent.may_await, "host.feature_level", "0")),
    _mutant("reads omit previews", _edit(previews.including, "if not found:", "if True:")),
    _mutant(
        "a preview outlives its entry",
        _edit(previews.take, "space.delete(_key(user_id, entry), row)", "pass"),
    ),
    _mutant(
        "an early effect is applied again",
        _edit(inbox._advance, "is_done = (", "is_done = False and ("),
    ),
    _mutant(
        "incarnations are not compared", _edit(incarnations.is_addressed, "if not incarnation:", "if True:")
    ),
    _mutant("a marker does not wait for its conversation", _edit(history._new_view, 'marker or b""', 'b""')),
    _mutant("retention does not count late entries", _edit(retention.trim, " + log.unnumbered\n", "\n")),
    _mutant(
        "blocks in other cells are not read",
        _edit(media_shares._share, "if space.has_foreign_rows and", "if False and"),
    ),
    _mutant(
        "a share waits for its channel",
        _edit(sends._awaits, "[request.message.sender_id, *owner_ids]", "[request.message.sender_id]"),
        _edit(media_shares._remove_share, "space.shards is None or", "True or"),
    ),
)
