"""No device of the chat commands acknowledges a message, so no lookup may report that one did."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable

import pytest

from kvraft.client import MessageOutcome
from kvraft.internal.v1 import command_pb2
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.queues import outcomes
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.rpc.users.admin import message_lookup
from kvraft.v1.admin_pb2 import LookupMessageRequest
from tests.sim.chat.commands import USERS, Commands
from tests.sim.history import Violation
from tests.sim.limits import small_limits
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.owned_state import slot_of_owner
from tests.unit.machine.users.user_store import TERM


def _unrecorded(outcome: int) -> Callable[[pytest.MonkeyPatch], None]:
    def apply(patch: pytest.MonkeyPatch) -> None:
        append = outcomes.append
        patch.setattr(
            outcomes,
            "append",
            lambda space, device, added: append(space, device, [e for e in added if e.outcome != outcome]),
        )

    return apply


LOOKUP_MUTANTS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "a discarded message has no record": lambda patch: patch.setattr(
        OpenQueue, "discard", lambda queue, entry, _: queue.release(entry)
    ),
    "a blocked group message has no record": lambda patch: patch.setattr(
        fanout, "_record_blocked", lambda *_: None
    ),
    "an expired message has no record": _unrecorded(outcomes.EXPIRED),
}


def run(seed: int, steps: int = 300) -> Counter[str]:
    """Looks up every message after random commands, and returns the outcomes. Raises Violation."""
    chance, store = random.Random(seed), MessageStore()
    commands, requests = Commands(chance), list[LookupMessageRequest]()
    command = commands.setup()
    with small_limits():
        for _ in range(steps):
            kind = command.user_data.WhichOneof("command")
            store.state.slot = kind and slot_of_owner(getattr(command.user_data, kind))
            answer = store.apply(command)
            store.state.slot = None
            commands.note(answer.revision, answer.result)
            if kind == "send_message":
                sent = command.user_data.send_message.message
                name = {"sender_id": sent.sender_id, "message_id": sent.message_id, "group_id": sent.group_id}
                user_ids = (
                    [each for each in USERS if each != sent.sender_id] if sent.group_id else [sent.user_id]
                )
                requests += [LookupMessageRequest(user_id=each, **name) for each in user_ids]
            store.now_ms += chance.randrange(1, 300)
            is_due = chance.random() < 0.1
            command = (
                command_pb2.Command(expire={"term": TERM, "user_data": True}) if is_due else commands.next()
            )
        return asyncio.run(_look_up(store, requests))


async def _look_up(store: MessageStore, requests: list[LookupMessageRequest]) -> Counter[str]:
    found = Counter[str]()
    for request in requests:
        if find_user(store.state, request.user_id) is not None:
            sent = message_lookup.read_destination(request, 0, store.now_ms, store.state)
            response = await message_lookup.Lookup(
                store.state, request, store.now_ms, lambda: asyncio.sleep(0)
            ).explain(*sent)
            found.update(MessageOutcome.of(each.outcome).value for each in response.devices)
            if found["acknowledged"]:
                raise Violation(f"a lost message is reported as acknowledged: {request}")
    return found
