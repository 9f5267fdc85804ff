"""The setup Job: creates the keys, and the claims of a restore, unless they exist.

They are not part of the release's manifests, so no tool regenerates or prunes them. A ConfigMap of the same
name records that a key has existed, so that its deletion is noticed.
"""

import json
import os
import secrets
import sys
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from jwt.algorithms import ECAlgorithm

from .api import Object, create, get


def signing_key() -> dict[str, str]:
    """Returns a private key for ES256, and its public key set."""
    key = ec.generate_private_key(ec.SECP256R1())
    public = ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": "1", "alg": "ES256", "use": "sig"}
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    return {"key.pem": pem, "jwks.json": json.dumps({"keys": [public]})}


def ensure(item: Object) -> None:
    """Creates an object unless it exists. It reads first, because a full quota refuses any creation."""
    kind, name = item["kind"], item["metadata"]["name"]
    found = get(kind, name)
    if found is None:
        create({"apiVersion": "v1", **item})
    elif "deletionTimestamp" in found["metadata"]:
        sys.exit(f"{kind} {name} is being deleted: wait until it is gone, and try again")
    print(kind, name, "created" if found is None else "exists", flush=True)


def ensure_key(purpose: str, metadata: Object, error_if_lost: str) -> None:
    """Generates a key that has never existed, and records it last, so that the Job can be interrupted."""
    name = metadata["name"]
    if get("ConfigMap", name) and not get("Secret", name):
        sys.exit(error_if_lost)
    files = signing_key() if purpose == "signing" else {"key": secrets.token_hex(32)}
    ensure({"kind": "Secret", "metadata": metadata, "immutable": True, "stringData": files})
    note = f"The Secret {name} has existed. kvraft uses this to detect its loss."
    ensure({"kind": "ConfigMap", "metadata": metadata, "data": {"note": note}})


def main(settings: dict[str, Any]) -> None:
    """Checks what a restore needs, and then creates the keys and claims."""
    for name in settings["requiredKeys"]:
        if not get("Secret", name):
            sys.exit(f"the Secret {name} does not exist: create it from your copy of the key")
    for name in settings["obsoleteClaims"]:
        if get("PersistentVolumeClaim", name):
            sys.exit(
                f"the claim {name} still exists: delete the cell's claims first "
                "(docs/operating/kubernetes-recovery.md)"
            )
    for key in settings["keys"]:
        ensure_key(key["purpose"], key["metadata"], key["ifLost"])
    for claim in settings["claims"]:
        ensure(claim)


if __name__ == "__main__":
    main(json.loads(os.environ["SETTINGS"]))
