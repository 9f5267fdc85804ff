"""Known bugs of the mechanisms that make several cells behave like one."""

from __future__ import annotations

from kvraft.machine.cells import foreign, inbox
from kvraft.machine.users.accounts import blocks, devices, directory
from kvraft.machine.users.core import pending_effects, user_incarnations
from kvraft.machine.users.groups import memberships, schedules
from kvraft.machine.users.history import conversations, history, reaction_reads, retention
from kvraft.machine.users.media import media_grants
from kvraft.machine.users.messages import (
    edits,
    import_plan,
    imported_views,
    imports,
    reactions,
    scheduled,
    sends,
)
from kvraft.node.cells import urgent
from tests.sim.cells.mutants import _edit, _mutant

MUTANTS = (
    _mutant(
        "a send ignores its sender's revision",
        _edit(foreign, "attach", "revision + 1", "0"),
        _edit(sends, "_follows", "if not message.group_id:", "if False:"),
    ),
    _mutant(
        "a reply overtakes the copy of its question",
        _edit(sends, "_follows", "if not message.group_id:", "if False:"),
    ),
    _mutant(
        "a write does not await its effects",
        _edit(urgent, "may_await", "return bool(", "return False and bool("),
    ),
    _mutant("reads omit pending effects", _edit(pending_effects, "including", "if not found:", "if True:")),
    _mutant(
        "a pending effect outlives its entry",
        _edit(pending_effects, "take", "space.delete(_key(user_id, entry), row)", "pass"),
    ),
    _mutant(
        "an early effect is applied again",
        _edit(inbox, "_early", "is_done = (", "is_done = False and ("),
    ),
    _mutant("a merged copy is dropped", _edit(inbox, "_advance", "if effect.has_copy else", "if False else")),
    _mutant(
        "incarnations are not compared",
        _edit(user_incarnations, "is_addressed", "if not incarnation:", "if True:"),
    ),
    _mutant(
        "a marker does not wait for its conversation", _edit(history, "_new_view", 'marker or b""', 'b""')
    ),
    _mutant("retention does not count late entries", _edit(retention, "trim", " + log.unnumbered\n", "\n")),
    _mutant(
        "blocks in other cells are not read",
        _edit(media_grants, "_grant", "if has_read_blocks(space):", "if False:"),
    ),
    _mutant(
        "a file grant waits for its channel",
        _edit(sends, "_awaits", "[request.message.sender_id, *owner_ids]", "[request.message.sender_id]"),
        _edit(media_grants, "_remove_grant", "not placement.is_sharded(space) or", "True or"),
    ),
    _mutant(
        "a deleted group keeps its history",
        _edit(memberships, "delete_group", "clear=True", "clear=False"),
    ),
    _mutant(
        "a deleted group keeps its files",
        _edit(memberships, "delete_group", "media_links.end_group(space, group_id)", "pass"),
    ),
    _mutant(
        "a delivery counts the messages of a deleted group",
        _edit(conversations, "_without_log", "view.last_revision < int.from_bytes(joined)", "False"),
    ),
    _mutant("a direct block stops a key", _edit(blocks, "_covers", " or message.scope_group_id", "")),
    _mutant("a block stops a system message", _edit(blocks, "_covers", "not message.system and ", "")),
    _mutant(
        "a scope is not checked",
        _edit(
            sends, "send", "and (refusal := permissions.scope", "and False and (refusal := permissions.scope"
        ),
    ),
    _mutant("a deletion is not silent", _edit(edits, "delete", "_set_role(event, target.role)", "pass")),
    _mutant(
        "a reaction ignores a block",
        _edit(reactions, "_receive", "if blocks.rejects(", "if False and blocks.rejects("),
    ),
    _mutant(
        "a user reacts to what they have not seen",
        _edit(reactions, "_is_delivered", "bool(is_in_view)", "True"),
    ),
    _mutant(
        "an erasure misses a peer's side",
        _edit(reactions, "_erase", "rows.users_of_slot(space.state, slot)", "()"),
    ),
    _mutant(
        "counts include a blocked member",
        _edit(reaction_reads.Viewer, "of", "hidden := self.", "hidden := [] and self."),
    ),
    _mutant(
        "a removed device keeps its queue",
        _edit(devices, "_remove", "yield from queues.remove(space, user_id, device_id)", "0"),
    ),
    _mutant("a group misses a changed key", _edit(directory, "_receive", "renew(space, group_id)", "pass")),
    _mutant(
        "a scheduled message reaches a former member",
        _edit(scheduled, "is_cancelled", "if message.group_id:", "if False:"),
    ),
    _mutant(
        "a scheduled message outlives its sender's membership",
        _edit(schedules, "cancel", "if sender_ids and", "if False and"),
    ),
    _mutant(
        "a scheduled message outlives its sender",
        _edit(scheduled, "is_cancelled", "if revocations.", "if False and revocations."),
    ),
    _mutant(
        "an import is applied twice",
        _edit(import_plan, "make", "if all(each.status", "if True or all(each.status"),
    ),
    _mutant(
        "an import ignores live messages",
        _edit(imports, "_live_refusal", "for side in sides:", "for side in ():"),
    ),
    _mutant(
        "an import leaves a group's messages unread",
        _edit(imported_views, "send_to_group", "if added else", "if False else"),
    ),
)
