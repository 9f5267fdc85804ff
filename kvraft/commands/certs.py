"""`kvraft certs`: certificates for development and small installations."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import click

from kvraft.process import exit_codes
from kvraft.tls.files import TlsError

_directory = click.argument("directory", type=click.Path(file_okay=False, path_type=Path), metavar="DIR")
_days = click.option(
    "--days", type=click.IntRange(1, 3_650), default=365, show_default=True, help="Its life."
)


@click.group()
def certs() -> None:
    """Makes certificates for encrypted links, where there is no authority yet.

    DIR gets two authorities, one for callers and one for the nodes among themselves. Keep it off the nodes:
    whoever has its keys can speak as anybody. Each node, and each caller, is given a directory of its own in
    it. For more than a few machines use an authority that renews by itself, such as cert-manager, step-ca or
    Vault: a node takes new files within seconds.

    \b
    kvraft certs init certs --cluster chat
    kvraft certs node certs --id 1 --host 10.0.0.1 --host node1.example.org
    kvraft certs client certs billing
    kvraft certs show certs/node1/server.pem
    """


@certs.command()
@_directory
@click.option("--cluster", required=True, metavar="NAME", help="Whose authorities they are.")
def init(directory: Path, cluster: str) -> None:
    """Makes the two authorities of a cluster."""
    from kvraft.tls.authority import Authorities

    with _refusing():
        Authorities.create(directory, cluster)
    click.echo(f"made {directory}/client-ca.pem and {directory}/peer-ca.pem; keep their keys off the nodes")


@certs.command()
@_directory
@click.option("--id", "node_id", type=click.IntRange(1), required=True, help="Which member it is.")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    required=True,
    help="A name or address at which it is reached; repeat it.",
)
@_days
def node(directory: Path, node_id: int, hosts: tuple[str, ...], days: int) -> None:
    """Makes what one node needs; again, to renew it."""
    from kvraft.tls.authority import NODE_FILES, Authorities

    with _refusing():
        made = Authorities(directory).certify_node(node_id, hosts, timedelta(days=days))
    click.echo(f"made {made}: copy it to the node, and say in its configuration file (with its path there)")
    for key, name in NODE_FILES.items():
        click.echo(f'{key} = "{made.absolute() / name}"')


@certs.command()
@_directory
@click.argument("name")
@_days
def client(directory: Path, name: str, days: int) -> None:
    """Makes what one caller needs: a service, or a person with kvctl. Again, to renew it."""
    from kvraft.tls.authority import Authorities

    with _refusing():
        made = Authorities(directory.absolute()).certify_caller(name, timedelta(days=days))
    click.echo(made.exports)


@certs.command()
@click.argument("file", type=click.Path(dir_okay=False, exists=True, path_type=Path))
def show(file: Path) -> None:
    """Shows whose a certificate is, where it serves, and how long it lives."""
    from kvraft.tls.description import describe

    with _refusing():
        for line in describe(file):
            click.echo(line)


@contextmanager
def _refusing() -> Iterator[None]:
    """Ends the command where something cannot be made or read."""
    try:
        yield
    except TlsError as error:
        click.echo(f"kvraft: {error}", err=True)
        sys.exit(exit_codes.USAGE)
