"""`kvraft init`"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvraft.api import text_files
from kvraft.api.limits import TOKEN_DAYS_MAX
from kvraft.commands.init.deployment import (
    BACKUP_KEY,
    PORT_MAX,
    UNPRIVILEGED_PORT_MIN,
    Address,
    Deployment,
    assign_metrics_ports,
    assign_ports,
    is_one_machine,
)
from kvraft.config.settings import flag
from kvraft.config.values import KEYS, read_directory
from kvraft.process.usage import refuse
from kvraft.tls.files import TlsError

if TYPE_CHECKING:
    from kvraft.commands.init.secrets import Secrets

_ORIGIN = re.compile(r"\*|[a-z][a-z0-9+.-]*://[^\s/?#@]+")
_USER_RATE = 100
_HIDDEN_BY_UNIT = re.compile(r"/(home|root|run/user|tmp|var/tmp)(/|$)")
"""By ProtectHome and PrivateTmp."""


@click.command()
@click.argument("directory", metavar="DIR")
@click.argument("hosts", metavar="HOST...", nargs=-1, required=True)
@click.option("--cluster-name", metavar="NAME", help="Cluster name (default: the name of DIR).")
@click.option(
    "--gateway",
    metavar="HOST[:PORT]",
    help="Address of the gateway (default: the first HOST). The port defaults to 443 with systemd, and "
    "otherwise follows those of the nodes.",
)
@click.option(
    "--allow-origin",
    "origins",
    multiple=True,
    metavar="ORIGIN",
    help="Allow pages from this origin, such as https://app.example.org, to call the gateway. Repeatable.",
)
@click.option(
    "--issuer",
    metavar="NAME",
    help="Trust end users' JWTs with this 'iss' claim. Without --jwks-url or --jwks-file, a signing key is "
    "generated for your login service.",
)
@click.option(
    "--audience",
    "audiences",
    multiple=True,
    metavar="NAME",
    help="Accepted 'aud' claim of these JWTs (default: the cluster name). Repeatable.",
)
@click.option("--jwks-url", metavar="URL", help="HTTPS URL from which the nodes download the issuer's keys.")
@click.option(
    "--jwks-file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="File with the issuer's public keys.",
)
@click.option(
    "--operations-per-second",
    type=click.IntRange(0, 1_000_000),
    metavar="N",
    help=f"Rate limit for each end user of the issuer on each node (default: {_USER_RATE}; 0: unlimited).",
)
@click.option(
    "--metrics-port",
    type=click.IntRange(0, PORT_MAX),
    metavar="PORT",
    help="First port for metrics and health probes on each machine (default: 9601, or 2600 above the first "
    "client port; 0: disabled).",
)
@click.option(
    "--media-store",
    metavar="LOCATION",
    help="Store for media files: a directory shared by all nodes, or s3://BUCKET[/PREFIX] (default: "
    "DIR/media on one machine, otherwise none).",
)
@click.option(
    "--backup-directory",
    metavar="DIRECTORY",
    help="Directory for the encrypted daily backups, preferably on separate storage that all nodes mount "
    "(default: /mnt/backups with systemd, otherwise DIR/backups).",
)
@click.option(
    "--token-days",
    type=click.IntRange(1, TOKEN_DAYS_MAX - 1),
    default=90,
    show_default=True,
    help="Lifetime of the admin and service tokens in days.",
)
@click.option(
    "--systemd/--no-systemd",
    default=None,
    help="Write files to install as systemd services, or files to run from DIR (default: systemd, unless "
    "the hosts are loopback addresses or all the same).",
)
def init(*, directory: str, token_days: int, **flags: Any) -> None:
    """Create a secured deployment in a new directory.

    Writes certificates for mTLS, the configuration of each node and a gateway, and admin and service tokens.
    The cluster requires authentication from its first request, and writes encrypted backups. Prints the
    commands that start it.

    Each HOST is the DNS name or IP address of one node, with an optional client port (default: 7001). The
    peer port is the next one.

    \b
    kvraft init chat 10.0.0.1 10.0.0.2 10.0.0.3 --gateway chat.example.org
    kvraft init chat localhost localhost localhost
    """
    from kvraft.commands.init import files, secrets  # they import the cryptography libraries

    try:
        deployment = _deployment(_new_directory(directory), flags)
        generated = secrets.generate(timedelta(days=token_days), _issuer(deployment.cluster_name, flags))
        files.write(deployment, generated)
    except (ValueError, OSError, TlsError) as error:
        refuse(f"{error}; nothing was written")
    shown = Path(directory).expanduser()
    sections = (
        _summary(deployment, generated, shown),
        _backups(deployment, shown),
        _next_steps(deployment, shown),
    )
    click.echo("\n\n".join(map("\n".join, sections)))


def _new_directory(text: str) -> Path:
    if not text or not text.isprintable():
        raise ValueError(f"{text!r} is not a usable directory name")
    path = read_directory(text).resolve()
    if path.exists() and (not path.is_dir() or any(path.iterdir())):
        raise ValueError(f"{text} already exists and is not an empty directory")
    return path


def _setting(key: str, text: str, source: str) -> str:
    try:
        return str(KEYS[key].from_text(text))
    except ValueError:
        raise ValueError(f"{source} is {text!r}; it must be {KEYS[key].allowed}") from None


def _location(key: str, given: str, *, uses_systemd: bool) -> str:
    """Returns the value of a setting that names where the nodes write. Raises ValueError."""
    location = _setting(key, given, flag(key))
    if uses_systemd and not given.startswith(("/", "s3://")):
        raise ValueError(f"{flag(key)} is {given!r}; a directory on the nodes needs an absolute path")
    if uses_systemd and _HIDDEN_BY_UNIT.match(location):
        raise ValueError(f"{flag(key)} is {given!r}; the systemd unit hides it, so use /mnt or /srv")
    return location


def _deployment(directory: Path, flags: dict[str, Any]) -> Deployment:
    """Raises ValueError."""
    hosts = [Address.parse(each) for text in flags["hosts"] for each in text_files.split_list(text) or [text]]
    gateway = Address(hosts[0].host, 0) if flags["gateway"] is None else Address.parse(flags["gateway"])
    uses_systemd = not is_one_machine(hosts) if flags["systemd"] is None else flags["systemd"]
    nodes, gateway = assign_ports(hosts, gateway, uses_systemd=uses_systemd)
    for origin in flags["origins"]:
        if _ORIGIN.fullmatch(origin) is None:
            raise ValueError(f"--allow-origin is {origin!r}; it must be SCHEME://HOST[:PORT], without a path")
    media_store = str(directory / "media") if is_one_machine(hosts) and not uses_systemd else ""
    if (given := flags["media_store"]) is not None:
        media_store = _location("media_store", given, uses_systemd=uses_systemd)
    backups = "/mnt/backups" if uses_systemd else str(directory / "backups")
    if (given := flags["backup_directory"]) is not None:
        if "://" in given or re.search(r'["\\]', given) or not given.isprintable():
            raise ValueError(
                f"--backup-directory is {given!r}; it must be a path without quotes or backslashes. To "
                "upload backups, set backup_command"
            )
        backups = _location("backup_directory", given, uses_systemd=uses_systemd)
    if uses_systemd and 0 < (flags["metrics_port"] or 0) < UNPRIVILEGED_PORT_MIN:
        raise ValueError(f"the systemd unit cannot bind port {flags['metrics_port']} (--metrics-port)")
    name = directory.name if flags["cluster_name"] is None else flags["cluster_name"]
    return Deployment(
        directory=directory,
        cluster_name=_setting("cluster_name", name, "the cluster name (--cluster-name)"),
        nodes=nodes,
        gateway=gateway,
        uses_systemd=uses_systemd,
        origins=flags["origins"],
        media_store=media_store,
        backup_directory=backups,
        metrics_ports=assign_metrics_ports(nodes, gateway, flags["metrics_port"]),
    )


def _issuer(cluster_name: str, flags: dict[str, Any]) -> dict[str, Any] | None:
    """Returns the fields of `kvraft.v1.Issuer`. Raises ValueError, OSError."""
    if flags["issuer"] is None:
        if any(
            flags[each] not in (None, ())
            for each in ("audiences", "jwks_url", "jwks_file", "operations_per_second")
        ):
            raise ValueError("--audience, --jwks-url, --jwks-file and --operations-per-second need --issuer")
        return None
    audience, *others = flags["audiences"] or [cluster_name]
    issuer = {"name": flags["issuer"], "audience": audience, "additional_audiences": others}
    rate = flags["operations_per_second"]
    issuer["operations_per_second"] = _USER_RATE if rate is None else rate
    if flags["jwks_url"] is not None:
        issuer["jwks_url"] = flags["jwks_url"]
    if flags["jwks_file"] is not None:
        issuer["jwks"] = text_files.read_text(flags["jwks_file"])
    return issuer


def _summary(deployment: Deployment, secrets: Secrets, shown: Path) -> Iterator[str]:
    from kvraft.commands.init.secrets import KEY_ID

    count = len(deployment.nodes)
    yield f"Created {shown} for the cluster {deployment.cluster_name!r}. Keep it private: it has the CA keys."
    yield f"  Nodes:     {deployment.endpoints}"
    yield f"  Gateway:   {deployment.gateway_url}"
    *ports, gateway_port = deployment.metrics_ports
    if gateway_port:
        targets = (str(Address(each.host, port)) for each, port in zip(deployment.nodes, ports, strict=True))
        yield f"  Metrics:   {','.join(targets)}, and 127.0.0.1:{gateway_port} on the gateway"
    yield f"  Back end:  certificate and token in {shown / 'service'}"
    yield f"  Tokens:    expire on {secrets.expire_time:%Y-%m-%d}"
    if secrets.signing_key is not None:
        (issuer,) = secrets.initial_auth["issuers"]
        claims = f"iss {issuer['name']!r}, aud {issuer['audience']!r}, kid {KEY_ID!r}"
        yield f"  End users: sign JWTs with {shown / 'service' / 'issuer-key.pem'} (ES256, {claims})"
    elif not secrets.initial_auth["issuers"]:
        yield "  End users: cannot connect until you register a JWT issuer with `kvctl issuer set`"
    if deployment.uses_https:
        yield f"Browsers need a publicly trusted certificate: replace {shown / 'gateway'}/server*.pem."
    if count > 1 and not deployment.media_store:
        yield "Media uploads need a shared store: set media_store in each kvraft.toml."
    if deployment.admin_socket(count) is None:
        yield "The path is too long for admin sockets: set local_socket in each kvraft.toml."
    if count % 2 == 0:
        yield f"{count} nodes tolerate no more failures than {count - 1}; an odd number is recommended."


def _backups(deployment: Deployment, shown: Path) -> Iterator[str]:
    directory = deployment.backup_directory
    yield f"The nodes write an encrypted backup to {directory} every day. To survive their loss:"
    yield f"  Key:    copy {shown / BACKUP_KEY} to a password manager, away from the nodes and backups."
    yield "          No backup can be restored without it."
    if is_one_machine(deployment.nodes) and not deployment.uses_systemd:
        yield f"  Files:  copy {directory} to another machine regularly, for example with backup_command."
    else:
        yield f"  Files:  mount separate storage at {directory} on all nodes. Otherwise copy that directory"
        yield "          from every node to another site regularly, for example with backup_command."


def _next_steps(deployment: Deployment, shown: Path) -> Iterator[str]:
    def path(name: str) -> str:
        return shlex.quote(str(shown / name))

    nodes = {f"node{number}": each for number, each in enumerate(deployment.nodes, 1)}
    if deployment.uses_systemd:
        yield "Install kvraft in /opt/kvraft on each machine, then run:"
        for name, address in {**nodes, "gateway": deployment.gateway}.items():
            yield f"  {path(f'{name}/install.sh')} root@{address.host}"
    else:
        where = "" if is_one_machine(deployment.nodes) else " on its host, from the same path"
        yield f"Start each process{where}, then check the cluster:"
        for name in nodes:
            yield f"  kvraft serve --config {path(f'{name}/kvraft.toml')} &"
        yield f"  kvraft gateway --config {path('gateway/gateway.toml')} &"
    yield f"  . {path('admin/env')}"
    yield "  kvctl health --timeout 60"
