"""A guest whose rights change all the time: nothing of theirs is applied that was let in before a change.

The guest's commands say by which rights a node let them in, as the client port has it. Whatever becomes of a
command (it is forwarded, waits for a leader, is proposed anew), it must come to nothing once a change lies
between.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2, row_pb2
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.core import keys
from kvraft.v1 import auth_pb2
from tests.sim.history import Violation
from tests.sim.hostile import submit
from tests.sim.timeline import MS_US

if TYPE_CHECKING:
    from tests.sim.host import Host, World

PACE_US = 300 * MS_US
CHANGE_SHARE = 0.2
"""Of all steps."""
_ROLES = ("viewer", "service", "operator")


class Guest:
    """The guest, and somebody who gives and takes their roles."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self._world = world
        self._chance = chance
        self._changes: list[int] = []
        """The revisions of those that were answered."""
        self._applied: list[tuple[int, int]] = []
        """Of the guest's puts: by which rights, and at which revision."""
        self.is_stopped = False
        self._later()

    def check(self) -> None:
        """Raises Violation."""
        for let_in, applied in self._applied:
            between = [change for change in self._changes if let_in < change < applied]
            if between:
                raise Violation(f"applied at {applied} by the rights of {let_in}, changed at {between}")

    def _later(self) -> None:
        self._world.timeline.after(1 + int(self._chance.expovariate(1 / PACE_US)), self._step)

    def _step(self) -> None:
        if self.is_stopped:
            return
        self._later()
        if self._chance.random() < CHANGE_SHARE:
            principal = auth_pb2.Principal(name="guest", roles=[self._chance.choice(_ROLES)])
            command = command_pb2.Command(user_data={"update_principal": {"principal": principal}})
            submit(self._world, self._chance, command.SerializeToString(), self._changed)
        else:
            host = self._chance.choice(list(self._world.hosts.values()))
            host.post(host.life, lambda: self._put(host))

    def _changed(self, answer: Answer | RequestError) -> None:
        if isinstance(answer, Answer):
            self._changes.append(answer.revision)

    def _put(self, host: Host) -> None:
        assert host.replica is not None
        row = host.replica.state.get(keys.AUTH)
        let_in = 0 if row is None else row_pb2.AuthRow.FromString(row).revision
        command = command_pb2.Command(
            put={"key": b"guest", "value": b"%d" % let_in}, principal="guest", rights_revision=let_in
        )

        def answered(answer: Answer | RequestError) -> None:
            if isinstance(answer, RequestError) or not let_in:
                return
            if not isinstance(answer.result, Failed):
                self._applied.append((let_in, answer.revision))
            elif answer.result.reason is Reason.CALLER_CHANGED:
                self._world.report.events["rights changed under a command"] += 1
            else:
                raise Violation(f"a guest was answered {answer}")

        host.replica.submit(
            command.SerializeToString(), grows_state=True, now_ms=host.now_ms(), on_answer=answered
        )
        host.wake()
