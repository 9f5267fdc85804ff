"""The setup Job: creates the keys, and the claim of a restore, unless they exist.

They are not part of the release's manifests, so no tool regenerates or prunes them. The Job's role can only
create objects. It learns that one exists from the conflict that a dry run reports.

A ConfigMap of the same name records that a key has existed, so that its deletion is noticed.
"""

import json
import os
import secrets
import ssl
import sys
import urllib.error
import urllib.request
from http import HTTPStatus
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from jwt.algorithms import ECAlgorithm

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def create(item: dict[str, Any], *, is_dry_run: bool = False) -> bool:
    """Returns False if an object of that name exists."""
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    path = f"namespaces/{(ACCOUNT / 'namespace').read_text()}/{item['kind'].lower()}s"
    request = urllib.request.Request(
        f"https://{server}/api/v1/{path}{'?dryRun=All' if is_dry_run else ''}",
        json.dumps({"apiVersion": "v1", **item}).encode(),
        {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": "application/json"},
    )
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
    try:
        urllib.request.urlopen(request, timeout=30, context=context).close()
    except urllib.error.HTTPError as error:
        if error.code != HTTPStatus.CONFLICT:
            sys.exit(f"cannot create {item['kind']} {item['metadata']['name']}: {error.read().decode()}")
        return False
    return True


def signing_key() -> dict[str, str]:
    """Returns a private key for ES256, and its public key set."""
    key = ec.generate_private_key(ec.SECP256R1())
    public = ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": "1", "alg": "ES256", "use": "sig"}
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    return {"key.pem": pem, "jwks.json": json.dumps({"keys": [public]})}


def exists(item: dict[str, Any]) -> bool:
    """Returns whether an object of that kind and name exists."""
    return not create(item, is_dry_run=True)


def ensure(item: dict[str, Any]) -> None:
    """Creates an object unless it exists."""
    print(item["kind"], item["metadata"]["name"], "created" if create(item) else "exists")


def ensure_key(secret: dict[str, Any], kind: str, error_if_lost: str) -> None:
    """The record comes last, so that an interrupted Job can be repeated."""
    note = f"The Secret {secret['metadata']['name']} has existed. kvraft uses this to detect its loss."
    record = {"kind": "ConfigMap", "metadata": secret["metadata"], "data": {"note": note}}
    if exists(record) and not exists(secret):
        sys.exit(error_if_lost)
    ensure(secret | {"stringData": signing_key() if kind == "signing" else {"key": secrets.token_hex(32)}})
    ensure(record)


def main(steps: list[dict[str, Any]]) -> None:
    """Each step has an `object`. It is created, unless the step only checks it: `ifMissing` and `ifPresent`
    are the errors of such a step. A step with a `key` generates a Secret."""
    for step in steps:
        item = step["object"]
        if step.keys() & {"ifMissing", "ifPresent"}:
            if error := step.get("ifPresent" if exists(item) else "ifMissing"):
                sys.exit(error)
        elif "key" in step:
            ensure_key(item, step["key"], step["ifLost"])
        else:
            ensure(item)


if __name__ == "__main__":
    main(json.loads(os.environ["SETTINGS"]))
