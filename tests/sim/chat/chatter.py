"""Submits chat commands during a run, and checks the committed log command by command against the model."""

from __future__ import annotations

import random
from functools import partial

from google.protobuf.message import DecodeError

from kvraft.api.errors import RequestError
from kvraft.internal.v1 import command_pb2
from kvraft.machine.machine import Machine, _decode_batch
from kvraft.machine.results import Answer
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import EntryKind
from tests.sim.chat.chat_model import Model
from tests.sim.chat.commands import Commands
from tests.sim.history import Violation
from tests.sim.host import Host, World
from tests.sim.limits import small_limits
from tests.sim.raft_safety import Journal
from tests.sim.timeline import MS_US
from tests.unit.machine.plain_state import PlainState

PACE_US = 100 * MS_US
_USER_DATA = (b"\x04", None)


class Chatter:
    """Each command goes to any node that has reached feature level 2, and is retried until it is answered."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self._world = world
        self._chance = chance
        self._commands = Commands(chance)
        setup = self._commands.setup()
        setup.idempotency_key = b"the chat's set-up"
        self._unanswered = [setup.SerializeToString()]
        self._answers: dict[bytes, Answer] = {}
        self.is_stopped = False
        world.timeline.after(PACE_US, self._step)

    def _step(self) -> None:
        if self.is_stopped:
            return
        self._world.timeline.after(PACE_US, self._step)
        if self._answers and len(self._unanswered) < 3:
            self._unanswered.append(self._commands.next().SerializeToString())
            command = self._unanswered[-1]
        else:
            command = self._chance.choice(self._unanswered)
        host = self._chance.choice(list(self._world.hosts.values()))
        host.post(host.life, partial(self._submit, host, command))

    def _submit(self, host: Host, command: bytes) -> None:
        replica = host.replica
        if levels.reached(replica.store.applied.configuration, host.build) >= 2:
            on_answer = partial(self._answered, command)
            replica.submit(command, grows_state=True, now_ms=host.now_ms(), on_answer=on_answer)
            host.wake()

    def _answered(self, command: bytes, answer: Answer | RequestError) -> None:
        if isinstance(answer, Answer) and command in self._unanswered:
            self._unanswered.remove(command)
            self._answers[command] = answer
            self._commands.note(answer.revision, answer.result)

    def check(self, journal: Journal) -> None:
        """Raises Violation."""
        state, model, unseen = PlainState(), Model(), dict(self._answers)
        machine = Machine(state)
        with small_limits():
            for data, answer, model.level in _replay(machine, journal):
                command = command_pb2.Command.FromString(data)
                model.apply(state, command, answer, machine.clock_ms)
                if data in self._answers or command.HasField("expire"):
                    model.check()
                if data in unseen and unseen.pop(data).result != answer.result:
                    raise Violation(
                        f"{command} was answered {self._answers[data]}, and the log says {answer}"
                    )
        if unseen:
            raise Violation(f"{len(unseen)} chat commands were answered and are not in the log")
        if self._answers:
            model.check_rows()
        for host in self._world.hosts.values():
            if list(host.replica.state.scan(*_USER_DATA)) != list(state.scan(*_USER_DATA)):
                raise Violation(f"the user data of {host.name} is not what the log says")
        self._world.report.events["chat command"] += model.happened.total()


def _replay(machine: Machine, journal: Journal):
    """Applies the commands of a log one at a time, and yields those that may concern user data."""
    level, recorded = 1, 0
    for _, entry in sorted(journal.items()):
        if entry.kind is EntryKind.CONFIGURATION:
            previous, recorded = recorded, Configuration.decode(entry.data).level
            machine.initialize(recorded, previous)
            level = recorded or 1
        batch = _decode_batch(entry.data) if entry.kind is EntryKind.COMMAND else None
        if batch is None:
            continue
        commands = [each for group in batch.groups for each in group.commands]
        if not commands:  # it still advances the clock, and the next leader's may be behind
            list(machine.apply(entry.data, entry.term, level))
        for data in commands:
            single = command_pb2.CommandBatch(
                version=batch.version, time_ms=batch.time_ms, groups=[{"commands": [data]}]
            )
            if batch.HasField("correction"):
                single.correction.CopyFrom(batch.correction)
            before = machine.revision
            applied = [each for each in machine.apply(single.SerializeToString(), entry.term, level) if each]
            if machine.revision > before or b"chat" in data or _expires(data, entry.term):
                yield data, applied[0].answers[0], level


def _expires(data: bytes, term: int) -> bool:
    try:
        return command_pb2.Command.FromString(data).expire.term == term
    except DecodeError:
        return False
