"""One ejabberd node, with its accounts and its message archive in a replicated PostgreSQL."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.chat import debian, generator, postgresql
from bench.chat.servers import Servers
from bench.processes import running
from kvraft.local.ports import free_ports

_ERLANG = debian.ROOT / "usr" / "lib" / "erlang"
ERL = str(_ERLANG / "bin" / "erl")
_PASSWORD = "secret"
_LIMITS = ("+K", "true", "+P", "250000", "+Q", "32000")
"""As `ejabberdctl` sets them. It is not used, because it would open Erlang's distribution ports."""
_NO_BUSY_WAITING = ("+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none")
"""Idle schedulers would spin, which counts as CPU time and takes it from the other servers."""
_ARCHIVED = "SELECT DISTINCT count(*) FROM archive WHERE txt <> '' GROUP BY txt"
"""The numbers of rows that messages have."""


def _configuration(port: int, database: postgresql.Database) -> dict[str, object]:
    """Has no traffic shaper, and only the modules that the load or a feature of kvraft's sends needs."""
    return {
        "hosts": ["localhost"],
        "loglevel": "warning",
        "acme": {"auto": False},
        "listen": [{"module": "ejabberd_c2s", "ip": "127.0.0.1", "port": port, "backlog": 1_024}],
        "s2s_access": "none",
        "auth_method": "sql",
        "default_db": "sql",
        "sql_type": "pgsql",
        "sql_server": "127.0.0.1",
        "sql_port": database.port,
        "sql_database": postgresql.NAME,
        "sql_username": postgresql.NAME,
        "sql_password": database.password,
        "sql_pool_size": 30,  # faster than the default of 10, and than 80
        "cache_size": 100_000,  # the manual: at least the number of online users
        "modules": {
            "mod_mam": {"default": "always", "assume_mam_usage": True},
            **{f"mod_{name}": {} for name in ("stream_mgmt", "offline", "roster", "privacy", "blocking")},
        },
    }


@contextmanager
def servers(directory: Path, users: int, _workers: int) -> Iterator[Servers]:
    """Runs both. Raises GeneratorError at the end if a message is not in both of its users' archives."""
    (port,), file = free_ports(1), directory / "ejabberd.yml"
    with postgresql.replicated(directory) as database:
        accounts = ", ".join(f"('{user}', '{_PASSWORD}')" for user in generator.user_ids(users))
        database.execute((debian.ROOT / "usr/share/ejabberd/sql/pg.sql").read_text())
        database.execute(f"INSERT INTO users (username, password) VALUES {accounts}")
        file.write_text(json.dumps(_configuration(port, database)))
        erlexec = next(_ERLANG.glob("erts-*/bin/erlexec"))
        variables = {
            "HOME": directory,
            # Debian's script `erl` would set these four, but for /usr/lib/erlang.
            "ROOTDIR": _ERLANG,
            "BINDIR": erlexec.parent,
            "EMU": "beam",
            "PROGNAME": "erl",
            "ERL_LIBS": debian.LIBRARIES,
            "ERL_CRASH_DUMP_BYTES": 0,
            "EJABBERD_CONFIG_PATH": file,
            "EJABBERD_LOG_PATH": directory / "ejabberd.log",
        }
        command = ["env", debian.LIBRARY_PATH, *(f"{name}={value}" for name, value in variables.items())]
        command += [str(erlexec), *_LIMITS, *_NO_BUSY_WAITING, "-noinput"]
        command += ["-mnesia", "dir", f'"{directory}/mnesia"', "-s", "ejabberd"]
        with running([command], [port], directory) as (pid,):
            yield Servers(
                endpoints=[f"127.0.0.1:{port}"],
                gateway_pid=pid,
                cells=[database.pids],
                token=lambda _: _PASSWORD,
                leader_pids=lambda: database.pids[:1],
            )
        # ejabberd confirms and delivers a message even if it could not store it.
        if database.execute(_ARCHIVED) != "2":
            raise generator.GeneratorError("not every message is in exactly two archives")
