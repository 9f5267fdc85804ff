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
from tests.kube.images import REPOSITORY
from tests.kube.kubectl import apply, eventually, get, helm, kubectl
from tests.kube.load import Issuer, Load
from tests.kube.prober import Prober

RELEASE = "0.7.0"
NAMESPACE = "messages"
PAUSE_MAX_S = 5
VALUES = {
    "image": {"repository": REPOSITORY},
    "config": {"pace_writes": True, "avoid_slow_nodes": True},
    "tls": {"enabled": True, **{name: {"issuer": {"name": name}} for name in ("clients", "peers")}},
    "gateway": {"replicas": 2},
}
GATEWAYS = "--selector=kvraft/gateway=chat"


def kvctl(*words: str, stdin: str = "") -> str:
    return kubectl("exec", "--stdin", "chat-1", "--", "kvctl", *words, stdin=stdin)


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


def await_rollout() -> None:
    kubectl("rollout", "status", "statefulset/chat")
    kubectl("rollout", "status", "deployment/chat-gateway")
    eventually(lambda: get("statefulset/chat")["status"].get("availableReplicas") == 3)
    eventually(lambda: len(get("pods", GATEWAYS)) == 2)


def leader() -> str:
    return f"chat-{json.loads(kvctl('status', '--output=json'))[0]['header']['leader_id']}"


def replace(pod: str, *options: str) -> None:
    before = get("pod", pod)["metadata"]["uid"]
    kubectl("delete", "pod", pod, "--wait=false", *options)
    eventually(lambda: before not in {each["metadata"]["uid"] for each in get("pods")})
    await_rollout()


def test_an_upgrade_and_lost_pods_lose_nothing_and_pause_briefly(tmp_path: Path) -> None:
    old = sources.release(RELEASE)
    sources.publish(old)
    new_image = sources.publish(ROOT)
    values = tmp_path / "values.json"
    values.write_text(json.dumps(VALUES))
    kubectl("create", "namespace", NAMESPACE)
    kubectl("config", "set-context", "--current", "--namespace", NAMESPACE)
    create_authorities()
    helm("install", "chat", old / sources.CHART, "--values", values, "--wait")
    kvctl("principal", "set", "root", "admin")
    kvctl("token", "add", "root")
    kvctl("auth", "enable")
    issuer = create_issuer(tmp_path)
    rule = "--rule=chat.example.org/*=chat-gateway:80,tls=chat-public-tls"
    kubectl("create", "ingress", "chat", rule, "--annotation=cert-manager.io/cluster-issuer=letsencrypt")

    with Prober(NAMESPACE) as prober, Load(issuer) as load:
        with load.phase("upgrade", PAUSE_MAX_S):
            helm("upgrade", "chat", ROOT / sources.CHART, "--values", values)
            await_rollout()
        assert {each["spec"]["containers"][0]["image"] for each in get("pods")} == {new_image}
        with load.phase("finalization", PAUSE_MAX_S):
            assert f"level {LATEST}" in kvctl("upgrade", "finalize")
        with load.phase("deletion of the leader's pod", PAUSE_MAX_S):
            replace(leader())
        with load.phase("loss of the leader's pod", PAUSE_MAX_S):
            replace(leader(), "--force", "--grace-period=0")
        with load.phase("deletion of a gateway's pod", PAUSE_MAX_S):
            replace(get("pods", GATEWAYS)[0]["metadata"]["name"])
        load.stop()
        load.verify_stored()
        prober.verify()
    print(f"{load.ledger.acknowledged} messages were acknowledged")
