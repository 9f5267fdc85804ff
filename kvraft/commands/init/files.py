"""Writes the directory of a new deployment. `kvraft certs` can renew its certificates in place."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Mapping
from importlib import resources
from pathlib import Path

from kvraft.commands.init.deployment import BACKUP_KEY, Address, Deployment
from kvraft.commands.init.secrets import Secrets
from kvraft.config.settings import environment_variable
from kvraft.tls.authority import NODE_FILES, Authorities

_ETC = Path("/etc/kvraft")
_CREDENTIALS = Path("/run/credentials/kvraft-gateway.service")
"""Where the gateway's unit copies its PEM files."""
_WRITABLE = {"backup_directory": "/mnt/backups", "media_store": "/mnt/media"}
"""The settings that name a directory outside `data_dir`, and their paths in the packaged unit."""
_SEE = "# Written by `kvraft init`. `kvraft {} --help` lists all settings.\n"
_POLICY = """\
# Limits for each token at this gateway; see docs/clients/rest.md. SIGHUP reloads this file.
streams_max = 100
# The nodes limit each end user's rate. These two settings also restrict services, and refuse BatchCall:
# requests_per_second = 500
# methods = ["SendMessage", "PullMessages", "AcknowledgeMessages"]
"""


def write(deployment: Deployment, secrets: Secrets) -> None:
    """Fills a missing or empty directory, and leaves it empty on failure. Raises OSError, TlsError."""
    directory = deployment.directory
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    (directory / "admin").mkdir(mode=0o700)  # fails if another run has begun here
    try:
        authorities = Authorities.create(directory, deployment.cluster_name)
        _write(directory / BACKUP_KEY, secrets.backup_key)
        for node_id, address in enumerate(deployment.nodes, 1):
            _write_node(deployment, authorities.certify_node(node_id, address.names), node_id, address)
            _write(directory / f"node{node_id}" / BACKUP_KEY, secrets.backup_key)
            _write(
                directory / f"node{node_id}/initial-auth.json",
                json.dumps(secrets.initial_auth, indent=2) + "\n",
            )
        authorities.certify_caller("gateway", hosts=deployment.gateway.names if deployment.uses_https else ())
        _write_gateway(deployment, directory / "gateway")
        for role, token in secrets.tokens.items():
            tls, token_file = authorities.certify_caller(role), directory / role / "token"
            _write(token_file, token)
            variables = {
                "endpoints": deployment.endpoints,
                "ca_file": tls.ca_file,
                "cert_file": tls.cert_file,
                "key_file": tls.key_file,
                "token_file": token_file,
            }
            _write(directory / role / "env", _environment(variables, "export "))
        if secrets.signing_key is not None:
            _write(directory / "service" / "issuer-key.pem", secrets.signing_key.decode())
        if not deployment.uses_systemd:
            Path(deployment.backup_directory).mkdir(mode=0o700, parents=True, exist_ok=True)
    except BaseException:
        for each in directory.iterdir():
            shutil.rmtree(each) if each.is_dir() else each.unlink()
        raise


def _write_node(deployment: Deployment, directory: Path, node_id: int, address: Address) -> None:
    """With systemd, all nodes have the same kvraft.toml, so that a node that joins later can copy it."""
    installed = deployment.uses_systemd
    own: dict[str, object] = {
        "node_id": node_id,
        "initial_auth_file": (_ETC if installed else directory) / "initial-auth.json",
    }
    if address.listen != str(address):
        own |= {"client_address": address.listen, "peer_address": address.peer.listen}
    if port := deployment.metrics_ports[node_id - 1]:
        own["ops_address"] = Address(address.host, port).listen_http
    settings = {
        "cluster_name": deployment.cluster_name,
        **({} if installed else own),
        "data_dir": "/var/lib/kvraft" if installed else directory / "data",
        "require_auth": True,
        "local_socket": deployment.admin_socket(node_id),
        **{key: (_ETC / "tls" if installed else directory) / name for key, name in NODE_FILES.items()},
        "media_store": deployment.media_store or None,
        "backup_directory": deployment.backup_directory,
        "backup_key_file": (_ETC if installed else directory) / BACKUP_KEY,
        "log_format": "json" if installed else None,
    }
    members = "".join(
        f'  {{ id = {number}, client_address = "{each}", peer_address = "{each.peer}" }},\n'
        for number, each in enumerate(deployment.nodes, 1)
    )
    text = f"{_SEE.format('serve')}{_toml(settings)}initial_members = [\n{members}]\n"
    _write(directory / "kvraft.toml", text)
    if installed:
        _write(directory / "node.env", _environment(own))
        _copy_installer(directory, "kvraft.service", settings)


def _write_gateway(deployment: Deployment, directory: Path) -> None:
    """Its host is public, so it serves metrics only on loopback."""
    tls = _CREDENTIALS if deployment.uses_systemd else directory
    metrics_port = deployment.metrics_ports[-1]
    settings = {
        "listen": deployment.gateway.listen_http,
        "endpoints": deployment.endpoints,
        "require_auth": True,
        "allow_origin": list(deployment.origins),
        "policy_file": (_ETC if deployment.uses_systemd else directory) / "policy.toml",
        "metrics_address": f"127.0.0.1:{metrics_port}" if metrics_port else None,
        "tls_cert_file": tls / "server.pem" if deployment.uses_https else None,
        "tls_key_file": tls / "server-key.pem" if deployment.uses_https else None,
        "ca_file": tls / "ca.pem",
        "cert_file": tls / "client.pem",
        "key_file": tls / "client-key.pem",
        "log_format": "json" if deployment.uses_systemd else None,
    }
    _write(directory / "gateway.toml", _SEE.format("gateway") + _toml(settings))
    _write(directory / "policy.toml", _POLICY)
    if deployment.uses_systemd:
        _write(directory / "gateway.env", f"FLAGS=--config {_ETC}/gateway.toml\n")
        _copy_installer(directory, "kvraft-gateway.service", {})


def _copy_installer(directory: Path, unit: str, settings: Mapping[str, object]) -> None:
    """The unit makes all directories read-only, except those that it names."""
    packaged = resources.files(__package__)
    text = (packaged / unit).read_text("utf-8")
    for key, usual in _WRITABLE.items():
        if (path := str(settings.get(key))).startswith("/"):
            quoted = json.dumps(f"-{path}", ensure_ascii=False).replace("%", "%%")
            text = text.replace(f"ReadWritePaths=-{usual}", f"ReadWritePaths={quoted}")
    _write(directory / unit, text)
    _write(directory / "install.sh", (packaged / "install.sh").read_text("utf-8"), 0o700)


def _toml(settings: Mapping[str, object]) -> str:
    return "".join(
        f"{key} = {json.dumps(value, ensure_ascii=False, default=str)}\n"
        for key, value in settings.items()
        if value is not None
    )


def _environment(settings: Mapping[str, object], prefix: str = "") -> str:
    return "".join(
        f"{prefix}{environment_variable(key)}={shlex.quote(str(value))}\n" for key, value in settings.items()
    )


def _write(path: Path, text: str, mode: int = 0o600) -> None:
    path.touch(mode, exist_ok=False)
    path.write_text(text, "utf-8")
