"""kvctl issuer"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kvctl.arguments.parameters import operations_option
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.input_output import INPUT
from kvctl.printing.output import Columns, show, show_each, warn
from kvctl.process.files import read_input
from kvctl.settings import Command, Settings, pass_settings
from kvraft.api import text_files
from kvraft.api.subjects import user_id_of

if TYPE_CHECKING:
    from kvraft.client import Issuer, SyncClient

DOWNLOAD_WAIT_S = 12.0
KEYS_LISTED_MAX = 10

_COLUMNS: Columns[Issuer] = {
    "ISSUER": lambda each: each.name,
    "AUDIENCE": lambda each: " ".join((each.audience, *each.additional_audiences)),
    "KEYS": lambda each: _keys_text(_key_ids(each)),
    "OPERATIONS/S": lambda each: each.operations_per_second or "any",
    "JWKS URL": lambda each: each.jwks_url or "-",
    "USER ID": lambda each: (
        f"{each.user_id_prefix}<{each.subject_claim or 'sub'}>" + (" (shared)" if each.shared_users else "")
    ),
    "LOGIN TIME": lambda each: each.login_time_claim or "iat",
}
_REQUIREMENTS: Columns[Issuer] = {"REQUIRED CLAIMS": lambda each: " ".join(each.required_claims) or "-"}


def _key_ids(found: Issuer) -> list[str]:
    return [key["kid"] for key in json.loads(found.jwks)["keys"]] if found.jwks else []


def _keys_text(key_ids: list[str]) -> str:
    return f"{len(key_ids):,} keys" if len(key_ids) > KEYS_LISTED_MAX else " ".join(key_ids) or "none"


@click.group(cls=CommandGroup)
def issuer() -> None:
    """Manage the JWT issuers that authenticate end users.

    An end user with a valid JWT can act only as that user. An issuer's public keys come from a file or a JWKS
    URL.

    \b
    kvctl issuer set https://login.example.com jwks.json --audience chat
    kvctl issuer list
    """


@issuer.command("list", cls=Command)
@pass_settings
def list_(settings: Settings) -> None:
    """List issuers and their key IDs.

    \b
    kvctl issuer list
    """
    with connect(settings) as client:
        issuers = client.auth.get().issuers
    has_requirements = any(each.required_claims for each in issuers)
    show_each(settings, issuers, {**_COLUMNS, **_REQUIREMENTS} if has_requirements else _COLUMNS)


@issuer.command("set", cls=Command)
@click.argument("name")
@click.argument(
    "file",
    metavar="[JWKS_FILE]",
    required=False,
    type=INPUT,
)
@click.option(
    "--audience",
    "audiences",
    required=True,
    multiple=True,
    metavar="NAME",
    help="Accepted value of the tokens' audience claim. Repeatable.",
)
@click.option(
    "--audience-claim", default="", metavar="CLAIM", help="Claim that holds the audience (default: aud)."
)
@click.option(
    "--jwks-url", default="", metavar="URL", help="HTTPS URL from which the nodes refresh the keys."
)
@click.option(
    "--subject-claim", default="", metavar="CLAIM", help="Claim that identifies the user (default: sub)."
)
@click.option(
    "--user-id-prefix",
    default="",
    metavar="PREFIX",
    help="Start the IDs of its users with this, such as 'partner:', to keep them apart from other issuers'.",
)
@click.option(
    "--shared-users",
    is_flag=True,
    help="Confirm that a subject is the same person here and at other issuers with the same prefix.",
)
@click.option(
    "--login-time-claim",
    default="",
    metavar="CLAIM",
    help="Claim with the time of the login, usually auth_time, so that revocations cover refreshed tokens. "
    "Recommended for an identity provider (default: unchanged, or iat for a new issuer).",
)
@click.option(
    "--require-claim",
    "required_claims",
    multiple=True,
    metavar="CLAIM=VALUE",
    help="Accept only tokens with this value, such as aal=aal2, or with != only those without it. Separate "
    "alternatives with commas. Repeatable; replaces all earlier requirements (default: unchanged).",
)
@click.option("--no-required-claims", is_flag=True, help="Remove the issuer's required claims.")
@click.option(
    "--keep-others",
    is_flag=True,
    help="Keep the rate limit, JWKS URL, audience claim, subject claim and prefix of an existing issuer, "
    "unless you give them. Recommended for an update (default: reset them).",
)
@operations_option
@pass_settings
def set_(
    settings: Settings,
    /,
    *,
    name: str,
    file: Path | None,
    audiences: tuple[str, ...],
    shared_users: bool,
    login_time_claim: str,
    required_claims: tuple[str, ...],
    no_required_claims: bool,
    keep_others: bool,
    **replaced: Any,
) -> None:
    """Trust a JWT issuer, or replace its keys and settings.

    NAME is the 'iss' claim of its tokens. Give JWKS_FILE, --jwks-url, or both. To rotate keys by file, set
    both keys, sign with the new one, then set the new one alone.

    A further issuer needs --user-id-prefix or --shared-users, unless it has shared these users before. In an
    update, repeat every setting or pass --keep-others. The prefix and the subject claim change only if you
    remove the issuer first.

    \b
    kvctl issuer set https://login.example.com jwks.json --audience chat
    """
    from kvraft.client import KEEP

    if required_claims and no_required_claims:
        raise click.UsageError("specify either --require-claim or --no-required-claims")
    if not keep_others:
        _require_keys(file, replaced["jwks_url"])
    audiences = tuple(dict.fromkeys(audiences))
    jwks = "" if file is None else _read_keys(file)
    with connect(settings) as client:
        previous = next((each for each in client.auth.get().issuers if each.name == name), None)
        others = _settings(replaced, previous if keep_others else None)
        _require_keys(file, others["jwks_url"])
        header = client.auth.update_issuer(
            name,
            jwks,
            audience=audiences[0],
            additional_audiences=audiences[1:],
            shared_users=shared_users,
            login_time_claim=login_time_claim,
            required_claims=required_claims if required_claims or no_required_claims else KEEP,
            **others,
        )
        if previous is not None and not keep_others:
            _warn_of_resets(previous)
        if file is None:
            _wait_for_keys(client, name)
    show(settings, header, f"{name} is trusted for audience {', '.join(audiences)}")


def _require_keys(file: Path | None, jwks_url: str) -> None:
    if file is None and not jwks_url:
        raise click.UsageError("specify JWKS_FILE or --jwks-url")


def _is_omitted(parameter: str) -> bool:
    return click.get_current_context().get_parameter_source(parameter) is click.core.ParameterSource.DEFAULT


def _settings(options: dict[str, Any], kept: Issuer | None) -> dict[str, Any]:
    """Returns the values of options by the names of an issuer's fields. Omitted ones come from `kept`."""
    settings = {}
    for parameter, value in options.items():
        field = "operations_per_second" if parameter == "operations" else parameter
        settings[field] = getattr(kept, field) if kept is not None and _is_omitted(parameter) else value
    return settings


def _warn_of_resets(previous: Issuer) -> None:
    """Names the settings that the command has not repeated, and so has removed."""
    for parameter, flag, value in (
        ("operations", "--operations-per-second", previous.operations_per_second),
        ("jwks_url", "--jwks-url", previous.jwks_url),
        ("audience_claim", "--audience-claim", previous.audience_claim),
    ):
        if value and _is_omitted(parameter):
            warn(f"the issuer no longer has {flag} {value}; to keep it, repeat the command with it")


def _read_keys(file: Path) -> str:
    jwks = text_files.decode(read_input(file), str(file))
    try:
        text_files.parse_json(jwks)
    except ValueError as error:
        raise click.UsageError(f"{file} is not a JSON Web Key Set: {error}") from None
    return jwks


def _wait_for_keys(client: SyncClient, name: str) -> None:
    deadline_s = time.monotonic() + DOWNLOAD_WAIT_S
    while not any(each.name == name and _key_ids(each) for each in client.auth.get().issuers):
        if time.monotonic() > deadline_s:
            causes = (each.message for each in client.cluster.alarms() if f" {name}: " in each.message)
            cause = next(causes, "'kvctl alarm list' shows the cause")
            raise click.ClickException(f"the issuer was saved without keys; the leader keeps trying; {cause}")
        time.sleep(0.2)


@issuer.command("user-id", cls=Command)
@click.argument("name")
@click.argument("subject")
@pass_settings
def user_id(settings: Settings, *, name: str, subject: str) -> None:
    """Print the user ID that a subject of this issuer has.

    \b
    kvctl issuer user-id https://login.example.com 1042
    """
    with connect(settings) as client:
        prefixes = {each.name: each.user_id_prefix for each in client.auth.get().issuers}
    if name not in prefixes:
        raise click.ClickException(f"there is no issuer {name!r}; see 'kvctl issuer list'")
    try:
        found = user_id_of(subject, prefixes[name])
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    show(settings, {"user_id": found}, found)


@issuer.command(cls=Command)
@click.argument("name")
@pass_settings
def rm(settings: Settings, *, name: str) -> None:
    """Remove an issuer and reject the tokens it signed.

    \b
    kvctl issuer rm https://login.example.com
    """
    with connect(settings) as client:
        show(settings, client.auth.delete_issuer(name), f"{name} deleted")
