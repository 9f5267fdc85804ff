"""Messengers of the last release are upgraded under load: one with `defaults`, which is then restored,
and one secured by hand."""

from __future__ import annotations

import base64
import json
import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from kvraft.machine.features import LATEST
from tests.deploy.kube import sources
from tests.deploy.kube.cache import ROOT
from tests.deploy.kube.faults import kill
from tests.deploy.kube.images import REPOSITORY
from tests.deploy.kube.kubectl import apply, get, helm, kubectl
from tests.deploy.kube.messenger import (
    ARCHIVE_LAG_S,
    PAUSE_MAX_S,
    RECOVERY,
    await_pods,
    configure_ingress,
    kvctl,
    leader,
)
from tests.deploy.kube.prober import ACCEPTED, Prober
from tests.deploy.lab.commands import eventually
from tests.deploy.lab.load import Issuer, Load
from tests.deploy.lab.reader import Reader

NAMESPACE = "upgrade"
"""Its names are cached for 30 s, as in a real cluster: see node/Corefile."""
SECURED_BY_HAND = {
    "image": {"repository": REPOSITORY},
    "config": {"pace_writes": True, "avoid_slow_nodes": True},
    "tls": {"enabled": True, **{name: {"issuer": {"name": name}} for name in ("clients", "peers")}},
    "auth": {"enabled": False},
    "gateway": {"replicas": 2},
}
GATEWAYS = "--selector=kvraft/gateway=chat"


def create_authorities() -> None:
    def resource(kind: str, name: str, **spec: object) -> dict:
        return {"apiVersion": "cert-manager.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}

    apply(resource("Issuer", "root", selfSigned={}))
    for name in ("clients", "peers"):
        ca = f"{name}-ca"
        apply(
            resource("Certificate", ca, isCA=True, commonName=ca, secretName=ca, issuerRef={"name": "root"}),
            resource("Issuer", name, ca={"secretName": ca}),
        )


def create_issuer(directory: Path) -> Issuer:
    issuer = Issuer("https://login.example.org", directory / "issuer.pem", "first")
    key = ec.generate_private_key(ec.SECP256R1())
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    issuer.key_file.write_bytes(key.private_bytes(*form))
    keys = {"keys": [ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": issuer.key_id}]}
    kvctl("issuer", "set", issuer.name, "/dev/stdin", "--audience", issuer.audience, stdin=json.dumps(keys))
    return issuer


def delete(pod: str) -> None:
    kubectl("delete", "pod", pod)


def a_gateway() -> str:
    return get("pods", GATEWAYS)[0]["metadata"]["name"]


def roll_back_and_forward() -> None:
    """No hook guards the last release's revision. One node refuses the data, which stops the rollout."""
    helm("rollback", "chat", "1")

    def exit_codes() -> list[int]:
        statuses = get("pod/chat-3")["status"].get("containerStatuses", ())
        return [each["lastState"].get("terminated", {}).get("exitCode") for each in statuses]

    eventually(lambda: exit_codes() == [9], 120)
    helm("rollback", "chat", "2")


ROLLBACK = {"an unchecked rollback after the finalization": roll_back_and_forward}
FAULTS = {
    "deletion of the leader's pod": lambda: delete(leader()),
    "crash of the leader's pod": lambda: kill(leader()),
    "silent loss of the leader's pod": lambda: kill(leader(), is_silent=True),
    "deletion of a gateway's pod": lambda: delete(a_gateway()),
    "crash of a gateway's pod": lambda: kill(a_gateway()),
}


def restore(reader: Reader) -> None:
    """The archive begins with the last release's files, and its key is that release's."""
    time.sleep(ARCHIVE_LAG_S)
    reader.follow(
        RECOVERY, "Restore on Kubernetes", replacing={"until kubectl exec": "# with one cell, not:"}
    )
    await_pods()


def install_as_recommended(release: Path, values: Path) -> Issuer:
    """Installs the first values file of the release's own manual."""
    manual = (release / "docs" / "operating" / "kubernetes.md").read_text()
    values.write_text(re.findall(r"(?ms)^```yaml\n(.*?)^```", manual)[0])
    credentials = ("AWS_ACCESS_KEY_ID=kvraft", "AWS_SECRET_ACCESS_KEY=kvraft-secret")
    kubectl("create", "secret", "generic", "s3", *(f"--from-literal={each}" for each in credentials))
    helm("install", "chat", release / sources.CHART, "--values", values, "--wait", "--wait-for-jobs")
    issuer = Issuer("chat-login", values.with_name("signing-key.pem"), "1")
    issuer.key_file.write_bytes(base64.b64decode(get("secret/chat-signing-key")["data"]["key.pem"]))
    return issuer


def install_and_secure_by_hand(release: Path, values: Path) -> Issuer:
    """Installs a release with neither `defaults` nor a guard Job, and enables auth with kvctl."""
    values.write_text(json.dumps(SECURED_BY_HAND))
    create_authorities()
    helm("install", "chat", release / sources.CHART, "--values", values, "--wait")
    rule = "--rule=chat.example.org/*=chat-gateway:80,tls=chat-public-tls"
    kubectl("create", "ingress", "chat", rule, "--annotation=cert-manager.io/cluster-issuer=letsencrypt")
    with Prober(NAMESPACE) as prober:  # such a release is open until `auth enable`
        routes = ("ingress", "gateway", "gateway's certificate")
        eventually(lambda: all(prober.outcomes[route, ACCEPTED] for route in routes), 60)
    kvctl("principal", "set", "root", "admin")
    kvctl("token", "add", "root")
    kvctl("auth", "enable")
    return create_issuer(values.parent)


@pytest.mark.parametrize(
    ("install", "faults"),
    [(install_as_recommended, FAULTS), (install_and_secure_by_hand, ROLLBACK)],
    ids=["recommended", "secured by hand"],
)
def test_an_upgrade_and_lost_pods_lose_nothing_and_pause_briefly(
    install: Callable[[Path, Path], Issuer], faults: dict[str, Callable[[], None]], reader: Reader
) -> None:
    new_image = sources.publish(ROOT)
    old = sources.publish_last_release()
    kubectl("create", "namespace", NAMESPACE)
    kubectl("config", "set-context", "--current", "--namespace", NAMESPACE)
    values = reader.directory / "values.yaml"
    issuer = install(old, values)
    configure_ingress()

    with Load(issuer) as load, Prober(NAMESPACE) as prober:
        with load.phase("upgrade", PAUSE_MAX_S):
            helm("upgrade", "chat", ROOT / sources.CHART, "--values", values)
            await_pods()
        running = get("pods", "--field-selector=status.phase=Running")
        assert {each["spec"]["containers"][0]["image"] for each in running} == {new_image}
        with load.phase("finalization", PAUSE_MAX_S):
            assert kvctl("upgrade", "finalize").endswith(f" to {LATEST}\n")
        for name, fault in faults.items():
            with load.phase(name, PAUSE_MAX_S):
                fault()
                await_pods()
        load.stop()
        load.verify_stored()
        if install is install_as_recommended:
            restore(reader)
            load.verify_stored()
        prober.verify()
    print(f"{load.ledger.acknowledged} messages were acknowledged")
