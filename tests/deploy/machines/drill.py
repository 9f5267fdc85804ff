"""Runs pytest in new sites. The tests mostly wait, so two sites share the whole drill."""

from __future__ import annotations

import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.deploy.lab.cleanup import uninterrupted
from tests.deploy.lab.preparation import locked
from tests.deploy.machines import site
from tests.deploy.machines.cache import CACHE, HERE, IMAGE
from tests.deploy.machines.prepare import prepare

DESCRIPTION = """\
Real:      Debian 12 with systemd as the first process, journald, logind, networkd, sshd, sudo, apt and pip,
           the units' sandboxes, and ext4 data disks. The operator has sudo, and root cannot log in.
Imitated:  machines (namespaces on one kernel and one clock, with overlays as root disks), disks (files in
           memory), reboots (systemd ends and starts again), power cuts (the link and all processes end;
           unsynchronized writes survive), the file server (FUSE over a shared directory), DNS (/etc/hosts),
           the package indexes (local directories) and the hook's back end. After pip has run once for a
           version, other machines get a copy of its virtual environment. The last release runs interpreted,
           on today's dependencies where it can. So does the checkout, unless the drill runs on Python 3.11.
Missing:   cgroup controllers, udev, NFS, S3, a firewall, SELinux, push providers and other distributions."""
SECOND_FILES = ("test_upgrades.py", "test_scaling.py", "test_own_setups.py")
"""They take about as long as the others do after the first test."""
LAST_FILE = "test_whole_pages.py"

_PYTEST = (sys.executable, "-u", "-m", "pytest")


def run_some(arguments: Sequence[str]) -> int:
    """Runs pytest in one site, on this terminal, and returns its exit code."""
    with _sites():
        return subprocess.run([*site.create(1), *_PYTEST, *arguments], check=False).returncode


def run_all(options: Sequence[str]) -> int:
    """Returns an exit code. Every line of output begins with the site's number and the elapsed time."""
    started = time.monotonic()
    codes: list[int] = []

    def relay(number: int, process: subprocess.Popen[str]) -> None:
        with process:
            for line in process.stdout:
                minutes, seconds = divmod(int(time.monotonic() - started), 60)
                print(f"[{number} {minutes:2}:{seconds:02}] {line.rstrip()}\n", end="", flush=True)
        codes.append(process.returncode)

    def start(number: int, *arguments: str) -> threading.Thread:
        command = [*site.create(number), *_PYTEST, *options, *arguments]
        process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
        )
        thread = threading.Thread(target=relay, args=(number, process), daemon=True)
        thread.start()
        return thread

    second_files, last_file = [str(HERE / each) for each in SECOND_FILES], str(HERE / LAST_FILE)
    with _sites():
        first = start(1, str(HERE), *(f"--ignore={each}" for each in (*second_files, last_file)))
        while first.is_alive() and not IMAGE.exists():
            first.join(1)
        start(2, *second_files).join()
        first.join()
        start(3, last_file).join()
    print(f"The machines have ended after {time.monotonic() - started:.0f} s; pytest's exit codes: {codes}")
    return max(codes, key=abs)


@contextmanager
def _sites() -> Iterator[None]:
    """Removes the sites when the block ends, fails or is interrupted."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with locked(CACHE, "sites"):
        site.remove_all()
        try:
            prepare()
            print(DESCRIPTION, flush=True)
            yield
        finally:
            with uninterrupted():
                site.remove_all()
