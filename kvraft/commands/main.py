"""The `kvraft` command line. It defines the commands that run a node, a local cluster or the demo, and
imports the others from their packages."""

from __future__ import annotations

import sys
import traceback
from pathlib import Path
from typing import Any

import click

from kvraft.api import removed
from kvraft.commands.certs import certs
from kvraft.commands.init_command import init
from kvraft.config.flags import SettingOption, read_flags, read_flags_or_refuse, setting_flags
from kvraft.config.settings import TOPICS, ServerConfig, as_toml
from kvraft.config.values import ConfigError, ExplainedError, Kind, duration, read_directory
from kvraft.console.commands import console
from kvraft.etcd.commands import etcd
from kvraft.gateway.commands import gateway
from kvraft.process import exit_codes, log_output, reload_socket, repeated_options, shortages, signals
from kvraft.process.descriptors import TooFewDescriptorsError
from kvraft.process.logs import configure_logs
from kvraft.process.usage import EXISTING_DIRECTORY, check_python, refuse
from kvraft.push.commands import push
from kvraft.restore.commands import inspect, recover, restore
from kvraft.version import __version__, described

SERVE_HELP = """Run a node until SIGTERM or Ctrl-C.

A node needs an ID, a cluster name and its own data directory. To bootstrap a cluster, give every node the
same list of initial members. To join an existing cluster, pass the invitation from `kvctl member add` to
--join. Use `kvctl member` for all later membership changes. `kvraft init` writes a secured configuration.

\b
Three nodes on this machine, each in its own terminal:
  kvraft serve --node-id 1 --data-dir data/1 --config cluster.toml
  kvraft serve --node-id 2 --data-dir data/2 --config cluster.toml
  kvraft serve --node-id 3 --data-dir data/3 --config cluster.toml

\b
with this cluster.toml:
  cluster_name = "chat"
  initial_members = [
    { id = 1, client_address = "127.0.0.1:7001", peer_address = "127.0.0.1:7002" },
    { id = 2, client_address = "127.0.0.1:7003", peer_address = "127.0.0.1:7004" },
    { id = 3, client_address = "127.0.0.1:7005", peer_address = "127.0.0.1:7006" },
  ]

\b
or without a file, using the same --initial-member flags for every node:
  kvraft serve --node-id 1 --cluster-name chat --data-dir data/1 \\
    --initial-member 1=127.0.0.1:7001,127.0.0.1:7002 \\
    --initial-member 2=127.0.0.1:7003,127.0.0.1:7004 \\
    --initial-member 3=127.0.0.1:7005,127.0.0.1:7006

Each setting is a flag (--node-id), an environment variable (KVRAFT_NODE_ID) and a key in the configuration
file (node_id). Flags override variables, which override the file.

\b
Exit codes:
"""
SERVE_HELP += "".join(f"  {code}  {meaning}\n" for code, meaning in exit_codes.MEANINGS.items())


def _read_data_directory(value: str) -> Path:
    if (path := read_directory(value)).exists() and not path.is_dir():
        raise ExplainedError(f"{path} is not a directory")
    return path


_DIRECTORY = Kind("the path of a directory", "DIRECTORY", _read_data_directory)
_node_flags = setting_flags(ServerConfig, file_variable="KVRAFT_CONFIG")


class _NodeCommand(click.Command):
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Writes the general options, then one section for each topic of a node's settings."""
        sections: dict[str, list[tuple[str, str]]] = {"Options": []}
        topic = "Options"
        for each in self.get_params(ctx):
            topic = TOPICS.get(str(each.name), topic) if isinstance(each, SettingOption) else "Options"
            if record := each.get_help_record(ctx):
                sections.setdefault(topic, []).append(record)
        for topic, records in sections.items():
            with formatter.section(topic):
                formatter.write_dl(records)


class _Root(click.Group):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        repeated_options.check(ctx, args, repeated_options.resembles_list)
        return super().parse_args(ctx, args)


@click.group(cls=_Root, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(described(), message="%(prog)s %(version)s")
def main() -> None:
    """kvraft: a replicated store for messaging back ends."""


@main.command(cls=_NodeCommand, help=SERVE_HELP)
@click.option(
    "--stop-at-eof",
    is_flag=True,
    help="Stop when stdin closes, so that the node cannot outlive its parent process.",
)
@_node_flags
def serve(*, stop_at_eof: bool, **flags: Any) -> None:
    check_python()
    if stop_at_eof:
        signals.stop_at_eof()
    config = read_flags_or_refuse(ServerConfig, flags)
    configure_logs(
        level=config.log_level, log_format=config.log_format, node=config.node_id, cluster=config.cluster_name
    )
    import uvloop

    from kvraft.server import main as server
    from kvraft.tls.files import TlsError

    try:
        code = uvloop.run(server.run(config, lambda: read_flags(ServerConfig, flags)))
    except (ConfigError, TooFewDescriptorsError, TlsError) as error:
        refuse(str(error))
    sys.exit(code)


@main.group("config")
def config_commands() -> None:
    """Validate or print a node configuration."""


@config_commands.command(cls=_NodeCommand)
@_node_flags
def check(**flags: Any) -> None:
    """Validate a configuration without starting a node.

    Takes the same settings as `kvraft serve`, and also checks the certificates and the backup key. Exits with
    2 on an error. It also lists the settings that are ignored.

    \b
    kvraft config check --config /etc/kvraft/kvraft.toml --node-id 1
    """
    config = read_flags_or_refuse(ServerConfig, flags)
    from kvraft.server import initial_auth
    from kvraft.server.tls import NodeTls
    from kvraft.tls.files import TlsError

    try:
        for warning in (*NodeTls(config).check(), *initial_auth.check(config)):
            click.echo(f"warning: {warning}", err=True)
        _check_backup_key(config)
    except (ConfigError, TlsError) as error:
        refuse(str(error))
    for notice in config.notices:
        click.echo(f"warning: {notice}", err=True)
    click.echo(f"good: node {config.node_id} of cluster {config.cluster_name!r}, data in {config.data_dir}")


def _check_backup_key(config: ServerConfig) -> None:
    """Raises ConfigError. A node starts with such a key, but all its backups fail."""
    from kvraft.api import text_files
    from kvraft.backup.frames import KEY_BYTES_MIN

    file = config.backup_key_file
    if file is None or (config.backup_directory is None and not config.backup_archive_interval_ms):
        return
    try:
        size_bytes = len(text_files.read_key(file))
    except OSError as error:
        raise ConfigError(f"backup_key_file {file} cannot be read: {error.strerror}") from error
    if size_bytes < KEY_BYTES_MIN:
        raise ConfigError(
            f"backup_key_file {file} has {size_bytes} bytes; at least {KEY_BYTES_MIN} are required"
        )


@config_commands.command("show", cls=_NodeCommand)
@_node_flags
def show_config(**flags: Any) -> None:
    """Print the effective settings and their sources as TOML.

    \b
    kvraft config show --config /etc/kvraft/kvraft.toml --node-id 1
    """
    for line in as_toml(read_flags_or_refuse(ServerConfig, flags)):
        click.echo(line)


@main.command()
@click.option("--nodes", type=click.IntRange(1, 9), default=3, show_default=True, help="Nodes per cell.")
@click.option(
    "--cells",
    type=click.IntRange(1, 16),
    default=1,
    show_default=True,
    help="Number of cells (Raft groups). Shards are spread evenly if an open cell has none. A later run may "
    "raise the number, but not lower it.",
)
@click.option(
    "--data-dir",
    type=_DIRECTORY,
    required=True,
    help="Directory for the data and logs of the nodes. It is kept after the cluster stops.",
)
@click.option(
    "--base-port",
    type=click.IntRange(1, 65_000),
    default=7001,
    show_default=True,
    help="First port to use. Each node takes two consecutive ports: client, then peer.",
)
@click.option(
    "--secure",
    is_flag=True,
    help="Enable TLS on the client and peer ports. Certificates are stored in DATA_DIR/certs.",
)
@click.option(
    "--auth",
    is_flag=True,
    help="Add mTLS, RBAC with a least-privilege service role, a local JWT issuer and the gateway. Tokens are "
    "stored in DATA_DIR/auth.",
)
@click.option("--defaults", hidden=True)
@click.option(
    "--gateway", is_flag=True, help="Also run the gateway, on the first port after those of the nodes."
)
@click.option(
    "--allow-origin",
    "origins",
    multiple=True,
    metavar="ORIGIN",
    help="Allow pages from this origin, such as http://localhost:8000, to call the gateway. Repeatable; "
    "implies --gateway.",
)
@click.option(
    "--gateway-config",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="TOML file with further settings of the gateway, as for `kvraft gateway --config`. Implies "
    "--gateway.",
)
@click.option(
    "--etcd",
    "etcd_address",
    is_flag=False,
    flag_value="127.0.0.1:2379",
    metavar="[HOST:PORT]",
    help="Also serve the etcd API at this address (127.0.0.1:2379 if none is given).",
)
def dev(*, data_dir: Path, defaults: str | None, **options: Any) -> None:
    """Run a local development cluster until Ctrl-C.

    Each node is a separate process, so you can kill one to test failover. It is restarted the next time you
    run this command. Data is kept between runs.
    """
    check_python()
    if defaults is not None:
        click.echo(f"kvraft: warning: {removed.notice('--defaults')}", err=True)
    from kvraft.commands import dev as cluster

    log_output.make_nonblocking("stdout")
    sys.exit(cluster.run(data_directory=data_dir, **options))


@main.command()
@click.argument("directory", metavar="DIR", type=EXISTING_DIRECTORY)
@click.argument("names", metavar="[NAME]...", nargs=-1)
@click.option(
    "--wheels",
    type=EXISTING_DIRECTORY,
    help="Install the wheels in this directory, such as dist. They are kept in DIR/wheels for later runs.",
)
@click.option("--ssh-user", metavar="USER", help="The user on the machines (default: as for ssh).")
@click.option("--dry-run", is_flag=True, help="Print the changes, and make none.")
@click.option(
    "--overwrite",
    is_flag=True,
    help="Replace files that were edited on a machine. Their copies stay there, in /etc/kvraft/replaced.",
)
@click.option(
    "--adopt-data",
    is_flag=True,
    help="Accept data that another machine has written as the node's own, as after moving its disk.",
)
@click.option(
    "--accept-local-backups",
    is_flag=True,
    help="Accept a new backup directory on the root or data file system. Copy its files elsewhere yourself.",
)
@click.option("--no-start", is_flag=True, help="Start and restart nothing, as before a restore.")
@click.option(
    "--timeout",
    "timeout_s",
    type=duration(1, 86_400, "s"),
    default=300,
    show_default=True,
    help="Maximum time for each process to become ready.",
)
@click.option("--uninstall", is_flag=True, help="Stop the processes, and remove everything but their data.")
@click.option(
    "--delete-data",
    is_flag=True,
    help="With --uninstall: also delete the nodes' data. Backups and a shared media store stay.",
)
def apply(**options: Any) -> None:
    """Install, change or upgrade a deployment on its machines.

    Brings the machines to the state of DIR, which `kvraft init` has written: the software, configuration,
    secrets, endpoints and systemd units. It restarts only what has changed, one node at a time, and waits
    until each is ready. A NAME, such as node2, gateway or cell1, limits it to that subdirectory.

    The machines need SSH access as root or with passwordless sudo. The exit code is 2 if a prerequisite is
    missing and no service was changed, and 1 if a later step has failed. Run it again to continue.

    \b
    kvraft apply chat --wheels dist
    kvraft apply chat --dry-run
    kvraft apply chat gateway
    kvraft apply chat node3 --uninstall --delete-data
    """
    from kvraft.commands.apply import command

    command.run(**options)


@main.command("dev-token")
@click.argument("user_id", metavar="USER")
@click.option("--data-dir", type=_DIRECTORY, required=True, help="Data directory of `kvraft dev --auth`.")
@click.option("--device", default="", help="Restrict the token to this device ID (default: all devices).")
@click.option(
    "--lifetime-s",
    type=duration(1, 86_400, "s"),
    default=3_600,
    show_default=True,
    help="Token lifetime.",
)
def dev_token(*, user_id: str, data_dir: Path, device: str, lifetime_s: int) -> None:
    """Print a development JWT for an end user.

    The token is signed by the local issuer of `kvraft dev --auth`.
    """
    from kvraft.local.issuer import LocalIssuer

    if not LocalIssuer.exists(data_dir):
        refuse(f"{data_dir} has no JWT issuer: run `kvraft dev --auth --data-dir {data_dir}` first")
    try:
        click.echo(LocalIssuer(data_dir).mint(user_id, device_id=device, lifetime_s=lifetime_s))
    except ValueError as error:
        refuse(str(error))


@main.command(hidden=True)
@click.argument("path", metavar="SOCKET", envvar=reload_socket.VARIABLE)
def reload(path: str) -> None:
    """Reload a node or gateway, and fail if it rejects its files. The systemd units run this."""
    if (problem := reload_socket.request(path)) is not None:
        refuse(f"reload failed: {problem}")


@main.command(hidden=True)
def version() -> None:
    """Print the version number."""
    click.echo(__version__)


@main.command()
@click.option(
    "--data-dir",
    type=_DIRECTORY,
    help="Empty directory for the data of the nodes (default: a temporary directory).",
)
@click.option(
    "--cells",
    is_flag=True,
    help="Run the sharding demo instead: grow a secured cluster from 1 cell to 4 (12 nodes) while users "
    "chat and leaders are killed.",
)
def demo(data_dir: Path | None, *, cells: bool) -> None:
    """Run a messaging and failover demo on a local cluster.

    Sends messages to offline users, blocked users and groups, kills the leader, and counts the deliveries.
    Exits with 0 only if no message was lost, duplicated or out of order.
    """
    check_python()
    from kvraft import demo as demonstration
    from kvraft.local.child_nodes import TemporaryDirectory

    log_output.make_nonblocking("stdout")
    if data_dir is None:
        with TemporaryDirectory("kvraft-demo-") as temporary:
            sys.exit(demonstration.main(temporary, cells=cells))
    try:
        data_dir.mkdir(parents=True, exist_ok=True)
        is_empty = not any(data_dir.iterdir())
    except OSError as error:
        refuse(f"the directory {data_dir} cannot be used: {error}")
    if not is_empty:
        refuse(f"--data-dir {data_dir} is not empty; the demo requires an empty directory")
    sys.exit(demonstration.main(data_dir, cells=cells))


for command in (certs, console, etcd, gateway, init, inspect, push, recover, restore):
    main.add_command(command)


def run() -> int:
    """Runs the command line, and returns the exit code. An expected error is printed as one sentence, and any
    other with its traceback."""
    log_output.make_nonblocking("stderr")
    try:
        main(prog_name="kvraft")
        code = exit_codes.OK
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else exit_codes.UNEXPECTED
    except OSError as error:
        click.echo(f"kvraft: {error}", err=True)
        code = exit_codes.UNEXPECTED
    except BaseException as error:  # noqa: BLE001 - the end of the process
        if (problem := shortages.describe(error)) is None:
            traceback.print_exc()
            problem = "unexpected error; this is a bug, please report it with the traceback above"
        click.echo(f"kvraft: {problem}", err=True)
        code = exit_codes.UNEXPECTED
    log_output.finish()
    return code
