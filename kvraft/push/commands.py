"""`kvraft push`"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
import structlog

from kvraft.api.addresses import AddressError, listen
from kvraft.config.flags import given, read_flags, setting_flags
from kvraft.config.reader import declared
from kvraft.process import exit_codes
from kvraft.process.logs import configure_logs
from kvraft.process.usage import UserPath, refuse, refuse_missing_extra
from kvraft.push.config import Config
from kvraft.tls.files import TlsError

if TYPE_CHECKING:
    from kvraft.client import Client

_flags = setting_flags(Config, declared(Config).keys() - {"providers"})


def _load(flags: Mapping[str, Any]) -> tuple[Config, Client]:
    """Returns the settings and their client. Exits if the extra is missing or a setting is invalid."""
    try:
        from kvraft.push import https, process
    except ModuleNotFoundError as error:
        refuse_missing_extra(error, "push")
    if "file" not in (flags := click.get_current_context().meta[__name__] | given(flags)):
        raise click.UsageError("Missing option '--config'.")
    try:
        config = read_flags(Config, flags)
        https.check_authorities()
        return config, process.client_of(config)
    except (ValueError, OSError, TlsError) as error:
        refuse(str(error))


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@_flags
@click.pass_context
def push(context: click.Context, /, **flags: Any) -> None:
    """Send push notifications through APNs, FCM and Web Push.

    The worker is stateless, so you can run any number of instances. It needs the permission write:push-feed.
    `kvraft init --add push` writes its configuration. Relative paths start at the file's directory.

    \b
    endpoints = "10.0.0.1:7001,10.0.0.2:7001"
    ca_file = "ca.pem"
    token_file = "token"

    \b
    [providers.apns]         # the name with which devices set their tokens
    type = "apns"            # default: the name
    key_file = "AuthKey.p8"
    key_id = "ABC123DEFG"
    team_id = "DEF123GHIJ"
    topic = "org.example.chat"
    sandbox = false          # or url = "https://api.push.apple.com:2197"

    \b
    [providers.fcm]
    key_file = "service-account.json"

    \b
    [providers.webpush]
    key_file = "vapid.pem"   # from `kvraft push key`
    subject = "mailto:ops@example.org"
    allowed_hosts = ["push.example.org"]  # with subdomains; default: the browsers' services
    """
    context.meta[__name__] = given(flags)  # they also apply to a subcommand
    if context.invoked_subcommand is not None:
        return
    config, client = _load(flags)
    import uvloop

    from kvraft.push import process

    configure_logs(level=config.log_level, log_format=config.log_format)
    for notice in config.notices:
        structlog.get_logger(__name__).warning(notice)
    try:
        listening = None if config.metrics_address is None else listen(config.metrics_address)
    except AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    uvloop.run(process.serve(config, client, listening))


@push.command()
@_flags
def check(**flags: Any) -> None:
    """Validate the configuration and its keys, without connecting.

    It names the settings that are ignored, which are no error.
    """
    config, _ = _load(flags)
    for warning in config.warnings():
        click.echo(f"warning: {warning}", err=True)
    for notice in config.notices:
        click.echo(notice, err=True)
    click.echo(f"good: providers {', '.join(config.providers)}")


@push.command()
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="[DEVICE]", default="")
@setting_flags(Config, keys=())
@click.option(
    "--token-file",
    metavar="FILE",
    envvar="KVRAFT_TOKEN_FILE",
    help="A token that can read the user, which the worker's cannot. Default: $KVRAFT_TOKEN_FILE.",
)
def test(user_id: str, device_id: str, **flags: Any) -> None:
    """Send an alert to a user's devices, and print the responses.

    Deletes no token. Exits with 1 unless the providers accepted all alerts.
    """
    config, client = _load(flags)
    from kvraft.client import KvraftError, PermissionDenied
    from kvraft.push import process
    from kvraft.push.provider import Result

    try:
        outcomes = asyncio.run(process.test(config, client, user_id, device_id))
    except PermissionDenied as error:
        refuse(f"{error}; pass --token-file with a token that can read the user", exit_codes.UNEXPECTED)
    except (KvraftError, ValueError) as error:
        refuse(str(error), exit_codes.UNEXPECTED)
    if not outcomes:
        refuse(f"{f'{user_id} {device_id}'.strip()} has no push token", exit_codes.UNEXPECTED)
    for device, outcome in outcomes.items():
        line = f"{device}: {outcome.result}: {outcome.reason} {outcome.body.decode(errors='replace')}"
        click.echo(" ".join("".join(each if each.isprintable() else " " for each in line).split()))
    sys.exit(int(any(each.result is not Result.SENT for each in outcomes.values())))


@push.command()
@click.argument("file", type=UserPath(dir_okay=False, path_type=Path))
def key(file: Path) -> None:
    """Print the public key for Web Push subscriptions.

    Creates the private key in FILE if that does not exist. Keep it: subscriptions work only with their key.
    """
    from kvraft.push import keys

    try:
        if not file.exists():
            keys.create_p256(file)
        click.echo(keys.public_text(keys.read_p256(file)))
    except (ValueError, OSError) as error:
        refuse(str(error))
