"""Generates the script of a seed, which depends on nothing that a cluster does.

The generator has a model of its own, in which effects stay in flight until a step waits for them. A step
refers only to what is certain in that model, so it means the same on any number of cells.

A script has about 120 operations. The author of a write is checked when it returns, and every user when the
channels have drained. Scheduled messages carry no files, and become due when the script advances all clocks
by an hour, with no effect in flight.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import count, permutations

from kvraft.api.shards import shard_of
from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT, BLOCK_SCOPE_DIRECT_AND_GROUPS
from tests.sim.differential import steps
from tests.sim.differential.delays import Value
from tests.sim.differential.model import ACCEPTED, Account, Model, membership_name
from tests.sim.differential.steps import CELLS, DEVICES, GROUP_NAMES, PERIOD_S, SHARDS_PER_CELL, is_group

USER_NAMES = ("ann", "ben", "cy", "di")
"""The first owns the groups, and is never erased."""
ROUNDS, ACTIONS_PER_ROUND = 3, 16
LATE_ROUNDS = 2
"""They also delete groups, remove devices and schedule messages."""
REACTION_ROUNDS = 2
FILES_MAX = 3
"""Each late round allows one more."""
_SCOPES = (BLOCK_SCOPE_DIRECT, BLOCK_SCOPE_DIRECT_AND_GROUPS, BLOCK_SCOPE_DIRECT_AND_GROUPS)


@dataclass
class Script:
    """The steps of a run."""

    steps: list[steps.Step] = field(default_factory=list)
    exact: set[tuple] = field(default_factory=set)
    """The observations that no delay can change, and that must therefore be equal in both clusters. Each is
    the index of a step, followed by what was read."""


@cache
def named(prefix: str, shard: int) -> str:
    """Returns an ID in a shard."""
    return next(name for number in count() if shard_of(name := f"{prefix}{number}") == shard)


def generate(seed: int) -> Script:
    return _Generator(seed).run()


def _are_exact(values: Iterable[Value]) -> bool:
    return all(len(each.possible()) == 1 for each in values)


class _Generator:
    def __init__(self, seed: int) -> None:
        self._random = random.Random(f"script {seed}")
        shards = self._shards = [each for each in range(CELLS * SHARDS_PER_CELL) if each % SHARDS_PER_CELL]
        self._users = [named(each, self._random.choice(shards)) for each in USER_NAMES]
        self._groups = [named(each, self._random.choice(shards)) for each in GROUP_NAMES]
        self._model, self._script = Model(has_delays=True), Script()
        self._numbers = count(1)
        self._is_held = False
        self._files_max = FILES_MAX
        self._imported: dict[tuple[str, str], list[steps.Send]] = {}

    def run(self) -> Script:
        chance, owner = self._random, self._users[0]
        for user in self._users:
            for device in DEVICES[: chance.choice((1, 2, 2))]:
                self._add(steps.Register(user, device))
        for group, has_events in zip(self._groups, (True, False), strict=True):
            members = tuple(chance.sample(self._users[1:], chance.choice((2, 3))))
            self._add(steps.CreateGroup(owner, group, members, has_events, chance.choice((0, 0, 4))))
        actions: dict[Callable[[], None], float] = {
            self._send: 10,
            self._converse: 4,
            self._share_file: 4,
            self._forward: 4,
            self._send_large: 1.5,
            self._change: 4,
            self._mark_read: 5,
            self._acknowledge: 4,
            self._block: 3,
            self._change_members: 3,
            self._set_retention: 0.7,
            self._register: 1.5,
            self._erase: 1.5,
            self._disturb: 4,
        }
        for _ in range(ROUNDS):
            self._round(actions)
        actions |= {self._schedule: 14, self._remove_device: 5, self._delete_group: 4, self._create_group: 4}
        for _ in range(LATE_ROUNDS):
            self._files_max += 1
            self._round(actions)
            self._add(steps.Elapse())
        self._round(actions | {self._schedule: 0, self._reply: 15, self._send_key: 20, self._post: 10})
        for _ in range(REACTION_ROUNDS):
            self._round(actions | {self._schedule: 0, self._react: 60, self._block: 8, self._erase: 6})
        self._import_rounds(actions)
        return self._script

    def _import_rounds(self, actions: dict[Callable[[], None], float]) -> None:
        """Imports a new user's conversations and a group, and then treats them like any others."""
        chance, model = self._random, self._model
        newcomer, group = (named(each, chance.choice(self._shards)) for each in ("eve", "clubs"))
        others = [
            each for each in self._users if each not in model.erased and not model.accounts[each].retention
        ]
        members = (self._users[0], newcomer, *(each for each in others if each != self._users[0]))
        self._imported = {(each, newcomer): [] for each in others} | {(group, ""): []}
        self._add(self._stall())
        self._add(steps.ImportGroup("", group, members))
        self._is_held = False
        for _ in range(5):
            self._import()
            if self._happens(0.3):
                self._disturb()
        self._add(steps.Register(newcomer, DEVICES[0]))
        self._add(steps.Drain())
        self._users.append(newcomer)
        self._groups.append(group)
        unchanged = (self._schedule, self._set_retention, self._delete_group, self._create_group)
        actions = actions | dict.fromkeys(unchanged, 0) | {self._change: 12, self._react: 12, self._erase: 3}
        self._round(actions)
        for _ in range(3):
            self._import()
        self._add(steps.Drain())

    def _import(self) -> None:
        """Imports a conversation again, usually with further messages. No effect of a send is in flight."""
        chance, model = self._random, self._model
        (to, peer), known = chance.choice(list(self._imported.items()))
        to, peer = (peer, to) if peer and self._happens(0.5) else (to, peer)
        users = [to, peer] if peer else [each.user for each in model.groups[to].members if not each.previous]
        sends = known[-2:] if not any(each.file for each in known[-2:]) else []
        for _ in range(chance.choice((0, 2, 4)) or (not sends)):
            author = "gone" if not peer and self._happens(0.2) else chance.choice(users)
            send = steps.Send(
                author, "", peer if author == to else to, f"m{next(self._numbers)}", history=True
            )
            send = replace(
                send, reply_to=chance.choice(sends).message if sends and self._happens(0.3) else ""
            )
            if author in model.accounts and send.to == to and self._happens(0.25):
                send = replace(send, file=f"f{len(model.files) + 1}")
                self._add(steps.Upload(author, send.file))
            sends.append(send)
        is_intact = not (
            sends[0].message in model.messages and any(model.messages[each.message].deleted for each in known)
        )
        reactions = [
            (chance.choice(sends).message, user, "a") for user in users if is_intact and self._happens(0.3)
        ]
        read = [(user, chance.choice(sends).message) for user in users if self._happens(0.4)]
        if self._add(steps.Import("", to, peer, tuple(sends), tuple(reactions), tuple(read))):
            known += [each for each in sends if each not in known]

    def _round(self, actions: dict[Callable[[], None], float]) -> None:
        self._is_held = self._happens(0.3)
        self._add(steps.Hold() if self._is_held else self._stall())
        for action in self._random.choices(list(actions), list(actions.values()), k=ACTIONS_PER_ROUND):
            action()
        self._add(steps.Drain())

    def _add(self, step: steps.Step) -> bool:
        """Appends a step. Returns whether every cluster accepts it."""
        model, group = self._model, self._model.groups.get(getattr(step, "to", ""))
        if group and group.has_events and group.has_departures:
            self._add(steps.AwaitDepartures(group.name))
        results = model.results(step) if isinstance(step, steps.Write) else {ACCEPTED}
        if len(results) > 1:
            step = replace(step, history=False, copy=False)  # limits the doubt to some queues and the file
        index = len(self._script.steps)
        self._script.steps.append(step)
        may_differ = group and (group.has_departures or isinstance(step, steps.MarkRead))
        if len(results) == 1 and not may_differ and not isinstance(step, steps.React):
            self._script.exact.add((index, "response"))
        if ACCEPTED in results:
            model.apply(step, is_in_doubt=len(results) > 1)
        if isinstance(step, steps.Drain):
            for user, account in model.accounts.items():
                self._script.exact.update((index, user, *each) for each in self._exact_reads(account))
        return results == {ACCEPTED}

    def _exact_reads(self, account: Account) -> Iterable[tuple]:
        yield ("groups",)
        for device, queue in account.queues.items():
            if _are_exact(each.payload for each in queue.values()):
                yield "queue", device
        for name, view in account.views.items():
            edits = [outcome for each in view.edits.values() for _, outcome in each if outcome.is_possible]
            reactions = [
                outcome
                for entry, _ in view.entries()
                for value in entry.reactions.values()
                for outcome, _, _ in value.changes
                if outcome.is_possible
            ]
            shown = (outcome for _, outcome in view.entries())
            if all(each.is_certain for each in (*edits, *reactions, *shown)):
                yield from (("history", name), ("conversation", name))
        for name in self._model.files:
            if len(self._model.access(name, account)) == 1:
                yield "file", name

    # --- choices ----------------------------------------------------------------------------------

    def _happens(self, probability: float) -> bool:
        return self._random.random() < probability

    def _account(self) -> Account:
        return self._random.choice(list(self._model.accounts.values()))

    def _other(self, user: str) -> str:
        return self._random.choice([each for each in self._users if each != user])

    def _message(self, account: Account, to: str = "", **options: object) -> steps.Send:
        to = to or (self._random.choice(self._groups) if self._happens(0.4) else self._other(account.user))
        defaults = {
            "history": self._happens(0.85),
            "copy": not is_group(to) and self._happens(0.6),
            "receipt": self._happens(0.4),
        }
        device = self._random.choice(account.devices)
        return steps.Send(account.user, device, to, f"m{next(self._numbers)}", **defaults | options)

    # --- messages ---------------------------------------------------------------------------------

    def _send(self) -> None:
        self._add(self._message(self._account()))

    def _converse(self) -> None:
        """A question, and one or two instant replies."""
        step = self._message(self._account(), history=True)
        for _ in range(self._random.choice((1, 1, 2))):
            if not self._add(step) or (is_group(step.to) and self._is_held):
                return
            receivers = [
                (account, device)
                for account in self._model.messages[step.message].readers
                for device in account.devices
                if account.user != step.user and account.queues[device][step.message].queued.is_certain
            ]
            if not receivers:
                return
            account, device = self._random.choice(receivers)
            to = step.to if is_group(step.to) else step.user
            step = replace(self._message(account, to, history=True, answers=step.message), device=device)
        self._add(step)

    def _reply(self) -> None:
        """Replies to any earlier message of a conversation, which may be gone."""
        step = self._message(self._account())
        parties = {step.user, step.to}
        earlier = [
            name
            for name, each in self._model.messages.items()
            if each.accepted.is_certain
            and (each.send.to == step.to if each.group else {each.send.user, each.send.to} == parties)
        ]
        if earlier:
            self._send_and_change(replace(step, reply_to=self._random.choice(earlier)))

    def _send_key(self) -> None:
        """Sends a silent message, often in the scope of a group and to a user who blocks its sender."""
        step = self._message(self._account(), history=False, silent=True)
        if not is_group(step.to) and self._happens(0.8):
            step = replace(step, scope=self._random.choice(self._groups))
            if self._model.groups[step.scope].has_departures:
                self._add(steps.AwaitDepartures(step.scope))
            if step.to in self._model.accounts and self._happens(0.6):
                self._add(steps.Block(step.to, step.user, self._random.choice(_SCOPES[:2])))
        self._send_and_change(step)

    def _post(self) -> None:
        step = self._message(self._account(), self._random.choice(self._groups), system=True)
        if self._happens(0.3):
            self._add(steps.Block(step.user, "app", BLOCK_SCOPE_DIRECT_AND_GROUPS))
        self._send_and_change(replace(step, user="app", device=""))

    def _send_and_change(self, step: steps.Send) -> None:
        if self._add(step) and self._happens(0.4):
            self._change_message(step)

    def _send_large(self) -> None:
        """Is sent only if it is certain which queues have room, and a group has one that does."""
        step = self._message(self._account(), large=True)
        accounts = self._model.accounts.values()
        if any(len(each.has_room(device, "")) > 1 for each in accounts for device in DEVICES):
            return
        group = self._model.groups.get(step.to)
        others = [each for each in group.members if each.user != step.user] if group else ()
        if not group or any(True in each.has_room(each.devices[0], "") for each in others):
            self._add(step)

    def _change(self) -> None:
        """Only the account that sent a message changes it."""
        model = self._model
        own = [
            each.send
            for each in model.messages.values()
            if each.accepted.is_certain and model.accounts.get(each.send.user) is each.sender
        ]
        if own:
            self._change_message(self._random.choice(own[-8:]))

    def _change_message(self, send: steps.Send) -> None:
        """The manual gives no result for an edit in a group whose ID was reused."""
        is_reused = self._model.messages[send.message].group is not self._model.groups.get(send.to)
        payload = (
            None
            if send.large or send.silent or is_reused or self._happens(0.4)
            else f"v{next(self._numbers)}"
        )
        self._add(steps.Change(send.user, send.device, send.to, send.message, payload))

    def _schedule(self) -> None:
        """Schedules a message for the next `Elapse` or the one after it, and often does what cancels it."""
        model, chance = self._model, self._random
        taken = {each.send.due_s for each in model.messages.values()}
        end_s = model.elapsed_s + PERIOD_S * (2 if not model.elapsed_s and self._happens(0.3) else 1)
        due_s = chance.choice([each for each in range(end_s - 100, end_s) if each not in taken])
        step = self._message(self._account(), history=False, due_s=due_s)
        if not self._add(step):
            return
        user = chance.choice([each.user for each in model.messages[step.message].readers])
        match chance.randrange(6):
            case 0:
                self._change_message(step)
            case 1 if user != step.user:
                self._add(steps.Block(user, step.user, chance.choice(_SCOPES)))
                if self._happens(0.7):
                    self._add(steps.Block(user, step.user, 0))
            case 2 | 3 if is_group(step.to) and user != self._users[0]:
                for _ in range(chance.choice((1, 2))):
                    self._toggle_member(step.to, user)

    def _react(self) -> None:
        """Some participants react to a recent message, even those who must be refused."""
        model, chance = self._model, self._random
        sends = [
            each.send for each in model.messages.values() if each.send.history and each.accepted.is_certain
        ]
        send = chance.choice(sends[-10:])
        for user in chance.choices(self._users if is_group(send.to) else (send.user, send.to), k=3):
            to = send.to if is_group(send.to) or user == send.user else send.user
            if (account := model.accounts.get(user)) is None:
                continue
            shown = account.views[to].shown if to in account.views else {}
            is_in_doubt = (
                send.message in shown and shown[send.message].is_possible != shown[send.message].is_certain
            )
            if (
                self._is_held and send.message in shown
            ):  # a user's own direct message may be only a pending effect
                is_in_doubt |= (user == send.user and not is_group(to)) or not shown[send.message].has_applied
            if not is_in_doubt and (is_group(to) or not account.retention):
                value = chance.choice(("", "a", "a", "b"))
                step = steps.React(user, chance.choice(account.devices), to, send.message, value)
                has_left = is_group(to) and to in account.views and account not in model.groups[to].members
                if has_left and not model.has_target(step):  # the model does not know when a view ends
                    step = replace(step, value="a")
                self._add(step)

    def _mark_read(self) -> None:
        account = self._account()
        device = self._random.choice(account.devices)
        readable = [
            (name, entry.name)
            for name, view in account.views.items()
            for entry, outcome in view.entries()[-3:]
            if entry.sender and (outcome.has_applied if self._is_held else outcome.is_certain)
        ]
        if readable:
            self._add(
                steps.MarkRead(account.user, device, *self._random.choice(readable), self._happens(0.1))
            )
        elif (peer := self._other(account.user)) not in account.views:
            self._add(steps.MarkRead(account.user, device, peer, "nothing"))

    def _acknowledge(self) -> None:
        account = self._account()
        device, may_wait = self._random.choice(account.devices), not self._is_held and self._happens(0.4)
        names = [
            name
            for name, copy in account.queues[device].items()
            if None not in copy.payload.possible(eventually=may_wait)
        ]
        if names := [each for each in names if self._happens(0.7)]:
            self._add(steps.Acknowledge(account.user, device, tuple(names)))

    # --- files ------------------------------------------------------------------------------------

    def _share_file(self) -> None:
        if len(self._model.files) >= self._files_max:
            self._forward()
            return
        account, file = self._account(), f"f{len(self._model.files) + 1}"
        self._add(steps.Upload(account.user, file))
        self._add(self._message(account, file=file))

    def _forward(self) -> None:
        """Forwards a file, and often deletes the messages that referenced it, before or afterwards."""
        model = self._model
        if not model.files:
            return
        file = self._random.choice(list(model.files))
        readers = [
            each
            for each in model.accounts.values()
            if (model.access(file, each) == {True} if self._is_held else True in model.access(file, each))
        ]
        account = self._random.choice(readers) if readers and self._happens(0.85) else self._account()
        deletions = [
            steps.Change(each.send.user, each.send.device, each.send.to, each.send.message, None)
            for each in model.files[file].messages
            if each.accepted.is_certain and model.accounts.get(each.send.user) is each.sender
        ]
        forward = self._message(account, file=file)
        orders = [forward], [forward, *deletions], [*deletions, forward]
        for step in self._random.choices(orders, (4, 5, 1))[0]:
            self._add(step)

    # --- users and groups -------------------------------------------------------------------------

    def _block(self) -> None:
        account = self._account()
        if account.blocks and self._happens(0.6):
            self._add(steps.Block(account.user, self._random.choice(list(account.blocks)), 0))
            return
        scope = self._random.choice(_SCOPES)
        self._add(steps.Block(account.user, self._other(account.user), scope))

    def _change_members(self) -> None:
        self._toggle_member(self._random.choice(self._groups), self._random.choice(self._users[1:]))

    def _toggle_member(self, group: str, user: str) -> None:
        is_member = self._model.accounts.get(user) in self._model.groups[group].members
        actor = self._random.choice(("", self._users[0], user) if is_member else ("", self._users[0]))
        change = "ADDED" if not is_member else "LEFT" if actor == user else "REMOVED"
        if membership_name(group, change, [user], actor) not in self._model.membership_events:
            self._add((steps.RemoveMember if is_member else steps.AddMember)(actor, group, user))

    def _delete_group(self) -> None:
        """Deletes a group, often just after a message or a file, and often reuses its ID."""
        name, actor = self._random.choice(self._groups), self._random.choice(("", self._users[0]))
        if membership_name(name, "DELETED", (), actor) in self._model.membership_events:
            return
        if self._happens(0.7):
            account, file = self._account(), f"f{len(self._model.files) + 1}" if self._happens(0.5) else ""
            if file:
                self._add(steps.Upload(account.user, file))
            self._add(self._message(account, name, file=file, history=self._happens(0.5)))
        self._add(steps.DeleteGroup(actor, name))
        if self._happens(0.5):
            self._create_group()

    def _create_group(self) -> None:
        model, owner = self._model, self._users[0]
        for group in [each for each in model.groups.values() if each.deleted]:
            others = [each.user for each in model.accounts.values() if each.user != owner]
            members = tuple(self._random.sample(others, min(len(others), self._random.choice((2, 3)))))
            joining = [each for each in members if owner not in model.accounts[each].blocks]
            if (
                membership_name(group.name, "CREATED", (owner, *joining), owner)
                not in model.membership_events
            ):
                self._add(steps.CreateGroup(owner, group.name, members, group.has_events, group.retention))

    def _remove_device(self) -> None:
        """Removes a device, which may be the last or unknown, and often registers it again."""
        account, device = self._account(), self._random.choice(DEVICES)
        if self._add(steps.RemoveDevice(account.user, device)):
            if self._happens(0.3):
                self._send()
            if self._happens(0.7):
                self._add(steps.Register(account.user, device))

    def _set_retention(self) -> None:
        self._add(steps.SetRetention(self._account().user, self._random.choice((2, 3))))

    def _register(self) -> None:
        self._add(steps.Register(self._random.choice(self._users), self._random.choice(DEVICES)))

    def _erase(self) -> None:
        """Erases a user who has often just sent a message, and usually registers the ID again."""
        model, account = self._model, self._account()
        team = model.groups[self._groups[0]]
        is_repeated = membership_name(team.name, "LEFT", [account.user], "") in model.membership_events
        if account.user == team.owner or is_repeated:
            return
        if self._happens(0.5):
            self._add(self._message(account))
        if team.has_departures:
            self._add(steps.AwaitDepartures(team.name))
        self._add(steps.Erase(account.user))
        if team.has_departures and team.retention:
            self._add(steps.AwaitDepartures(team.name))  # the event trims the history
        if self._happens(0.2):
            self._send()
        if self._happens(0.85):
            for device in DEVICES[: self._random.choice((1, 2))]:
                self._add(steps.Register(account.user, device))
            if self._happens(0.4):
                self._toggle_member(self._random.choice(self._groups), account.user)

    # --- faults -----------------------------------------------------------------------------------

    def _stall(self) -> steps.Stall:
        if self._happens(0.5):
            return steps.Stall(cells=tuple(self._random.sample(list(permutations(range(CELLS), 2)), 3)))
        channels = list(permutations((*self._users, *self._groups), 2))
        return steps.Stall(tuple(sorted(self._random.sample(channels, self._random.choice((0, 6, 12))))))

    def _disturb(self) -> None:
        if self._is_held or self._happens(0.3):
            self._add(steps.ChangeLeader(self._random.randrange(CELLS)))
        elif self._happens(0.5):
            owner = self._random.choice((*self._users, *self._groups))
            self._add(steps.Move(owner, self._random.randrange(1, CELLS)))
        else:
            self._add(self._stall())
