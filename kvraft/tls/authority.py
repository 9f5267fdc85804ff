"""A certificate authority (CA) for development and small installations.

A directory holds separate CAs for clients and for peers, so that a client certificate cannot authenticate at
a peer port. Each node or client has a subdirectory with all the files that it needs.
"""

from __future__ import annotations

import ipaddress
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kvraft.api import text_files
from kvraft.tls.files import TlsError, TlsFiles
from kvraft.tls.private_keys import new_key, pem_of

AUTHORITY_LIFE = timedelta(days=3_650)
LEAF_LIFE = timedelta(days=365)
NODE_FILES = {
    "tls_cert_file": "server.pem",
    "tls_key_file": "server-key.pem",
    "tls_client_ca_file": "client-ca.pem",
    "peer_tls_cert_file": "peer.pem",
    "peer_tls_key_file": "peer-key.pem",
    "peer_tls_ca_file": "peer-ca.pem",
}
"""The files that `Authorities.certify_node` writes, by configuration key."""
SHARED_NAME = "kvraft.internal"
"""Every node's client port also has this name, because a gRPC channel verifies all its addresses against one
name. Peer certificates lack it: a member must not be able to impersonate another."""
_HOST = re.compile(r"(\*\.)?[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
_CLUSTER_CHARACTERS = 48
"""The cluster name is cut to this length in a CA's common name, which X.509 limits to 64 characters."""
_BACKDATE = timedelta(minutes=5)
"""Certificates are backdated to tolerate clock skew."""
_REPLACED = "replaced"
_CALLERS, _PEERS = "client-ca", "peer-ca"
_CERTIFICATE = re.compile(rb"(?s)-----BEGIN (?:X509 )?CERTIFICATE-----.*?-----END (?:X509 )?CERTIFICATE-----")
_LEAF_FILES = ("server.pem", "peer.pem", "client.pem")
_SERVER, _CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


@dataclass(frozen=True, slots=True)
class _KeyPair:
    """A certificate and its key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @classmethod
    def read(cls, directory: Path, name: str) -> _KeyPair:
        """Reads a CA that `write` has written. Raises TlsError."""
        path = directory / f"{name}.pem"
        try:
            certificate = x509.load_pem_x509_certificate(text_files.read_pem(path))
            key_pem = text_files.read_pem(directory / f"{name}-key.pem")
            key = serialization.load_pem_private_key(key_pem, None)
        except (OSError, ValueError, TypeError) as error:
            raise TlsError(f"{path} is not a CA created by `kvraft certs init`: {error}") from None
        assert isinstance(key, ec.EllipticCurvePrivateKey)
        return cls(_with_key_usage(certificate, key), key)

    def write(self, directory: Path, name: str) -> None:
        """Writes NAME.pem and NAME-key.pem. Raises TlsError."""
        replace_file(directory / f"{name}-key.pem", pem_of(self.key))
        self.write_certificate(directory / f"{name}.pem")

    def write_certificate(self, path: Path) -> None:
        """Writes the certificate without its key. Raises TlsError."""
        replace_file(path, self.certificate.public_bytes(serialization.Encoding.PEM))


class Authorities:
    """The client CA and the peer CA of one cluster, stored in a directory."""

    def __init__(self, directory: Path) -> None:
        """Loads both CAs. Raises TlsError."""
        self._directory = directory
        self._callers = _KeyPair.read(directory, _CALLERS)
        self._peers = _KeyPair.read(directory, _PEERS)

    @classmethod
    def create(cls, directory: Path, cluster_name: str) -> Authorities:
        """Creates both CAs in a directory that has none. Raises TlsError."""
        if not cluster_name.strip():
            raise TlsError("the cluster name must not be empty")
        _make_directory(directory)
        for name, purpose in ((_CALLERS, "callers"), (_PEERS, "peers")):
            if (directory / f"{name}.pem").exists():
                raise TlsError(
                    f"{directory} already contains CAs; replacing them would invalidate all their "
                    "certificates"
                )
            common_name = f"kvraft {cluster_name[:_CLUSTER_CHARACTERS]} {purpose}"
            _sign(common_name, None, AUTHORITY_LIFE).write(directory, name)
        return cls(directory)

    def certify_node(
        self, node_id: int, hosts: Sequence[str], life: timedelta = LEAF_LIFE, *, cell: int = 0
    ) -> Path:
        """Issues a node's server and peer certificates, and returns their directory. `hosts` are the node's
        DNS names and IP addresses. Raises TlsError."""
        directory = node_directory(self._directory, node_id, cell)
        name = f"node {node_id}"
        server = _sign(name, self._callers, life, list(dict.fromkeys([*hosts, SHARED_NAME])), (_SERVER,))
        peer = _sign(name, self._peers, life, hosts, (_SERVER, _CLIENT))
        _make_directory(directory)
        server.write(directory, "server")
        peer.write(directory, "peer")
        self._callers.write_certificate(directory / "client-ca.pem")
        self._peers.write_certificate(directory / "peer-ca.pem")
        return directory

    def certify_caller(self, name: str, life: timedelta = LEAF_LIFE, hosts: Sequence[str] = ()) -> TlsFiles:
        """Issues a client certificate in its own directory. With `hosts`, as for a gateway, also issues a
        server certificate. Raises TlsError."""
        directory = self.caller_directory(name, is_server=bool(hosts))
        client = _sign(name, self._callers, life, (), (_CLIENT,))
        server = _sign(name, self._callers, life, hosts, (_SERVER,)) if hosts else None
        _make_directory(directory)
        client.write(directory, "client")
        if server is not None:
            server.write(directory, "server")
        self._callers.write_certificate(directory / "ca.pem")
        return TlsFiles(
            ca_file=directory / "ca.pem",
            cert_file=directory / "client.pem",
            key_file=directory / "client-key.pem",
        )

    def renew(self, life: timedelta = LEAF_LIFE) -> dict[Path, bool]:
        """Extends all certificates of these CAs, and a CA that would not outlast them. Keys and names stay,
        so old and new files work together. Returns whether each certificate is from these CAs. Raises
        TlsError, and writes nothing if a file cannot be read."""
        files = {path: read_bundle(path) for path in self._certificate_files()}
        now = datetime.now(UTC)
        authorities = [
            _KeyPair(_extended(ca.certificate, ca.key, now + AUTHORITY_LIFE), ca.key)
            if ca.certificate.not_valid_after_utc < now + life and _is_signed(ca.certificate, ca)
            else ca
            for ca in (self._callers, self._peers)
        ]

        def renewed(old: x509.Certificate) -> x509.Certificate:
            for ca in authorities:
                if old.public_key() == ca.certificate.public_key():
                    return ca.certificate
                if _is_signed(old, ca):
                    return _extended(old, ca.key, max(now + life, old.not_valid_after_utc))
            return old

        results = {}
        for path, old in files.items():
            if (new := list(map(renewed, old))) != old:
                edit_file(path, _with_certificates(path, new))
            if new != old or path.name in _LEAF_FILES:
                results[path] = new != old
        self._callers, self._peers = authorities
        return results

    def _certificate_files(self) -> Iterator[Path]:
        for name in (f"{_CALLERS}.pem", f"{_PEERS}.pem", "ca.pem", *_LEAF_FILES):
            for folder in (".", "*", "cell*/node*"):
                yield from self._directory.glob(f"{folder}/{name}")

    def caller_directory(self, name: str, *, is_server: bool) -> Path:
        """Returns the directory of a client's files. Raises TlsError."""
        if name.startswith(".") or "/" in name:
            raise TlsError(
                f"{name!r} is used as a directory name, so it must not contain a slash or start with a dot"
            )
        directory = self._directory / name
        if is_server and (directory / "peer.pem").exists():
            raise TlsError(f"{directory} has a node's server certificate; choose another name")
        return directory

    def save_unless_renewed(self, directory: Path, hosts: Sequence[str]) -> Path | None:
        """Copies the PEM files of a directory if a new certificate for `hosts` could not take the place of
        its server certificate, which has further hosts or another CA. Returns the copy. Raises TlsError."""
        file, covered = directory / "server.pem", {*map(canonical_host, hosts), SHARED_NAME}
        if not file.exists() or (covered.issuperset(hosts_of(file)) and self._has_signed(file)):
            return None
        _make_directory(self._directory / _REPLACED)
        prefix = "-".join(
            (*directory.relative_to(self._directory).parts, f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-")
        )
        try:
            copy = Path(tempfile.mkdtemp(prefix=prefix, dir=self._directory / _REPLACED))
            for pem_file in directory.glob("*.pem"):
                shutil.copy(pem_file, copy)
        except OSError as error:
            raise TlsError(f"the present files of {directory} cannot be saved: {error}") from None
        return copy

    def _has_signed(self, file: Path) -> bool:
        try:
            return _is_signed(read_bundle(file)[0], self._callers)
        except TlsError:
            return False


def is_from_own_authority(certificate: x509.Certificate) -> bool:
    """Returns whether the issuer of a client certificate is named like a CA of `Authorities.create`."""
    return re.fullmatch("CN=kvraft .* callers", certificate.issuer.rfc4514_string()) is not None


def _is_signed(certificate: x509.Certificate, authority: _KeyPair) -> bool:
    try:
        certificate.verify_directly_issued_by(authority.certificate)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def read_bundle(file: Path) -> list[x509.Certificate]:
    """Returns the certificates of a PEM file. Raises TlsError."""
    try:
        return x509.load_pem_x509_certificates(text_files.read_pem(file))
    except (OSError, ValueError) as error:
        raise TlsError(f"{file} holds no certificate: {error}") from None


def _with_certificates(file: Path, certificates: Sequence[x509.Certificate]) -> bytes:
    """Returns a PEM file with each certificate replaced. Other blocks, such as a private key, and comments
    stay. Raises TlsError."""
    blocks = (each.public_bytes(serialization.Encoding.PEM).rstrip() for each in certificates)
    try:
        # The second form is for a file in another encoding.
        for data in (text_files.read_key(file), text_files.read_pem(file)):
            if len(_CERTIFICATE.findall(data)) == len(certificates):
                return _CERTIFICATE.sub(lambda _: next(blocks), data)
    except OSError as error:
        raise TlsError(f"{file} cannot be read: {error.strerror}") from None
    raise TlsError(f"{file} has a malformed certificate")


def _extended(old: x509.Certificate, signer: ec.EllipticCurvePrivateKey, end: datetime) -> x509.Certificate:
    return _builder_from(old, datetime.now(UTC) - _BACKDATE, end).sign(signer, hashes.SHA256())


def _builder_from(old: x509.Certificate, start: datetime, end: datetime) -> x509.CertificateBuilder:
    return x509.CertificateBuilder(
        issuer_name=old.issuer,
        subject_name=old.subject,
        public_key=old.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=start,
        not_valid_after=end,
        extensions=list(old.extensions),
    )


def node_directory(directory: Path, node_id: int, cell: int = 0) -> Path:
    """Returns a node's subdirectory of the directory of the CAs. Each cell has its own member IDs."""
    return (directory / f"cell{cell}" if cell else directory) / f"node{node_id}"


def hosts_of(file: Path) -> list[str]:
    """Returns the hosts of a certificate in canonical form, or none if it cannot be read."""
    try:
        extensions = x509.load_pem_x509_certificate(text_files.read_pem(file)).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (OSError, ValueError, x509.ExtensionNotFound):
        return []
    return [str(name.value).lower() for name in names]


def canonical_host(host: str) -> str:
    """Returns a host as `hosts_of` would. Raises TlsError."""
    return str(_alternative_name(host).value).lower()


def _sign(
    name: str,
    authority: _KeyPair | None,
    life: timedelta,
    hosts: Sequence[str] = (),
    usages: Sequence[x509.ObjectIdentifier] = (),
) -> _KeyPair:
    """Issues a certificate with a new key, or a self-signed CA if `authority` is None. Raises TlsError."""
    key = new_key()
    signer = key if authority is None else authority.key
    try:
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    except ValueError:
        raise TlsError(f"{name!r} is not a valid certificate name: it must have 1 to 64 characters") from None
    now = datetime.now(UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if authority is None else authority.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATE)
        .not_valid_after(now + life)
        .add_extension(x509.BasicConstraints(ca=authority is None, path_length=None), critical=True)
        .add_extension(_key_usage(is_authority=authority is None), critical=True)
        # These identify the signer when the old and the new CA have the same name.
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False
        )
    )
    if hosts:
        names = x509.SubjectAlternativeName([_alternative_name(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    if usages:
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    return _KeyPair(builder.sign(signer, hashes.SHA256()), key)


def _with_key_usage(authority: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    """Signs a CA from before 0.5.0 again, with a key usage. Both forms verify the same certificates."""
    is_root = authority.issuer == authority.subject
    if not is_root or any(isinstance(extension.value, x509.KeyUsage) for extension in authority.extensions):
        return authority
    builder = _builder_from(authority, authority.not_valid_before_utc, authority.not_valid_after_utc)
    return builder.add_extension(_key_usage(is_authority=True), critical=True).sign(key, hashes.SHA256())


def _key_usage(*, is_authority: bool) -> x509.KeyUsage:
    """Strict verification, the default from Python 3.13, rejects a CA without this extension."""
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        if _HOST.fullmatch(host) is None:
            raise TlsError(f"{host!r} is not a valid DNS name or IP address") from None
        return x509.DNSName(host)


def _make_directory(path: Path) -> None:
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise TlsError(f"{path} cannot be created: {error.strerror}") from None


def replace_file(path: Path, data: bytes) -> None:
    """Writes a file atomically, because a node may reload it at any time. A new one has the mode 0600. An
    existing one keeps its mode and owner, so that its process can still read it. Raises TlsError."""
    new = path.with_suffix(".new")
    try:
        new.unlink(missing_ok=True)
        with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(data)
            file.flush()
            if path.exists() and not path.is_symlink():
                _copy_permissions(path, file.fileno())
            os.fsync(file.fileno())
        new.rename(path)
    except OSError as error:
        raise TlsError(f"{path} cannot be written: {error.strerror}") from None


def edit_file(path: Path, data: bytes) -> None:
    """Like `replace_file`, for a new version of the same contents: a symbolic link leads to it too."""
    replace_file(path.resolve() if path.is_symlink() else path, data)


def _copy_permissions(path: Path, descriptor: int) -> None:
    present = path.stat()
    mode = stat.S_IMODE(present.st_mode)
    if path.name.endswith("-key.pem"):
        mode &= ~stat.S_IRWXO
    try:
        os.fchown(descriptor, present.st_uid if os.geteuid() == 0 else -1, present.st_gid)
    except PermissionError:  # the file gets this user's group, which had no access
        mode &= ~stat.S_IRWXG
    os.fchmod(descriptor, mode)
