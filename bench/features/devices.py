"""Drives devices that chat through a gateway, with the servers and the generator of `make bench-chat`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from bench.chat import generator
from bench.chat.contenders import CONTENDERS
from bench.chat.report import VIOLATIONS
from bench.features.rows import Load
from bench.features.samples import Meter, Round, Sample, expect
from bench.features.servers import Site, scratch
from bench.processes import cpu_seconds

_USERS = 256
"""Of direct messages. With few users, their rate limits could set the pace."""


@contextmanager
def driver(key: str, _site: Site, load: Load) -> Iterator[Round]:
    """`key` names a contender. The work is `direct`, or a message to a `group` or `channel`."""
    (contender,) = (each for each in CONTENDERS if each.key == key)
    is_direct = load.work == "direct"
    users = _USERS if is_direct else 1 + load.size
    command = ["chat", f"--system={contender.adapter}"]
    with (
        scratch() as directory,
        contender.servers(directory, users, 1) as servers,
        generator.running(command, servers, generator.user_ids(users)) as devices,
    ):
        devices.do("connect", users=users)
        if not is_direct:
            devices.do(load.work, users=users)

        def exchange() -> int:
            if is_direct:
                devices.do("run", in_flight=load.callers, count=load.size)
                return load.size
            devices.do("broadcast")
            return 1

        def perform() -> Sample:
            devices.do("reset")
            meter = Meter(servers.pids, lambda: cpu_seconds(devices.pid))
            messages = exchange()
            while meter.elapsed_s < load.seconds:
                messages += exchange()
            sample, report = meter.sample(messages), devices.do("report")
            expect("complete messages", report.completed.count, messages)
            expect("violations", [name for name in VIOLATIONS if report.verdict.get(name)], [])
            return sample

        yield perform
