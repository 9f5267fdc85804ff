"""kvctl media"""

from __future__ import annotations

import io
import sys
from pathlib import Path
from typing import Any, cast

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.parameters import SIZE, UINT64_MAX
from kvctl.cluster.connection import checked, connect
from kvctl.groups import CommandGroup
from kvctl.input_output import INPUT, OUTPUT
from kvctl.printing.output import Columns, show, show_each
from kvctl.printing.progress import transfer_bar
from kvctl.process.files import STDIN, STDOUT, name_of
from kvctl.settings import Command, Settings
from kvraft.config.values import seconds, size

_COLUMNS: Columns[library.MediaFile] = {
    "URI": lambda each: each.ref.uri,
    "BYTES": lambda each: each.ref.size_bytes,
    "TYPE": lambda each: to_cell(each.ref.mime_type),
    "MESSAGES": lambda each: each.references,
    "CREATED": lambda each: each.create_time,
    "EXPIRES": lambda each: each.expire_time or "never",
    "NAME": lambda each: to_cell(each.file_name),
}
_VIEWER = click.option(
    "--viewer",
    "viewer_id",
    default="",
    metavar="USER",
    help="Read with this user's permissions (default: as the application).",
)


@click.group(cls=CommandGroup)
def media() -> None:
    """Upload and download the files of messages.

    A file is named by its URI, kvraft://media/USER/ID. Its owner and the recipients of the messages that
    reference it can read it. Transfers show a progress bar if stderr is a terminal.

    \b
    kvctl device add alice phone
    kvctl device add bob phone
    uri=$(kvctl media upload alice avatar.png)
    kvctl msg send alice bob "" --type image --media "$uri"
    kvctl media download "$uri" -f copy.png --viewer bob
    """


@media.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("file", type=INPUT)
@click.option(
    "--mime-type", default="", metavar="TYPE", help="MIME type (default: guessed from the file's extension)."
)
@click.option(
    "--id",
    "media_id",
    default="",
    metavar="ID",
    help="Media ID; retries with the same ID are deduplicated (default: generated).",
)
@click.option(
    "--name", "file_name", default="", metavar="NAME", help="Name under which readers save the file."
)
@click.option(
    "--ttl",
    "ttl_s",
    type=seconds(at_least=1),
    help="Delete the file after this time (default: the node's media lifetime).",
)
def upload(settings: Settings, /, *, user_id: str, file: Path, **options: Any) -> None:
    """Store a file for a user and print its URI.

    FILE may be - for stdin. By default, a file that no message references is deleted after 24 hours. Exits
    with code 2 if the file is too large, or 5 if the user's quota is exhausted.

    \b
    kvctl media upload alice avatar.png --id avatar
    """
    with connect(settings) as client:
        stored = upload_file(client, user_id, file, **options)
    show(settings, stored, stored.uri)


def upload_file(client: library.SyncClient, user_id: str, file: Path, **options: Any) -> library.Media:
    """Uploads a file, or stdin, with a progress bar."""
    source = io.BufferedReader(cast(io.RawIOBase, sys.stdin.buffer)) if file == STDIN else file
    if not isinstance(source, Path) and not source.peek(1):  # usually because its producer has failed
        raise click.UsageError("stdin is empty")
    with checked(), transfer_bar("uploading") as progress:
        try:
            return client.media.upload(user_id, source, progress=progress, **options)
        except library.InvalidArgument as error:
            if error.reason == "MEDIA_TOO_LARGE":
                error.add_note(f"{name_of(file)} was not uploaded.")
            raise


@media.command(cls=Command)
@click.argument("uri")
@click.option("-f", "--file", type=OUTPUT, metavar="FILE", help="Output file (default: stdout).")
@_VIEWER
@click.option("--offset", type=SIZE, default=0, help="Position of the first byte to read.")
@click.option(
    "--length", type=size(1, UINT64_MAX), help="Maximum number of bytes to read (default: to the end)."
)
@consistency_option
def download(
    settings: Settings, /, *, uri: str, file: Path | None, length: int | None, **options: Any
) -> None:
    """Download a file or a range of it.

    A whole file is verified against its SHA-256, and FILE is created or replaced only after that. The
    download resumes on another node after a failover. Exits with code 1 if the file does not exist, may not
    be read or is damaged.

    \b
    kvctl media download kvraft://media/alice/avatar -f copy.png
    kvctl media download kvraft://media/alice/avatar --length 4 | od -c
    """
    if file is None and sys.stdout.isatty():
        raise click.UsageError("stdout is a terminal: specify --file, or redirect the output")
    if file == STDOUT:
        file = None
    with connect(settings) as client, checked(), transfer_bar("downloading") as progress:
        result = client.media.download(
            uri, file or sys.stdout.buffer, length=length or 0, progress=progress, **options
        )
    if file is not None:
        show(settings, result)


@media.command(cls=Command)
@click.argument("uri")
@_VIEWER
@consistency_option
def info(settings: Settings, *, uri: str, viewer_id: str, consistency: library.Consistency) -> None:
    """Show a file's metadata.

    Exits with code 1 if the file does not exist or may not be read.

    \b
    kvctl media info kvraft://media/alice/avatar
    """
    with connect(settings) as client, checked():
        found = client.media.get(uri, viewer_id=viewer_id, consistency=consistency)
    file = found.file
    show(
        settings,
        found,
        f"owner     {to_cell(file.user_id)}",
        *([f"name      {to_cell(file.file_name)}"] if file.file_name else []),
        f"type      {to_cell(file.ref.mime_type)}",
        f"bytes     {file.ref.size_bytes}",
        f"sha256    {file.ref.sha256.hex()}",
        f"messages  {file.references}",
        f"created   {file.create_time.isoformat()}",
        f"expires   {file.expire_time.isoformat() if file.expire_time else 'never'}",
    )


@media.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@click.option("--usage", is_flag=True, help="Print only the user's usage and quota.")
@consistency_option
def list_(settings: Settings, *, user_id: str, usage: bool, consistency: library.Consistency) -> None:
    """List a user's files, ordered by ID.

    \b
    kvctl media list alice
    kvctl media list alice --usage
    """
    with connect(settings) as client:
        if not usage:
            show_each(settings, list(client.media.all(user_id, consistency=consistency)), _COLUMNS)
            return
        page = client.media.list(user_id, page_size=1, consistency=consistency)
    show(
        settings,
        page,
        f"files  {page.used_files}",
        f"bytes  {page.used_bytes}",
        f"quota  {page.quota_bytes or 'none'}",
        without=("files", "next_page_token"),
    )


@media.command(cls=Command)
@click.argument("uri")
@click.option(
    "--whole-file",
    is_flag=True,
    help="For the URI of a forwarded message, delete the file, not only the access that the message gave.",
)
def delete(settings: Settings, *, uri: str, whole_file: bool) -> None:
    """Delete a file for all readers, if it exists.

    Messages that reference the file are unchanged.

    \b
    kvctl media delete kvraft://media/alice/avatar
    """
    with connect(settings) as client, checked():
        result = client.media.delete(uri, whole_file=whole_file)
    show(settings, result, "deleted" if result.deleted else "no such file")


@media.command(cls=Command)
@click.option(
    "--delete-unknown",
    is_flag=True,
    help="Also delete stored files that this cluster has no record of. Raise --timeout for a large store.",
)
def adopt(settings: Settings, *, delete_unknown: bool) -> None:
    """Make this cluster the owner of the media store.

    Only the owner uploads and deletes files. Run it after a restore, once the original cluster is gone, or
    after replacing a lost store.

    \b
    kvctl media adopt
    """
    with connect(settings) as client:
        result = client.media.adopt_store(delete_unknown=delete_unknown)
    deleted = f"; deleted {result.deleted_files} unknown files" if delete_unknown else ""
    show(settings, result, f"adopted the media store{deleted}")
