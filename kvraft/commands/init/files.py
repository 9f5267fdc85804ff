"""Writes the directories of a deployment. `kvraft certs` can renew their certificates in place."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from importlib import resources
from pathlib import Path

import tomlkit

from kvraft.api import text_files
from kvraft.commands.init import env_files
from kvraft.commands.init.deployment import (
    BACKUP_KEY,
    ETC,
    HOOK_SECRET,
    HOST,
    INITIAL_AUTH,
    NEW,
    POLICY,
    Deployment,
    Gateway,
    Node,
    PushWorker,
    endpoints_of,
    is_one_machine,
)
from kvraft.commands.init.secrets import Secrets
from kvraft.config.reader import environment_variable
from kvraft.push.keys import create_p256
from kvraft.tls.authority import NODE_FILES, Authorities

_CREDENTIALS = Path("/run/credentials/kvraft-gateway.service")
"""Where the gateway's unit copies its PEM files."""
_SEE = "# Written by `kvraft init`. `kvraft {} --help` lists all settings.\n"
_POLICY = """\
# Limits for each token at this gateway; see docs/operating/gateway.md. SIGHUP reloads this file.
# streams_max = 100 # the default; 0: unlimited
# The nodes limit each end user's rate. These two settings also restrict services, and refuse BatchCall:
# requests_per_second = 500
# methods = ["SendMessage", "PullMessages", "AcknowledgeMessages"]
"""
_PROVIDERS = """\

[providers.webpush]
key_file = "vapid.pem"
subject = "{contact}" # your contact, mailto: or https:. Safari needs a public domain.

# [providers.apns]
# key_file = "AuthKey.p8"
# key_id = "ABC123DEFG"
# team_id = "DEF123GHIJ"
# topic = "org.example.chat"

# [providers.fcm]
# key_file = "service-account.json"
"""
_PUSH_CREDENTIALS = {
    "ca_file": "ca.pem",
    "cert_file": "client.pem",
    "key_file": "client-key.pem",
    "token_file": "token",
}


def write(deployment: Deployment, secrets: Secrets) -> None:
    """Fills a missing or empty directory, and leaves it empty on failure. Raises OSError, TlsError."""
    directory, endpoints = deployment.directory, endpoints_of(deployment.nodes)
    shared = {"require_auth": True, "log_format": "json" if deployment.uses_systemd else None}
    settings: dict[str, object] = {
        "cluster_name": deployment.cluster_name,
        **shared,
        "media_store": deployment.media_store or None,
        "backup_directory": deployment.backup_directory,
    }
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    (directory / "admin").mkdir(mode=0o700)  # fails if another run has begun here
    try:
        _write(directory / ".gitignore", "*\n")
        authorities = Authorities.create(directory, deployment.cluster_name)
        _write(directory / BACKUP_KEY, secrets.backup_key)
        copies = {
            BACKUP_KEY: secrets.backup_key,
            INITIAL_AUTH: f"{json.dumps(secrets.initial_auth, indent=2)}\n".encode(),
        }
        for node in deployment.nodes:
            write_node(authorities, node, settings, copies, founders=deployment.nodes)
        settings = {"endpoints": endpoints, **shared, "allow_origin": list(deployment.origins)}
        write_gateway(authorities, deployment.gateway, settings, {POLICY: _POLICY.encode()})
        for role, token in secrets.tokens.items():
            tls, token_file = authorities.certify_caller(role), directory / role / "token"
            _write(token_file, token)
            variables = {
                "ca_file": tls.ca_file,
                "cert_file": tls.cert_file,
                "key_file": tls.key_file,
                "token_file": token_file,
            }
            exports = _environment(variables, "export ")
            _write(directory / role / "env", env_files.source_line(directory / role) + exports)
            _write(directory / role / env_files.ENDPOINTS, env_files.endpoints_text(endpoints.split(",")))
        if secrets.signing_key is not None:
            _write(directory / "service" / "issuer-key.pem", secrets.signing_key)
        if not deployment.uses_systemd:
            is_here = is_one_machine([each.address for each in deployment.nodes])
            with nullcontext() if is_here else suppress(OSError):  # this machine may not be a node
                Path(deployment.backup_directory).mkdir(mode=0o700, parents=True, exist_ok=True)
            if is_here:  # otherwise it may be a mount point, whose storage is still to be mounted
                deployment.backup_marker.touch()
    except BaseException:
        clear(directory)
        raise


def clear(directory: Path) -> None:
    """Deletes the contents of a directory. Raises OSError."""
    for each in directory.iterdir():
        shutil.rmtree(each) if each.is_dir() else each.unlink()


def write_node(
    authorities: Authorities,
    node: Node,
    shared: Mapping[str, object],
    copies: Mapping[str, bytes],
    *,
    founders: Sequence[Node] = (),
    invitation: str | None = None,
) -> None:
    """Writes the directory of one of the `founders` of a cell, or of a node with an `invitation`.

    Its own settings override the `shared` ones. With systemd they are in node.env, so that all founders have
    the same kvraft.toml. `copies` are further files, by name. Raises OSError, TlsError.
    """
    directory = authorities.certify_node(node.id, node.address.names, cell=node.cell)
    installed, address = node.uses_systemd, node.address
    home, is_wildcard = ETC if installed else directory, address.listen != str(address)
    own = {
        "node_id": None if invitation else node.id,
        "join": invitation,
        "initial_auth_file": home / INITIAL_AUTH if INITIAL_AUTH in copies else None,
        "client_address": address.listen if is_wildcard else None,
        "peer_address": address.peer.listen if is_wildcard else None,
        "ops_address": node.metrics.listen_http if node.metrics_port else None,
    }
    settings = {
        **shared,
        **(dict.fromkeys(own) if installed else own),
        "cell": node.cell or None,
        "data_dir": "/var/lib/kvraft" if installed else directory / "data",
        "local_socket": node.admin_socket,
        **({"backup_key_file": home / BACKUP_KEY} if BACKUP_KEY in copies else {}),
        **{key: (ETC / "tls" if installed else directory) / name for key, name in NODE_FILES.items()},
        "initial_members": None,
    }
    members = "".join(
        f'  {{ id = {each.id}, client_address = "{each.address}", peer_address = "{each.address.peer}" }},\n'
        for each in founders
    )
    text = _SEE.format("serve") + _toml(settings) + (f"initial_members = [\n{members}]\n" if members else "")
    _write(directory / "kvraft.toml", text)
    for name, data in copies.items():
        _write(directory / name, data)
    if installed:
        _write(directory / NEW, "")
        _write(directory / "node.env", _environment(own))
        _copy_unit(directory, "kvraft.service")


def write_gateway(
    authorities: Authorities,
    gateway: Gateway,
    shared: Mapping[str, object],
    copies: Mapping[str, bytes],
    other_hosts: Sequence[str] = (),
) -> None:
    """Like `write_node`. Its certificate also names `other_hosts`."""
    directory, installed = gateway.directory, gateway.uses_systemd
    hosts = list(dict.fromkeys([*gateway.address.names, *other_hosts])) if gateway.uses_https else []
    authorities.certify_caller(directory.name, hosts=hosts)
    tls = _CREDENTIALS if installed else directory
    settings = {
        **shared,
        "listen": gateway.address.listen_http,
        "metrics_address": gateway.metrics if gateway.metrics_port else None,
        **({"policy_file": (ETC if installed else directory) / POLICY} if POLICY in copies else {}),
        **({"hook_secret_file": tls / HOOK_SECRET} if HOOK_SECRET in copies else {}),
        "tls_cert_file": tls / "server.pem" if gateway.uses_https else None,
        "tls_key_file": tls / "server-key.pem" if gateway.uses_https else None,
        "ca_file": tls / "ca.pem",
        "cert_file": tls / "client.pem",
        "key_file": tls / "client-key.pem",
    }
    _write(directory / "gateway.toml", _SEE.format("gateway") + _toml(settings))
    for name, data in copies.items():
        _write(directory / name, data)
    if installed:
        _write(directory / "gateway.env", f"FLAGS=--config {ETC}/gateway.toml\n")
        _write(directory / HOST, f"{gateway.address.host}\n")
        _copy_unit(directory, "kvraft-gateway.service")


def write_push_worker(
    authorities: Authorities,
    worker: PushWorker,
    endpoints: str,
    model: Path | None,
    *,
    contact: str,
) -> None:
    """Writes all but its token. It gets the settings and keys of the directory `model`, because a
    subscription works with only one key. Raises OSError, ValueError."""
    directory = worker.directory
    if model is None:
        shared = {"endpoints": endpoints, "log_format": "json" if worker.uses_systemd else None}
        text = (
            _SEE.format("push") + _toml({**shared, **_PUSH_CREDENTIALS}) + _PROVIDERS.format(contact=contact)
        )
        create_p256(directory / "vapid.pem")
    else:
        text = text_files.read_settings(model / "push.toml")
        own = ("push.toml", "kvraft-push.service", HOST, *_PUSH_CREDENTIALS.values())
        shutil.copytree(model, directory, ignore=shutil.ignore_patterns(*own), dirs_exist_ok=True)
    settings = tomlkit.parse(text)
    settings.update(_PUSH_CREDENTIALS, endpoints=endpoints, metrics_address=worker.metrics.listen_http)
    if not worker.metrics_port:
        del settings["metrics_address"]
    authorities.certify_caller(directory.name)
    _write(directory / "push.toml", tomlkit.dumps(settings))
    if worker.uses_systemd:
        _write(directory / HOST, f"{worker.address.host}\n")
        _copy_unit(directory, "kvraft-push.service")


def write_token(worker: PushWorker, token: str) -> None:
    """Completes its directory. Raises OSError."""
    _write(worker.directory / _PUSH_CREDENTIALS["token_file"], token)


def _copy_unit(directory: Path, unit: str) -> None:
    _write(directory / unit, (resources.files(__package__) / unit).read_text("utf-8"))


def _toml(settings: Mapping[str, object]) -> str:
    return "".join(
        f"{key} = {json.dumps(value, ensure_ascii=False, default=str)}\n"
        for key, value in settings.items()
        if value is not None
    )


def _environment(settings: Mapping[str, object], prefix: str = "") -> str:
    return "".join(
        f"{prefix}{environment_variable(key)}={shlex.quote(str(value))}\n"
        for key, value in settings.items()
        if value is not None
    )


def _write(path: Path, data: str | bytes) -> None:
    path.touch(0o600, exist_ok=False)
    path.write_bytes(data.encode() if isinstance(data, str) else data)
