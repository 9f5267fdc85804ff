"""`kvraft init`"""

from __future__ import annotations

import re
import shutil
from collections.abc import Sequence, Set
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvraft.api import origins, text_files
from kvraft.api.limits import TOKEN_DAYS_MAX
from kvraft.api.shards import CELL_ID_MAX
from kvraft.commands.init.deployment import (
    BACKUP_KEY,
    PORT_MAX,
    Address,
    Deployment,
    Gateway,
    Node,
    Ports,
    is_one_machine,
)
from kvraft.config.reader import flag, parse_value
from kvraft.config.settings import KEYS
from kvraft.config.values import duration, read_directory
from kvraft.process import exit_codes
from kvraft.process.usage import EXISTING_DIRECTORY, EXISTING_FILE, refuse
from kvraft.restore.commands import parse_history_ids, parse_until, skip_later_option

if TYPE_CHECKING:
    from kvraft.commands.init.additions import Existing

_SOURCE_FLAGS = {"source", "encryption_key", "s3_endpoint", "s3_region", "wheels"}
_RESTORE_FLAGS = {"ssh_user", "history", "skip_later", "dry_run", *_SOURCE_FLAGS}
_SITE_FLAGS = {
    "cluster_name",
    "gateway",
    "origins",
    "metrics_port",
    "media_store",
    "backup_directory",
    "systemd",
}
"""What a new deployment does not take from the restored data."""
_DRY_RUN = "This was a dry run: nothing was stopped or changed."
_UNFINISHED = "unfinished-restore"
"""A file in a new deployment that has not served yet."""
_BACKUP = re.compile(r"/.*|.*\.(kvraft|cells|partial)/?")
_HIDDEN_BY_UNIT = re.compile(r"/(home|root|run/user|tmp|var/tmp)(/|$)")
"""By ProtectHome and PrivateTmp."""


@click.command()
@click.argument("directory", metavar="DIR")
@click.argument("hosts", metavar="HOST...", nargs=-1)
@click.option(
    "--add",
    type=click.Choice(["cell", "node", "gateway", "push"], case_sensitive=False),
    help="Add a cell of these hosts, or one node, gateway or push worker, to the deployment in DIR. Adding a "
    "node or a push worker needs the running cluster.",
)
@click.option("--update-env", is_flag=True, hidden=True, expose_value=False)  # --add node always does
@click.option(
    "--restore",
    metavar="TIME|latest|BACKUP",
    help="Stop the nodes of the deployment in DIR, and restore them from the log archive, or from a backup "
    "at this path on the nodes. Flags after `--` are passed to `kvraft restore`.",
)
@click.option(
    "--from",
    "source",
    metavar="LOCATION",
    help="With --restore: create DIR as a new deployment on these hosts, from the log archive of another in "
    "a directory or at s3://BUCKET[/PREFIX]. The hosts are divided among its cells in order.",
)
@click.option("--encryption-key", type=EXISTING_FILE, help="With --from: the key of that archive.")
@click.option("--s3-endpoint", metavar="URL", help="With --from: its server, unless that is Amazon S3.")
@click.option("--s3-region", metavar="REGION", help="With --from: the region of its bucket.")
@click.option(
    "--wheels",
    type=EXISTING_DIRECTORY,
    help="With --from: first install the wheels in this directory on the nodes, as `kvraft apply` does.",
)
@click.option(
    "--history",
    metavar="ID",
    multiple=True,
    callback=parse_history_ids,
    help="With --restore: the history to restore, if several clusters have written to the archive.",
)
@skip_later_option
@click.option("--dry-run", is_flag=True, help="With --restore: print the plan, and stop or change nothing.")
@click.option(
    "--ssh-user", metavar="USER", help="With --restore: the user on the machines (default: as for ssh)."
)
@click.option(
    "--cell",
    type=click.IntRange(0, CELL_ID_MAX),
    metavar="ID",
    help="With --add: the ID of the new cell (default: the next), or the cell of the new node (default: 0). "
    "With --restore: the only cell to restore.",
)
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
@click.option("--audience-claim", metavar="CLAIM", help="Claim that holds the audience (default: aud).")
@click.option("--subject-claim", metavar="CLAIM", help="Claim that identifies the user (default: sub).")
@click.option("--user-id-prefix", metavar="PREFIX", help="Start the IDs of the issuer's users with this.")
@click.option("--login-time-claim", metavar="CLAIM", help="Claim with the login time (default: auth_time).")
@click.option(
    "--require-claim",
    multiple=True,
    metavar="CLAIM=VALUE",
    help="Accept only JWTs with this value, or with != only those without it. Repeatable.",
)
@click.option("--jwks-url", metavar="URL", help="HTTPS URL from which the nodes download the issuer's keys.")
@click.option(
    "--jwks-file",
    type=EXISTING_FILE,
    help="File with the issuer's public keys.",
)
@click.option(
    "--operations-per-second",
    type=click.IntRange(0, 1_000_000),
    metavar="N",
    help="Rate limit for each end user of the issuer on each node (default: 100; 0: unlimited).",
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
    type=duration(1, TOKEN_DAYS_MAX - 1, "d", float),
    default=90,
    show_default=True,
    help="Lifetime of the admin, service and push workers' tokens.",
)
@click.option(
    "--systemd/--no-systemd",
    default=None,
    help="Write files to install as systemd services, or files to run from DIR (default: systemd, unless "
    "the hosts are loopback addresses or all the same).",
)
def init(*, directory: str, add: str | None, restore: str | None, **flags: Any) -> None:
    """Create a secured deployment, add to one, or restore one.

    Writes certificates for mTLS, the configuration of each node and a gateway, and admin and service tokens.
    The cluster requires authentication from its first request, and writes encrypted backups. Prints the
    commands that start it: with systemd, `kvraft apply`.

    Each HOST is the DNS name or IP address of one node, with an optional client port (default: 7001). The
    peer port is the next one.

    \b
    kvraft init chat 10.0.0.1 10.0.0.2 10.0.0.3 --gateway chat.example.org
    kvraft init chat localhost localhost localhost
    kvraft init chat --add cell 10.0.1.1 10.0.1.2 10.0.1.3
    kvraft init chat --restore latest
    kvraft init rehearsal localhost:8001 --restore latest --from /mnt/backups --encryption-key backup.key
    """
    if restore is not None and add is None:
        _run_restore(directory, restore, flags)
        return
    try:
        if restore is not None:
            raise ValueError("--restore cannot be used with --add")
        if not flags["hosts"]:
            raise click.UsageError("Missing argument 'HOST...'.")
        shown, addresses = _directory(directory), _hosts(flags.pop("hosts"))
        _check_unused(_RESTORE_FLAGS if add is None else set(), "a new deployment")
        click.echo(_create(shown, addresses, flags) if add is None else _add(add, shown, addresses, flags))
    except (ValueError, OSError) as error:
        refuse(f"{error}; nothing was written")


def _create(
    shown: Path,
    hosts: list[Address],
    flags: dict[str, Any],
    backup_key: bytes | None = None,
    planned: Sequence[Address] = (),
) -> str:
    from kvraft.commands.init import files, instructions, secrets  # they import the cryptography libraries

    path = shown.resolve()
    if flags["cell"] is not None:
        raise ValueError("--cell needs --add cell or --add node")
    if path.exists() and (not path.is_dir() or any(path.iterdir())):
        raise ValueError(f"{shown} already exists and is not an empty directory (--add extends a deployment)")
    deployment = _deployment(path, hosts, flags, planned or hosts)
    generated = secrets.generate(timedelta(days=flags["token_days"]), _issuer(deployment.cluster_name, flags))
    files.write(deployment, generated if backup_key is None else replace(generated, backup_key=backup_key))
    return instructions.Instructions(shown).for_deployment(deployment, generated)


def _add(kind: str, shown: Path, hosts: list[Address], flags: dict[str, Any]) -> str:
    from kvraft.commands.init.additions import Existing
    from kvraft.commands.init.instructions import Instructions
    from kvraft.tls.authority import edit_file

    of_kind = {"cell": ["cell"], "node": ["cell"], "gateway": [], "push": ["token_days"]}
    allowed = {"metrics_port", *of_kind[kind]}
    _check_unused(flags.keys() - allowed, f"--add {kind}, which copies the existing settings")
    if kind != "cell" and len(hosts) > 1:
        raise ValueError(f"--add {kind} takes one HOST")
    existing, instructions = Existing(shown.resolve(), flags["metrics_port"], hosts), Instructions(shown)
    if kind == "cell":
        return instructions.for_cell(existing.add_cell(hosts, flags["cell"]))
    if kind == "node":
        node = existing.add_node(hosts[0], flags["cell"] or 0)
        try:
            existing.remember_addresses()
            for file, text in existing.endpoint_updates().items():
                edit_file(file, text.encode())
            for problem in existing.outdated_env_files():
                click.echo(f"kvraft: warning: {problem}", err=True)
        except (ValueError, OSError) as error:
            click.echo(instructions.for_node(node))
            raise click.ClickException(f"the node was added, but not to the env files: {error}") from None
        return instructions.for_node(node)
    if kind == "push":
        return instructions.for_push_worker(existing.add_push_worker(hosts[0], flags["token_days"]))
    return instructions.for_gateway(existing.add_gateway(hosts[0]))


def _run_restore(directory: str, what: str, flags: dict[str, Any]) -> None:
    """Prints the result of a restore, or exits."""
    from kvraft.commands.apply.site import FailedError, RefusedError

    words = flags.pop("hosts")
    count = next((n for n, each in enumerate(words) if each.startswith("-")), len(words))
    passed = [*(f"--history={each:016x}" for each in flags["history"]), *words[count:]]
    passed += [f"--skip-later={each}" for each in flags["skip_later"]]
    try:
        if "--dry-run" in passed:
            raise ValueError("put --dry-run before `--`")
        run = _restore if flags["source"] is None else _restore_from
        result = run(_directory(directory), _hosts(words[:count]), what, passed, flags)
    except (RefusedError, ValueError, OSError) as error:
        refuse(f"{error}\nNo data was replaced.")
    except FailedError as error:
        refuse(str(error), exit_codes.UNEXPECTED)
    click.echo(result)


def _restore(shown: Path, hosts: list[Address], what: str, passed: list[str], flags: dict[str, Any]) -> str:
    from kvraft.commands.apply import restoring
    from kvraft.commands.init.additions import Existing, effective_settings
    from kvraft.commands.init.instructions import Instructions

    if not (is_backup := bool(_BACKUP.fullmatch(what))):
        parse_until(what, "--restore")
    _check_unused(flags.keys() - {"cell", *(_RESTORE_FLAGS - _SOURCE_FLAGS)}, "--restore alone")
    if hosts:
        raise ValueError("--restore takes no HOST: it uses the addresses in DIR. For new ones, add --from")
    existing = Existing(shown.resolve(), None)
    nodes, source = existing.nodes, [f"--until={what}"]
    if is_backup:
        path = Path(what) if nodes[0].uses_systemd else Path(what).resolve()
        key = effective_settings(nodes[0].directory).get("backup_key_file")
        has_lists = any(each.startswith(("--erasures", "--accept-resurrection")) for each in passed)
        source = [
            str(path),
            *([f"--encryption-key={key}"] if key else []),
            *([] if has_lists else [f"--erasures={path.parent}"]),
        ]
    arguments, cell = [*source, *passed], flags["cell"]
    restoring.restore(existing, arguments, cell, flags["ssh_user"], is_dry_run=flags["dry_run"])
    return _DRY_RUN if flags["dry_run"] else Instructions(shown).for_restore(nodes, cell, is_backup=is_backup)


def _restore_from(
    shown: Path, hosts: list[Address], until: str, passed: list[str], flags: dict[str, Any]
) -> str:
    """Creates a deployment from another's archive. Without hosts, it restores again into such a one."""
    from kvraft.commands.apply import restoring
    from kvraft.commands.init import files
    from kvraft.commands.init.additions import Existing, effective_settings
    from kvraft.commands.init.instructions import Instructions
    from kvraft.commands.init.new_site import Original

    path, until_ms = shown.resolve(), parse_until(until, "--restore")
    _check_unused(flags.keys() - _RESTORE_FLAGS - (_SITE_FLAGS if hosts else set()), "--from")
    if hosts and flags["encryption_key"] is None:
        raise ValueError("--from needs --encryption-key")
    if not hosts:
        if not path.exists():
            raise click.UsageError("Missing argument 'HOST...'.")
        flags["cluster_name"] = effective_settings(Existing(path, None).nodes[0].directory).get(
            "cluster_name"
        )
    key = text_files.read_key(flags["encryption_key"] or path / BACKUP_KEY)
    s3, name = (flags["s3_endpoint"], flags["s3_region"]), flags["cluster_name"]
    original = Original.read(
        flags["source"], s3, cluster_name=name, key=key, until_ms=until_ms, history_ids=flags["history"]
    )
    with ExitStack() as undo:
        if hosts:
            (_, first), *others = original.divide(hosts).items()
            uses_systemd = not is_one_machine(hosts) if flags["systemd"] is None else flags["systemd"]
            site = flags | {"cluster_name": original.cluster_name, "systemd": uses_systemd}
            if flags["dry_run"] and uses_systemd:
                raise ValueError("--dry-run installs nothing: for a plan, name localhost, without systemd")
            remove = files.clear if path.exists() else shutil.rmtree
            _create(shown, first, site, key, hosts)
            undo.callback(remove, path)
            (path / _UNFINISHED).touch()
            for cell_id, members in others:
                Existing(path, flags["metrics_port"], hosts).add_cell(members, cell_id)
        existing = Existing(path, None)
        if not (path / _UNFINISHED).exists():
            original.check_includes(existing.nodes)
        stores = (
            effective_settings(node.directory).get(each)
            for node in existing.nodes
            for each in ("backup_directory", "backup_archive_store")
        )
        original.check_apart(existing.nodes, [str(each) for each in stores if each])
        if existing.nodes[0].uses_systemd:
            undo.pop_all()  # the machines get its certificates, so another attempt needs the same directory
        if flags["wheels"] is not None:
            _install(existing, flags)
        arguments, is_dry_run = [*original.flags(existing.nodes), *passed], flags["dry_run"]
        restoring.restore(existing, arguments, None, flags["ssh_user"], is_dry_run=is_dry_run)
        if is_dry_run:
            return _DRY_RUN
        undo.pop_all()
    (path / _UNFINISHED).unlink(missing_ok=True)
    return Instructions(shown).for_new_site(existing.nodes, existing.gateways)


def _install(existing: Existing, flags: dict[str, Any]) -> None:
    """Prepares the machines of the nodes as `kvraft apply --no-start` does."""
    from kvraft.commands.apply import applying
    from kvraft.commands.apply.report import Report

    names = [str(each.directory) for each in existing.nodes]
    request = applying.Request(directory=existing.directory, names=names, ssh_user=flags["ssh_user"])
    applying.install(request, Report(is_dry_run=flags["dry_run"]), flags["wheels"], timeout_s=None)


def _check_unused(names: Set[str], mode: str) -> None:
    context = click.get_current_context()
    for option in context.command.params:
        is_given = context.get_parameter_source(str(option.name)) is not click.core.ParameterSource.DEFAULT
        if is_given and option.name in names:
            raise ValueError(f"{option.opts[0]} cannot be used with {mode}")


def _directory(text: str) -> Path:
    if not text or not text.isprintable():
        raise ValueError(f"{text!r} is not a usable directory name")
    read_directory(text)  # rejects an unknown ~user
    return Path(text).expanduser()


def _hosts(texts: Sequence[str]) -> list[Address]:
    return [Address.parse(each) for text in texts for each in text_files.split_list(text) or [text]]


def _setting(key: str, text: str, source: str) -> str:
    return str(parse_value(KEYS[key], text, source))


def _location(key: str, given: str, *, uses_systemd: bool) -> str:
    """Returns the value of a setting that names where the nodes write. Raises ValueError."""
    location = _setting(key, given, flag(key))
    if uses_systemd and not given.startswith(("/", "s3://")):
        raise ValueError(f"{flag(key)} is {given!r}; a directory on the nodes needs an absolute path")
    if uses_systemd and _HIDDEN_BY_UNIT.match(location):
        raise ValueError(f"{flag(key)} is {given!r}; the systemd unit hides it, so use /mnt or /srv")
    return location


def _deployment(
    directory: Path, hosts: list[Address], flags: dict[str, Any], planned: Sequence[Address]
) -> Deployment:
    """Assigns the addresses and stores of a new deployment. Raises ValueError."""
    gateway = Address(hosts[0].host, 0) if flags["gateway"] is None else Address.parse(flags["gateway"])
    uses_systemd = not is_one_machine(hosts) if flags["systemd"] is None else flags["systemd"]
    ports, first = Ports(uses_systemd=uses_systemd, planned=planned), flags["metrics_port"]
    addresses, gateway = ports.for_nodes(hosts), ports.for_gateway(gateway)
    nodes = [
        Node(
            directory=directory / f"node{number}",
            address=each,
            metrics_port=ports.for_metrics(first, each),
            uses_systemd=uses_systemd,
            id=number,
        )
        for number, each in enumerate(addresses, 1)
    ]
    media_store = str(directory / "media") if is_one_machine(hosts) and not uses_systemd else ""
    if (given := flags["media_store"]) is not None:
        media_store = _location("media_store", given, uses_systemd=uses_systemd)
    backups = "/mnt/backups" if uses_systemd else str(directory / "backups")
    if (given := flags["backup_directory"]) is not None:
        if "://" in given or re.search(r'["\\]', given) or not given.isprintable():
            raise ValueError(
                f"--backup-directory is {given!r}; it must be a path without quotes or backslashes. To "
                "upload backups, set backup_command, and backup_archive_store for the log archive"
            )
        backups = _location("backup_directory", given, uses_systemd=uses_systemd)
    name = directory.name if flags["cluster_name"] is None else flags["cluster_name"]
    return Deployment(
        directory=directory,
        cluster_name=_setting("cluster_name", name, "the cluster name (--cluster-name)"),
        nodes=nodes,
        gateway=Gateway(
            directory=directory / "gateway",
            address=gateway,
            metrics_port=ports.for_metrics(first),
            uses_systemd=uses_systemd,
        ),
        uses_systemd=uses_systemd,
        origins=[origins.normalize(each) for each in origins.split(flags["origins"])],
        media_store=media_store,
        backup_directory=backups,
    )


def _issuer(cluster_name: str, flags: dict[str, Any]) -> dict[str, Any] | None:
    """Returns the fields of `kvraft.v1.Issuer`. Raises ValueError, OSError."""
    fields = ("jwks_url", "audience_claim", "subject_claim", "user_id_prefix", "login_time_claim")
    if flags["issuer"] is None:
        for each in ("audiences", "jwks_file", "operations_per_second", "require_claim", *fields):
            if flags[each] not in (None, ()):
                raise ValueError(
                    f"options such as --{each.removesuffix('s').replace('_', '-')} need --issuer"
                )
        return None
    audience, *others = flags["audiences"] or [cluster_name]
    issuer = {"name": flags["issuer"], "audience": audience, "additional_audiences": others}
    issuer |= {each: flags[each] for each in (*fields, "operations_per_second") if flags[each] is not None}
    if flags["require_claim"]:
        issuer["required_claims"] = list(flags["require_claim"])
    if flags["jwks_file"] is not None:
        issuer["jwks"] = _key_set(flags["jwks_file"])
    return issuer


def _key_set(path: Path) -> str:
    """Returns the public keys in a JSON Web Key Set. Raises ValueError, OSError."""
    from kvraft.rpc.auth import jwks

    text = text_files.read_text(path, text_files.KEYS_BYTES_MAX)
    try:
        if "-----BEGIN" in text and not text.lstrip().startswith("{"):
            raise ValueError('it is PEM, not a JSON Web Key Set: {"keys": [...]}')
        text_files.parse_json(text)
        return jwks.normalize(text)
    except ValueError as error:
        raise ValueError(f"invalid issuer keys in {path}: {error}") from None
