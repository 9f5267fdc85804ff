"""One seed: its script runs on one cell and on three, and what their users saw is compared."""

from __future__ import annotations

import asyncio
import re
import traceback
from collections import Counter
from collections.abc import Container
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from google.protobuf.message import Message

from kvraft.api.limits import DAY_MS
from kvraft.machine import features
from kvraft.machine.users.queues import queues
from kvraft.node.cells import leading
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.rpc.cluster import cell_service
from kvraft.rpc.users.media import media_service
from kvraft.v1 import message_pb2
from tests.sim.cells.cluster import World
from tests.sim.cells.virtual_loop import VirtualLoop
from tests.sim.differential import steps
from tests.sim.differential.checker import Kind
from tests.sim.differential.faults import Faults
from tests.sim.differential.player import TRACE_COLUMNS, Finding, Player
from tests.sim.differential.script import Script, generate

TRACE_STEPS = 12
_INCOMPARABLE = (
    "revision",
    "_time",
    "header",
    "is_sharded",
    "etag",
    "version",
    "seq",
    "ack_floor",
    "duplicate",
    "erasure_id",
    "removed_rows",
    "purged_messages",
)
"""Endings of the names of fields that depend on revisions, clocks, retries or the interleaving in a queue."""


@dataclass
class Result:
    """What a seed found."""

    seed: int
    level: int
    findings: list[Finding]
    traces: dict[int, dict[int, str]]
    """By the number of cells."""
    events: Counter[str]

    @property
    def kinds(self) -> set[Kind]:
        return {each.kind for each in self.findings}

    def describe(self, kinds: Container[Kind] = tuple(Kind)) -> str:
        """Returns the first finding of each kind, with the last steps that concern it."""
        first = {each.kind: each for each in reversed(self.findings) if each.kind in kinds}
        lines = [
            f"repeat with: make sim-differential SEED={self.seed} LEVEL={self.level}",
            f"({TRACE_COLUMNS})",
        ]
        for each in sorted(first.values(), key=self.findings.index):
            lines.append(f"{each.kind.name} ({each.kind.value}) on {each.cells} cell(s) at step {each.step}")
            lines.append(f"  {each.subject}: {each.text}" if each.subject else f"  {each.text}")
            lines += self._trace_of(each)[-TRACE_STEPS:]
        return "\n".join(lines)

    def _trace_of(self, finding: Finding) -> list[str]:
        """Returns the steps that name a user, group, message or file of a finding."""
        words = re.findall(r"\w+", f"{finding.subject} {finding.text}")
        marks = [*(f"'{each}'" for each in words), "Hold(", "Drain(", "Elapse(", "Move("]
        return [
            f"  {index:5} {line[:170]}"
            for index, line in self.traces[finding.cells].items()
            if index == finding.step
            or (index < finding.step and "Stall(" not in line and any(each in line for each in marks))
        ]


def run(seed: int, level: int = features.LATEST, script: Script | None = None) -> Result:
    """Runs a seed at a feature level. `script` replaces the seed's own."""
    script, events = script or generate(seed), Counter[str]()
    one, many = (_play(seed, level, cells, script, events) for cells in (1, steps.CELLS))
    findings = one.findings + many.findings
    for key in sorted(script.exact & one.observations.keys() & many.observations.keys()):
        events["compared observation"] += 1
        expected, found = _comparable(one.observations[key]), _comparable(many.observations[key])
        if found != expected:
            text = f"{' '.join(key[1:])}: {_difference(expected, found)}"
            findings.append(Finding(Kind.DIFFERENCE, steps.CELLS, key[0], "", text))
    events.update(type(script.steps[index]).__name__ for index in many.trace)
    return Result(seed, level, findings, {1: one.trace, steps.CELLS: many.trace}, events)


def _play(seed: int, level: int, cells: int, script: Script, events: Counter[str]) -> Player:
    async def play(patch: pytest.MonkeyPatch) -> Player:
        world = World(seed, None, cells=cells, level=level)
        world.erasure_delay_ms, world.events = DAY_MS, events
        world.loop.set_exception_handler(
            lambda _, context: world.fail(context.get("exception") or AssertionError(context["message"]))
        )
        for node in (node for cell in world.cells for node in cell.nodes):
            node.restart()  # with that delay
        patch.setattr(queues, "BYTES_MAX", steps.QUEUE_BYTES)
        patch.setattr(media_service, "_SHARE_DELAYS_S", (0,))  # the model allows for a late share
        patch.setattr(cell_service, "secrets", SimpleNamespace(token_bytes=world.chance.randbytes))
        patch.setattr(leading, "_log", SimpleNamespace(warning=lambda event, **_: world.note(event)))
        CALL.set(Call(Calls(level=lambda: level), "simulation"))
        player = Player(world, Faults(world, patch), script.steps, level)
        await asyncio.wait((world.spawn(player.run()), world.failure), return_when=asyncio.FIRST_COMPLETED)
        await asyncio.sleep(0)
        if world.failure.done():
            player.report(
                Kind.CRASH, "", "".join(traceback.format_exception(world.failure.result(), limit=-6))
            )
        return player

    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(play(patch))


def _comparable(value: object) -> object:
    """Converts an observation to dictionaries, without what legitimately differs."""
    if isinstance(value, Message):
        fields = {
            field.name: _comparable(each)
            for field, each in value.ListFields()
            if not field.name.endswith(_INCOMPARABLE)
        }
        if fields.get("content_type") in (message_pb2.CONTENT_TYPE_EVENT, message_pb2.CONTENT_TYPE_RECEIPT):
            del fields["message_id"]  # which has a revision
            fields.pop("receipt", None)
            fields.pop("payload", None)  # a receipt's has a time; the model has checked the rest
        if "/fwd-" in fields.get("uri", ""):
            fields["uri"] = fields["uri"].rpartition("/")[0]  # the ID of a forward has a time
        return fields
    if isinstance(value, dict):
        return {key: _comparable(each) for key, each in value.items()}
    if value is None or isinstance(value, str | bytes | int):
        return value
    return {str(at): _comparable(each) for at, each in enumerate(value)}


def _difference(one: object, many: object, path: str = "") -> str:
    if isinstance(one, dict) and isinstance(many, dict):
        key = next(each for each in (*one, *many) if one.get(each) != many.get(each))
        return _difference(one.get(key), many.get(key), f"{path}/{key}")
    return f"{path or 'it'} is {one!r:.200} on one cell, and {many!r:.200} on several"
