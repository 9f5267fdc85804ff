"""`kvraft push`"""

from __future__ import annotations

import asyncio
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvraft.api import advice, recommended
from kvraft.api.addresses import AddressError, listen
from kvraft.process import exit_codes
from kvraft.process.logs import configure_logs
from kvraft.process.usage import EXISTING_FILE, UserPath, refuse, refuse_missing_extra
from kvraft.tls.files import TlsError

if TYPE_CHECKING:
    from kvraft.client import Client
    from kvraft.push.config import Config

_config_option = click.option("--config", "file", type=EXISTING_FILE, help="The TOML file. Required.")
_defaults_option = partial(
    click.option, "--defaults", type=recommended.parse_release, metavar="RELEASE", help=advice.DEFAULTS_HELP
)


def _load(file: Path | None, defaults: str | None, token_file: Path | None = None) -> tuple[Config, Client]:
    """Exits if the extra is missing or a setting is wrong."""
    try:
        from kvraft.push import config, https, process
    except ModuleNotFoundError as error:
        refuse_missing_extra(error, "push")
    of_group = click.get_current_context().meta
    if (file := file or of_group.get("push.config")) is None:
        raise click.UsageError("Missing option '--config'.")
    try:
        settings = config.read(file, defaults or of_group.get("push.defaults"))
        https.check_authorities()
        return settings, process.client_of(replace(settings, token_file=token_file or settings.token_file))
    except (ValueError, OSError, TlsError) as error:
        refuse(str(error))


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@_config_option
@_defaults_option(envvar="KVRAFT_DEFAULTS")
@click.pass_context
def push(context: click.Context, file: Path | None, defaults: str | None) -> None:
    """Send push notifications through APNs, FCM and Web Push.

    The worker is stateless, so you can run any number of instances. It needs the permission write:push-feed.
    `kvraft init --add push` writes its configuration. Relative paths start at the file's directory.

    \b
    defaults = "0.9"                    # the recommended settings; default: none
    endpoints = "10.0.0.1:7001,10.0.0.2:7001"  # default: $KVRAFT_ENDPOINTS
    ca_file = "ca.pem"                  # for TLS; cert_file and key_file for mTLS
    token_file = "token"                # reloaded when it changes
    metrics_address = "127.0.0.1:9601"  # /metrics, /livez, /readyz; default: none
    ttl = "1d"                          # how long providers store an alert
    per_conversation = true             # one notification for each unread chat
    badge_excludes_muted = true         # these three are false without `defaults`
    fast_recovery = true                # in an outage, retry every 15 s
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
    config, client = _load(file, defaults)
    import uvloop

    from kvraft.push import process

    configure_logs(level=config.log_level, log_format=config.log_format)
    try:
        listening = None if config.metrics_address is None else listen(config.metrics_address)
    except AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    uvloop.run(process.serve(config, client, listening))


@push.command()
@_config_option
@_defaults_option()
def check(file: Path | None, defaults: str | None) -> None:
    """Validate the configuration and its keys, without connecting.

    It names the recommended settings that the configuration lacks, which are no error.
    """
    config, _ = _load(file, defaults)
    for warning in config.warnings():
        click.echo(f"warning: {warning}", err=True)
    for line in advice.lines("push", config.recommendations, config.defaults):
        click.echo(line, err=True)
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
    config, client = _load(file, None, token_file)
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
