"""`kvraft push`"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click
import structlog

from kvraft.api import removed
from kvraft.api.addresses import AddressError, listen
from kvraft.process import exit_codes
from kvraft.process.logs import configure_logs
from kvraft.process.usage import EXISTING_FILE, UserPath, refuse, refuse_missing_extra
from kvraft.tls.files import TlsError

if TYPE_CHECKING:
    from kvraft.client import Client
    from kvraft.push.config import Config

_config_option = click.option("--config", "file", type=EXISTING_FILE, help="The TOML file. Required.")
_defaults_option = click.option("--defaults", hidden=True)
_DEFAULTS_VARIABLE = "KVRAFT_DEFAULTS"


def _notices(config: Config, defaults: str | None) -> Iterator[str]:
    """Yields a message for each removed setting in use."""
    yield from (removed.notice(f"the key {key}") for key in config.ignored_keys)
    if defaults or click.get_current_context().meta.get("push.defaults"):
        yield removed.notice("--defaults")
    if os.environ.get(_DEFAULTS_VARIABLE):
        yield removed.notice(_DEFAULTS_VARIABLE)


def _load(file: Path | None, token_file: Path | None = None) -> tuple[Config, Client]:
    """Exits if the extra is missing or a setting is wrong."""
    try:
        from kvraft.push import config, https, process
    except ModuleNotFoundError as error:
        refuse_missing_extra(error, "push")
    if (file := file or click.get_current_context().meta.get("push.config")) is None:
        raise click.UsageError("Missing option '--config'.")
    try:
        settings = config.read(file)
        https.check_authorities()
        return settings, process.client_of(replace(settings, token_file=token_file or settings.token_file))
    except (ValueError, OSError, TlsError) as error:
        refuse(str(error))


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@_config_option
@_defaults_option
@click.pass_context
def push(context: click.Context, file: Path | None, defaults: str | None) -> None:
    """Send push notifications through APNs, FCM and Web Push.

    The worker is stateless, so you can run any number of instances. It needs the permission write:push-feed.
    `kvraft init --add push` writes its configuration. Relative paths start at the file's directory.

    \b
    endpoints = "10.0.0.1:7001,10.0.0.2:7001"  # default: $KVRAFT_ENDPOINTS
    ca_file = "ca.pem"                  # for TLS; cert_file and key_file for mTLS
    token_file = "token"                # reloaded when it changes
    metrics_address = "127.0.0.1:9601"  # /metrics, /livez, /readyz; default: none
    ttl = "1d"                          # how long providers store an alert
    badge_excludes_muted = true         # false: the badge counts muted chats
    log_level = "info"
    log_format = "text"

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
    if context.invoked_subcommand is not None:
        context.meta.update({"push.config": file, "push.defaults": defaults})
        return
    config, client = _load(file)
    import uvloop

    from kvraft.push import process

    configure_logs(level=config.log_level, log_format=config.log_format)
    for notice in _notices(config, defaults):
        structlog.get_logger(__name__).warning(notice)
    try:
        listening = None if config.metrics_address is None else listen(config.metrics_address)
    except AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    uvloop.run(process.serve(config, client, listening))


@push.command()
@_config_option
@_defaults_option
def check(file: Path | None, defaults: str | None) -> None:
    """Validate the configuration and its keys, without connecting.

    It names the settings that are ignored, which are no error.
    """
    config, _ = _load(file)
    for warning in config.warnings():
        click.echo(f"warning: {warning}", err=True)
    for notice in _notices(config, defaults):
        click.echo(notice, err=True)
    click.echo(f"good: providers {', '.join(config.providers)}")


@push.command()
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="[DEVICE]", default="")
@_config_option
@click.option(
    "--token-file",
    type=EXISTING_FILE,
    envvar="KVRAFT_TOKEN_FILE",
    help="A token that can read the user, which the worker's cannot. Default: $KVRAFT_TOKEN_FILE.",
)
def test(user_id: str, device_id: str, file: Path | None, token_file: Path | None) -> None:
    """Send an alert to a user's devices, and print the responses.

    Deletes no token. Exits with 1 unless the providers accepted all alerts.
    """
    config, client = _load(file, token_file)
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
