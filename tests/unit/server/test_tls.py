"""Certificate checks at start-up, on renewal and in `kvraft config check`, compared with real handshakes."""

from __future__ import annotations

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from kvraft.api.addresses import MemberAddresses
from kvraft.commands.main import main
from kvraft.config import reader
from kvraft.config.reader import flag
from kvraft.config.settings import ServerConfig
from kvraft.server.join_flags import join_flags
from kvraft.server.tls import NodeTls
from kvraft.tls.authority import NODE_FILES, Authorities
from kvraft.tls.description import describe
from kvraft.tls.files import TlsError
from kvraft.v1.cluster_pb2 import ALARM_KIND_CERTIFICATE_EXPIRING, ALARM_KIND_TLS_MISCONFIGURED
from tests.support.certificates import CLIENT, SERVER, Issued, issue

ENCIPHERMENT_ONLY = x509.KeyUsage(*(position == 2 for position in range(9)))
DEFECTS: dict[str, Callable[[Issued], Issued]] = {
    "clientAuth": lambda ca: issue(ca, usages=[SERVER]),
    "serverAuth": lambda ca: issue(ca, usages=[CLIENT]),
    "digitalSignature": lambda ca: issue(ca, extension=ENCIPHERMENT_ONLY),
    "expired at": lambda ca: issue(ca, hours=(-2, -1)),
    "not valid before": lambda ca: issue(ca, hours=(1, 2)),
    "no subject alternative name": lambda ca: issue(ca, host="127.0.0.9"),
    "not signed by a CA": lambda _: issue(issue(None, ca_name="kvraft chat peers")),
    "not signed by": lambda ca: issue(issue(ca, ca_name="missing intermediate")),
    "unsupported key type": lambda ca: issue(ca, key=ed25519.Ed25519PrivateKey.generate()),
    "use RSA, P-256 or P-384": lambda ca: issue(ca, key=ec.generate_private_key(ec.SECP521R1())),
}


class Files:
    """The certificates and the configuration of one node."""

    def __init__(self, root: Path) -> None:
        self.directory = Authorities.create(root, "chat").certify_node(1, ["127.0.0.1"])
        self.peer_ca, self.client_ca = Issued.read(root, "peer-ca"), Issued.read(root, "client-ca")
        self.flags = {
            "node_id": "1",
            "cluster_name": "chat",
            "data_dir": str(root / "data"),
            "initial_members": "1=127.0.0.1:1,127.0.0.1:2",
            **{key: str(self.directory / name) for key, name in NODE_FILES.items()},
        }

    def start(self, *, has_data: bool = False) -> NodeTls:
        config = reader.load(ServerConfig, None, {}, self.flags)
        if has_data:
            (config.data_dir / "log").mkdir(parents=True)
            (config.data_dir / "log" / f"{1:016x}.log").touch()
        tls = NodeTls(config)
        tls.refresh()
        return tls

    def append(self, name: str, certificate: Issued) -> None:
        with (self.directory / name).open("ab") as file:
            file.write(certificate.pem)


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


def peers_connect(tls: NodeTls) -> bool:
    """Whether gRPC completes a mutual handshake with the node's peer credentials on both sides."""
    assert tls.peer_port is not None
    assert tls.to_peers is not None
    server = grpc.server(ThreadPoolExecutor(1))
    try:
        port = server.add_secure_port("127.0.0.1:0", tls.peer_port.credentials)
    except RuntimeError:
        return False
    server.start()
    options = [("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(f"127.0.0.1:{port}", tls.to_peers.current, options) as channel:
        code = channel.unary_unary("/no/method").future(b"", timeout=60).code()
    server.stop(0).wait()
    return code is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.parametrize("reason", DEFECTS)
def test_a_defective_peer_certificate_is_rejected(files: Files, reason: str) -> None:
    running = files.start()
    DEFECTS[reason](files.peer_ca).write(files.directory, "peer")
    assert not running.refresh()
    assert reason in running.alarms[ALARM_KIND_TLS_MISCONFIGURED]
    assert peers_connect(running)

    with pytest.raises(TlsError, match=reason):
        files.start()
    restarted = files.start(has_data=True)
    assert reason in restarted.alarms[ALARM_KIND_TLS_MISCONFIGURED]
    assert not peers_connect(restarted), "gRPC agrees with the check"
    with pytest.raises(TlsError, match=reason):
        restarted.check()

    issue(files.peer_ca).write(files.directory, "peer")
    for tls in (running, restarted):
        assert tls.refresh()
        assert tls.alarms == {}


@pytest.mark.parametrize("reason", ["serverAuth", "expired at", "no subject alternative name"])
def test_a_defective_server_certificate_is_rejected(files: Files, reason: str) -> None:
    tls, before = files.start(), (files.directory / "server.pem").read_bytes()
    DEFECTS[reason](files.client_ca).write(files.directory, "server")
    tls.refresh()
    assert reason in tls.alarms[ALARM_KIND_TLS_MISCONFIGURED]
    assert dict(tls.ports())["clients"].certificate == before


@pytest.mark.parametrize("holder", ["peer.pem", "peer-ca.pem"])
def test_an_intermediate_ca_and_unrestricted_usage_are_accepted(files: Files, holder: str) -> None:
    intermediate = issue(files.peer_ca, ca_name="intermediate")
    issue(intermediate, usages=[]).write(files.directory, "peer")
    files.append(holder, intermediate)
    assert peers_connect(files.start())


def test_a_rejected_certificate_is_loaded_once_the_member_has_moved(files: Files) -> None:
    tls = files.start()
    issue(files.peer_ca, host="127.0.0.9").write(files.directory, "peer")
    assert not tls.refresh()
    assert tls.refresh(MemberAddresses("127.0.0.1:1", "127.0.0.9:2"))
    assert tls.alarms == {}


@pytest.mark.parametrize("how", ["copied", "reissued", "subordinate", "added to peers"])
def test_a_shared_ca_stops_only_a_new_node(files: Files, how: str) -> None:
    running = files.start()
    additions = {
        "copied": ("client-ca.pem", files.peer_ca),
        "reissued": ("client-ca.pem", issue(None, ca_name="renamed", key=files.peer_ca.key)),
        "subordinate": ("client-ca.pem", issue(files.peer_ca, ca_name="clients")),
        "added to peers": ("peer-ca.pem", files.client_ca),
    }
    files.append(*additions[how])
    running.refresh()
    assert "renewal rejected" in running.alarms[ALARM_KIND_TLS_MISCONFIGURED]
    with pytest.raises(TlsError, match="use separate CAs"):
        files.start()
    existing = files.start(has_data=True)
    assert existing.check() == [existing.alarms[ALARM_KIND_TLS_MISCONFIGURED]]
    issue(files.peer_ca).write(files.directory, "peer")
    assert existing.refresh(), "renewals keep working"


@pytest.mark.parametrize(
    ("hours", "warns"),
    [
        ((0, 1), False),
        ((0, 24), False),
        ((-17, 7), False),
        ((-20, 4), True),
        ((-8_000, 360), False),
        ((-8_000, 330), True),
    ],
)
def test_the_expiry_alarm_scales_with_the_lifetime(files: Files, hours: tuple[int, int], warns: bool) -> None:
    issue(files.client_ca, hours=hours).write(files.directory, "server")
    assert list(files.start().alarms) == [ALARM_KIND_CERTIFICATE_EXPIRING] * warns


def test_an_expiring_ca_raises_the_alarm(files: Files) -> None:
    ca = issue(None, ca_name="aging", hours=(-8_000, 24))
    files.append("peer-ca.pem", ca)
    issue(ca).write(files.directory, "peer")
    assert "'CN=aging' expires" in files.start().alarms[ALARM_KIND_CERTIFICATE_EXPIRING]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("has_memfd", [True, False])
def test_pem_files_from_windows_are_accepted(
    files: Files, encoding: str, has_memfd: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_memfd:
        monkeypatch.delattr(os, "memfd_create", raising=False)  # some builds lack it
    for path in files.directory.parent.rglob("*.pem"):
        path.write_text(path.read_text(), encoding=encoding, newline="\r\n")
    assert peers_connect(files.start())
    assert "subject  CN=node 1" in describe(files.directory / "server.pem")
    assert Authorities(files.directory.parent).certify_node(2, ["node2"]).is_dir()


def test_a_node_needs_neither_memfd_create_nor_a_temporary_directory(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(files.directory / "missing"))
    assert peers_connect(files.start())


def test_config_check_validates_certificates(files: Files) -> None:
    words = ["config", "check", *(f"{flag(key)}={value}" for key, value in files.flags.items())]
    files.start(has_data=True)
    assert CliRunner().invoke(main, words).exit_code == 0
    DEFECTS["clientAuth"](files.peer_ca).write(files.directory, "peer")
    result = CliRunner().invoke(main, words)
    assert result.exit_code == 2
    assert "lacks the extended key usage clientAuth" in result.output


def test_a_new_member_gets_the_transport_settings(files: Files) -> None:
    config = reader.load(ServerConfig, None, {}, files.flags)
    assert set(join_flags(config)) == {f"{flag(key)}={files.flags[key]}" for key in NODE_FILES}
    plaintext = {key: value for key, value in files.flags.items() if key not in NODE_FILES}
    config = reader.load(ServerConfig, None, {}, {**plaintext, "insecure": "true"})
    assert join_flags(config) == ["--insecure"]


@pytest.mark.parametrize(
    ("key", "name"), [("tls_issuer_file", "client-ca"), ("peer_tls_issuer_file", "peer-ca")]
)
def test_a_replaced_issuer_raises_the_alarm_before_the_renewal(
    files: Files, tmp_path: Path, key: str, name: str
) -> None:
    files.flags[key] = str(tmp_path / "issuer.pem")
    tls, original = files.start(), Issued.read(tmp_path, name)
    assert tls.alarms == {}, "the file may appear later"
    subject = original.certificate.subject.rfc4514_string().removeprefix("CN=")
    for issuer, is_replaced in [
        (original, False),
        (issue(None, ca_name=subject), True),
        (issue(None, ca_name=subject, key=original.key), False),  # renewed
    ]:
        issuer.write(tmp_path, "issuer")
        tls.refresh()
        alarm = tls.alarms.get(ALARM_KIND_TLS_MISCONFIGURED, "")
        assert ("issuer.pem did not sign" in alarm, bool(alarm)) == (is_replaced, is_replaced)
        assert bool(files.start().check()) == is_replaced, "even a new node starts, with a warning"
    assert peers_connect(tls)
