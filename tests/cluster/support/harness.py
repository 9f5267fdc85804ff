"""Real nodes as child processes, and a load whose every acknowledgement is remembered."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import grpc

from kvraft.client import Client, KeyRange, KvraftError, Role, Status, TlsFiles
from kvraft.local.auth import LocalAuth
from kvraft.local.certs import LocalCertificates
from kvraft.local.child_nodes import PROGRAM, loopback_members, serve_command
from kvraft.tls.credentials import CallerCredentials
from tests.cluster.support.connections import Connections
from tests.support import launcher

launcher.install()  # also for the drills, which run without pytest

PATIENCE_S = 60.0
"""How long anything may take on a slow machine before a test fails."""
LOG_LINES = 20
"""Of each node, shown when a test fails."""


async def eventually(
    condition: Callable[[], Awaitable[bool]], what: str, patience_s: float = PATIENCE_S
) -> None:
    """Asks until the answer is yes, and fails the test after `patience_s`."""
    deadline = time.monotonic() + patience_s
    while not await condition():
        assert time.monotonic() < deadline, f"not within {patience_s} s: {what}"
        await asyncio.sleep(0.05)


def until(condition: Callable[[], bool], what: str) -> None:
    """The same without an event loop."""
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.05)


async def run(program: str, *words: str | Path) -> str:
    """Runs `kvraft` or `kvctl`, which has to succeed, and returns what it says."""
    ran = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-m", program, *words], capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def tls_flags(tls: TlsFiles | None) -> list[str]:
    """The flags with which kvctl or a gateway connects to nodes."""
    if tls is None:
        return []
    return [f"--ca-file={tls.ca_file}", f"--cert-file={tls.cert_file}", f"--key-file={tls.key_file}"]


class Cluster:
    """A cluster of child processes on loopback, with a data directory and a log file for each node. The files
    of their logs are small, as each node begins by filling one with zeros."""

    def __init__(
        self, directory: Path, *, nodes: int = 3, flags: Iterable[str] = (), auth: bool = False
    ) -> None:
        """`auth`: mTLS and RBAC as in `kvraft dev --auth`; `client` then has the least-privilege role."""
        directory.mkdir(exist_ok=True)
        self.directory = directory
        self.members = loopback_members(nodes)
        self.certificates = LocalCertificates(directory / "certs", self.members) if auth else None
        self.auth = LocalAuth(directory, self.certificates) if auth else None
        self.flags = ["--segment-bytes=4194304", *flags]
        self.own_flags: dict[int, list[str]] = {}
        """Of some nodes, besides."""
        self.programs: dict[int, list[str]] = {}
        """What runs a node instead of `-m kvraft`: a script beside this file, and its first arguments."""
        self.variables: dict[int, dict[str, str]] = {}
        """Further environment variables of some nodes."""
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.connections = Connections()

    async def __aenter__(self) -> Cluster:
        async def all_serve() -> bool:
            """Until it has recorded its leader's version, a new cluster behaves as at the lowest level."""
            statuses = await self.statuses()
            return len(statuses) == len(self.members) and all(
                each.feature_level > 1 or each.feature_level_max <= 1 or any(m.version for m in each.members)
                for each in statuses
            )

        self.connections.open()
        try:
            for node_id in self.members:
                self.start(node_id)
            await self.leader()
            await eventually(all_serve, "every node serves")
            await self.provision()
        except BaseException as error:
            await self._end(error)
            raise
        return self

    async def provision(self) -> None:
        """Enables RBAC if the cluster is secured, and replaces the tokens that a restore has dropped. End
        users have no rate limit, which would hide the effect of their floods on the nodes."""
        if self.auth is not None:
            await asyncio.to_thread(self.auth.provision, self.endpoints, timeout_s=PATIENCE_S, user_rate=0)

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await self._end(error)

    async def _end(self, error: BaseException | None) -> None:
        """Kills what runs. pytest shows what is printed with the failure of the test."""
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)
            process.kill()
        for process in self.processes.values():
            await asyncio.to_thread(process.wait)
        await self.connections.close()
        if error is not None:
            for node_id, process in self.processes.items():
                print(f"node {node_id} ended with {process.returncode}; the end of its log:")
                print(*self.log(node_id).splitlines()[-LOG_LINES:], sep="\n")

    @property
    def node_ids(self) -> list[int]:
        return list(self.members)

    @property
    def endpoints(self) -> str:
        return ",".join(member.client_address for member in self.members.values())

    @property
    def tls(self) -> TlsFiles | None:
        """A client certificate that belongs to no principal."""
        return self.certificates and self.certificates.caller

    @property
    def service_token(self) -> str | None:
        return self.auth and self.auth.service_token

    @property
    def admin_token(self) -> str | None:
        return self.auth and self.auth.admin_token

    def user_token(self, user_id: str, **options) -> str:
        return self.auth.issuer.mint(user_id, **options)

    def client(self, *node_ids: int, timeout_s: float = PATIENCE_S, token: str | None = None) -> Client:
        """A client of these nodes, or of all; by default with the least-privilege role."""
        token = token or (self.auth and self.auth.service_token_file)
        return Client(self._addresses(node_ids), tls=self.tls, token=token, timeout_s=timeout_s)

    def admin(self, *node_ids: int, timeout_s: float = PATIENCE_S) -> Client:
        """A client with every permission."""
        return Client(self._addresses(node_ids), tls=self.auth and self.auth.admin_tls, timeout_s=timeout_s)

    def channel(self, address: str) -> grpc.aio.Channel:
        """A channel for generated stubs to a secured node, with the least-privilege role."""
        token = grpc.access_token_call_credentials(self.service_token)
        return grpc.aio.secure_channel(
            address, grpc.composite_channel_credentials(CallerCredentials(self.tls).current, token)
        )

    def _addresses(self, node_ids: Iterable[int]) -> list[str]:
        return [self.members[each].client_address for each in node_ids or self.node_ids]

    def data_directory(self, node_id: int) -> Path:
        return self.directory / f"node{node_id}"

    def log(self, node_id: int) -> str:
        """What the node has written to stderr."""
        return self._log_path(node_id).read_text(errors="replace")

    def _log_path(self, node_id: int) -> Path:
        return self.directory / f"node{node_id}.log"

    async def said(self, node_id: int, text: str) -> None:
        """Waits until a node has logged a text: its lines are written behind its back."""

        async def is_there() -> bool:
            return text in self.log(node_id)

        await eventually(is_there, f"node {node_id} logs {text!r}")

    def start(self, node_id: int, *, open_files: int | None = None) -> None:
        """`open_files`: how many the node may have."""
        command = serve_command(
            node_id=node_id,
            cluster_name="test",
            data_directory=self.data_directory(node_id),
            members=self.members,
        )
        certificates = self.certificates.flags(node_id) if self.certificates else ()
        flags = [*certificates, *self.flags, *self.own_flags.get(node_id, ())]
        if node_id in self.programs:
            script, *arguments = self.programs[node_id]
            command[1 : len(PROGRAM)] = [str(Path(__file__).parents[1] / "programs" / script), *arguments]
        if open_files is not None:
            command = ["sh", "-c", f'ulimit -n {open_files} && exec "$@"', "sh", *command]
        self._launch(node_id, [*command, *flags])

    def join(self, node_id: int, invitation: str) -> None:
        """Starts a new node with what `add_member` has answered."""
        arguments = ["serve", f"--join={invitation}", f"--data-dir={self.data_directory(node_id)}"]
        self._launch(node_id, [*PROGRAM, *arguments])

    def _launch(self, node_id: int, command: list[str]) -> None:
        variables = os.environ | self.variables.get(node_id, {})
        with self._log_path(node_id).open("ab") as log:
            self.processes[node_id] = subprocess.Popen(
                command, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def signal(self, node_id: int, number: signal.Signals) -> None:
        self.processes[node_id].send_signal(number)

    async def kill(self, *node_ids: int) -> None:
        """kill -9, all at once."""
        for node_id in node_ids:
            self.processes[node_id].kill()
        for node_id in node_ids:
            await self.ended(node_id)

    async def ended(self, node_id: int) -> int:
        """Waits for the process and returns its exit code."""
        return await asyncio.wait_for(asyncio.to_thread(self.processes[node_id].wait), PATIENCE_S)

    async def status(self, node_id: int) -> Status:
        """The status of a running node, however long it takes to respond."""
        async with self.admin(node_id) as client:
            return await client.cluster.status()

    async def statuses(self, *node_ids: int) -> list[Status]:
        """The status of every node that answers."""
        found: list[Status] = []
        for node_id in node_ids or self.node_ids:
            if (process := self.processes[node_id]).poll() is None:
                connect = partial(self.admin, node_id, timeout_s=1.0)
                with suppress(KvraftError):
                    async with self.connections.use(process, connect) as client:
                        found.append(await client.cluster.status())
        return found

    async def leader(self, *, among: Iterable[int] | None = None) -> int:
        """Waits for a node that leads, and names it."""
        asked = list(among) if among is not None else self.node_ids
        leaders: list[int] = []

        async def is_there() -> bool:
            leaders[:] = [s.header.member_id for s in await self.statuses(*asked) if s.role is Role.LEADER]
            return bool(leaders)

        await eventually(is_there, "a leader")
        return leaders[-1]

    async def followers(self) -> list[int]:
        leader = await self.leader()
        return [each for each in self.node_ids if each != leader]

    async def assert_equal_states(self) -> None:
        """Waits until every node has applied the same, and compares the digests there."""
        statuses: list[Status] = []

        async def same_index() -> bool:
            statuses[:] = await self.statuses()
            return len(statuses) == len(self.members) and len({s.applied_index for s in statuses}) == 1

        await eventually(same_index, "equal applied indexes")
        assert len({status.state_digest for status in statuses}) == 1, statuses


async def restore(saved: Path, old: Cluster, directory: Path, *flags: str) -> tuple[Cluster, str]:
    """Makes the first node of a new cluster, whose nodes have the addresses of the old ones. Returns the
    cluster, not started, and what `kvraft restore` says."""
    new = Cluster(directory, nodes=len(old.members))
    new.members, new.certificates, new.auth = old.members, old.certificates, old.auth
    members = [f"--initial-member={n}={m.client_address},{m.peer_address}" for n, m in new.members.items()]
    first = min(2, len(new.members))
    node = [f"--node-id={first}", "--cluster-name=test", f"--data-dir={new.data_directory(first)}"]
    return new, await run("kvraft", "restore", saved, *flags, *node, *members)


@dataclass
class Load:
    """Concurrent writers of unique keys and readers of their own writes, until told to stop.

    Every acknowledged write is remembered with its revision. Writers also overwrite one counter key
    each and read it back, so that a read that goes back in time is seen at once.
    """

    cluster: Cluster
    writers: int = 64
    pause_s: float = 0.0
    """After each round of a writer. Without it, the load takes all CPU time for as long as a test waits."""
    acknowledged: dict[bytes, bytes] = field(default_factory=dict)
    unknown: int = 0
    failed: int = 0
    """Writes that were not acknowledged, whatever became of them."""
    went_back: list[str] = field(default_factory=list)
    _stop: bool = False

    async def __aenter__(self) -> Load:
        self._stack = AsyncExitStack()
        clients = [
            await self._stack.enter_async_context(self.cluster.client(*self._rotated(number)))
            for number in range(len(self.cluster.members))
        ]
        self._tasks = [
            asyncio.create_task(self._write(number, clients[number % len(clients)]))
            for number in range(self.writers)
        ]
        return self

    def _rotated(self, first: int) -> list[int]:
        ids = self.cluster.node_ids
        return ids[first:] + ids[:first]

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._stop = True
        if kind is not None:
            for task in self._tasks:
                task.cancel()
        try:
            results = await asyncio.gather(*self._tasks, return_exceptions=True)
        finally:
            await self._stack.aclose()
        if kind is None:
            for result in results:
                if isinstance(result, BaseException):
                    raise result

    async def more(self, count: int) -> None:
        """Waits for `count` more acknowledgements."""
        target = len(self.acknowledged) + count

        async def reached() -> bool:
            return len(self.acknowledged) >= target

        await eventually(reached, f"{count} more acknowledged writes", 2 * PATIENCE_S)

    async def _write(self, number: int, client: Client) -> None:
        seen = 0
        counter = b"chat/counter/%d" % number
        for step in range(1, 1_000_000):
            if self._stop:
                return
            await asyncio.sleep(self.pause_s)
            key, value = b"chat/load/%d/%d" % (number, step), os.urandom(16).hex().encode()
            try:
                await client.kv.put(key, value)
                self.acknowledged[key] = value
                await client.kv.put(counter, b"%d" % step)
                seen = step
            except KvraftError as error:
                self.failed += 1
                self.unknown += error.applied == "unknown"
            try:
                answer = await client.kv.get(counter)
            except KvraftError:
                continue
            read = int(answer.kv.value) if answer.kv is not None else 0
            if read < seen:
                self.went_back.append(f"writer {number} wrote {seen} and then read {read}")
            seen = max(seen, read)

    async def assert_nothing_lost(self) -> None:
        """Every acknowledged write is on every node with its value, and no read went back in time."""
        assert not self.went_back, self.went_back[:5]
        assert self.acknowledged, "nothing was ever acknowledged: the test proves nothing"
        for node_id in self.cluster.node_ids:
            async with self.cluster.client(node_id) as client:
                found = {
                    kv.key: kv.value async for kv in client.kv.stream_range(KeyRange.prefix(b"chat/load/"))
                }
            lost = [key for key, value in self.acknowledged.items() if found.get(key) != value]
            assert not lost, f"node {node_id} lost {len(lost)} of {len(self.acknowledged)}: {lost[:5]}"
        await self.cluster.assert_equal_states()
