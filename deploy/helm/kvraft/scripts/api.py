"""The Jobs' client of the Kubernetes API. The chart puts this file in the place of a script's import of it.

An object is named KIND/NAME, in the Job's namespace. A request that fails for good ends the Job.
"""

import json
import os
import ssl
import sys
import time
import urllib.parse
from contextlib import closing
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

Object = dict[str, Any]

_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_GROUPS = {"StatefulSet": "apis/apps/v1", "Deployment": "apis/apps/v1", "Job": "apis/batch/v1"}
_SILENCE_S = 20
"""The timeout of each socket operation."""
_RETRY_S = 120
"""How long a request is retried. Helm waits 5 minutes for a hook."""
_BACKOFF_MAX_S = 8.0


@dataclass
class _RequestError(Exception):
    """A failed request. Only a response with a Status object has a `reason`."""

    message: str
    is_transient: bool
    reason: str = ""
    retry_after_s: int = 0


def get(kind: str, name: str) -> Object | None:
    """Returns an object, or None if it does not exist."""
    return _request("GET", f"{_collection(kind)}/{name}", tolerated="NotFound")


def select(kind: str, labels: str = "") -> list[Object]:
    """Returns the objects that match a label selector. Without a `limit`, the server sends them all."""
    found = _request("GET", f"{_collection(kind)}?{urllib.parse.urlencode({'labelSelector': labels})}")
    assert found is not None
    return list(found["items"])


def create(item: Object) -> None:
    """Creates an object unless it exists, which it may also do because a response was lost."""
    _request("POST", _collection(item["kind"]), item, tolerated="AlreadyExists")


def apply_scale(deployment: str, replicas: int, manager: str) -> None:
    """Sets the number of a Deployment's pods by server-side apply."""
    scale = {
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": {"name": deployment},
        "spec": {"replicas": replicas},
    }
    _request("PATCH", f"{_collection('Deployment')}/{deployment}/scale?fieldManager={manager}", scale)


def _collection(kind: str) -> str:
    namespace = (_ACCOUNT / "namespace").read_text().strip()
    return f"/{_GROUPS.get(kind, 'api/v1')}/namespaces/{namespace}/{kind.lower()}s"


def _request(method: str, path: str, body: Object | None = None, *, tolerated: str = "") -> Object | None:
    """Returns the response, or None for a failure with the tolerated reason. Retries transient failures."""
    deadline_s, backoff_s = time.monotonic() + _RETRY_S, 0.25
    while True:
        try:
            return _attempt(method, path, body)
        except _RequestError as error:
            if tolerated and error.reason == tolerated:
                return None
            delay_s = max(backoff_s, error.retry_after_s)
            if not error.is_transient or time.monotonic() + delay_s > deadline_s:
                sys.exit(f"{method} {path} failed: {error.message}")
            print(f"retrying {method} {path} in {delay_s:g} s: {error.message}", flush=True)
        time.sleep(delay_s)
        backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)


def _attempt(method: str, path: str, body: Object | None) -> Object:
    """Sends a request once, and returns the response. Raises _RequestError."""
    headers = {
        # The kubelet rotates the token, so it is read each time.
        "Authorization": f"Bearer {(_ACCOUNT / 'token').read_text().strip()}",
        "Accept": "application/json",
        "Content-Type": "application/apply-patch+yaml" if method == "PATCH" else "application/json",
    }
    context = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters lack a key identifier
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    try:
        # Unlike urllib, this takes a bare IPv6 address, and sends the token to no proxy or redirect.
        with closing(HTTPSConnection(host, port, timeout=_SILENCE_S, context=context)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        if response.status < HTTPStatus.MULTIPLE_CHOICES:
            return dict(json.loads(text))
    except ssl.SSLCertVerificationError as error:
        raise _RequestError(str(error), is_transient=False) from error
    except (OSError, HTTPException, json.JSONDecodeError) as error:
        raise _RequestError(repr(error), is_transient=True) from error
    raise _error_of(response.status, text, response.getheader("Retry-After", ""))


def _error_of(code: int, text: str, retry_after: str) -> _RequestError:
    """Reads an error response. The server's rate limiter and proxies send no Status object."""
    try:
        body = dict(json.loads(text))
    except (TypeError, ValueError):
        body = {}
    status = body if body.get("kind") == "Status" else {}
    reason = status.get("reason", "")
    causes = {each.get("reason") for each in status.get("details", {}).get("causes", ())}
    # A quota's counter can be changed concurrently, whereas another manager keeps its field.
    is_race = reason == "Conflict" and "FieldManagerConflict" not in causes
    is_unavailable = code == HTTPStatus.TOO_MANY_REQUESTS or code >= HTTPStatus.INTERNAL_SERVER_ERROR
    return _RequestError(
        f"{code} {status.get('message', text.strip())}",
        is_transient=is_race or is_unavailable,
        reason=reason,
        retry_after_s=int(retry_after) if retry_after.isdecimal() else 0,
    )
