"""gRPC server and channel credentials that follow certificate renewals."""

from __future__ import annotations

import grpc

from kvraft.tls.files import AS_CLIENT, AS_SERVER, Inspector, Pem, TlsFiles, WatchedFiles


class PortCredentials:
    """A port's certificate, and the CAs, if any, whose client certificates it requires. A renewal affects
    only new connections."""

    def __init__(self, files: TlsFiles, inspect: Inspector = AS_SERVER) -> None:
        """Raises TlsError."""
        self.watched = WatchedFiles(files, inspect)
        self._renewed: grpc.ServerCertificateConfiguration | None = None
        # gRPC's documentation lets the callback return None, but its type stubs do not.
        self.credentials = grpc.dynamic_ssl_server_credentials(
            _configuration(self.watched.pem),
            self._take_renewed,  # type: ignore[arg-type]
            require_client_authentication=files.ca_file is not None,
        )

    @property
    def certificate(self) -> bytes:
        """The certificate that the port presents, in PEM."""
        assert self.watched.pem.certificate is not None, "a port has one"
        return self.watched.pem.certificate

    def renew(self) -> bool:
        """Reloads the files, and returns whether they have changed. Raises TlsError, in which case the
        previous certificate stays in use."""
        if not self.watched.renew():
            return False
        self._renewed = _configuration(self.watched.pem)
        return True

    def _take_renewed(self) -> grpc.ServerCertificateConfiguration | None:
        """Returns the new configuration once, or None to keep the current one. gRPC calls this on its own
        thread before each handshake, so it must not do I/O."""
        renewed, self._renewed = self._renewed, None
        return renewed


def _configuration(pem: Pem) -> grpc.ServerCertificateConfiguration:
    assert pem.key is not None, "a port has a certificate"
    assert pem.certificate is not None, "a port has a certificate"
    return grpc.ssl_server_certificate_configuration([(pem.key, pem.certificate)], pem.authorities)


class CallerCredentials:
    """A client's certificate and trusted CAs. A renewal affects only new channels."""

    def __init__(self, files: TlsFiles, inspect: Inspector = AS_CLIENT) -> None:
        """Raises TlsError."""
        self.watched = WatchedFiles(files, inspect)
        self.current = _channel_credentials(self.watched.pem)

    def renew(self) -> bool:
        """See `PortCredentials.renew`."""
        if not self.watched.renew():
            return False
        self.current = _channel_credentials(self.watched.pem)
        return True


def _channel_credentials(pem: Pem) -> grpc.ChannelCredentials:
    return grpc.ssl_channel_credentials(pem.authorities, pem.key, pem.certificate)
