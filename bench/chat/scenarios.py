"""What is measured. A scenario starts a contender, runs one round, and yields the figures of each case."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from statistics import median, quantiles

import click

from bench.chat import channel, generator, kvraft, offline
from bench.chat.contenders import Contender
from bench.chat.generator import Generator, Report
from bench.chat.servers import CpuMeter, Servers
from bench.processes import cpu_seconds, family, kill

FLUSH_S = 2.5
"""Covers kvraft's flush interval, so that deferred work is charged to its cause."""
FAN_OUT_DELIVERIES = 3_000
"""Of all measured messages to one group. With fewer, the idle CPU use would blur the result."""
CHANNEL_POSTS = 3
"""Measured in each case."""
POLL_S = 0.2

Figures = dict[str, float]
"""By column heading."""
Cases = Iterator[tuple[str, Figures]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The command line. `--help` describes each field."""

    generator: Path
    seconds: float
    users: int
    in_flight: int
    delivery_receipts: bool
    workers: int
    pids: bool
    waiting: int
    members: Sequence[int]
    online_subscribers: int
    offline_subscribers: Sequence[int]
    idle_devices: tuple[int, int]
    idle_seconds: float
    reconnecting: int
    reconnect_seconds: float


@dataclass(frozen=True, slots=True)
class Round:
    """One run of a scenario for one contender."""

    contender: Contender
    options: Options
    directory: Path

    @contextmanager
    def started(self, users: int) -> Iterator[tuple[Servers, Generator]]:
        """Runs the contender and a generator."""
        with (
            self.contender.servers(self.directory, users, self.options.workers) as servers,
            self.generator(servers, users) as load,
        ):
            yield servers, load

    @contextmanager
    def generator(
        self, servers: Servers, users: int, prefix: str = "user", *, queues_receipts: bool = False
    ) -> Iterator[Generator]:
        """Runs a generator. With `queues_receipts`, its devices need not read markers after a gap."""
        command = [str(self.options.generator), f"--system={self.contender.adapter}"]
        command.append(f"--delivery-receipts={self.options.delivery_receipts}")
        command.append(f"--queued-receipts={queues_receipts}")
        with generator.running(command, servers, generator.user_ids(users, prefix)) as load:
            yield load

    def announce(self, servers: Servers, load: Generator) -> None:
        """Prints the PIDs, if requested, when a measurement is about to start."""
        if not self.options.pids:
            return
        leaders = servers.leader_pids()
        roles = {
            "gateway": family(servers.gateway_pid),
            "leader": leaders,
            "follower" if leaders else "node": [pid for pid in servers.node_pids if pid not in leaders],
            "generator": [load.pid],
        }
        listed = (f"{role}={','.join(map(str, pids))}" for role, pids in roles.items() if pids)
        click.echo(f"PIDs: {' '.join(listed)}")

    def idle_cores(self, servers: Servers) -> dict[int, float]:
        """Returns the CPU use of each process without messages."""
        time.sleep(min(FLUSH_S, self.options.seconds / 4))
        meter = CpuMeter(servers.pids)
        time.sleep(self.options.seconds / 4)
        return meter.cores()

    def measure(self, servers: Servers, load: Generator) -> tuple[Report, dict[int, float]]:
        """Runs a load. Returns the report and the CPU use of the time after a warm-up."""
        load.do("start", in_flight=self.options.in_flight)
        time.sleep(self.options.seconds / 4)
        load.do("reset")
        meter = CpuMeter([*servers.pids, load.pid])
        time.sleep(self.options.seconds)
        cores, report = meter.cores(), load.do("report")
        load.do("stop")
        if report.failures:
            click.echo(f"  failed calls and connections: {report.failures}")
        return report, cores


def saturation(run: Round) -> Cases:
    """A constant number of direct messages in flight."""
    options = run.options
    with run.started(options.users) as (servers, load):
        load.do("connect", users=options.users)
        yield _saturated(run, servers, load)


def realistic(run: Round) -> Cases:
    """Like `saturation`, with the traffic of an app (`bench/generator/chat/realistic.go`)."""
    options, users = run.options, generator.user_ids(run.options.users)
    command = [str(options.generator), f"--system={run.contender.adapter}", "--realistic"]
    with (
        run.contender.servers(run.directory, 2 * options.users, options.workers) as servers,
        generator.running(command, servers, users, has_tablets=True) as load,
    ):
        load.do("connect", users=options.users)
        load.do("teams")
        yield _saturated(run, servers, load)


def offline_devices(run: Round) -> Cases:
    """Like `saturation`, but each user also has an offline device with a deep queue."""
    options, users = run.options, generator.user_ids(run.options.users)
    with kvraft.cluster(run.directory, program=run.contender.kvraft) as cluster:
        cluster.run(partial(offline.fill, users=users, depth=options.waiting))
        with (
            cluster.gateway(options.users, options.workers) as servers,
            run.generator(servers, options.users) as load,
        ):
            load.do("connect", users=options.users)
            yield _saturated(run, servers, load)


def _saturated(run: Round, servers: Servers, load: Generator) -> tuple[str, Figures]:
    options, idle = run.options, run.idle_cores(servers)
    run.announce(servers, load)
    report, cores = run.measure(servers, load)
    figures = _throughput(report) | _percentiles("delivered", report.delivered)
    if rate := report.messages_per_s:
        figures |= _cpu(servers, {pid: (cores[pid] - idle[pid]) / rate * 1e6 for pid in idle}, "µs")
    figures["generator, cores"] = cores[load.pid]
    return f"{options.users:,} users, {options.in_flight:,} in flight", figures | _verdict(load)


def fan_out(run: Round) -> Cases:
    """One message to a group whose members are online and all mark it as read."""
    with run.started(max(run.options.members)) as (servers, load):
        for members in sorted(run.options.members):
            load.do("connect", users=members)
            load.do("group", users=members)
            load.do("broadcast")  # warm-up
            idle = run.idle_cores(servers)
            run.announce(servers, load)
            meter, reports = CpuMeter(servers.pids), []
            for _ in range(FAN_OUT_DELIVERIES // members):
                load.do("reset")
                reports.append(load.do("broadcast"))
            time.sleep(FLUSH_S)
            each_ms = meter.elapsed_s / len(reports) * 1e3
            figures = _cpu(
                servers, {pid: (now - idle[pid]) * each_ms for pid, now in meter.cores().items()}, "ms"
            )
            figures["per member, µs"] = figures["total, ms"] / members * 1e3
            if all(each.completed.count for each in reports):
                figures["all delivered, ms"] = median(each.delivered.max_ms for each in reports)
                figures["all receipts, ms"] = median(each.completed.max_ms for each in reports)
            yield f"{members:,} members", figures | _verdict(load)


def online_channel(run: Round) -> Cases:
    """One post to a channel whose members are online, and only acknowledge it. The CPU time includes that of
    the idle connections, whose periodic work is too uneven to subtract."""
    members = run.options.online_subscribers
    with run.started(members) as (servers, load):
        load.do("connect", users=members)
        load.do("channel", users=members)
        load.do("broadcast")  # warm-up
        time.sleep(2 * FLUSH_S)  # until the connections of the login's REST calls are closed
        run.announce(servers, load)
        meter, reports = CpuMeter(servers.pids), []
        for _ in range(CHANNEL_POSTS):
            load.do("reset")
            reports.append(load.do("broadcast"))
            time.sleep(FLUSH_S)
        each_ms = meter.elapsed_s / CHANNEL_POSTS * 1e3
        figures = _cpu(servers, {pid: now * each_ms for pid, now in meter.cores().items()}, "ms")
        figures["all delivered, ms"] = median(each.completed.max_ms for each in reports)
        yield f"{members:,} members", figures | _verdict(load)


def offline_channel(run: Round) -> Cases:
    """Posts to a channel whose members are offline: alone for the CPU time, and then among other sends."""
    sizes = sorted(run.options.offline_subscribers)
    users = generator.user_ids(sizes[-1] - 1)
    with kvraft.cluster(run.directory, program=run.contender.kvraft) as cluster:
        cluster.run(channel.create)
        for before, size in pairwise([1, *sizes]):
            added = users[before - 1 : size - 1]
            cluster.run(partial(channel.subscribe, users=added))
            time.sleep(FLUSH_S)
            alone, among_others = ([channel.Post() for _ in range(CHANNEL_POSTS)] for _ in range(2))
            before_s = sum(map(cpu_seconds, cluster.pids))
            for each in alone:
                cluster.run(partial(channel.post, times=each, with_others=False))
            time.sleep(FLUSH_S)
            cpu_s = (sum(map(cpu_seconds, cluster.pids)) - before_s) / len(cluster.pids) / CHANNEL_POSTS
            for each in among_others:
                cluster.run(partial(channel.post, times=each, with_others=True))
            cluster.run(partial(channel.verify, users=added[::100], posts=2 * CHANNEL_POSTS))
            sends_s = [send_s for each in among_others for send_s in each.other_sends_s]
            figures = {
                "confirmed, ms": median(each.confirmed_s for each in among_others) * 1e3,
                "all queued, ms": median(each.queued_s for each in among_others) * 1e3,
                "p99 of other sends, ms": quantiles(sends_s, n=100, method="inclusive")[-1] * 1e3,
                "node, ms": cpu_s * 1e3,
                "per member, µs": cpu_s / size * 1e6,
            }
            yield f"{size:,} members", figures


def idle(run: Round) -> Cases:
    """Connected devices without messages. The cost of a device is the slope between two counts."""
    few, many = sorted(run.options.idle_devices)
    samples, figures = [], {}
    with run.started(many) as (servers, load):
        for devices in (few, many):
            load.do("connect", users=devices)
            time.sleep(2 * FLUSH_S)  # until the connections of the login's REST calls are closed
            run.announce(servers, load)
            entries = servers.log_entries() if servers.log_entries else 0
            meter = CpuMeter(servers.pids)
            time.sleep(run.options.idle_seconds)
            samples.append((meter.cores(), servers.connection_bytes()))
            if servers.log_entries:
                figures[f"log entries/s at {devices:,}"] = (servers.log_entries() - entries) / meter.elapsed_s
        if (online := load.do("report").online) != many:
            raise generator.GeneratorError(f"only {online} of {many} devices stayed connected")
    (cores_before, bytes_before), (cores, used_bytes) = samples
    figures["memory, KiB"] = (used_bytes - bytes_before) / (many - few) / 1_024
    each_us = {pid: (cores[pid] - cores_before[pid]) / (many - few) * 1e6 for pid in cores}
    yield f"per device, {few:,} to {many:,}", _cpu(servers, each_us, "µs/s") | figures


def reconnect(run: Round) -> Cases:
    """A gateway is killed and restarted under its chatting users, while those of a second gateway go on."""
    options, devices = run.options, run.options.reconnecting
    with ExitStack() as stack:
        cluster = stack.enter_context(kvraft.cluster(run.directory, program=run.contender.kvraft))
        servers = stack.enter_context(cluster.gateway(devices, options.workers))
        second = stack.enter_context(cluster.gateway(options.users, options.workers))
        load = stack.enter_context(run.generator(servers, devices, queues_receipts=True))
        others = stack.enter_context(run.generator(second, options.users, "other", queues_receipts=True))
        load.do("connect", users=devices)
        others.do("connect", users=options.users)
        load.do("start", in_flight=options.in_flight)
        others.do("start", in_flight=max(1, options.in_flight // 10))
        time.sleep(options.seconds / 4)
        others.do("reset")
        time.sleep(options.seconds / 2)
        before = others.do("report")
        others.do("reset")
        load.do("reset")
        kill(servers.gateway_pid)
        port = int(servers.endpoints[0].rpartition(":")[2])
        servers = stack.enter_context(cluster.gateway(devices, options.workers, port))
        run.announce(servers, load)
        figures = _await_return(load, devices, options.reconnect_seconds)
        during = others.do("report")
        figures["others before, messages/s"] = before.messages_per_s
        figures["others meanwhile, messages/s"] = during.messages_per_s
        figures["others' longest gap, ms"] = during.longest_gap_ms
        figures["others' disconnects"] = during.disconnects
        others.do("stop")
        load.do("stop")
        yield f"{devices:,} devices", figures | _verdict(load, others)


def _await_return(load: Generator, devices: int, limit_s: float) -> Figures:
    while True:
        report = load.do("report")
        if report.disconnects >= devices == report.online:
            return {"all back, s": report.seconds, "not back": 0}
        if report.seconds > limit_s:
            return {"not back": devices - report.online}
        time.sleep(POLL_S)


def _throughput(report: Report) -> Figures:
    return {"messages/s": report.messages_per_s} | _percentiles("complete", report.completed)


def _percentiles(name: str, latency: generator.Latency) -> Figures:
    return {f"{name} p50, ms": latency.p50_ms, f"{name} p99, ms": latency.p99_ms} if latency.count else {}


def _cpu(servers: Servers, used: Mapping[int, float], unit: str) -> Figures:
    return {f"{role}, {unit}": value for role, value in servers.by_role(used).items()}


def _verdict(*loads: Generator) -> Figures:
    """Returns the counts since the previous call."""
    verdicts = [load.take_verdict() for load in loads]
    return {name: sum(each[name] for each in verdicts) for name in verdicts[0]}


_KVRAFT = ("kvraft-device", "kvraft-rest")


@dataclass(frozen=True, slots=True)
class Scenario:
    """A scenario and its defaults."""

    run: Callable[[Round], Cases]
    rounds: int
    adapters: Sequence[str]
    """Those that implement its load."""
    compared: Sequence[str] = ()
    """The figures whose ratios to the peers and to another version are reported."""

    def admits(self, contender: Contender) -> bool:
        return contender.adapter in self.adapters


SCENARIOS = {
    "saturation": Scenario(saturation, 5, (*_KVRAFT, "centrifugo", "ejabberd"), ("total, µs", "messages/s")),
    "realistic": Scenario(
        realistic, 5, ("kvraft-device", "centrifugo"), ("total, µs", "leader, µs", "messages/s")
    ),
    "offline": Scenario(offline_devices, 5, _KVRAFT, ("total, µs", "leader, µs", "messages/s")),
    "fan-out": Scenario(fan_out, 1, (*_KVRAFT, "centrifugo"), ("total, ms", "all receipts, ms")),
    "channel": Scenario(
        online_channel, 1, ("kvraft-device", "centrifugo"), ("total, ms", "all delivered, ms")
    ),
    "offline-channel": Scenario(offline_channel, 1, ("kvraft-device",)),
    "idle": Scenario(idle, 1, (*_KVRAFT, "centrifugo"), ("memory, KiB",)),
    "reconnect": Scenario(reconnect, 1, _KVRAFT),
}
