"""Loads, validates and reloads the PEM files for one side of a TLS connection."""

from __future__ import annotations

import os
import shlex
import stat
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from kvraft.api import text_files

_MFD_CLOEXEC = 1


class TlsError(ValueError):
    """A certificate, a key or a CA bundle cannot be used; the message says which, and why."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsFiles:
    """Paths of the PEM files for one side of a TLS connection."""

    cert_file: Path | None = None
    """The certificate to present, followed by any intermediate certificates."""
    key_file: Path | None = None
    """The certificate's private key, without a passphrase."""
    ca_file: Path | None = None
    """The CA certificates used to verify the other side."""

    def __post_init__(self) -> None:
        """Raises TlsError."""
        if (self.cert_file is None) is not (self.key_file is None):
            raise TlsError(
                f"{self.cert_file or self.key_file}: a certificate and its key must be given together"
            )

    @classmethod
    def from_environment(cls) -> TlsFiles | None:
        """Returns the files in `KVRAFT_CA_FILE`, `KVRAFT_CERT_FILE` and `KVRAFT_KEY_FILE`, or None if none is
        set. Raises TlsError."""
        ca_file, cert_file, key_file = (
            Path(os.path.expanduser(text)) if (text := os.environ.get(f"KVRAFT_{name}_FILE")) else None
            for name in ("CA", "CERT", "KEY")
        )
        if ca_file is cert_file is key_file is None:
            return None
        return cls(ca_file=ca_file, cert_file=cert_file, key_file=key_file)

    @property
    def exports(self) -> str:
        """A shell `export` command that configures kvctl with these files."""
        files = {"CA": self.ca_file, "CERT": self.cert_file, "KEY": self.key_file}
        settings = [f"KVRAFT_{name}_FILE={shlex.quote(str(path))}" for name, path in files.items() if path]
        return "export " + " ".join(settings)


def check_private(key_file: Path | None) -> None:
    """Raises TlsError if a key file is world-readable."""
    try:
        is_world_readable = key_file is not None and key_file.stat().st_mode & stat.S_IROTH
    except OSError:
        return  # loading the file reports the error
    if is_world_readable:
        raise TlsError(f"{key_file} is readable by all users: run chmod 600 {key_file}")


@dataclass(frozen=True, slots=True)
class Pem:
    """The contents of the files of a `TlsFiles`."""

    certificate: bytes | None
    key: bytes | None
    authorities: bytes | None

    @contextmanager
    def as_files(self) -> Iterator[TlsFiles]:
        """Provides the contents as private temporary files, for libraries that accept only paths. On Linux
        they stay in memory, which needs no writable file system and leaves no key behind after a crash."""
        with ExitStack() as stack:
            cert_file, key_file, ca_file = (
                None if data is None else stack.enter_context(_temporary_file(data))
                for data in (self.certificate, self.key, self.authorities)
            )
            yield TlsFiles(cert_file=cert_file, key_file=key_file, ca_file=ca_file)


@contextmanager
def _temporary_file(data: bytes) -> Iterator[Path]:
    if sys.platform == "linux" and os.path.isdir("/proc/self/fd") and (descriptor := _memory_file()) >= 0:
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            yield Path(f"/proc/self/fd/{file.fileno()}")
    else:
        from tempfile import TemporaryDirectory

        with TemporaryDirectory() as directory:
            path = Path(directory, "pem")
            path.write_bytes(data)
            yield path


def _memory_file() -> int:
    """Returns a descriptor, or -1. A Python built against an old C library lacks `os.memfd_create`."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("pem")
    import ctypes

    create = getattr(ctypes.CDLL(None), "memfd_create", None)
    return -1 if create is None else int(create(b"pem", _MFD_CLOEXEC))


Inspector = Callable[[Pem], Iterable[tuple[str, str]]]
"""Returns the name and the message of each check that well-formed files fail."""


def valid_for(usage: str) -> Inspector:
    """Returns an inspector of the validity period and one extended key usage."""

    def inspect(pem: Pem) -> Iterable[tuple[str, str]]:
        from kvraft.tls import validation

        return validation.usage_defects(validation.chain_of(pem.certificate), (usage,))

    return inspect


AS_SERVER, AS_CLIENT = valid_for("serverAuth"), valid_for("clientAuth")


class WatchedFiles:
    """PEM files that are reloaded while in use.

    Invariant: `pem` is well-formed, and its certificate matches its key. A renewal is rejected if it would
    break that, as when only one file has been replaced so far, or if it fails a check that `pem` passes.
    """

    def __init__(self, files: TlsFiles, inspect: Inspector = AS_SERVER) -> None:
        """Loads the files. Raises TlsError."""
        self.files = files
        self._inspect = inspect
        self._loaded_signature = self._signature()
        self.pem = self._read()
        self.rejection = ""
        """Why the files on disk are not in use; empty if they are."""

    def defects(self) -> dict[str, str]:
        """Returns the messages of the checks that the files in use fail, by name."""
        return dict(self._inspect(self.pem))

    def renew(self) -> bool:
        """Reloads changed files and returns whether their contents are new. Raises TlsError once per cause.
        Rejected files are retried on every call: a certificate may become valid later."""
        before = self.pem
        try:
            # Taken before the read, so that the next call notices a change during the read.
            signature = self._signature()
            if signature != self._loaded_signature or self.rejection:
                self.pem, self._loaded_signature = self._read_renewed(), signature
        except TlsError as error:
            if str(error) == self.rejection:
                return False
            self.rejection = str(error)
            raise
        self.rejection = ""
        return self.pem != before

    def _read_renewed(self) -> Pem:
        pem, tolerated = self._read(), self.defects()
        if problems := [message for name, message in self._inspect(pem) if name not in tolerated]:
            raise TlsError(f"{self.files.cert_file}: {'; '.join(problems)}")
        return pem

    def _signature(self) -> tuple[tuple[int, int, int], ...]:
        """Returns each file's inode, size and modification time. The inode reveals a swapped symbolic link,
        which is how Kubernetes updates a secret."""
        found = []
        for path in (self.files.cert_file, self.files.key_file, self.files.ca_file):
            if path is not None:
                try:
                    status = path.stat()
                except OSError as error:
                    raise TlsError(f"{path} cannot be read: {error.strerror}") from None
                found.append((status.st_ino, status.st_size, status.st_mtime_ns))
        return tuple(found)

    def _read(self) -> Pem:
        import ssl  # a client without certificates starts without it

        cert_file, key_file, ca_file = self.files.cert_file, self.files.key_file, self.files.ca_file
        problem = "a PEM file cannot be read"
        try:
            pem = Pem(_read_pem(cert_file), _read_pem(key_file), _read_pem(ca_file))
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            with pem.as_files() as normalized:
                if normalized.cert_file is not None:
                    problem = f"{cert_file} and {key_file} are not a matching certificate and key"
                    context.load_cert_chain(normalized.cert_file, normalized.key_file, password="")
                if normalized.ca_file is not None:
                    problem = f"{ca_file} contains no CA certificates"
                    context.load_verify_locations(normalized.ca_file)
        except OSError as error:
            raise TlsError(f"{problem}: {getattr(error, 'reason', None) or error.strerror}") from None
        return pem


def _read_pem(path: Path | None) -> bytes | None:
    try:
        return None if path is None else text_files.read_pem(path)
    except OSError as error:
        raise TlsError(f"{path} cannot be read: {error.strerror}") from None
