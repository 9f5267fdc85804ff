"""`kvraft dev --defaults`: the recommended settings in a local cluster."""

from __future__ import annotations

import tomllib
from contextlib import suppress
from pathlib import Path

from kvraft.api import recommended, text_files
from kvraft.api.units import parse_duration_ms
from kvraft.client import SyncClient
from kvraft.local.auth import LocalAuth
from kvraft.local.cells import Members, endpoints_of
from kvraft.local.child_nodes import TemporaryDirectory
from kvraft.tls.files import TlsFiles

_TIMEOUT_S = 2.0


class LocalDefaults:
    """Without a release, it adds nothing."""

    def __init__(self, release: str | None, *, has_auth: bool, is_new: bool) -> None:
        self._release, self._has_auth, self._is_new = release, has_auth, is_new
        self._sockets = TemporaryDirectory("kvraft-") if release and has_auth else None
        """Nodes that require auth are set up through their admin sockets, whose paths must be short."""

    def close(self) -> None:
        """Deletes the sockets."""
        if self._sockets is not None:
            self._sockets.close()

    def node_flags(self, node_id: int) -> list[str]:
        """Returns further flags of `kvraft serve`."""
        if self._release is None:
            return []
        access = f"--local-socket={self._socket(node_id)}" if self._has_auth else "--no-require-auth"
        return [f"--defaults={self._release}", access]

    def gateway_flags(self, config: Path | None) -> list[str]:
        """Returns further flags of `kvraft gateway`, which do not override the user's file."""
        if self._release is None:
            return []
        own = {}
        with suppress(OSError, ValueError):  # the gateway reports it
            own = {} if config is None else tomllib.loads(text_files.read_text(config))
        is_decided = self._has_auth or "require_auth" in own
        return [f"--defaults={self._release}", *([] if is_decided else ["--no-require-auth"])]

    def configure_new_cluster(self, members: Members, tls: TlsFiles | None) -> None:
        """Leaves an existing cluster unchanged, because these settings delete data. Raises KvraftError."""
        if self._release is None or not self._is_new:
            return
        period = str(recommended.values("cluster", self._release)["absent_after"])
        period_s = float(parse_duration_ms(period, default_unit="s") / 1_000)
        sockets = self._socket_endpoints(members)
        endpoints, tls = (sockets, None) if sockets else (endpoints_of(members), tls)
        with SyncClient(endpoints, tls=tls, timeout_s=_TIMEOUT_S) as client:
            client.admin.update_quotas(absent_after_s=period_s)

    def provision(self, credentials: LocalAuth, members: Members) -> None:
        """Enables RBAC. Raises KvraftError, OSError."""
        endpoints, sockets = endpoints_of(members), self._socket_endpoints(members)
        credentials.provision(endpoints, timeout_s=_TIMEOUT_S, defaults=self._release, sockets=sockets)

    def _socket(self, node_id: int) -> Path:
        assert self._sockets is not None
        return self._sockets.path / f"node{node_id}.sock"

    def _socket_endpoints(self, members: Members) -> str:
        return "" if self._sockets is None else ",".join(f"unix:{self._socket(each)}" for each in members)
