"""The values that fit the chart to a platform's policies."""

from __future__ import annotations

import pytest

from tests.deploy.rendering import Objects, rendered, validated

pytestmark = pytest.mark.needs("helm")

HOLDERS = ("clients", "peers", "gateway", "admin", "service")


@pytest.mark.parametrize(
    ("values", "timeout_s"),
    [("replicas=3", 10), ("livenessProbe=null", 10), ("livenessProbe.timeoutSeconds=30", 30)],
)
def test_a_node_that_is_short_of_cpu_has_time_for_its_liveness_probe(values: str, timeout_s: int) -> None:
    (node,) = rendered(f"--set={values}")["StatefulSet/chat"]["spec"]["template"]["spec"]["containers"]
    assert node["livenessProbe"].get("timeoutSeconds") == timeout_s
    assert node["livenessProbe"]["httpGet"] == {"path": "/livez", "port": "ops"}


def of_kind(objects: Objects, kind: str) -> Objects:
    return {each["metadata"]["name"]: each["spec"] for each in objects.values() if each["kind"] == kind}


def test_own_tls_secrets_need_no_cert_manager() -> None:
    own = ",".join(f"tls.existingSecrets.{each}=own-{each}" for each in HOLDERS)
    objects = rendered(f"--set=cells=2,{own}")
    assert of_kind(objects, "Certificate") == of_kind(objects, "Issuer") == {}
    pods = [
        each["spec"]["template"]["spec"] for each in objects.values() if "template" in each.get("spec", ())
    ]
    mounted = {
        each["secret"]["secretName"] for pod in pods for each in pod.get("volumes", ()) if "secret" in each
    }
    assert mounted == {
        "own-clients",
        "own-peers",
        "own-gateway",
        "own-admin",
        "chat-config",
        "chat-cell1-config",
    }


def test_an_external_issuer_signs_the_certificates_that_are_not_supplied() -> None:
    issuer = {"name": "company", "kind": "AWSPCAClusterIssuer", "group": "awspca.cert-manager.io"}
    values = ",".join(f"tls.clients.issuer.{key}={value}" for key, value in issuer.items())
    objects = rendered(f"--set={values},tls.existingSecrets.peers=own")
    found = {name: each["issuerRef"] for name, each in of_kind(objects, "Certificate").items()}
    assert found == {f"chat-{each}": issuer for each in HOLDERS if each != "peers"}


def test_the_budgets_and_the_protocols_are_set() -> None:
    budgets = "podDisruptionBudget.enabled=false,gateway.podDisruptionBudget.minAvailable=50%"
    protocols = "service.appProtocol=tls,gateway.service.appProtocol=kubernetes.io/ws"
    objects = validated(rendered(f"--set=gateway.ingress.host=a.test,{budgets},{protocols}"))
    (budget,) = of_kind(objects, "PodDisruptionBudget").values()
    assert (budget["minAvailable"], "maxUnavailable" in budget) == ("50%", False)
    assert {name: each["ports"][0]["appProtocol"] for name, each in of_kind(objects, "Service").items()} == {
        "chat": "tls",
        "chat-nodes": "tls",
        "chat-gateway": "kubernetes.io/ws",
        "chat-public": "kubernetes.io/ws",
    }
