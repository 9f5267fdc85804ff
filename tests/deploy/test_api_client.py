"""The chart's Jobs under the errors of Kubernetes' API."""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import jwt
import pytest

from tests.deploy.api_server import Api, Fault, Request, Response, status
from tests.deploy.jobs import run_job
from tests.deploy.rendering import Objects, objects_of, validated
from tests.deploy.upgrades import looked_up, revision

pytestmark = pytest.mark.needs("helm")

KEYS = "backups.archive=saved,auth.issuer.name=login,auth.issuer.generateKey=true"
RESTORE = "backups.archive=saved,restore.until=latest"
GENERATED = {f"{kind}/chat-{key}-key" for kind in ("Secret", "ConfigMap") for key in ("backup", "signing")}
BACKUP_KEY = {"Secret/chat-backup-key": {}}
AUTOSCALED = "gateway.autoscaling.maxReplicas=10"

Execute = Callable[[], Response]
THROTTLED = Response(429, "Too many requests, please try again later.\n", {"Retry-After": "7"})


def executed_but(response: Response | None) -> Callable[[Execute], Response | None]:
    def fail(execute: Execute) -> Response | None:
        execute()
        return response

    return fail


TRANSIENT = {
    "a conflict on a quota": lambda _: status(
        409, "Conflict", "Operation cannot be fulfilled on resourcequotas"
    ),
    "throttling": lambda _: THROTTLED,
    "a change of etcd's leader": lambda _: status(500, "InternalError"),
    "a load balancer's error": lambda _: Response(502, "<h1>Bad Gateway</h1>"),
    "a proxy's own JSON": lambda _: Response(503, {"code": 14, "message": "no upstream", "details": []}),
    "a closed connection": lambda _: None,
    "a lost response": executed_but(None),
    "a timeout after the commit": executed_but(status(504, "Timeout")),
    "a truncated response": lambda execute: replace(execute(), is_cut=True),
}


def every_other(failure: Callable[[Execute], Response | None]) -> Fault:
    """Fails the first attempt of each request."""
    attempts = []

    def fault(request: Request, execute: Execute) -> Response | None:
        attempts.append(request)
        return failure(execute) if len(attempts) % 2 else execute()

    return fault


def on(verb: str, response: Response) -> Fault:
    return lambda request, execute: response if request.verb == verb else execute()


def gateways(replicas: int, **manager: str) -> Objects:
    fields = {"operation": "Apply", "fieldsV1": {"f:spec": {"f:replicas": {}}}} | manager
    return {
        "Deployment/chat-gateway": {"metadata": {"managedFields": [fields]}, "spec": {"replicas": replicas}}
    }


@pytest.fixture(scope="module")
def handover() -> Objects:
    return validated(objects_of(looked_up(gateways(3), AUTOSCALED, "handover.yaml")))


def test_the_keys_are_generated_once_and_belong_to_no_tool() -> None:
    api = Api({})
    assert run_job(revision(KEYS), "setup", api).error == ""
    first = dict(api.objects)
    assert run_job(revision(KEYS), "setup", api).error == ""
    assert api.objects == first
    assert len(first["Secret/chat-backup-key"]["stringData"]["key"]) >= 32
    signing = first["Secret/chat-signing-key"]["stringData"]
    token = jwt.encode({"sub": "ann"}, signing["key.pem"], "ES256")
    assert jwt.decode(token, jwt.PyJWKSet.from_json(signing["jwks.json"])["1"]) == {"sub": "ann"}
    assert [each["metadata"]["labels"] for each in first.values()] == 4 * [{}]


@pytest.mark.parametrize("key", ["backup", "signing"])
def test_the_setup_job_does_not_replace_a_deleted_key(key: str) -> None:
    api = Api(dict(BACKUP_KEY))  # from a release that kept no record
    assert run_job(revision(KEYS), "setup", api).error == ""
    del api.objects[f"Secret/chat-{key}-key"]
    assert f"chat-{key}-key no longer exists" in run_job(revision(KEYS), "setup", api).error
    assert f"Secret/chat-{key}-key" not in api.objects


@pytest.mark.parametrize(
    ("before", "problem"),
    [
        ({}, "create it from your copy of the key"),
        (BACKUP_KEY | {"PersistentVolumeClaim/data-chat-2": {}}, "the claim data-chat-2 still exists"),
        (
            BACKUP_KEY | {"PersistentVolumeClaim/data-chat-1": {"metadata": {"deletionTimestamp": "2027"}}},
            "data-chat-1 is being deleted",
        ),
    ],
)
def test_a_restore_gets_no_volume_without_its_key_or_beside_old_data(before: Objects, problem: str) -> None:
    api = Api(dict(before))
    assert problem in run_job(revision(RESTORE), "setup", api).error
    assert api.objects == before


@pytest.mark.parametrize(
    ("values", "before", "created"),
    [(KEYS, {}, GENERATED), (RESTORE, BACKUP_KEY, {"PersistentVolumeClaim/data-chat-1"})],
)
def test_the_setup_job_uses_every_permission_of_its_role(
    values: str, before: Objects, created: set[str]
) -> None:
    api = Api(dict(before))
    assert run_job(revision(values), "setup", api).error == ""
    assert api.objects.keys() - before.keys() == created
    granted = {
        Request(verb, "", resource, name)
        for rule in api.rules
        for verb in rule["verbs"]
        for resource in rule["resources"]
        for name in rule.get("resourceNames", [""])
    }
    assert granted == set(api.requests)


@pytest.mark.parametrize("failure", TRANSIENT.values(), ids=TRANSIENT)
def test_every_job_retries_a_transient_failure(failure: Callable, handover: Objects) -> None:
    api = Api(gateways(3), fault=every_other(failure))
    assert run_job(revision(KEYS), "pre-upgrade", api).error == ""
    assert run_job(revision(KEYS), "setup", api).error == ""
    assert api.objects.keys() >= GENERATED
    assert run_job(handover, "handover", api).error == ""


def test_a_lasting_conflict_records_no_key_and_the_next_job_generates_it() -> None:
    def conflict(request: Request, execute: Execute) -> Response:
        is_counted = (request.verb, request.resource) == ("create", "secrets")
        return status(409, "Conflict") if is_counted else execute()

    api = Api({}, fault=conflict)
    assert "409" in run_job(revision(KEYS), "setup", api).error
    assert api.objects == {}
    assert run_job(revision(KEYS), "setup", Api(api.objects)).error == ""


def test_a_full_quota_fails_only_a_job_that_has_something_to_create() -> None:
    quotas = ("secrets", "configmaps")
    refused = run_job(revision(KEYS), "setup", Api({}, full_quotas=quotas))
    assert "exceeded quota" in refused.error
    assert refused.delays_s == []
    existing = {key: {} for key in GENERATED}
    assert run_job(revision(KEYS), "setup", Api(existing, full_quotas=quotas)).error == ""


def test_a_throttled_job_waits_as_told_and_ends_before_helms_timeout() -> None:
    outcome = run_job(revision(), "pre-upgrade", Api({}, fault=on("list", THROTTLED)))
    assert "Too many requests" in outcome.error
    assert min(outcome.delays_s) == 7
    assert 60 < sum(outcome.delays_s) < 300


@pytest.mark.parametrize(
    "response",
    [Response(404, "404 page not found"), Response(404, {"reason": "NotFound"}), status(403, "Forbidden")],
)
def test_only_not_found_means_that_a_key_is_missing(response: Response) -> None:
    api = Api({}, fault=on("get", response))
    assert str(response.code) in run_job(revision(KEYS), "setup", api).error
    assert api.objects == {}


def test_a_retry_uses_the_rotated_token(tmp_path: Path) -> None:
    def rotate(_: Execute) -> Response:
        api.token += "-next"
        (tmp_path / "token").write_text(api.token)
        return THROTTLED

    api = Api({}, fault=every_other(rotate))
    assert run_job(revision(KEYS), "setup", api, account=tmp_path).error == ""


def test_the_api_server_may_have_an_ipv6_address() -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        host = "::1"
    except OSError:
        host = "127.0.0.1"  # this machine has no IPv6
    assert run_job(revision(KEYS), "setup", Api({}), host=host).error == ""


def test_a_handover_does_not_retry_a_conflict_with_another_manager(handover: Objects) -> None:
    outcome = run_job(handover, "handover", Api(gateways(4)))
    assert "Apply failed" in outcome.error
    assert outcome.delays_s == []


@pytest.mark.parametrize(
    ("manager", "values"),
    [({"subresource": "scale"}, AUTOSCALED), ({}, "replicas=3"), ({}, f"guardJob=false,{AUTOSCALED}")],
)
def test_only_the_upgrade_that_enables_the_autoscaler_has_a_handover(
    manager: dict[str, str], values: str
) -> None:
    assert objects_of(looked_up(gateways(3, **manager), values, "handover.yaml")) == {}
