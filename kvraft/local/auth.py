"""Sets up RBAC on a local cluster, as the security guide does by hand."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from kvraft.api import recommended
from kvraft.api.reasons import Reason
from kvraft.client import Grant, KvraftError, NotFound, SyncClient
from kvraft.local import issuer
from kvraft.local.certs import LocalCertificates
from kvraft.local.private_files import write_private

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
        return self.admin_token_file.read_text()

    @property
    def service_token(self) -> str:
        """The token of the principal `chat-service`."""
        return self.service_token_file.read_text()

    def provision(
        self, endpoints: str, *, timeout_s: float, defaults: str | None = None, sockets: str = ""
    ) -> None:
        """Creates whatever is missing and enables RBAC. Existing roles, principals and valid tokens are kept.
        A new issuer gets the settings of `defaults`. Nodes with `require_auth` must be called at their admin
        `sockets`. Raises KvraftError, OSError."""
        tls = None if sockets else self.admin_tls
        with SyncClient(sockets or endpoints, tls=tls, timeout_s=timeout_s) as client:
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
                write_private(file, client.auth.create_token(name, days=365, note=_TOKEN_NOTE).token.encode())
                for token in state.tokens:
                    if (token.principal, token.note) == (name, _TOKEN_NOTE):
                        with suppress(NotFound):  # it has expired
                            client.auth.delete_token(token.token_id)
            if all((known.name, known.jwks) != (issuer.NAME, self.issuer.jwks) for known in state.issuers):
                self._register_issuer(client, recommended.values("issuer", defaults))
            if not state.enabled:
                client.auth.enable()

    def _register_issuer(self, client: SyncClient, fields: Mapping[str, Any]) -> None:
        register = partial(
            client.auth.update_issuer, issuer.NAME, self.issuer.jwks, audience=issuer.AUDIENCE, **fields
        )
        try:
            register()
        except KvraftError as error:
            if error.reason != Reason.ISSUER_CONFLICT.name:
                raise
            register(shared_users=True)  # at feature level 4, beside an issuer that a developer has added

    def _is_valid(self, token_file: Path, endpoints: str, timeout_s: float) -> bool:
        try:
            with SyncClient(
                endpoints, tls=self._anonymous_tls, token=token_file, timeout_s=timeout_s
            ) as client:
                return bool(client.auth.who_am_i().principal)
        except (ValueError, KvraftError):
            return False
