"""Rolls back a command's changes to the key-value space, if it fails or must start again with a pause.

`KvSpace` already records each change with the previous row, for watches. Replaying that list backwards
restores the state, so a command that succeeds pays nothing for being able to roll back.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeVar

from kvraft.machine import keys
from kvraft.machine.records import attached_lease
from kvraft.machine.space import KvSpace
from kvraft.machine.work import COMMAND_WORK_MAX, UNPAUSED_WORK_MAX

ResultT = TypeVar("ResultT")


def briefly(space: KvSpace, steps: Generator[int, None, ResultT]) -> ResultT | None:
    """Runs all steps of a command at once, if they take little work. Otherwise reverts them and returns None,
    because a command can begin to pause only before its first change."""
    work = space.work
    try:
        while space.work <= UNPAUSED_WORK_MAX:
            next(steps)
    except StopIteration as end:
        result: ResultT = end.value
        return result
    undo(space)
    space.work = work
    return None


def announced(steps: Generator[int, None, ResultT]) -> Generator[int, None, ResultT]:
    """Makes a command pause before its steps."""
    yield 2 * COMMAND_WORK_MAX  # more than any later step, which must not cause the first pause
    return (yield from steps)


def undo(space: KvSpace) -> None:
    """Reverts all changes of the command, newest first."""
    state, space.removed_bytes = space.state, 0
    while space.changes:
        row_key, row, previous = space.changes.pop()
        if previous is not None:
            state.put(row_key, previous, row)
        else:
            assert row is not None, "an absent key was deleted"
            state.delete(row_key, row)
        space.move_timer(row_key, row, previous)
        attached_to = 0 if row is None else attached_lease(row)
        attached_before = 0 if previous is None else attached_lease(previous)
        if attached_to != attached_before:
            space.reattach(keys.kv_user_key(row_key), attached_to, attached_before)
