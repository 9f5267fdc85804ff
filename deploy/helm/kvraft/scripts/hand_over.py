"""The handover Job: keeps the number of gateways when an autoscaler takes it over from Helm.

With server-side apply, Kubernetes resets a field that its last owner omits. The Job becomes a second owner.
"""

import json
import os
import ssl
import sys
import urllib.request
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def main(deployment: str, replicas: int) -> None:
    """Applies the Deployment's current number of pods. Exits if that fails."""
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    server = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    path = f"namespaces/{(ACCOUNT / 'namespace').read_text()}/deployments/{deployment}/scale"
    scale = {
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": {"name": deployment},
        "spec": {"replicas": replicas},
    }
    headers = {
        "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
        "Content-Type": "application/apply-patch+yaml",
    }
    url = f"https://{server}/apis/apps/v1/{path}?fieldManager=kvraft-handover"
    request = urllib.request.Request(url, json.dumps(scale).encode(), headers, method="PATCH")
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
    try:
        urllib.request.urlopen(request, timeout=30, context=context).close()
    except OSError as error:
        sys.exit(f"nothing was changed, because {deployment} could not be handed to the autoscaler: {error}")


if __name__ == "__main__":
    main(os.environ["DEPLOYMENT"], int(os.environ["REPLICAS"]))
