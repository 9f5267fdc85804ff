"""`kvraft certs`: certificates for development and small installations."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvraft.api.shards import CELL_ID_MAX
from kvraft.config.values import duration
from kvraft.process.directories import absolute
from kvraft.process.usage import refuse
from kvraft.tls.files import TlsError

if TYPE_CHECKING:
    from kvraft.tls.authority import Authorities

_directory = click.argument("directory", type=click.Path(file_okay=False, path_type=Path), metavar="DIR")
_days = click.option(
    "--days",
    type=duration(1, 3_650, "d", float),
    default=365,
    show_default=True,
    help="Certificate lifetime.",
)


@click.group()
def certs() -> None:
    """Create CAs and certificates for TLS and mTLS.

    DIR holds a client CA, a peer CA, and a subdirectory for each node and client. Keep DIR off the nodes: the
    CA keys can impersonate any client or member. For larger installations, use a CA with automatic renewal,
    such as cert-manager, step-ca or Vault. Nodes reload changed certificate files within seconds.

    \b
    kvraft certs init certs --cluster chat
    kvraft certs node certs --id 1 --host 10.0.0.1 --host node1.example.org
    kvraft certs client certs billing
    kvraft certs renew certs
    kvraft certs show certs/node1/server.pem
    """


@certs.command()
@_directory
@click.option(
    "--cluster", required=True, metavar="NAME", help="Cluster name, used in the subject of both CAs."
)
def init(directory: Path, cluster: str) -> None:
    """Create the client CA and the peer CA in DIR."""
    from kvraft.tls.authority import Authorities

    with _refusing():
        Authorities.create(directory, cluster)
    click.echo(
        f"created {directory}/client-ca.pem and {directory}/peer-ca.pem; keep their keys off the nodes"
    )


@certs.command()
@_directory
@click.option("--id", "node_id", type=click.IntRange(1), required=True, help="Member ID of the node.")
@click.option(
    "--cell",
    type=click.IntRange(0, CELL_ID_MAX),
    default=0,
    help="Cell of the node. Cells other than 0 have a subdirectory, DIR/cellN.",
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    required=True,
    help="DNS name or IP address that clients or peers use to reach the node. Repeatable.",
)
@_days
@click.option("--replace", is_flag=True, help="Change all hosts even while the node runs from DIR.")
def node(
    *, directory: Path, node_id: int, cell: int, hosts: tuple[str, ...], days: float, replace: bool
) -> None:
    """Issue or renew a node's server and peer certificates.

    Present certificates with other hosts or another CA are saved in DIR/replaced. The server certificate also
    has the name kvraft.internal, so that one gRPC channel can verify all nodes.
    """
    from kvraft.storage.data_directory import is_in_use
    from kvraft.tls.authority import NODE_FILES, Authorities, canonical_host, hosts_of, node_directory

    with _refusing():
        authorities, own = Authorities(directory), node_directory(directory, node_id, cell)
        present = hosts_of(own / "peer.pem")
        is_move = present and set(present).isdisjoint(map(canonical_host, hosts))
        if is_move and not replace and is_in_use(own / "data"):
            raise TlsError(
                f"node {node_id} is running with the certificates in {own}, for {', '.join(present)}; "
                "nothing was written. For another node, use its --id and --cell. To move this one, also give "
                "its present host, or --replace"
            )
        _save(authorities, own, hosts)
        made = authorities.certify_node(node_id, hosts, timedelta(days=days), cell=cell)
    click.echo(f"created {made}: copy it to the node and add these settings, adjusting the paths")
    for key, name in NODE_FILES.items():
        click.echo(f'{key} = "{made.absolute() / name}"')


@certs.command()
@_directory
@click.argument("name")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="Also issue a server certificate for this DNS name or IP address, as a gateway needs. Repeatable.",
)
@_days
def client(directory: Path, name: str, hosts: tuple[str, ...], days: float) -> None:
    """Issue or renew a client certificate.

    NAME identifies the service or operator. Prints the environment variables that kvctl needs to use it.
    """
    from kvraft.tls.authority import Authorities

    with _refusing():
        authorities = Authorities(absolute(directory))
        if hosts:
            _save(authorities, authorities.caller_directory(name, is_server=True), hosts)
        made = authorities.certify_caller(name, timedelta(days=days), hosts)
    click.echo(made.exports)


@certs.command()
@_directory
@_days
def renew(directory: Path, days: float) -> None:
    """Renew all certificates in DIR, even expired ones.

    DIR may be a deployment from `kvraft init`. A CA is extended if it would expire first. Keys and names stay
    the same, so the new files can be installed in any order. Certificates from other CAs are not changed.
    """
    from kvraft.tls.authority import Authorities

    with _refusing():
        results = Authorities(directory).renew(timedelta(days=days))
    for path, is_renewed in sorted(results.items()):
        click.echo(f"renewed {path}" if is_renewed else f"skipped {path}, which is from another CA")
    click.echo(f"\nProcesses that run from {directory} reload their files. Give the others the new ones.")
    if any(directory.glob("*/*.service")):
        click.echo(f"With systemd, run `kvraft apply {shlex.quote(str(directory))}`.")


@certs.command()
@click.argument("file", type=click.Path(dir_okay=False, exists=True, path_type=Path))
def show(file: Path) -> None:
    """Show a certificate's subject, hosts, usage and expiry."""
    from kvraft.tls.description import describe

    with _refusing():
        for line in describe(file):
            click.echo(line)


def _save(authorities: Authorities, directory: Path, hosts: Sequence[str]) -> None:
    from kvraft.tls.authority import SHARED_NAME, hosts_of

    if (copy := authorities.save_unless_renewed(directory, hosts)) is not None:
        names = ", ".join(each for each in hosts_of(copy / "server.pem") if each != SHARED_NAME)
        click.echo(f"warning: replacing the certificates for {names}; they are saved in {copy}", err=True)


@contextmanager
def _refusing() -> Iterator[None]:
    """Ends the command where something cannot be made or read."""
    try:
        yield
    except (TlsError, OSError) as error:
        refuse(str(error))
