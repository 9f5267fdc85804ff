"""The virtual clock of a cluster, and the work of its hub."""

from __future__ import annotations

import ctypes
import mmap
import os
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.processes import family

_SOURCES = Path(__file__).parent
_THREADS_MAX = 512
_ACTIVE_SLICES = 8
"""A thread that has run less often is idle, and need not be watched."""
_COUNTER_FLAGS = (
    "-O2 -fno-stack-protector -fno-builtin -fno-pie -no-pie -static -nodefaultlibs -nostartfiles -u _start "
    "-DVGA_amd64=1 -DVGO_linux=1 -DVGP_amd64_linux=1 -I/usr/include/valgrind -Wl,-Ttext-segment=0x58000000"
)
_COUNTER_LIBRARIES = "-lcoregrind-amd64-linux -lvex-amd64-linux -lgcc -lgcc-sup-amd64-linux"


class MeterError(Exception):
    """The meter cannot be built, or its result is invalid."""


class _Page(ctypes.Structure):
    """The beginning of `page` in clock.c. Times are in nanoseconds."""

    _fields_ = (
        *((name, ctypes.c_int64) for name in ("version", "real", "time", "is_frozen", "is_stepped", "work")),
        *((name, ctypes.c_int64) for name in ("generation", "threads", "waiters", "stalls")),
        ("thread", ctypes.c_int32 * _THREADS_MAX),
    )


class Meter:
    """Those of one cluster."""

    def __init__(self, directory: Path) -> None:
        """Builds both in a directory. Raises MeterError."""
        self._directory = directory
        try:
            _build(directory)
        except (OSError, StopIteration, subprocess.CalledProcessError) as error:
            raise MeterError("this needs x86-64, GCC, and Valgrind with its static libraries") from error
        (directory / "clock").write_bytes(bytes(mmap.PAGESIZE))
        with (directory / "clock").open("r+b") as file:
            self._page = _Page.from_buffer(mmap.mmap(file.fileno(), mmap.PAGESIZE))
        self._page.real = self._page.time = time.monotonic_ns()

    def on_clock(self, delay_s: float = 0) -> list[str]:
        """Returns the prefix of a command that uses the clock, and reacts to input after a delay."""
        settings = {
            "LD_PRELOAD": self._directory / "clock.so",
            "VCLOCK": self._directory / "clock",
            "VCLOCK_DELAY_NS": round(delay_s * 1e9),
            "VALGRIND_LIB": self._directory,
            "UV_USE_IO_URING": 0,
            "PYTHONHASHSEED": 0,
        }
        return ["env", *(f"{name}={value}" for name, value in settings.items())]

    def as_hub(self) -> list[str]:
        """Returns the prefix of the command that drives the clock."""
        return [*self.on_clock(), "valgrind", "--quiet", "--tool=counter", "--fair-sched=yes"]

    @property
    def work_s(self) -> float:
        """The time for which the hub's virtual core has been busy."""
        return float(self._page.work) / 1e9

    @property
    def now_s(self) -> float:
        page = self._page
        for _ in range(1_000):
            version = page.version
            now_ns = page.time + (0 if page.is_frozen else time.monotonic_ns() - page.real)
            if version == page.version and not version % 2:
                return float(now_ns) / 1e9
            time.sleep(0.001)
        raise MeterError("the clock has stopped")

    def sleep(self, seconds: float) -> None:
        """Waits in virtual time. Raises MeterError if the hub has stopped it."""
        end_s, deadline_s = self.now_s + seconds, time.monotonic() + 100 * seconds
        while self.now_s < end_s:
            if time.monotonic() > deadline_s:
                raise MeterError("the clock has stopped")
            time.sleep(0.02)

    @contextmanager
    def stepped(self, hub_pid: int, generator_pid: int, pids: Iterable[int]) -> Iterator[None]:
        """Makes the hub wait for all other threads of these processes. Raises MeterError if one has hung."""
        page, stalls = self._page, self._page.stalls
        threads = [
            int(task.name) for pid in family(generator_pid) for task in Path(f"/proc/{pid}/task").iterdir()
        ]
        for task in (each for pid in (*pids, os.getpid()) for each in Path(f"/proc/{pid}/task").iterdir()):
            with suppress(OSError):  # it has exited
                slices = int((task / "schedstat").read_text().split()[2])
                threads += [int(task.name)] if slices > _ACTIVE_SLICES and int(task.name) != hub_pid else []
        page.thread[: len(threads)], page.threads = threads, len(threads)
        page.generation, page.is_stepped = page.generation + 1, True
        try:
            yield
        finally:
            page.is_stepped = False
        if page.stalls > stalls + 2:  # each shifts the clock by a millisecond
            raise MeterError("the hub has repeatedly given up waiting for another thread")


def _build(directory: Path) -> None:
    libraries = next(Path("/usr/lib").glob("*/valgrind/libcoregrind-amd64-linux.a")).parent
    for name in ("vgpreload_core-amd64-linux.so", "default.supp"):
        (directory / name).symlink_to(next(Path("/usr").glob(f"lib*/valgrind/{name}")))
    clock = ["-O2", "-shared", "-fPIC", str(_SOURCES / "clock.c"), "-ldl"]
    counter = [
        *_COUNTER_FLAGS.split(),
        str(_SOURCES / "counter.c"),
        f"-L{libraries}",
        *_COUNTER_LIBRARIES.split(),
    ]
    for name, arguments in {"clock.so": clock, "counter-amd64-linux": counter}.items():
        subprocess.run(["gcc", "-std=c23", "-o", str(directory / name), *arguments], check=True)
