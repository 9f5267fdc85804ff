"""PEM files are checked before they are used, and taken anew when they change."""

from __future__ import annotations

import subprocess
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509

from kvraft.tls.authority import Authorities
from kvraft.tls.files import TlsError, TlsFiles, WatchedFiles, check_private


@pytest.fixture
def authorities(tmp_path: Path) -> Authorities:
    return Authorities.create(tmp_path / "certs", "chat")


def test_renewed_certificate_is_loaded_once(authorities: Authorities) -> None:
    watched = WatchedFiles(authorities.certify_caller("billing"))
    before = watched.pem
    assert not watched.renew()
    authorities.certify_caller("billing")
    assert watched.renew()
    assert watched.pem.certificate != before.certificate
    assert not watched.renew()


def test_a_renewal_never_shortens_a_certificate(authorities: Authorities) -> None:
    file = authorities.certify_caller("billing").cert_file
    end = x509.load_pem_x509_certificate(file.read_bytes()).not_valid_after_utc
    assert authorities.renew(timedelta(days=1))[file]
    assert x509.load_pem_x509_certificate(file.read_bytes()).not_valid_after_utc == end


def test_partial_renewal_is_refused_once_and_keeps_the_old_certificate(authorities: Authorities) -> None:
    files = authorities.certify_caller("billing")
    other = authorities.certify_caller("other")
    watched = WatchedFiles(files)
    before = watched.pem
    assert files.key_file is not None
    assert other.key_file is not None
    assert other.cert_file is not None
    other.key_file.replace(files.key_file)
    with pytest.raises(TlsError, match="are not a matching certificate and key: KEY_VALUES_MISMATCH"):
        watched.renew()
    assert not watched.renew()
    assert watched.pem == before
    assert files.cert_file is not None
    other.cert_file.replace(files.cert_file)
    assert watched.renew()


def test_missing_certificate_files_are_reported_once(authorities: Authorities) -> None:
    files = authorities.certify_caller("billing")
    watched = WatchedFiles(files)
    assert files.ca_file is not None
    kept = files.ca_file.read_bytes()
    files.ca_file.unlink()
    with pytest.raises(TlsError, match=r"ca\.pem cannot be read: No such file"):
        watched.renew()
    assert not watched.renew()
    files.ca_file.write_bytes(kept)
    assert not watched.renew(), "it holds what it held"


@pytest.mark.parametrize("content", [b"", b"nonsense", b"-----BEGIN CERTIFICATE-----\n"])
def test_invalid_certificate_file_is_reported(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "ca.pem"
    path.write_bytes(content)
    with pytest.raises(TlsError, match=r"ca\.pem contains no CA certificates"):
        WatchedFiles(TlsFiles(ca_file=path))


def test_certificate_and_key_are_required_together(tmp_path: Path) -> None:
    for half in ({"cert_file": tmp_path / "my.pem"}, {"key_file": tmp_path / "my.pem"}):
        with pytest.raises(TlsError, match=r"my\.pem: a certificate and its key must be given together"):
            TlsFiles(**half)


def test_keys_can_be_read_by_their_owner_alone(authorities: Authorities, tmp_path: Path) -> None:
    authorities.certify_node(1, ["node1.example.org", "10.0.0.1"])
    keys = list((tmp_path / "certs").rglob("*-key.pem"))
    assert len(keys) == 4
    assert {path.stat().st_mode & 0o777 for path in keys} == {0o600}


def test_a_key_that_everybody_can_read_is_refused(authorities: Authorities, tmp_path: Path) -> None:
    authorities.certify_node(1, ["node1.example.org"])
    key = next((tmp_path / "certs").rglob("peer-key.pem"))
    check_private(key)
    key.chmod(0o644)
    with pytest.raises(TlsError, match="chmod 600"):
        check_private(key)
    check_private(tmp_path / "there is none")


def test_exports_preserve_paths_with_shell_characters() -> None:
    path = Path("my certs/ann's $HOME/ca.pem")
    script = f'{TlsFiles(ca_file=path).exports}; printf %s "$KVRAFT_CA_FILE"'
    assert subprocess.check_output(["sh", "-c", script], text=True) == str(path)
