"""PostgreSQL on loopback: a primary and two standbys, one of which must fsync each commit."""

from __future__ import annotations

import os
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.chat import debian
from bench.peers.system import NODES
from bench.processes import START_S, running
from kvraft.local.ports import free_ports

NAME = "postgres"
"""Of the user and of the database."""
_SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "synchronous_standby_names": "ANY 1 (*)",
    # As the manual's chapters "Resource Consumption" and "WAL Configuration" advise: the data fits in the
    # buffers, and no checkpoint falls into a round.
    "shared_buffers": "1GB",
    "max_wal_size": "8GB",
    "checkpoint_timeout": "30min",
    "wal_keep_size": "1GB",
}


@dataclass(frozen=True, slots=True)
class Database:
    """The running servers."""

    port: int
    """The primary's."""
    password: str
    pids: Sequence[int]
    """The primary is the first."""

    def execute(self, sql: str) -> str:
        """Returns the rows. Raises CalledProcessError."""
        flags = ["--no-psqlrc", "--quiet", "--tuples-only", "--set=ON_ERROR_STOP=1", self.address]
        return subprocess.check_output([*_command("psql"), *flags], input=sql, text=True).strip()

    @property
    def address(self) -> str:
        return f"host=127.0.0.1 port={self.port} user={NAME} password={self.password}"


def _command(program: str) -> list[str]:
    """PostgreSQL must not run as root."""
    user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"] if os.geteuid() == 0 else []
    return [
        *user,
        "env",
        "--chdir=/",
        debian.LIBRARY_PATH,
        str(next(debian.ROOT.glob(f"usr/lib/postgresql/*/bin/{program}"))),
    ]


@contextmanager
def replicated(parent: Path) -> Iterator[Database]:
    """Runs them below a directory. Raises CalledProcessError, RuntimeError."""
    directory, ports, password = parent / "postgresql", free_ports(NODES), secrets.token_hex()
    directory.mkdir(mode=0o700)
    if os.geteuid() == 0:
        parent.chmod(0o711)
        shutil.chown(directory, "nobody")
    (directory / "password").write_text(password)
    primary, *standbys = places = [directory / f"n{number}" for number in range(NODES)]
    flags = [
        f"--username={NAME}",
        f"--pwfile={directory}/password",
        "--auth=scram-sha-256",
        "--encoding=UTF8",
    ]
    subprocess.check_output([*_command("initdb"), *flags, "--no-locale", "--no-sync", primary])
    for standby in standbys:
        subprocess.run(["cp", "--archive", primary, standby], check=True)
        (standby / "standby.signal").touch()
    os.sync()  # or the first commits would wait for these files
    settings = _SETTINGS | {"primary_conninfo": Database(ports[0], password, ()).address}
    flags = [f"--{name}={value}" for name, value in settings.items()]
    commands = [
        [*_command("postgres"), "-D", str(place), f"--port={port}", *flags]
        for place, port in zip(places, ports, strict=True)
    ]
    with running(commands, ports, directory) as pids:
        database = Database(ports[0], password, pids)
        _await_standbys(database)
        yield database


def _await_standbys(database: Database) -> None:
    deadline_s = time.monotonic() + START_S
    is_ready = [*_command("pg_isready"), "--quiet", f"--dbname={database.address}"]
    count = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND state = 'streaming'"
    while subprocess.run(is_ready, check=False).returncode or int(database.execute(count)) < NODES - 1:
        if time.monotonic() > deadline_s:
            raise RuntimeError("PostgreSQL's standbys did not connect")
        time.sleep(0.1)
