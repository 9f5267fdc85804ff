"""What a load has sent and received, and what is wrong with it."""

from __future__ import annotations

import itertools
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Sent:
    """A message. Its sender sends one at a time, and numbers them in order."""

    sender: str
    destination: str
    number: int

    def __str__(self) -> str:
        return f"{self.sender}>{self.destination}>{self.number}"

    @classmethod
    def parse(cls, text: str) -> Sent:
        sender, destination, number = text.split(">")
        return cls(sender, destination, int(number))


@dataclass
class Faults:
    """Messages by the name of the device or the history. It is false if there are none."""

    lost: dict[str, list[Sent]] = field(default_factory=dict)
    duplicated: dict[str, list[Sent]] = field(default_factory=dict)
    reordered: dict[str, list[Sent]] = field(default_factory=dict)
    unexpected: dict[str, list[Sent]] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return any(vars(self).values())

    def __str__(self) -> str:
        return "\n".join(
            f"{name}: {len(messages)} {kind}, such as {', '.join(map(str, messages[:3]))}"
            for kind, found in vars(self).items()
            for name, messages in found.items()
        )


@dataclass(frozen=True, order=True)
class Pause:
    seconds: float
    start: float
    subject: str


class Ledger:
    """A *receiver* is a device or a user's history. Any thread may call it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._addressed: dict[str, set[Sent]] = defaultdict(set)
        self._acknowledged: set[Sent] = set()
        self._received: dict[str, list[Sent]] = defaultdict(list)
        self._progress: dict[str, list[float]] = defaultdict(list)

    @property
    def acknowledged(self) -> int:
        return len(self._acknowledged)

    def attempt(self, message: Sent, receivers: Iterable[str]) -> None:
        """Records a message before it is first sent. It may now arrive, but need not."""
        with self._lock:
            for receiver in receivers:
                self._addressed[receiver].add(message)

    def acknowledge(self, message: Sent, now: float) -> None:
        with self._lock:
            self._acknowledged.add(message)
            self._progress[f"sends of {message.sender}"].append(now)

    def deliver(self, receiver: str, message: Sent, now: float) -> None:
        with self._lock:
            self._received[receiver].append(message)
            self._progress[f"deliveries to {receiver}"].append(now)

    def replace(self, receiver: str, messages: Iterable[Sent]) -> None:
        """Records the whole content of a history."""
        with self._lock:
            self._received[receiver] = list(messages)

    def faults(self, receivers: Iterable[str]) -> Faults:
        """An acknowledged message counts as lost until it has arrived."""
        faults = Faults()
        with self._lock:
            for receiver in receivers:
                received, addressed = self._received[receiver], self._addressed[receiver]
                counts = Counter(received)
                found = {
                    "lost": sorted(
                        (addressed & self._acknowledged) - counts.keys(), key=lambda it: it.number
                    ),
                    "duplicated": [each for each, count in counts.items() if count > 1],
                    "reordered": _overtaken(counts),
                    "unexpected": [each for each in counts if each not in addressed],
                }
                for kind, messages in found.items():
                    if messages:
                        getattr(faults, kind)[receiver] = messages
        return faults

    def longest_pause(
        self, senders: Iterable[str], receivers: Iterable[str], start: float, end: float
    ) -> Pause:
        """Returns the longest time between `start` and `end` in which one of them made no progress."""
        subjects = [
            *(f"sends of {each}" for each in senders),
            *(f"deliveries to {each}" for each in receivers),
        ]
        pauses = []
        with self._lock:
            for subject in subjects:
                times = [start, *(each for each in self._progress[subject] if start < each < end), end]
                pauses += (
                    Pause(later - earlier, earlier, subject) for earlier, later in itertools.pairwise(times)
                )
        return max(pauses)


def _overtaken(messages: Iterable[Sent]) -> list[Sent]:
    """Returns those that follow a later one of the same sender and destination."""
    highest: dict[tuple[str, str], int] = {}
    overtaken = []
    for message in messages:
        stream = message.sender, message.destination
        if message.number < highest.get(stream, 0):
            overtaken.append(message)
        else:
            highest[stream] = message.number
    return overtaken
