"""`kvraft gateway --workers`: several processes behave as one gateway."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest
from prometheus_client.parser import text_string_to_metric_families
from websockets.sync.client import connect

from kvraft.local.ports import free_ports
from kvraft.process import exit_codes
from kvraft.testing import LocalCluster
from tests.cluster.support.fronts import EVENTS, Front, secured_front
from tests.cluster.support.harness import PATIENCE_S, until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs SO_REUSEPORT")
REQUESTS = 60


def worker_pids(log: Path) -> list[int]:
    return [int(pid) for pid in re.findall(r"worker started.*pid=(\d+)", log.read_text())]


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def by_worker(address: str, name: str, **labels: str) -> dict[str, float]:
    with build_opener(ProxyHandler({})).open(f"http://{address}/metrics", timeout=PATIENCE_S) as response:
        families = list(text_string_to_metric_families(response.read().decode()))
    assert len({family.name for family in families}) == len(families)
    samples = (sample for family in families for sample in family.samples if sample.name == name)
    return {each.labels["worker"]: each.value for each in samples if labels.items() <= each.labels.items()}


def statuses(gateway: Front, path: str) -> set[int]:
    """Uses so many connections that every worker gets some."""
    return {gateway.ask("GET", path).status for _ in range(REQUESTS)}


def test_workers_share_the_port_the_policy_tickets_and_metrics(tmp_path: Path) -> None:
    log, policy, metrics = tmp_path / "log", tmp_path / "policy.toml", f"127.0.0.1:{free_ports(1)[0]}"
    policy.write_text("")
    flags = "--workers=2", f"--metrics-address={metrics}", f"--policy-file={policy}"
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(nodes=1, auth=True))
        gateway = stack.enter_context(secured_front(cluster, *flags, log=log))
        assert gateway.ask("PUT", "/v1/keys/chat/a", b"1").status == 200
        assert statuses(gateway, "/v1/keys/chat/a") == {200}
        served = by_worker(metrics, "kvraft_gateway_requests_total", method="Get", code="200")
        assert (set(served), sum(served.values())) == ({"0", "1"}, REQUESTS)
        assert set(by_worker(metrics, "process_cpu_seconds_total")) == {"0", "1"}

        issued = gateway.ask("POST", "/v1/tickets")
        headers = {**EVENTS, "Cookie": issued.headers["Set-Cookie"].partition(";")[0]}
        while len(by_worker(metrics, "kvraft_gateway_streams", kind="events")) < 2:
            stream = stack.enter_context(closing(gateway.connection()))
            stream.request("GET", f"/v1/keys/chat/a?ticket={issued.json['ticket']}", headers=headers)
            assert stream.getresponse().status == 200

        with connect(f"ws://{gateway.address}/v1/socket", proxy=None) as websocket:
            for _ in range(2):
                websocket.send(f'{{"authorization": "Bearer {gateway.token}"}}')
            assert "authorized" in websocket.recv(PATIENCE_S)
            in_flight = by_worker(metrics, "kvraft_gateway_admission_requests", state="in_flight")
            assert in_flight == {"0": 0, "1": 0}, "open streams hold no slot"

        policy.write_text('methods = ["Put"]')
        gateway.process.send_signal(signal.SIGHUP)
        until(lambda: log.read_text().count("reloaded") == 2, "both workers reload")
        assert statuses(gateway, "/v1/keys/chat/a") == {403}

        os.kill(worker_pids(log)[0], signal.SIGKILL)
        until(lambda: len(worker_pids(log)) == 3, "the worker is replaced")
        assert statuses(gateway, "/v1/keys/chat/a") == {403}
        assert len(by_worker(metrics, "kvraft_gateway_requests_total", code="403")) == 2

        # As under systemd, a worker gets the signal twice. It must still finish its requests.
        with closing(gateway.connection()) as upload:
            upload.request("GET", "/livez")
            upload.getresponse().read()
            upload.putrequest("PUT", "/v1/keys/chat/b")
            for name, value in (
                ("Authorization", gateway.token),
                ("Content-Length", "1"),
                ("Expect", "100-continue"),
            ):
                upload.putheader(name, value)
            upload.endheaders()
            assert upload.sock.recv(100).startswith(b"HTTP/1.1 100")
            # The HTTP server sends that itself. Later requests show that the gateway has begun this one.
            assert statuses(gateway, "/livez") == {200}
            for pid in (gateway.process.pid, *worker_pids(log)[1:]):
                os.kill(pid, signal.SIGTERM)
            until(lambda: not all(map(is_running, worker_pids(log)[1:])), "the idle worker exits")
            upload.send(b"2")
            assert upload.getresponse().status == 200
        assert gateway.process.wait(PATIENCE_S) == 0
        assert not any(map(is_running, worker_pids(log)))


@contextmanager
def running(log: Path, port: int, *flags: str) -> Iterator[Front]:
    """Runs two workers without a cluster."""
    command = [sys.executable, "-m", "kvraft", "gateway", "--workers=2", f"--listen=127.0.0.1:{port}", *flags]
    with (
        log.open("w") as stderr,
        subprocess.Popen(
            [*command, "--endpoints=127.0.0.1:1"], stdin=subprocess.PIPE, stderr=stderr
        ) as process,
    ):
        try:
            yield Front(port, process)
        finally:
            process.kill()


def wait_for_workers(gateway: Front, log: Path) -> None:
    until(gateway.is_there, "the gateway serves")
    until(lambda: len(worker_pids(log)) >= 2, "the log names both workers")
    assert statuses(gateway, "/livez") == {200}


@pytest.mark.parametrize("end", ["kill", pytest.param("eof", marks=pytest.mark.nightly)])
def test_no_worker_outlives_the_parent(tmp_path: Path, end: str) -> None:
    log, (port,) = tmp_path / "log", free_ports(1)
    with running(log, port, "--stop-at-eof") as gateway:
        wait_for_workers(gateway, log)
        if end == "kill":
            gateway.process.kill()
        else:
            assert gateway.process.stdin is not None
            gateway.process.stdin.close()
            assert gateway.process.wait(PATIENCE_S) == 0
        assert len(worker_pids(log)) == 2
        until(lambda: not any(map(is_running, worker_pids(log))), "the workers exit")


def test_the_port_of_another_gateway_with_workers_is_refused(tmp_path: Path) -> None:
    with (
        socket.create_server(("127.0.0.1", 0), reuse_port=True) as taken,
        running(tmp_path / "log", taken.getsockname()[1]) as gateway,
    ):
        assert gateway.process.wait(PATIENCE_S) == exit_codes.ADDRESS_IN_USE


def test_the_others_take_over_while_a_worker_cannot_start(tmp_path: Path) -> None:
    log, secret, (port,) = tmp_path / "log", tmp_path / "secret", free_ports(1)
    secret.write_text(valid := "whsec_" + "A" * 32)
    with running(log, port, "--hook-url=http://127.0.0.1:1/", f"--hook-secret-file={secret}") as gateway:
        wait_for_workers(gateway, log)
        until(lambda: log.read_text().count("listening") == 2, "both workers serve")
        secret.write_text("broken")
        os.kill(worker_pids(log)[0], signal.SIGKILL)
        until(lambda: "exit_code=2" in log.read_text(), "the replacement fails")
        secret.write_text(valid)
        assert statuses(gateway, "/livez") == {200}
        until(lambda: log.read_text().count("listening") == 3, "a later replacement serves")


def test_a_replaced_worker_has_the_policy_of_the_others(tmp_path: Path) -> None:
    log, policy, (port,) = tmp_path / "log", tmp_path / "policy.toml", free_ports(1)
    policy.write_text('methods = ["Put"]')
    with running(log, port, f"--policy-file={policy}", "--timeout=0.1") as gateway:
        until(lambda: log.read_text().count("listening") == 2, "both workers serve")
        policy.write_text("")
        os.kill(worker_pids(log)[0], signal.SIGKILL)
        until(lambda: log.read_text().count("listening") == 3, "the replacement serves")
        assert statuses(gateway, "/v1/keys/a") == {403}


def test_a_replaced_worker_has_the_settings_that_were_validated(tmp_path: Path) -> None:
    log, config, (port,) = tmp_path / "log", tmp_path / "gateway.toml", free_ports(1)
    config.write_text("sse_online = true")
    with running(log, port, f"--config={config}") as gateway:
        wait_for_workers(gateway, log)
        config.write_text("broken")
        os.kill(worker_pids(log)[0], signal.SIGKILL)
        until(lambda: log.read_text().count("listening") == 3, "the replacement serves")
        assert "invalid TOML" not in log.read_text()


def test_a_hung_worker_is_replaced(tmp_path: Path) -> None:
    log, (port,) = tmp_path / "log", free_ports(1)
    with running(log, port) as gateway:
        wait_for_workers(gateway, log)
        hung, healthy = worker_pids(log)
        os.kill(hung, signal.SIGSTOP)
        until(lambda: len(worker_pids(log)) == 3, "the worker is replaced")
        assert statuses(gateway, "/livez") == {200}
        assert (is_running(hung), is_running(healthy)) == (False, True)
