"""The alarm about users and groups whose history is close to its quota."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kvraft.machine.users.core import keys
from kvraft.machine.users.history import fullness
from kvraft.machine.users.history.history_rows import Place
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import cluster_pb2

_WATCHED_MAX, _NAMED_MAX = 100, 3


class HistoryAlarm:
    """Watches the owners that the state machine has reported since the node started. It reports one again
    whenever their history grows or refuses a write."""

    __slots__ = ("_logs",)

    def __init__(self) -> None:
        self._logs: dict[bytes, Place] = {}

    def watch(self, logs: Iterable[Place]) -> None:
        """Adds the owners of these logs."""
        for log in logs:
            if len(self._logs) < _WATCHED_MAX:
                self._logs[log.owner] = log

    def find(self, state: StateReader, level: int) -> Iterator[cluster_pb2.Alarm]:
        """Forgets the owners that have space again, and yields an alarm if any is left."""
        self._logs = {
            owner: log for owner, log in self._logs.items() if fullness.is_nearly_full(state, level, log)
        }
        names = [
            f"{'user' if log.name else 'group'} {keys.owner_of_row(owner)!r}"
            for owner, log in self._logs.items()
        ]
        if names:
            named = ", ".join(names[:_NAMED_MAX]) + (" and others" if len(names) > _NAMED_MAX else "")
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_HISTORY_QUOTA,
                message=f"the history of {named} has reached {fullness.ALARM_PERCENT}% of its quota, at "
                "which messages with history are refused; raise the quota or choose a retention or eviction "
                "with `kvctl quota set`",
            )
