"""The command that changes a user's settings."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from google.protobuf.message import Message

from kvraft.api.reasons import Reason
from kvraft.machine import work
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import account_events
from kvraft.machine.users.core import keys, pending_effects
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import history_rows, retention, retention_limits
from kvraft.machine.users.queues import queues
from kvraft.v1 import settings_pb2

FIELDS = ("history_retention", "presence_visibility")


@command("update_user_settings")
def update(space: UserSpace, request: settings_pb2.UpdateUserSettingsRequest) -> Steps:
    """Changes the fields in the mask, or those that are set."""
    found = find_user(space.state, request.user_id)
    if found is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    user, previous = found
    paths = request.update_mask.paths or [field.name for field, _ in request.settings.ListFields()]
    copy_fields(request.settings, user.settings, paths)
    row = user.SerializeToString(deterministic=True)
    if row == previous:
        return settings_pb2.UpdateUserSettingsResponse(settings=user.settings)
    # The timers of the conversations were set for the old limits, so each is woken.
    if retention_limits.of_user(space, row) != retention_limits.of_user(space, previous):
        bounds = keys.of_user_range(request.user_id, history_rows.THREAD + history_rows.DIRECT)
        threads = islice(space.state.scan(*bounds), work.UNPAUSED_QUEUES_MAX + 1)
        pending = pending_effects.of_user(space.state, request.user_id)
        yield work.ahead_for_queues(sum(1 for _ in threads) + len(pending))
        seen = yield from pending_effects.applied(space, pending)
        for row_key, _ in queues.rows_in_steps(space.state, *bounds):
            retention.recheck(space, history_rows.place_of(row_key), seen=seen.get(row_key))
            yield 0
    space.put(keys.user_key(request.user_id), row, previous)
    space.touched.visibility[request.user_id] = None
    account_events.notify(space, request.user_id)
    return settings_pb2.UpdateUserSettingsResponse(settings=user.settings)


def copy_fields(source: Message, target: Message, paths: Iterable[str]) -> None:
    """Replaces top-level fields of `target` with those of `source`."""
    for path in paths:
        value = getattr(source, path)
        if not isinstance(value, Message):
            setattr(target, path, value)
        elif source.HasField(path):
            getattr(target, path).CopyFrom(value)
        else:
            target.ClearField(path)
