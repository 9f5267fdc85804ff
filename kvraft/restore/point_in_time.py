"""A cluster or a cell from the log archive: `replay` produces the state, and the rest is as in `restoring`.

Cells are archived independently, so their states never match exactly. Each therefore rejoins the others,
which repairs the differences, even if all are restored to the same time. If they all are, no cell knows the
revocations of the last seconds, so all tokens and JWTs end, as after the restore of a backup.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from kvraft.api import text_files
from kvraft.api.shard_ranges import format_ranges
from kvraft.backup.archive import catalog
from kvraft.backup.archive.catalog import Point
from kvraft.backup.archive.files import Erasure
from kvraft.backup.archive.histories import History
from kvraft.backup.archive.lineage import Choice
from kvraft.backup.archive.names import milliseconds, time_of
from kvraft.backup.archive.store import Store
from kvraft.backup.audit_files import intact
from kvraft.backup.erasures import cells_covered, is_copy, lists_in
from kvraft.backup.errors import AmbiguousError, BackupError
from kvraft.backup.parts import Backup
from kvraft.config.settings import ServerConfig
from kvraft.machine import shards
from kvraft.machine.cells import directory as shard_maps
from kvraft.machine.users.core import placement
from kvraft.restore import common_point, moved_shards, restoring
from kvraft.restore.later_access import Change
from kvraft.restore.later_changes import LaterChanges
from kvraft.restore.options import Options
from kvraft.restore.repairs import Repairs, users_in
from kvraft.restore.replay import Replayed, no_base, replay
from kvraft.restore.restoring import Restored
from kvraft.restore.source import Source
from kvraft.storage.state import LayeredState, open_received

_ATTEMPTS = 4
"""Running nodes delete expired files, and merge their erasures files."""


def restore(
    store: Store, config: ServerConfig, key: bytes, until_ms: int | None, options: Options
) -> Restored:
    """Like `restoring.restore`, to a time or, without one, to the end of the archive."""
    try:
        # The node's key may be newer, and erasures are kept only under the newest.
        own_keys = [] if config.backup_key_file is None else [text_files.read_key(config.backup_key_file)]
    except OSError as unreadable:
        try:
            restored = _restore(store, config, [key], until_ms, options)
        except AmbiguousError:
            raise
        except BackupError as error:  # without that key, sound files look unusable
            raise OSError(f"backup_key_file cannot be read ({unreadable}). Without it, {error}") from error
        warning = f"backup_key_file was not used, because it cannot be read: {unreadable}"
        return replace(restored, warnings=[warning, *restored.warnings])
    return _restore(store, config, [key, *own_keys], until_ms, options)


def _restore(
    store: Store, config: ServerConfig, keys: Sequence[bytes], until_ms: int | None, options: Options
) -> Restored:
    for _ in range(_ATTEMPTS - 1):
        with contextlib.suppress(FileNotFoundError):
            return _Restore(Source(store, keys), config, options).run(until_ms)
    return _Restore(Source(store, keys), config, options).run(until_ms)


class _Restore:
    """One attempt."""

    def __init__(self, source: Source, config: ServerConfig, options: Options) -> None:
        if all(each.cell_id != config.cell for each in source.histories):
            raise BackupError(
                f"there is no log archive of cell {config.cell} of cluster {config.cluster_name}"
            )
        self._source, self._config, self._options, self._cell_id = source, config, options, config.cell
        self._lists = lists_in(options.erasures, config.cluster_name)
        listed = {line.deployment_id for each in self._lists for _, line in intact(each)[0]}
        self._unarchived = listed - {0, *(each.origin.deployment_id for each in source.histories)}
        """The deployments that only the erasure lists know."""
        self._choice = Choice(
            source.histories,
            config.cell,
            peer_addresses=restoring.peer_addresses(config),
            chosen_ids=set(options.history_ids) - self._unarchived,
            others_serve=options.rejoin,
        )
        self._warnings: list[str] = []
        self._repeated: list[Change] = []
        self._skipped: list[Change] = []
        self._ends: dict[History, tuple[Replayed, Path]] = {}
        """The last states that were needed before their turn."""

    def run(self, until_ms: int | None) -> Restored:
        history = self._choice.serving_at(self._cell_id, until_ms)
        if history is None or not history.bases:
            raise no_base(self._choice.possible(self._cell_id), until_ms)
        with restoring.new_node(self._config.data_dir, self._options) as target:
            self._scratch = target / "scratch"
            with self._source.downloading(self._scratch):
                replayed = self._replay(history, until_ms, target)
                with contextlib.closing(open_received(target / "state", replayed.generation)) as state:
                    cell_ids = _cell_ids(state, self._cell_id, rejoin=self._options.rejoin)
                    oldest = self._take_shards(state, replayed)
                    repairs, end_ms = self._repairs(state, history, replayed, oldest, cell_ids)
            backup = replace(replayed.backup, cell=None, clock=time_of(replayed.calendar_ms))
            deployment_id = self._choice.deployment_here
            if deployment_id is None and self._options.rejoin:
                deployment_id = history.origin.deployment_id
            origin = replace(
                restoring.new_origin(backup, deployment_id, self._options),
                parent_id=history.origin.history_id,
                parent_end_index=history.last_index if until_ms is None else 0,
                number=1
                + max(each.number for each in self._source.histories if each.cell_id == self._cell_id),
                chosen_id=self._choice.replaced_id if self._options.history_ids else 0,
            )
            arguments = target, replayed.generation, self._config, backup, repairs
            restored = restoring.begin(
                *arguments, origin=origin, rejoins=cell_ids != {0}, options=self._options
            )
        warnings = [*(f"an earlier base was used: {each}" for each in replayed.skipped), *self._warnings]
        restored = replace(restored, repeated=self._repeated, skipped=self._skipped)
        return replace(restored, archive_end=time_of(end_ms), warnings=[*warnings, *restored.warnings])

    # --- the data -------------------------------------------------------------------------------

    def _replay(self, history: History, until_ms: int | None, target: Path) -> Replayed:
        source, key, options = self._source, self._source.keys[0], self._options
        point = None if until_ms is None else catalog.point_at(history.files, until_ms)
        if options.rejoin or options.accept_inconsistency or self._choice.cell_ids == [self._cell_id]:
            return replay(source, history, key, point, target)
        if point is not None:
            limits = self._limits(self._choice.cell_ids, until_ms)
            common = common_point.find(source, self._cell_id, limits) if self._cell_id in limits else None
            return replay(source, history, key, common or point, target)
        end = replay(source, history, key, None, target)  # only the state knows which cells were removed
        with contextlib.closing(open_received(target / "state", end.generation)) as state:
            shard_map = shard_maps.read(state)
        cell_ids = {self._cell_id, *(each.cell_id for each in shard_maps.live_cells(shard_map))}
        common = common_point.find(
            source, self._cell_id, self._limits(sorted(cell_ids), None), shard_map.owners
        )
        if common is None:
            return end
        self._ends[history] = end, self._new_directory()
        (target / "state").rename(self._ends[history][1] / "state")
        return replay(source, history, key, common, target)

    def _limits(self, cell_ids: Sequence[int], until_ms: int | None) -> dict[int, tuple[History, Point]]:
        """Returns how far each cell would be restored on its own. One that cannot reach the time is
        omitted."""
        found = {}
        for cell_id in cell_ids:
            if (history := self._choice.serving_at(cell_id, until_ms)) is not None:
                end = common_point.end_of(history)
                if until_ms is None:
                    found[cell_id] = history, end
                elif end.calendar_ms >= until_ms and (point := catalog.point_at(history.files, until_ms)):
                    found[cell_id] = history, point
        return found

    def _take_shards(self, state: LayeredState, own: Replayed) -> Backup:
        """Imports shards from the states that other cells had at the same time. Returns the oldest state."""
        oldest, problems, wanted = own.backup, "", set(self._options.taken) - _complete_shards(state)
        for other in (each for each in self._choice.cell_ids if each != self._cell_id and wanted):
            history = self._choice.serving_at(other, own.calendar_ms)
            try:
                if history is None:
                    raise no_base(self._choice.possible(other), own.calendar_ms)
                point = catalog.point_at(history.files, own.calendar_ms)
                with self._state_at(history, self._source.keys[0], point) as (source, rows):
                    if held := wanted & _complete_shards(rows):
                        oldest = min(oldest, source.backup, key=lambda each: each.clock)
                        moved_shards.Importer(state, oldest.clock).take(rows, self._cell_id, held)
                        wanted -= held
            except BackupError as error:
                problems += f". In cell {other}, {error}"
        if wanted:
            raise BackupError(f"no cell held the shards {format_ranges(wanted)} at that time{problems}")
        return oldest

    def _new_directory(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._scratch))

    @contextlib.contextmanager
    def _state_at(
        self, history: History, key: bytes, point: Point | None
    ) -> Iterator[tuple[Replayed, LayeredState]]:
        """Without a point, yields the last state that can be read."""
        if point is None and history in self._ends:
            replayed, directory = self._ends.pop(history)
        else:
            directory = self._new_directory()
            replayed = replay(self._source, history, key, point, directory, stops_at_gap=point is None)
        try:
            with contextlib.closing(open_received(directory / "state", replayed.generation)) as state:
                yield replayed, state
        finally:
            shutil.rmtree(directory)

    # --- what happened later --------------------------------------------------------------------

    def _repairs(
        self, state: LayeredState, history: History, own: Replayed, oldest: Backup, cell_ids: set[int]
    ) -> tuple[Repairs, int]:
        """Returns the repairs, and the calendar time up to which this cell's changes are known."""
        choice, options = self._choice, self._options
        self._check_erasures(oldest, cell_ids)
        every, possible = LaterChanges(state), LaterChanges(state)
        is_disputed = any(choice.certain(each) != choice.possible(each) for each in choice.cell_ids)
        end_ms = self._read_later_states(state, history, own, every, possible if is_disputed else None)
        certain, possible = every.without(options.skip_later), possible.without(options.skip_later)
        served = shards.served(state, shards.COMPLETE)
        surely, perhaps, unarchived = self._erasures(oldest)
        erased = users_in(served, surely | certain.erasures)
        if is_disputed and certain.effect(erased) != possible.effect(
            users_in(served, perhaps | possible.erasures)
        ):
            raise choice.ambiguity()
        for deployment_id, erasures in unarchived.items():
            if not options.history_ids and users_in(served, erasures).keys() - erased:
                raise AmbiguousError(
                    f"the erasure lists also name users whom the deployment {deployment_id:016x} has erased. "
                    f"If it has served your users, add --history {deployment_id:016x}. If it was a "
                    "rehearsal, name the history that you are replacing",
                    choice.ambiguity().choices,
                )
        has_home = not options.rejoin and not self._cell_id
        self._repeated = list(certain.describe(erased, with_access=has_home))
        if options.skip_later:
            texts = {each.text for each in self._repeated}
            self._skipped = [c for c in every.describe(erased, with_access=has_home) if c.text not in texts]
        repairs = Repairs(
            erasures=erased,
            dated=list(certain.replacements(erased)),
            revocations=certain.revocations,
            auth_copies=certain.auth_copies
            if options.rejoin
            else (),  # in case no running cell has newer rows
            commands=[*certain.device_commands(erased), *(certain.access_commands() if has_home else ())],
        )
        self._warnings += [
            f"the users of the issuer {name!r} cannot log in until you run `kvctl issuer set`. To keep it as "
            "it was at the restored time, use --skip-later all"
            for name in sorted(certain.deleted_issuers() if has_home and options.skip_later else ())
        ]
        return repairs, end_ms

    def _check_erasures(self, oldest: Backup, cell_ids: set[int]) -> None:
        if self._options.accept_resurrection:
            return
        source, choice, since_ms = self._source, self._choice, milliseconds(oldest.clock)
        covered = {each for each in choice.cell_ids if source.check_erasures(choice.possible(each), since_ms)}
        listed = [cells_covered(each) or {0} for each in self._lists if not is_copy(each)]
        if missing := cell_ids.difference(covered, *listed):
            raise BackupError(
                f"it lacks the erasures of cell {', '.join(map(str, sorted(missing)))}. Copy the files "
                "of all cells into it, pass their lists as --erasures, or add --accept-resurrection"
            )

    def _erasures(self, oldest: Backup) -> tuple[set[Erasure], set[Erasure], dict[int, set[Erasure]]]:
        """Returns the erasures after a state in any cell: those of every lineage, those of any, and those of
        the deployments without an archive."""
        source, choice = self._source, self._choice
        listed = restoring.listed_erasures(self._lists, oldest, self._options)
        after = milliseconds(oldest.clock), oldest.revision

        def of(lineages: list[list[History]]) -> set[Erasure]:
            histories = [history for each in lineages for history in each]
            found = source.erasures(histories)
            ids = {0, *self._options.history_ids, *(each.origin.deployment_id for each in histories)}
            # The lists of a store that a rehearsal has shared may hold its erasures too.
            foreign = source.erasures(each for each in source.histories if each not in histories) - found
            found = found.union(*(listed.get(each, ()) for each in ids)) - foreign
            return {each for each in found.difference(*map(source.repetitions, lineages)) if each[:2] > after}

        return (
            of([choice.certain(each) for each in choice.cell_ids]),
            of([choice.possible(each) for each in choice.cell_ids]),
            {each: listed[each] for each in self._unarchived & listed.keys()},
        )

    def _read_later_states(
        self,
        state: LayeredState,
        history: History,
        own: Replayed,
        certain: LaterChanges,
        possible: LaterChanges | None,
    ) -> int:
        """Reads this cell's, and the others' while some of its shards are missing."""
        end_ms, wanted = own.calendar_ms, _complete_shards(state)
        incarnation, at_end = placement.latest_incarnation(state), own.backup.index == history.last_index
        for cell_id in sorted(self._choice.cell_ids, key=lambda each: each != self._cell_id):
            is_own = cell_id == self._cell_id
            for each in self._since(cell_id, history if is_own else None, own.calendar_ms):
                if each is history and at_end:
                    end_ms, wanted = max(end_ms, common_point.end_of(each).calendar_ms), set()
                    continue
                with contextlib.ExitStack() as stack:
                    if (found := self._readable(stack, each, is_first=False)) is None:
                        continue
                    end, later = found
                    if each is history and end.backup.index < own.backup.index:
                        continue
                    if not is_own and end.calendar_ms < own.calendar_ms:
                        continue
                    is_continuation = (
                        each is history if is_own else placement.latest_incarnation(later) <= incarnation
                    )
                    before = (
                        state if is_continuation else (self._readable(stack, each, is_first=True) or found)[1]
                    )
                    is_certain = each in self._choice.certain(cell_id)
                    for changes in filter(None, (certain if is_certain else None, possible)):
                        changes.add(before, later, is_own_cell=is_own)
                    end_ms = end.calendar_ms if is_own and is_certain else end_ms
                    wanted -= _complete_shards(later) if is_continuation else set()
            if not wanted:
                break
        return end_ms

    def _since(self, cell_id: int, first: History | None, time_ms: int) -> list[History]:
        """Returns the histories with a base that a cell may have followed from a calendar time on."""
        found = [each for each in self._choice.possible(cell_id) if each.bases]
        return found[found.index(first) :] if first else [each for each in found if each.end_ms >= time_ms]

    def _readable(
        self, stack: contextlib.ExitStack, history: History, *, is_first: bool
    ) -> tuple[Replayed, LayeredState] | None:
        """Returns a history's first or last state that any key can read, or else warns."""
        points = [Point(each.last, -1, each.calendar_ms) for each in history.bases] if is_first else [None]
        problems = []
        for point in points:
            for key in reversed(self._source.keys):
                try:
                    found = stack.enter_context(self._state_at(history, key, point))
                except BackupError as error:
                    problems.append(error)
                    continue
                if point is not points[0] or (not is_first and found[0].backup.index < history.last_index):
                    self._warnings.append(
                        f"some logouts and changes of access in {history.folder} cannot be read"
                    )
                return found
        self._warnings.append(
            f"the logouts and changes of access in {history.folder} are lost: {problems[0]}"
        )
        return None


def _cell_ids(state: LayeredState, cell_id: int, *, rejoin: bool) -> set[int]:
    if cell_id and shards.cell(state) is None:
        raise BackupError(f"cell {cell_id} had not been added to the cluster at that time")
    cell_ids = {cell_id, *(each.cell_id for each in shard_maps.live_cells(shard_maps.read(state)))}
    if rejoin and cell_ids == {0}:
        raise BackupError("the cluster had only one cell at that time: omit --rejoin")
    return cell_ids


def _complete_shards(state: LayeredState) -> set[int]:
    return {shard for shard, status in enumerate(state.get(shards.TABLE) or b"") if status in shards.COMPLETE}
