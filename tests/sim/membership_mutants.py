"""Known bugs of membership changes, put in on purpose: see `tests.sim.mutants`.

Three more are found by `tests/unit/raft/test_paper_membership.py`, and too seldom here: a change before an
entry of the own term (the rule that a majority must keep up stands behind it), members not looked for in the
log's tail at a start, and members that stay when their entry is truncated.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from kvraft.node.protocols import levels
from kvraft.raft import membership, validation
from kvraft.raft.configuration import Configuration
from kvraft.raft.log import LogConfigurations
from kvraft.raft.messages import Message
from kvraft.raft.ready import Refusal
from kvraft.raft.roles import Leader
from kvraft.raft.state import State

Patch = pytest.MonkeyPatch


def _second_change_while_one_is_pending(patch: Patch) -> None:
    def refusal(state: State, leader: Leader) -> Refusal | None:
        return Refusal.NOTHING_COMMITTED if state.commit_index < leader.term_start else None

    patch.setattr(membership, "_safety_refusal", refusal)


def _members_as_committed(patch: Patch) -> None:
    def configuration(state: State) -> Configuration:
        return state.log.configurations.at(state.commit_index)

    patch.setattr(State, "configuration", property(configuration))


def _strangers_are_not_heard(patch: Patch) -> None:
    def accepts_sender(state: State, message: Message) -> bool:
        return message.sender in state.configuration.members and message.sender != state.node_id

    patch.setattr(validation, "accepts_sender", accepts_sender)


def _snapshots_name_the_latest_members(patch: Patch) -> None:
    patch.setattr(LogConfigurations, "at", lambda held, _index: held.latest)


def _new_commands_before_the_level(patch: Patch) -> None:
    patch.setattr(levels, "reached", lambda _members, build: build.level_max)


def _level_raised_beyond_a_member(patch: Patch) -> None:
    patch.setattr(membership, "_with_level", lambda configuration, level: replace(configuration, level=level))


MEMBERSHIP_MUTANTS: tuple[tuple[str, Callable[[Patch], None]], ...] = (
    ("second membership change while one is pending", _second_change_while_one_is_pending),
    ("members as committed, not as in the log", _members_as_committed),
    ("unknown leaders and candidates not heard", _strangers_are_not_heard),
    ("snapshot names members of later entries", _snapshots_name_the_latest_members),
    ("command of a new feature level before it is raised", _new_commands_before_the_level),
    ("feature level raised beyond what a member can do", _level_raised_beyond_a_member),
)
