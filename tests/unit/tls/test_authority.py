"""Certificates of `kvraft certs`: who may use them for what, and how long."""

from __future__ import annotations

import shlex
import ssl
from contextlib import closing, suppress
from datetime import timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from kvraft.commands.main import main
from kvraft.config import reader
from kvraft.config.settings import ServerConfig
from kvraft.process import exit_codes
from kvraft.storage.data_directory import DataDirectory
from kvraft.tls.authority import Authorities
from kvraft.tls.description import describe
from kvraft.tls.files import TlsError
from kvraft.tls.peer_names import ALTERNATIVE_NAMES, matches_host


def test_second_cluster_does_not_reuse_the_cas_of_the_first(tmp_path: Path) -> None:
    Authorities.create(tmp_path, "chat")
    with pytest.raises(TlsError, match="already contains CAs"):
        Authorities.create(tmp_path, "chat")


def test_certificate_description_has_subject_hosts_and_expiry(tmp_path: Path) -> None:
    node = Authorities.create(tmp_path, "chat").certify_node(3, ["node3", "::1"], timedelta(days=30))
    lines = "\n".join(describe(node / "peer.pem"))
    for part in ("CN=node 3", "CN=kvraft chat peers", "node3, ::1", "serverAuth, clientAuth", "29 days left"):
        assert part in lines


def handshake(node: Path, port: str, name: str) -> None:
    """Connects in memory with strict X.509 verification. Raises ssl.SSLError."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(node / f"{port}.pem", node / f"{port}-key.pem")
    client = ssl.create_default_context(cafile=node / ("peer-ca.pem" if port == "peer" else "client-ca.pem"))
    client.verify_flags |= ssl.VERIFY_X509_STRICT
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    calling = client.wrap_bio(down, up, server_hostname=name)
    for side in (calling, server.wrap_bio(up, down, server_side=True)) * 2:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert calling.getpeercert()


def test_certificates_pass_strict_verification_and_only_client_ports_share_a_name(tmp_path: Path) -> None:
    node = Authorities.create(tmp_path, "chat").certify_node(1, ["10.0.0.1"])
    for port, name in (("server", "10.0.0.1"), ("peer", "10.0.0.1"), ("server", "kvraft.internal")):
        handshake(node, port, name)
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        handshake(node, "peer", "kvraft.internal")


def pem_files(directory: Path) -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in directory.glob("*.pem")}


def reissue(directory: Path, command: str, *words: str) -> Result:
    return CliRunner().invoke(main, ["certs", command, str(directory), *words])


@pytest.mark.parametrize(
    ("hosts", "dropped"),
    [
        ("OLD.example.org fd00:0::1 new", ""),
        ("fd00::1", "old.example.org"),
        ("new", "old.example.org, fd00::1"),
    ],
)
def test_certificates_that_lose_a_host_are_kept(tmp_path: Path, hosts: str, dropped: str) -> None:
    node = Authorities.create(tmp_path, "chat").certify_node(1, ["Old.example.org", "fd00::1"])
    before = pem_files(node)
    result = reissue(tmp_path, "node", "--id=1", *(f"--host={each}" for each in hosts.split()))
    assert result.exit_code == 0, result.output
    handshake(node, "peer", hosts.rsplit(maxsplit=1)[-1])
    kept = list(tmp_path.glob("replaced/*"))
    assert list(map(pem_files, kept)) == ([before] if dropped else [])
    assert all(dropped in result.stderr and str(each) in result.stderr for each in kept)
    assert [each for each in tmp_path.rglob("*") if each.stat().st_mode & 0o077] == []


def test_a_certificate_from_another_ca_is_kept(tmp_path: Path) -> None:
    directory, hosts = tmp_path / "chat", ["chat.example.org"]
    Authorities.create(directory, "chat")
    Authorities.create(tmp_path / "public", "chat").certify_caller("gateway", hosts=hosts)
    before = pem_files((tmp_path / "public/gateway").rename(directory / "gateway"))
    for _ in range(2):
        assert reissue(directory, "client", "gateway", f"--host={hosts[0]}").exit_code == 0
        assert list(map(pem_files, directory.glob("replaced/*"))) == [before]


def test_a_running_node_keeps_its_certificates(tmp_path: Path) -> None:
    CliRunner().invoke(main, ["init", str(tmp_path), "localhost", "--cluster-name=chat"])
    node = tmp_path / "node1"
    before = pem_files(node)
    with closing(DataDirectory.open(node / "data")):
        for words, problem in (("node --id=1", "is running"), ("client node1", "choose another name")):
            result = reissue(tmp_path, *words.split(), "--host=new")
            assert (result.exit_code, problem in result.stderr) == (exit_codes.USAGE, True), result.output
        assert (pem_files(node), (tmp_path / "replaced").exists()) == (before, False)
        assert reissue(tmp_path, "node", "--id=1", "--host=localhost", "--host=new").exit_code == 0
        assert reissue(tmp_path, "node", "--id=1", "--host=other", "--replace").exit_code == 0
    assert reissue(tmp_path, "node", "--id=1", "--host=moved").exit_code == 0
    handshake(node, "peer", "moved")


def test_certs_command_prints_a_loadable_configuration(tmp_path: Path) -> None:
    def certs(*words: str) -> str:
        result = CliRunner().invoke(main, ["certs", *words])
        assert result.exit_code == 0, result.output
        return result.output

    directory = str(tmp_path / "certs")
    certs("init", directory, "--cluster", "chat")
    _, *lines = certs("node", directory, "--id", "1", "--host", "10.0.0.1").splitlines()
    file = tmp_path / "kvraft.toml"
    members = '[{ id = 1, client_address = "10.0.0.1:7001", peer_address = "10.0.0.1:7002" }]'
    file.write_text("\n".join(['cluster_name = "chat"', f"initial_members = {members}", *lines]))
    flags = {"node_id": "1", "data_dir": str(tmp_path)}
    config = reader.load(ServerConfig, file, {}, flags)
    assert config.tls_cert_file == tmp_path / "certs" / "node1" / "server.pem"
    certificate, *_ = shlex.split(
        certs("client", directory, "billing").split("CERT_FILE=")[1].splitlines()[0]
    )
    assert "CN=billing" in certs("show", certificate)


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (("client", "certs", ""), "'' is not a valid certificate name"),
        (("client", "certs", "x" * 65), "it must have 1 to 64 characters"),
        (("client", "certs", "../x"), "not contain a slash"),
        (("client", "certs", ".."), "not contain a slash or start with a dot"),
        (("node", "certs", "--id=1", "--host="), "'' is not a valid DNS name or IP address"),
        (("node", "certs", "--id=1", "--host=a b"), "'a b' is not a valid DNS name or IP address"),
        (("node", "certs", "--id=1", "--host=10.0.0.1:7001"), "is not a valid DNS name or IP address"),
        (("init", "other", "--cluster="), "the cluster name must not be empty"),
    ],
    ids=str,
)
def test_invalid_certificate_name_is_refused_and_nothing_is_written(
    words: tuple[str, ...], reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Authorities.create(Path("certs"), "c" * 64)
    before = sorted(tmp_path.rglob("*"))
    result = CliRunner().invoke(main, ["certs", *words])
    assert (result.exit_code, reason in result.stderr) == (exit_codes.USAGE, True), result.stderr
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.parametrize(
    ("address", "names", "fits"),
    [
        ("10.0.0.1:7002", [b"10.0.0.1"], True),
        ("[::1]:7002", [b"::1"], True),
        ("Node1.example.org:7002", [b"node1.EXAMPLE.org"], True),
        ("node1.example.org:7002", [b"*.example.org"], True),
        ("a.node1.example.org:7002", [b"*.example.org"], False),
        ("10.0.0.1:7002", [b"10.0.0.2", b"node1"], False),
        ("10.0.0.1:7002", [], False),
    ],
)
def test_a_certificate_is_for_the_hosts_that_it_names(address: str, names: list[bytes], fits: bool) -> None:
    assert matches_host(address, {ALTERNATIVE_NAMES: names}) is fits
