"""The setup Job: creates the keys, and the claim of a restore, unless they exist.

They are not part of the release's manifests, so no tool regenerates or prunes them. The Job's role can only
create objects. It learns that one exists from the conflict that a dry run reports.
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


def main(steps: list[dict[str, Any]]) -> None:
    """Each step has an `object`. It is created, unless the step only checks it: `ifMissing` and `ifPresent`
    are the errors of such a step."""
    for step in steps:
        item = step["object"]
        if step.get("key") == "backup":
            item["stringData"] = {"key": secrets.token_hex(32)}
        elif step.get("key") == "signing":
            item["stringData"] = signing_key()
        if step.keys() & {"ifMissing", "ifPresent"}:
            if error := step.get("ifMissing" if create(item, is_dry_run=True) else "ifPresent"):
                sys.exit(error)
        else:
            print(item["kind"], item["metadata"]["name"], "created" if create(item) else "exists")


if __name__ == "__main__":
    main(json.loads(os.environ["SETTINGS"]))
