"""Every restore equals a model of what the users did, or is refused without a change.

A run mixes writes, erasures, reused IDs, replaced devices and changes of principals with rehearsals, repeated
restores, empty starts, incomplete copies and the passing of time. All clusters share one store.
"""

from __future__ import annotations

import copy
import shutil
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from random import Random

import pytest

from kvraft.backup.archive import lineage
from kvraft.backup.archive.lineage import Choice, Lineage
from kvraft.backup.archive.names import File, milliseconds
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.backup_writer import archive_maintenance
from kvraft.machine import keys as machine_keys
from kvraft.machine.users.auth import rbac
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import find_user, users_after
from kvraft.restore.later_changes import LaterChanges
from kvraft.restore.repairs import Repairs
from kvraft.restore.restoring import check_invariants
from kvraft.v1.auth_pb2 import Principal
from tests.unit.restore.sites import KEEP_MS, Site, World

pytestmark = pytest.mark.acceptance

PRODUCTION, STEPS, USERS = 7001, 22, ("ann", "bob", "eve")


@dataclass
class Data:
    keys: set[bytes] = field(default_factory=lambda: {b"founded"})
    devices: dict[str, dict[str, int]] = field(default_factory=dict)
    """By user and device, a number for each registration."""
    roles: dict[str, str] = field(default_factory=dict)
    """By principal."""


def found_in(site: Site) -> tuple[object, ...]:
    state = site.state
    check_invariants(state, "the restored state")
    stored = {
        key[len(machine_keys.KV) :]
        for key, _ in state.scan(machine_keys.KV, machine_keys.prefix_end(machine_keys.KV))
    }
    devices = {
        each: {d.device_id for d in find_user(state, each)[0].devices} for each in users_after(state, "")
    }
    return (
        stored,
        devices,
        {each.name: each.roles[0] for each in rbac.rows(state, keys.PRINCIPALS, Principal)},
    )


@dataclass(eq=False)
class Life:
    """One cluster, from its founding or restore."""

    site: Site
    data: Data
    history_id: int
    begin_ms: int
    moments: list[tuple[int, Data]] = field(default_factory=list)
    """Its data at each time at which it has archived."""
    withdrawals: list[tuple[int, Callable[[Data], None]]] = field(default_factory=list)
    """The changes that a restore to an earlier time repeats, with their times."""


class Run:
    def __init__(self, world: World, seed: int) -> None:
        self.world, self.random, self.numbers = world, Random(seed), count()
        self.lives = [self.begin(world.found(PRODUCTION), Data())]
        """Those that have served the users, in order."""
        self.strays: list[Life] = []
        self.may_ask = False
        """Whether the archive may not show which cluster served the users."""
        self.missed: Life | None = None
        """The life that a restore of `latest` has not seen completely."""
        self.seen = Counter[str]()

    def begin(self, site: Site, data: Data) -> Life:
        life = Life(site, data, site.origin.history_id, self.world.now_ms)
        self.archive(life)
        return life

    def archive(self, life: Life) -> None:
        life.moments.append((life.site.archive(), copy.deepcopy(life.data)))

    # --- what users and administrators do -------------------------------------------------------

    def use(self, life: Life) -> None:
        for _ in range(self.random.randint(1, 4)):
            self.random.choice((self.put, self.change_user, self.change_user, self.change_principal))(life)
            self.archive(life)

    def put(self, life: Life) -> None:
        life.site.write(put={"key": (key := b"key%d" % next(self.numbers))})
        life.data.keys.add(key)

    def change_user(self, life: Life) -> None:
        user, number = self.random.choice(USERS), next(self.numbers)
        old, device = dict(life.data.devices.get(user, {})), f"d{number}"
        if old and self.random.random() < 0.5:
            self.withdraw(life, lambda data: data.devices.pop(user, None), erase_user={"user_id": user})
            return
        life.site.write(user_data={"register_device": {"user_id": user, "device_id": device}})
        life.data.devices.setdefault(user, {})[device] = number
        for replaced, registration in old.items():

            def remove(data: Data, replaced: str = replaced, registration: int = registration) -> None:
                if data.devices.get(user, {}).get(replaced) == registration:
                    data.devices[user] = {device: number}

            self.withdraw(life, remove, remove_device={"user_id": user, "device_id": replaced})

    def change_principal(self, life: Life) -> None:
        number = next(self.numbers)
        name, role = self.random.choice([*sorted(life.data.roles), f"p{number}"]), f"r{number}"
        if name in life.data.roles and self.random.random() < 0.5:
            self.withdraw(life, lambda data: data.roles.pop(name, None), delete_principal={"principal": name})
            return
        life.site.write(user_data={"update_role": {"role": {"name": role}}})
        life.data.roles[name] = role
        changed = {"principal": {"name": name, "roles": [role]}}
        self.withdraw(
            life,
            lambda data: name in data.roles and data.roles.update({name: role}),
            update_principal=changed,
        )

    def withdraw(self, life: Life, change: Callable[[Data], None], **command: object) -> None:
        life.withdrawals.append((life.site.write(user_data=command), change))
        change(life.data)

    # --- the model --------------------------------------------------------------------------------

    def expected(self, life: Life, time_ms: int) -> Data:
        data = copy.deepcopy([data for moment_ms, data in life.moments if moment_ms <= time_ms][-1])
        for each in self.lives:
            for change_ms, change in each.withdrawals:
                if change_ms > time_ms:
                    change(data)
        return data

    def assert_equal(self, site: Site, data: Data) -> None:
        assert found_in(site) == (
            data.keys,
            {user: set(each) for user, each in data.devices.items()},
            data.roles,
        )

    # --- what operators do ------------------------------------------------------------------------

    def moment(self) -> tuple[Life, int | None]:
        """Returns a restorable time, and the life that served then."""
        oldest_ms = self.world.now_ms - KEEP_MS
        times = [(life, time_ms) for life in self.lives for time_ms, _ in life.moments if time_ms > oldest_ms]
        return (
            (self.lives[-1], None) if not times or self.random.random() < 0.3 else self.random.choice(times)
        )

    def restore(self, life: Life, until_ms: int | None, port: int, **options: object) -> tuple[Site, Data]:
        """Checks a restore from the whole archive."""
        before = self.contents()
        try:
            site, restored = self.world.restore(until_ms, port, **options)
            assert until_ms is not None or self.missed is None, "the restore has not asked"
        except AmbiguousError as error:
            choices = error.choices
            assert self.may_ask or port != PRODUCTION, choices
            assert f"{self.lives[-1].history_id:016x}" in choices
            self.seen["asked"] += 1
            site, restored = self.world.restore(
                until_ms, port, history_ids=[self.lives[-1].history_id], **options
            )
        assert self.contents() == before
        assert (restored.origin.parent_id, restored.warnings) == (life.history_id, [])
        self.assert_equal(site, data := self.expected(life, until_ms or life.moments[-1][0]))
        return site, data

    def contents(self) -> dict[Path, bytes]:
        return {each: each.read_bytes() for each in Path(self.world.location).rglob("*") if each.is_file()}

    def restore_production(self) -> None:
        self.lives[-1].site.stop()
        if self.random.random() < 0.25:
            self.may_ask = True
            self.seen["empty start"] += 1
            self.use(empty := self.begin(self.world.found(PRODUCTION), Data()))
            if self.random.random() < 0.5:
                self.world.tick(2 * KEEP_MS)
                self.archive(empty)
                empty.site.prune()
            empty.site.stop()
        elif self.random.random() < 0.25:
            self.may_ask = True  # as a move to another site does
            self.rehearse()
        self.lives.append(self.begin(*self.restore(*self.moment(), PRODUCTION)))
        self.missed = None

    def restore_twice(self) -> None:
        """The first attempt goes back too far, and the second takes a time that it gave up."""
        life = self.lives[-1]
        self.archive(life)
        early_ms = life.moments[-1][0]
        for _ in range(8):
            self.change_user(life)
        self.use(life)
        for until_ms in (early_ms, life.moments[-1][0]):
            self.lives[-1].site.stop()
            self.lives.append(self.begin(*self.restore(life, until_ms, PRODUCTION)))
            self.use(self.lives[-1])

    def rehearse(self) -> None:
        options = {"new_deployment": "test"} if self.random.random() < 0.5 else {}
        port = 8001 + 2 * next(self.numbers)
        self.strays.append(self.begin(*self.restore(*self.moment(), port, **options)))
        self.use(self.strays[-1])
        self.seen["rehearsal"] += 1

    def rehearse_beside(self) -> None:
        self.rehearse()
        self.archive(self.lives[-1])

    def copy(self, keeps: Callable[[Path], bool]) -> Path:
        source = shutil.copytree(self.world.location, self.world.root / f"copy{next(self.numbers)}")
        for file in sorted(each for each in source.rglob("*") if each.is_file()):
            if not keeps(file.relative_to(source / "chat.archive")):
                file.unlink()
        return source

    def restore_an_old_copy(self) -> None:
        """The operator restores `latest` from a copy that lacks the last files, and then completes it."""
        life = self.lives[-1]
        self.put(life)
        self.archive(life)
        time_ms, data = life.moments[-1]
        self.put(life)
        self.archive(life)
        life.site.stop()
        source = self.copy(
            lambda name: (file := File.parse(name.as_posix())) is None or file.time_ms <= time_ms
        )
        try:
            site, _ = self.world.restore(None, PRODUCTION, source=source)
        except AmbiguousError:
            site, _ = self.world.restore(None, PRODUCTION, source=source, history_ids=[life.history_id])
        self.assert_equal(site, data)
        self.lives.append(self.begin(site, copy.deepcopy(data)))
        self.missed, self.may_ask = life, True
        self.seen["old copy"] += 1
        self.use(self.lives[-1])
        self.lives[-1].site.stop()
        self.lives.append(self.begin(*self.restore(self.lives[-1], None, PRODUCTION)))
        self.missed = None

    def restore_a_copy_with_holes(self) -> None:
        """It may end early, but says so. What it has is what the users had then."""
        source, (_, until_ms) = self.copy(lambda _: self.random.random() < 0.95), self.moment()
        try:
            site, restored = self.world.restore(until_ms, PRODUCTION, source=source)
        except BackupError:
            self.seen["refused"] += 1
            return
        (life,) = (each for each in self.lives if each.history_id == restored.origin.parent_id)
        assert until_ms in (None, time_ms := milliseconds(restored.backup.clock))
        assert found_in(site)[0] == self.expected(life, time_ms + 10).keys
        site.stop()

    def wait(self) -> None:
        self.world.tick(self.random.choice((60_000, KEEP_MS // 2, 2 * KEEP_MS)))
        for life in (*self.strays, self.lives[-1]):
            self.archive(life)
            life.site.prune()

    def run(self) -> Counter[str]:
        steps = [
            *[lambda: self.use(self.lives[-1])] * 6,
            *[lambda: self.strays and self.use(self.random.choice(self.strays))] * 2,
            *[self.restore_production] * 3,
            self.restore_twice,
            *(self.rehearse_beside, self.restore_an_old_copy, self.restore_a_copy_with_holes, self.wait),
        ]
        for _ in range(STEPS):
            self.random.choice(steps)()
        return self.seen


def run(root: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> Counter[str]:
    (root := root / str(seed)).mkdir()
    with World(root, monkeypatch) as world:
        return Run(world, seed).run()


@pytest.mark.parametrize(
    "seed", [*range(2), *(pytest.param(n, marks=pytest.mark.nightly) for n in range(2, 100))]
)
def test_a_restore_equals_the_model_or_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    run(tmp_path, monkeypatch, seed)


def _apply_at_present(self, machine, state, level, now_ms, apply=Repairs.apply):
    return apply(replace(self, erasures=dict.fromkeys(self.erasures, now_ms)), machine, state, level, now_ms)


def _compare_with_the_restored_state(self, _before, later, *, is_own_cell, add=LaterChanges.add):
    add(self, self._state, later, is_own_cell=is_own_cell)


def _all_histories(head, histories):
    return Lineage(histories[: histories.index(head) + 1], histories[histories.index(head) + 1 :])


def _prune_every_history(
    self, origin, oldest_ms, calendar_ms, prune=archive_maintenance.ArchiveMaintenance._prune
):
    expired = archive_maintenance.catalog.expired([each.files for each in self._list(0)[1]], oldest_ms)
    self._delete_all(each.name for each in expired)
    return prune(self, origin, oldest_ms, calendar_ms)


MUTANTS = {
    "the last writer is restored": (
        Choice,
        "_own_heads",
        lambda self, *_: [max(self.histories, key=lambda h: h.end_ms)],
    ),
    "every history's changes are repeated": (lineage, "of", _all_histories),
    "a repeated erasure has the present time": (Repairs, "apply", _apply_at_present),
    "what a history lacks counts as deleted": (LaterChanges, "add", _compare_with_the_restored_state),
    "the newest at this site is restored": (
        Choice,
        "_own_heads",
        lambda self, *_: (
            [each for each in self.histories if each.has_data and self._may_be_here(each)][-1:]
            or self.histories[:1]
        ),
    ),
    "a cluster prunes every history": (
        archive_maintenance.ArchiveMaintenance,
        "_prune",
        _prune_every_history,
    ),
    "an incomplete copy is final": (lineage, "_has_missed", lambda *_: False),
    "the last device stays": (LaterChanges, "replacements", lambda *_: ()),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", MUTANTS)
def test_restore_model_catches_a_mutant(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    monkeypatch.setattr(*MUTANTS[name])
    with pytest.raises((AssertionError, BackupError)):  # noqa: PT012
        for seed in range(12):
            run(tmp_path, monkeypatch, seed)
