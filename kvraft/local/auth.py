"""Sets up RBAC on a local cluster, as the security guide does by hand."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from kvraft.api import text_files
from kvraft.client import KEEP, Grant, Keep, KvraftError, NotFound, SyncClient
from kvraft.local import issuer
from kvraft.local.certs import LocalCertificates
from kvraft.tls.authority import replace_file

ADMIN = "root"
SERVICE = "chat-service"
SERVICE_ROLE = "chat"
SERVICE_GRANTS = ("write:users:", "write:keys:chat/", "read:keys:config/")
_TOKEN_NOTE = "local cluster"  # noqa: S105 - a label


class LocalAuth:
    """The credentials of a local cluster, stored in its directory."""

    def __init__(self, directory: Path, certificates: LocalCertificates) -> None:
        """Raises OSError, ValueError."""
        self.issuer = issuer.LocalIssuer.load_or_create(directory)
        self.admin_tls = certificates.certify(ADMIN)
        """Authenticates the administrator even when all tokens have expired or a restore has dropped them."""
        self.admin_token_file = directory / "auth" / "admin.token"
        self.service_token_file = directory / "auth" / "service.token"
        self._anonymous_tls = certificates.caller

    @property
    def admin_token(self) -> str:
        """The token of the principal `root`."""
        return text_files.read_settings(self.admin_token_file)

    @property
    def service_token(self) -> str:
        """The token of the principal `chat-service`."""
        return text_files.read_settings(self.service_token_file)

    def provision(self, endpoints: str, *, timeout_s: float, user_rate: int | Keep = KEEP) -> None:
        """Creates whatever is missing and enables RBAC. Existing roles, principals and valid tokens are kept.
        `user_rate` is the rate limit of a new issuer. Raises KvraftError, TlsError."""
        with SyncClient(endpoints, tls=self.admin_tls, timeout_s=timeout_s) as client:
            state = client.auth.get()
            if all(role.name != SERVICE_ROLE for role in state.roles):
                client.auth.update_role(SERVICE_ROLE, [Grant.parse(grant) for grant in SERVICE_GRANTS])
            for name, role, file in (
                (ADMIN, "admin", self.admin_token_file),
                (SERVICE, SERVICE_ROLE, self.service_token_file),
            ):
                if all(principal.name != name for principal in state.principals):
                    client.auth.update_principal(name, [role])
                if state.enabled and self._is_valid(file, endpoints, timeout_s):
                    continue
                replace_file(file, client.auth.create_token(name, days=365, note=_TOKEN_NOTE).token.encode())
                for token in state.tokens:
                    if (token.principal, token.note) == (name, _TOKEN_NOTE):
                        with suppress(NotFound):  # it has expired
                            client.auth.delete_token(token.token_id)
            if all((known.name, known.jwks) != (issuer.NAME, self.issuer.jwks) for known in state.issuers):
                client.auth.update_issuer(
                    issuer.NAME, self.issuer.jwks, audience=issuer.AUDIENCE, operations_per_second=user_rate
                )
            if not state.enabled:
                client.auth.enable()

    def _is_valid(self, token_file: Path, endpoints: str, timeout_s: float) -> bool:
        try:
            with SyncClient(
                endpoints, tls=self._anonymous_tls, token=token_file, timeout_s=timeout_s
            ) as client:
                return bool(client.auth.who_am_i().principal)
        except (ValueError, KvraftError):
            return False
