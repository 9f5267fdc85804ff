"""Simulates a power cut at each relevant moment of a recording, starts the node on the possible disk images,
and compares the result with what had been acknowledged.

The relevant moments are just before each sync completes, and the end. An image that is possible at any other
moment is also possible at the next relevant one, when at least as much has been acknowledged.
"""

from __future__ import annotations

import os
import random
import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from xxhash import xxh3_128_digest

from kvraft.raft.types import HardState, Term
from kvraft.storage.interfaces import Identity
from tests.faults.powerloss.cuts import QUICK, Cut, Cuts, Effort
from tests.faults.powerloss.disk import Disk, Image
from tests.faults.powerloss.events import Ack, Event, Sync, WriteSync
from tests.faults.powerloss.nodes import SEGMENT_BYTES, rows_at
from tests.faults.powerloss.recovery import Model, Recovered, Refused, recover

LOST, REFUSED, WRONG, RECOVERED = "lost", "refused", "wrong", "recovered"
BAD = frozenset({LOST, REFUSED, WRONG})
"""A refusal to start is a failure too, because a power cut corrupts nothing."""
FINDINGS_MAX = 10
_NEW = HardState(Term(0), None)
MEMORY = Path("/dev/shm") if os.path.isdir("/dev/shm") else None
"""A directory in memory for disk images, or None for the default temporary directory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Recording:
    """One node's disk events and the acknowledgements that depend on them, in order."""

    name: str
    identity: Identity
    events: Sequence[Event]
    history: Sequence[tuple[bytes, bytes]]
    """The (key, value) put at each revision from 1 on."""
    before: Sequence[Event] = ()
    """Durable contents and acknowledgements from before the first possible power cut."""
    needed_after: int = 0
    """After this revision, every quorum included this node, so it must hold all acknowledged writes."""
    votes: bool = True
    """Whether every election needed this node, so that it must have voted for the leader."""
    model: Model | None = None
    """Replaces `history`."""


@dataclass(slots=True)
class Promise:
    """What a client, or the rest of the cluster, may rely on."""

    revision: int = 0
    term: int = 0
    leader: int = 0

    def record(self, ack: Ack) -> None:
        self.revision = max(self.revision, ack.revision)
        if ack.term > self.term:
            self.term, self.leader = ack.term, ack.leader


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of recovering one image, independent of what was acknowledged."""

    verdict: str
    problem: str
    """Empty if the recovery was correct."""
    revision: int = 0
    hard_state: HardState = _NEW
    is_torn: bool = False
    """Whether an incomplete record was truncated from the log."""
    is_replayed: bool = False
    """The log had entries that the state did not have."""


@dataclass(slots=True)
class Report:
    """The results of checking one recording."""

    name: str
    moments: int = 0
    acknowledged: int = 0
    images: Counter[str] = field(default_factory=Counter)
    """The number of images, by kind of loss."""
    opened: int = 0
    """The number of distinct images."""
    torn_tails: int = 0
    """The distinct images in which an incomplete record was truncated."""
    replayed: int = 0
    """The distinct images whose log had entries that the state did not have."""
    verdicts: Counter[str] = field(default_factory=Counter)
    findings: list[str] = field(default_factory=list)
    """The first `FINDINGS_MAX` failures, each with the details to reproduce it."""


def check(
    recording: Recording,
    scratch: Path,
    *,
    seed: int,
    effort: Effort,
    stop_at: frozenset[str] = BAD,
) -> Report:
    """Stops after the first moment with a verdict in `stop_at`. `scratch` is an empty directory for the
    images, preferably in memory. The images of failures are left there.
    """
    checker = _Checker(recording, scratch, seed, effort)
    for moment in checker.moments():
        checker.cut_power(moment)
        if stop_at & checker.report.verdicts.keys():
            break
    return checker.report


def interrupted(recording: Recording, scratch: Path, *, seed: int) -> tuple[Image, Promise, int]:
    """Finds a power cut in the second half of a recording that leaves a torn log record and a lagging state.
    Returns its image, what had been acknowledged, and the revision that a node recovers from it.
    """
    checker = _Checker(recording, scratch, seed, QUICK)
    for moment in checker.moments():
        if 2 * moment < recording.events[-1].moment:
            continue
        for _, image, outcome in checker.outcomes(moment):
            if outcome.is_torn and outcome.is_replayed:
                return image, checker.promise, outcome.revision
    raise AssertionError("no power cut tears a record")


class _Checker:
    def __init__(self, recording: Recording, scratch: Path, seed: int, effort: Effort) -> None:
        self.promise = Promise()
        self.report = Report(recording.name)
        self._disk = Disk()
        self._recording = recording
        self._scratch = scratch
        self._seed = seed
        self._effort = effort
        self._outcomes: dict[bytes, Outcome] = {}

    def moments(self) -> Iterator[int]:
        """Yields each relevant moment, after advancing the disk and the promise to it."""
        for event in self._recording.before:
            self._apply(event)
        for event in self._recording.events:
            if isinstance(event, Sync | WriteSync):
                yield event.moment
            self._apply(event)
        yield self._recording.events[-1].moment + 1

    def cut_power(self, moment: int) -> None:
        """Checks the images of the current moment."""
        self.report.moments += 1
        for cut, image, outcome in self.outcomes(moment):
            self.report.images[cut.kind] += 1
            verdict, problem = self._judge(outcome)
            self.report.verdicts[verdict] += 1
            if problem and len(self.report.findings) < FINDINGS_MAX:
                kept = self._scratch / f"found{len(self.report.findings)}"
                write_image(image, kept)
                self.report.findings.append(self._describe(verdict, problem, moment, cut, kept))

    def outcomes(self, moment: int) -> Iterator[tuple[Cut, Image, Outcome]]:
        """Yields each selected image with the outcome of its recovery."""
        rng = random.Random(f"{self._seed} {moment}")
        for cut in Cuts(self._disk, rng).chosen(self._effort):
            image = self._disk.image(cut.chosen)
            yield cut, image, self._outcome(image)

    def _apply(self, event: Event) -> None:
        if isinstance(event, Ack) and event.revision > self._recording.needed_after:
            self.promise.record(event)
            self.report.acknowledged += 1
        self._disk.apply(event)

    def _outcome(self, image: Image) -> Outcome:
        digest = xxh3_128_digest(
            b"".join(
                b"%d %s %d " % (contents is None, path.encode(), len(contents or b"")) + (contents or b"")
                for path, contents in sorted(image.items())
            )
        )
        if digest not in self._outcomes:
            directory = self._scratch / "image"
            write_image(image, directory)
            found = recover(
                directory / "data", self._recording.identity, SEGMENT_BYTES, self._recording.model
            )
            shutil.rmtree(directory)
            self._outcomes[digest] = outcome = self._outcome_of(found)
            self.report.opened += 1
            self.report.torn_tails += outcome.is_torn
            self.report.replayed += outcome.is_replayed
        return self._outcomes[digest]

    def _outcome_of(self, found: Recovered | Refused) -> Outcome:
        if isinstance(found, Refused):
            return Outcome(verdict=REFUSED, problem=found.error)
        history = self._recording.history
        problem = found.problem
        if not self._recording.model and (
            found.revision > len(history) or found.rows != rows_at(history, found.revision)
        ):
            problem = f"the rows at revision {found.revision} differ from those that were put"
        elif not found.digest_matches:
            problem = "the state's digest does not match its rows"
        elif found.puts != (kept := _puts_of(history, found)):
            problem = f"the history has {len(found.puts)} puts, expected {len(kept)}"
        return Outcome(
            verdict=WRONG if problem else RECOVERED,
            problem=problem,
            revision=found.revision,
            hard_state=found.hard_state,
            is_torn=found.torn_bytes > 0,
            is_replayed=found.last_index > found.flushed_index,
        )

    def _judge(self, outcome: Outcome) -> tuple[str, str]:
        """Returns the verdict and a description of the problem, if any."""
        promise, hard_state = self.promise, outcome.hard_state
        if outcome.verdict != RECOVERED:
            return outcome.verdict, outcome.problem
        if outcome.revision < promise.revision:
            return LOST, f"the state ends at revision {outcome.revision}, {promise.revision} was acknowledged"
        if hard_state.term < promise.term:
            return LOST, f"{hard_state}, but it had promised term {promise.term}"
        voted_for = hard_state.voted_for or 0
        if self._recording.votes and hard_state.term == promise.term and voted_for != promise.leader:
            return LOST, f"{hard_state}, but it had voted for {promise.leader}"
        return RECOVERED, ""

    def _describe(self, verdict: str, problem: str, moment: int, cut: Cut, kept: Path) -> str:
        return (
            f"{self._recording.name}: {verdict}: {problem} "
            f"[power cut at line {moment // 2 + 1} of the strace, "
            f"{cut.kind}: {cut.chosen}; the disk is in {kept}]"
        )


def _puts_of(history: Sequence[tuple[bytes, bytes]], found: Recovered) -> list[tuple[int, bytes, bytes]]:
    """Returns the puts expected in the recovered history, from its first revision to the state's revision."""
    first = found.puts[0][0] if found.puts else found.revision + 1
    return [(number, *put) for number, put in enumerate(history[: found.revision], 1) if number >= first]


def write_image(image: Image, directory: Path) -> None:
    """Writes an image to a real directory."""
    directory.mkdir(mode=0o700)
    for path, contents in sorted(image.items()):
        if contents is None:
            (directory / path).mkdir(mode=0o700)
        else:
            (directory / path).write_bytes(contents)
