"""A messenger of the last release, secured by hand, is upgraded and then loses pods, all under load."""

from __future__ import annotations

import json
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from kvraft.machine.features import LATEST
from tests.kube import sources
from tests.kube.cache import ROOT
from tests.kube.faults import kill
from tests.kube.images import REPOSITORY
from tests.kube.kubectl import apply, eventually, get, helm, kubectl
from tests.kube.load import Issuer, Load
from tests.kube.messenger import NAMESPACE, PAUSE_MAX_S, await_pods, kvctl, leader
from tests.kube.prober import ACCEPTED, Prober

VALUES = {
    "image": {"repository": REPOSITORY},
    "config": {"pace_writes": True, "avoid_slow_nodes": True},
    "tls": {"enabled": True, **{name: {"issuer": {"name": name}} for name in ("clients", "peers")}},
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


FAULTS = {
    "deletion of the leader's pod": lambda: delete(leader()),
    "crash of the leader's pod": lambda: kill(leader()),
    "silent loss of the leader's pod": lambda: kill(leader(), is_silent=True),
    "deletion of a gateway's pod": lambda: delete(a_gateway()),
    "crash of a gateway's pod": lambda: kill(a_gateway()),
}


def install(chart: Path, values: Path) -> None:
    """Follows the manual of 0.7.0."""
    kubectl("create", "namespace", NAMESPACE)
    kubectl("config", "set-context", "--current", "--namespace", NAMESPACE)
    create_authorities()
    helm("install", "chat", chart, "--values", values, "--wait")
    rule = "--rule=chat.example.org/*=chat-gateway:80,tls=chat-public-tls"
    kubectl("create", "ingress", "chat", rule, "--annotation=cert-manager.io/cluster-issuer=letsencrypt")
    # As load-balancers.md asks. By default, Traefik waits for a vanished gateway longer than the SDK does.
    traefik = "traefik.ingress.kubernetes.io"
    kubectl("annotate", "service/chat-gateway", f"{traefik}/service.serverstransport=connect-timeout@file")
    kubectl("annotate", "ingress/chat", f"{traefik}/router.middlewares=retry@file")
    with Prober(NAMESPACE) as prober:  # that release is open until `auth enable`
        routes = ("ingress", "gateway", "gateway's certificate")
        eventually(lambda: all(prober.outcomes[route, ACCEPTED] for route in routes), 60)
    kvctl("principal", "set", "root", "admin")
    kvctl("token", "add", "root")
    kvctl("auth", "enable")


def test_an_upgrade_and_lost_pods_lose_nothing_and_pause_briefly(tmp_path: Path) -> None:
    old = sources.release(sources.LAST_RELEASE)
    sources.publish(old)
    new_image = sources.publish(ROOT)
    values = tmp_path / "values.json"
    values.write_text(json.dumps(VALUES))
    install(old / sources.CHART, values)

    with Load(create_issuer(tmp_path)) as load, Prober(NAMESPACE) as prober:
        with load.phase("upgrade", PAUSE_MAX_S):
            helm("upgrade", "chat", ROOT / sources.CHART, "--values", values)
            await_pods()
        running = get("pods", "--field-selector=status.phase=Running")
        assert {each["spec"]["containers"][0]["image"] for each in running} == {new_image}
        with load.phase("finalization", PAUSE_MAX_S):
            assert kvctl("upgrade", "finalize").endswith(f" to {LATEST}\n")
        for name, fault in FAULTS.items():
            with load.phase(name, PAUSE_MAX_S):
                fault()
                await_pods()
        load.stop()
        load.verify_stored()
        prober.verify()
    print(f"{load.ledger.acknowledged} messages were acknowledged")
