"""Stands in for cert-manager: SelfSigned and CA issuers, an ACME issuer that signs with the test CA, and the
Certificates of annotated Ingresses.

As there, a certificate is issued when its Secret is missing or its spec has changed, but not when its CA has.
A deleted Certificate leaves its Secret. No certificate is renewed by age.
"""

import base64
import datetime
import json
from pathlib import Path

import signing
from api import call, control, path_of

GROUP = "/apis/cert-manager.io/v1"
CERTIFICATES = f"{GROUP}/certificates"
ISSUERS = {"Issuer": f"{GROUP}/issuers", "ClusterIssuer": f"{GROUP}/clusterissuers"}
INGRESSES = "/apis/networking.k8s.io/v1/ingresses"
SECRETS = "/api/v1/secrets"
OWN_NAMESPACE = "cert-manager"
"""Where a ClusterIssuer finds its Secret."""
PUBLIC_CA = Path("/var/lab/public-ca")
PUBLIC_NAMES = {"chat.example.org"}
"""The names for which an HTTP-01 challenge would reach the ingress."""
OWNER = "cert-manager.io/certificate-name"
ISSUED_FOR = "example.org/issued-for"
"""Holds the spec, which cert-manager would compare with the certificate and its request."""


class NotReady(Exception):
    pass


def reporting(collection, reconcile):
    """Returns a reconciler that also sets the condition Ready."""

    def run(item):
        meta = item["metadata"]
        ready = {"type": "Ready", "status": "True", "message": "", "observedGeneration": meta["generation"]}
        try:
            reconcile(item)
        except NotReady as reason:
            ready |= {"status": "False", "message": str(reason)}
        if not any(ready.items() <= each.items() for each in item.get("status", {}).get("conditions", ())):
            ready["lastTransitionTime"] = f"{datetime.datetime.now(datetime.UTC):%Y-%m-%dT%H:%M:%SZ}"
            path = path_of(collection, meta.get("namespace"), f"{meta['name']}/status")
            call("PATCH", path, {"status": {"conditions": [ready]}})

    return run


def files_of(secret):
    return {name: base64.b64decode(value) for name, value in (secret or {}).get("data", {}).items()}


def authority_of(issuer):
    """Returns the files of an issuer's CA, or None for a SelfSigned one."""
    if "selfSigned" in issuer["spec"]:
        return None
    if "acme" in issuer["spec"]:
        return {f"tls{suffix}": PUBLIC_CA.with_suffix(suffix).read_bytes() for suffix in (".crt", ".key")}
    name = issuer["spec"]["ca"]["secretName"]
    files = files_of(call("GET", path_of(SECRETS, issuer["metadata"].get("namespace", OWN_NAMESPACE), name)))
    if not (files.get("tls.crt") and files.get("tls.key")):
        raise NotReady(f"Error getting keypair for CA issuer: secret {name!r} not found")
    if not signing.is_authority(files["tls.crt"]):
        raise NotReady("Error getting keypair for CA issuer: certificate is not a CA")
    return files


def issue(spec, namespace, key):
    """Returns the files of the Secret."""
    kind, name = spec["issuerRef"].get("kind") or "Issuer", spec["issuerRef"]["name"]
    issuer = call("GET", path_of(ISSUERS[kind], namespace if kind == "Issuer" else None, name))
    if issuer is None:
        raise NotReady(f"Referenced {kind} {name!r} not found")
    ca = authority_of(issuer)
    if "acme" in issuer["spec"]:
        names = set(spec.get("dnsNames", ())) | {spec.get("commonName")} - {None}
        if not names <= PUBLIC_NAMES or spec.get("isCA") or spec.get("ipAddresses"):
            raise NotReady(f"The ACME server issues only server certificates for {sorted(PUBLIC_NAMES)}")
        public = {"dnsNames": sorted(names), "usages": ["digital signature", "server auth"]}
        return {"tls.crt": signing.sign(public, key, ca), "tls.key": key}
    certificate = signing.sign(spec, key, ca)
    if ca is None:
        return {"tls.crt": certificate, "tls.key": key, "ca.crt": certificate}
    root = ca.get("ca.crt") or ca["tls.crt"]
    return {"tls.crt": certificate + ca["tls.crt"].removesuffix(root), "tls.key": key, "ca.crt": root}


def reconcile_certificate(certificate):
    spec, name, namespace = certificate["spec"], *map(certificate["metadata"].get, ("name", "namespace"))
    path = path_of(SECRETS, namespace, spec["secretName"])
    secret = call("GET", path)
    files = files_of(secret)
    found = secret["metadata"] if secret else {}
    owner = found.get("annotations", {}).get(OWNER, name)
    if owner != name and call("GET", path_of(CERTIFICATES, namespace, owner)):
        raise NotReady(f"Secret was issued for {owner!r}")
    ignored = ("secretTemplate", "renewBefore", "revisionHistoryLimit")
    wanted = json.dumps({key: value for key, value in spec.items() if key not in ignored}, sort_keys=True)
    template = spec.get("secretTemplate", {})
    meta = {
        "labels": template.get("labels", {}) | {"controller.cert-manager.io/fao": "true"},
        "annotations": template.get("annotations", {}) | {OWNER: name, ISSUED_FOR: wanted},
    }
    if (
        found.get("annotations", {}).get(ISSUED_FOR) == wanted
        and files.get("tls.crt")
        and files.get("tls.key")
    ):
        if not all(entries.items() <= found.get(part, {}).items() for part, entries in meta.items()):
            call("PATCH", path, {"metadata": meta})
        return
    keeps_key = spec.get("privateKey", {}).get("rotationPolicy") == "Never" and files.get("tls.key")
    files = issue(spec, namespace, files["tls.key"] if keeps_key else signing.new_key(spec))
    data = {file: base64.b64encode(content).decode() for file, content in files.items()}
    if secret:
        call("PATCH", path, {"metadata": meta, "data": data})
    else:
        body = {"metadata": meta | {"name": spec["secretName"]}, "type": "kubernetes.io/tls", "data": data}
        call("POST", path_of(SECRETS, namespace), body)


def reconcile_ingress(ingress):
    meta = ingress["metadata"]
    annotations = {"ClusterIssuer": "cert-manager.io/cluster-issuer", "Issuer": "cert-manager.io/issuer"}
    given = meta.get("annotations", {})
    issuers = [{"kind": kind, "name": given[key]} for kind, key in annotations.items() if key in given]
    if len(issuers) != 1 or "deletionTimestamp" in meta:
        return
    owner = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "name": meta["name"],
        "uid": meta["uid"],
    }
    for entry in ingress["spec"].get("tls", ()):
        if not (entry.get("hosts") and (name := entry.get("secretName"))):
            continue
        spec = {"secretName": name, "dnsNames": entry["hosts"], "issuerRef": issuers[0]}
        path = path_of(CERTIFICATES, meta["namespace"], name)
        if (found := call("GET", path)) is None:
            body = {"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "spec": spec}
            body["metadata"] = {"name": name, "ownerReferences": [owner]}
            call("POST", path_of(CERTIFICATES, meta["namespace"]), body)
        elif owner in found["metadata"].get("ownerReferences", ()) and found["spec"] != spec:
            call("PATCH", path, {"spec": spec})


if __name__ == "__main__":
    reconcilers = {collection: reporting(collection, authority_of) for collection in ISSUERS.values()}
    reconcilers[INGRESSES] = reconcile_ingress
    reconcilers[CERTIFICATES] = reporting(CERTIFICATES, reconcile_certificate)
    control(reconcilers, also=[SECRETS])
