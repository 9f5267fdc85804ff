"""The claim values that an issuer requires."""

from __future__ import annotations

import asyncio
import json

import pytest

from kvraft.rpc.auth.required_claims import parse
from kvraft.v1 import auth_pb2, session_pb2
from tests.unit.cli.served import serving
from tests.unit.cli.test_repeated_options import JWKS
from tests.unit.rpc.auth.test_end_users import ISSUER, clock, signed
from tests.unit.rpc.auth.test_issuers import refusal, register
from tests.unit.rpc.secured_port import ISSUER_SETTINGS, secured_port

__all__ = ["clock"]

CLAIMS = {
    "aal": "aal1",
    "verified": True,
    "anonymous": False,
    "as_text": "true",
    "acr": 1,
    "fva": [7, -1],
    "amr": ["pwd", "mfa"],
    "methods": [{"method": "password"}, {"method": "totp"}, "other"],
    "firebase": {"sign_in_provider": "anonymous"},
    "https://example.com/app": {"roles": ["chat"], "mfa.done": True},
    "plan.name": "free",
    "plan": {"name": "paid"},
    "scope": "openid chat",
    "name": "Ann Lee",
    "email": "ann@example.com",
    "group": "cn=chat,ou=groups",
    "null": None,
    "phone": "",
    "empty": [],
}
MET = [
    *("aal=aal1", "aal=aal2,aal1", "verified=true", "anonymous=False", "as_text=true", "acr=1", "amr=mfa"),
    *("methods.method=totp", "firebase.sign_in_provider=anonymous", "https://example.com/app.roles=chat"),
    *("https://example.com/app.mfa.done=true", "plan.name=free", "scope=chat", "name=Ann Lee"),
    *("email=*@example.com", "email=ann@*", "firebase=*", "anonymous=*", r"group=cn\=chat\,ou\=groups"),
    *("fva=-1", "fva.1=-1", "methods.1.method=totp"),
]
UNMET = [
    *("aal=aal2", "aal=AAL1", "aal=aal", "verified=1", "acr=true", "anonymous=0", "amr=otp", "absent=x"),
    *("methods=totp", "aal.level=aal1", "firebase=anonymous", "firebase=*}", "sign_in_provider=anonymous"),
    *("plan.name=paid", "scope=cha", "name=Ann", "email=*@example", "email=example*", "absent=*", "null=*"),
    *("phone=*", "empty=*", "absent=false", "fva.0=-1", "fva.2=*", "methods.0.method=totp"),
]


@pytest.mark.parametrize("text", MET + UNMET)
def test_a_requirement_and_its_negation_are_opposites(text: str) -> None:
    problems = [parse(each).problem(CLAIMS) for each in (text, text.replace("=", "!=", 1))]
    assert [not each for each in problems] == [text in MET, text in UNMET]


def test_a_malformed_requirement_changes_nothing() -> None:
    slips = ["", "aal", "aal=", "=x", "aal==x", "aal = x", "sts!= pending", "sts=!=x", "!act", "a..b=x"]
    slips += ['sts!="pending"', "a=x,", "a!=x,b!=y", "a=x b=y", "a!=x*y", "a!=*x*", "a=" + "x" * 511]
    slips += ["email!=null", 'amr!=["pwd"]', "amr!=[pwd,otp]", "amr[0].method!=x", "$.a!=x", "scope!=a b"]

    async def story() -> None:
        async with secured_port() as port:
            for texts in (*([each] for each in slips), [f"c{each}=x" for each in range(17)]):
                assert await register(port, ISSUER, required_claims=texts) == "INVALID_ARGUMENT", texts
            assert await refusal(port, signed()) == ""

    asyncio.run(story())


def test_requirements_cover_cached_tokens_and_outlast_an_older_client() -> None:
    async def story() -> None:
        async with secured_port() as port:
            first, second = signed(aal="aal1"), signed(aal="aal2")
            assert [await refusal(port, each) for each in (first, second)] == ["", ""]
            assert await register(port, ISSUER, required_claims=["sts!=pending", "aal=aal2,aal3"]) == ""
            assert await register(port, ISSUER, as_released=True, operations_per_second=50) == ""
            assert await refusal(port, second) == ""
            refused = await port.ask(first, session_pb2.ListDevicesRequest(user_id="ann"))
            assert refused.reason == "CREDENTIALS_INVALID"
            assert "the token's `aal` must be `aal2` or `aal3`" in refused.metadata["message"]

            forged = first.rpartition(".")[0] + "." + second.rpartition(".")[2]
            refused = await port.ask(forged, session_pb2.ListDevicesRequest(user_id="ann"))
            assert "signature is invalid" in refused.metadata["message"]

            clearing = auth_pb2.UpdateIssuerRequest(issuer=ISSUER_SETTINGS, clear_required_claims=True)
            await port.ask("admin", clearing)
            assert await refusal(port, first) == ""

    asyncio.run(story())


def test_below_level_5_an_update_drops_the_requirements() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.node.machine_level = 4
            port.node.do(update_issuer={"issuer": {**ISSUER_SETTINGS, "required_claims": ["unchecked"]}})
            assert await refusal(port, signed()) == "CREDENTIALS_INVALID"
            assert await register(port, ISSUER) == ""
            assert await refusal(port, signed()) == ""

    asyncio.run(story())


def test_kvctl_sets_and_clears_required_claims() -> None:
    with serving() as served:

        def required(*options: str, exit_code: int = 0) -> list[str]:
            done = served.run("issuer", "set", "own", str(JWKS), "--audience=chat", *options)
            assert done.exit_code == exit_code, done.stderr
            return json.loads(served.run("issuer", "list", "-o", "json").stdout)["required_claims"]

        assert required("--no-required-claims") == []
        assert required("--require-claim=a=b", "--require-claim", "c!=d") == required() == ["a=b", "c!=d"]
        assert "a=b c!=d" in served.run("issuer", "list").stdout
        assert required("--require-claim=e=f", "--no-required-claims", exit_code=2) == ["a=b", "c!=d"]
        assert required("--require-claim=e=f") == ["e=f"]
        assert required("--no-required-claims") == []
