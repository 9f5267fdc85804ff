"""An update of an issuer, a principal or a subscription keeps the settings that it does not give."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from kvraft.machine import features
from tests.unit.cli.served import Served

JWKS = str(Path(__file__).with_name("scripts") / "jwks.json")
URL = "https://login.example/keys"


@pytest.fixture(autouse=True, params=[features.SERVED, features.LATEST])
def level(served: Served, request: pytest.FixtureRequest) -> None:
    served.node.node.told.feature_level = request.param


def changed(served: Served, noun: str, *arguments: str) -> Any:
    """Runs `kvctl NOUN ...`, and returns the only listed item."""
    result = served.run(noun, *arguments)
    assert result.exit_code == 0, result.output
    return json.loads(served.run(noun, "list", "-o", "json").stdout)


def issuer(served: Served, *arguments: str) -> Any:
    return changed(served, "issuer", "set", "login", *arguments)


def test_a_new_issuer_has_a_rate_limit(served: Served) -> None:
    assert issuer(served, JWKS, "--audience=web")["operations_per_second"] == 100


def test_an_issuer_keeps_its_other_settings(served: Served) -> None:
    flags = "--audience=web --audience=ios --operations-per-second=7 --subject-claim=oid --user-id-prefix=a:"
    before = issuer(served, JWKS, f"--jwks-url={URL}", "--require-claim=aal=aal2", *flags.split())
    assert issuer(served, "--audience-claim=azp") == before | {"audience_claim": "azp"}


@pytest.mark.parametrize(
    ("flag", "cleared"),
    [
        ("--operations-per-second=0", {"operations_per_second": 0}),
        ("--jwks-url=", {"jwks_url": ""}),
        ("--audience-claim=", {"audience_claim": ""}),
    ],
)
def test_an_issuers_setting_can_be_cleared(served: Served, flag: str, cleared: dict[str, object]) -> None:
    before = issuer(served, JWKS, "--audience=web", "--audience-claim=azp", f"--jwks-url={URL}")
    assert issuer(served, JWKS, flag) == before | cleared


@pytest.mark.parametrize("arguments", [[JWKS], ["--audience=web"]])
def test_a_new_issuer_needs_keys_and_an_audience(served: Served, arguments: list[str]) -> None:
    assert served.run("issuer", "set", "login", *arguments).exit_code == 2


@pytest.mark.parametrize(
    ("argument", "change"),
    [
        ("--operations-per-second=9", {"operations_per_second": 9}),
        ("viewer", {"roles": ["viewer"]}),
        ("--no-roles", {"roles": []}),
    ],
)
def test_a_principal_keeps_its_other_setting(
    served: Served, argument: str, change: dict[str, object]
) -> None:
    before = changed(served, "principal", "set", "chat", "service", "--operations-per-second=5")
    assert changed(served, "principal", "set", "chat", argument) == before | change


def test_an_empty_update_of_a_principal_with_roles_is_a_usage_error(served: Served) -> None:
    served.run("principal", "set", "chat", "service")
    assert served.run("principal", "set", "chat").exit_code == 2


@pytest.mark.parametrize(
    ("flag", "change"), [("--kind=edit", {"kinds": ["edit"]}), ("--no-payloads", {"include_payloads": False})]
)
def test_a_subscription_keeps_its_other_options(served: Served, flag: str, change: dict[str, object]) -> None:
    flags = "--kind=send --payloads --max-age=30d --max-bytes=2GiB"
    before = changed(served, "change", "subscribe", "search", *flags.split())["subscription"]
    assert changed(served, "change", "subscribe", "search", flag)["subscription"] == before | change
