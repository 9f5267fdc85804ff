"""kvctl issuer"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import click

from kvctl import library
from kvctl.arguments.options import ignored_flag
from kvctl.arguments.parameters import operations_option
from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.input_output import INPUT
from kvctl.printing.output import Columns, show, show_each, warn
from kvctl.process.files import read_input_text
from kvctl.settings import Command, Settings
from kvraft.api import removed, text_files
from kvraft.api.subjects import user_id_of

DOWNLOAD_WAIT_S = 12.0
KEYS_LISTED_MAX = 10

_COLUMNS: Columns[library.Issuer] = {
    "ISSUER": lambda each: each.name,
    "AUDIENCE": lambda each: " ".join((each.audience, *each.additional_audiences)),
    "KEYS": lambda each: _keys_text(_key_ids(each)),
    "OPERATIONS/S": lambda each: each.operations_per_second or "any",
    "JWKS URL": lambda each: each.jwks_url or "-",
    "USER ID": lambda each: (
        f"{each.user_id_prefix}<{each.subject_claim or 'sub'}>" + (" (shared)" if each.shared_users else "")
    ),
    "LOGIN TIME": lambda each: each.login_time_claim or "auth_time",
}
_REQUIREMENTS: Columns[library.Issuer] = {
    "REQUIRED CLAIMS": lambda each: " ".join(each.required_claims) or "-"
}


def _key_ids(found: library.Issuer) -> list[str]:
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
    multiple=True,
    metavar="NAME",
    help="Accepted value of the tokens' audience claim. Repeatable; replaces all earlier audiences.",
)
@click.option("--audience-claim", metavar="CLAIM", help="Claim that holds the audience (default: aud).")
@click.option(
    "--jwks-url", metavar="URL", help="HTTPS URL from which the nodes refresh the keys. Empty removes it."
)
@click.option("--subject-claim", metavar="CLAIM", help="Claim that identifies the user (default: sub).")
@click.option(
    "--user-id-prefix",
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
    metavar="CLAIM",
    help="Claim with the login time, by which revocations cover refreshed tokens (default: auth_time).",
)
@click.option(
    "--require-claim",
    "required_claims",
    multiple=True,
    metavar="CLAIM=VALUE",
    help="Accept only tokens with this value, such as aal=aal2, or with != only those without it. Separate "
    "alternatives with commas. Repeatable; replaces all earlier requirements.",
)
@click.option("--no-required-claims", is_flag=True, help="Remove the issuer's required claims.")
@operations_option("100")
@ignored_flag(*removed.KVCTL["issuer set"])
def set_(
    settings: Settings,
    /,
    *,
    name: str,
    file: Path | None,
    audiences: tuple[str, ...],
    required_claims: tuple[str, ...],
    no_required_claims: bool,
    **options: Any,
) -> None:
    """Trust a JWT issuer, or change the given keys and settings.

    NAME is the 'iss' claim of its tokens. A new issuer needs --audience, and JWKS_FILE or --jwks-url. To
    rotate keys by file, set both keys, sign with the new one, then set the new one alone.

    A further issuer needs --user-id-prefix or --shared-users, unless it has shared these users before. The
    prefix and the subject claim change only if you remove the issuer first.

    \b
    kvctl issuer set https://login.example.com jwks.json --audience chat
    """
    if required_claims and no_required_claims:
        raise click.UsageError("specify either --require-claim or --no-required-claims")
    given = {key: value for key, value in options.items() if value is not None}
    if audiences := tuple(dict.fromkeys(audiences)):
        given |= {"audience": audiences[0], "additional_audiences": audiences[1:]}
    if required_claims or no_required_claims:
        given["required_claims"] = required_claims
    jwks = "" if file is None else _read_keys(file)
    with connect(settings) as client:
        previous = next((each for each in client.auth.get().issuers if each.name == name), None)
        if previous is None and not audiences:
            raise click.UsageError("a new issuer needs --audience")
        if file is None and not given.get("jwks_url", previous is not None):
            raise click.UsageError("specify JWKS_FILE or --jwks-url")
        header = client.auth.update_issuer(name, jwks, **given)
        if file is None and given.get("jwks_url"):
            _wait_for_keys(client, name)
    if previous is not None:
        audiences = audiences or (previous.audience, *previous.additional_audiences)
        if file is not None and previous.jwks_url and "jwks_url" not in given:
            warn(f"the keys at {previous.jwks_url} will replace those of the file; --jwks-url '' stops that")
    show(settings, header, f"{name} is trusted for audience {', '.join(audiences)}")


def _read_keys(file: Path) -> str:
    jwks = read_input_text(file, text_files.KEYS_BYTES_MAX)
    try:
        text_files.parse_json(jwks)
    except ValueError as error:
        raise click.UsageError(f"{file} is not a JSON Web Key Set: {error}") from None
    return jwks


def _wait_for_keys(client: library.SyncClient, name: str) -> None:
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
def rm(settings: Settings, *, name: str) -> None:
    """Remove an issuer and reject the tokens it signed.

    \b
    kvctl issuer rm https://login.example.com
    """
    with connect(settings) as client:
        show(settings, client.auth.delete_issuer(name), f"{name} deleted")
