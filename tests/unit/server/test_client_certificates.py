"""The alarm for the certificates of clients, on a clock that the test sets."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from kvraft.server import client_certificates
from kvraft.server.client_certificates import KEEP_S, ClientCertificates
from kvraft.tls import validation
from tests.support.certificates import issue

OWN, OTHER = issue(None, ca_name="kvraft chat callers"), issue(None, ca_name="automatic")
DAY_S = 86_400


class Port:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s, self.streams = 0, []
        clock = SimpleNamespace(now=lambda _: datetime.now(UTC) + timedelta(seconds=self.now_s))
        monkeypatch.setattr(validation, "datetime", clock)
        monkeypatch.setattr(client_certificates, "monotonic", lambda: self.now_s)
        self.watcher = ClientCertificates(1, self.streams)

    def call(self, address: str, pem: bytes) -> SimpleNamespace:
        context = SimpleNamespace(auth_context=lambda: {"x509_pem_cert": [pem]})
        self.watcher.note_call(call := SimpleNamespace(connection=f"ipv4:{address}", context=context))
        return call

    def alarm_after(self, seconds: float) -> str:
        self.now_s += seconds
        return "".join(each.message for each in self.watcher.alarms())


def test_a_stream_warns_until_its_own_host_has_renewed(monkeypatch: pytest.MonkeyPatch) -> None:
    port, old, new = Port(monkeypatch), issue(OWN).pem, issue(OWN, hours=(0, 20_000)).pem
    port.streams.append(port.call("a:1", old))
    assert not port.alarm_after(350 * DAY_S)
    assert "'CN=leaf' expires at" in port.alarm_after(2 * DAY_S)
    assert "'CN=leaf' expired at" in port.alarm_after(100 * DAY_S)
    port.call("b:1", new)
    assert "(at a)" in port.alarm_after(0)
    port.call("a:2", new)
    assert not any(port.alarm_after(each) for each in (0, DAY_S, DAY_S))
    port.call("a:1", old)  # another process on that host
    assert port.alarm_after(0)
    port.streams.clear()
    assert not port.alarm_after(KEEP_S)


def test_a_late_call_on_the_old_connection_does_not_undo_a_renewal(monkeypatch: pytest.MonkeyPatch) -> None:
    port, old, new = Port(monkeypatch), issue(OWN, hours=(-8_000, 24)).pem, issue(OWN).pem
    port.call("a:1", old)
    assert port.alarm_after(20)
    port.call("a:2", new)
    port.call("a:1", old)
    assert not any(port.alarm_after(20) for _ in range(3))


def test_another_cas_certificate_counts_only_on_a_new_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    port, pem = Port(monkeypatch), issue(OTHER, hours=(0, 1)).pem
    port.streams.append(port.call("a:1", pem))
    assert not any(port.alarm_after(100) for _ in range(33))
    port.call("a:2", pem)
    assert port.alarm_after(0)


def test_a_refusal_outlasts_the_backoff_of_its_client(monkeypatch: pytest.MonkeyPatch) -> None:
    port = Port(monkeypatch)
    port.watcher.note_refusal("ipv6:%5B::1%5D:1")
    assert "a client at [::1] was refused 144 s ago" in port.alarm_after(144)
    assert not port.alarm_after(20)
