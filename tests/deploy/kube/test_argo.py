"""The manual's values with all features, installed and restored by a tool that renders and prunes."""

from __future__ import annotations

import base64
import hashlib
import json
import ssl
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import jwt
import pytest

from kvraft.local.issuer import jwks_of
from kvraft.push.keys import create_p256
from kvraft.tls.private_keys import new_key
from tests.deploy.kube import argo, sources
from tests.deploy.kube.kubectl import get, kubectl
from tests.deploy.kube.messenger import (
    ARCHIVE_LAG_S,
    CHART,
    KUBERNETES,
    NAMESPACE,
    PAUSE_MAX_S,
    await_pods,
    kvctl,
)
from tests.deploy.kube.prober import Prober
from tests.deploy.lab.commands import eventually, run
from tests.deploy.lab.load import Issuer, Load
from tests.deploy.lab.reader import Reader
from tests.docs.blocks import ROOT

FILES = Path.home().parent
"""Has the certificate of backend.example.org, and its CA, which the image does not trust."""
PHOTO = "/v1/users/photographer/media"
PROVIDER_KEY = new_key()


class BackEnd(BaseHTTPRequestHandler):
    """The authorization hook, and an identity provider's keys."""

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.questions.append(request["type"])
        self._respond(json.dumps({"allow": True, "cacheSeconds": 60}))

    def do_GET(self) -> None:
        self._respond(jwks_of(PROVIDER_KEY, "provider"))

    def _respond(self, text: str) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def questions() -> Iterator[list[str]]:
    """Runs the back end, and yields the types of the hook's requests."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(FILES / "backend.crt", FILES / "backend.key")
    with ThreadingHTTPServer(("backend.example.org", 443), BackEnd) as server:
        server.questions, server.socket = [], context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.questions
        server.shutdown()


def create_secrets(directory: Path) -> None:
    create_p256(directory / "vapid.pem")
    secrets = {
        "s3": [
            "--from-literal=AWS_ACCESS_KEY_ID=kvraft",
            "--from-literal=AWS_SECRET_ACCESS_KEY=kvraft-secret",
        ],
        "push-keys": [f"--from-file={directory}/vapid.pem"],
        "hook": [f"--from-literal=secret=whsec_{base64.b64encode(32 * b'a').decode()}"],
    }
    for name, entries in secrets.items():
        kubectl("create", "secret", "generic", name, *entries)
    kubectl("create", "configmap", "private-ca", f"--from-file=ca.crt={FILES}/public-ca.crt")


def await_jobs(role: str) -> None:
    def have_ended() -> bool:
        jobs = get("jobs", f"--selector=kvraft/{role}=chat")
        return bool(jobs) and not any("deletionTimestamp" in each["metadata"] for each in jobs)

    eventually(have_ended)
    kubectl("wait", "jobs", f"--selector=kvraft/{role}=chat", "--for=condition=complete", "--timeout=9m")


def stored() -> dict[str, str]:
    """Returns the UIDs of the data volumes and the keys."""
    items = get("persistentvolumeclaims", "--selector=app.kubernetes.io/instance=chat")
    items += get("secrets", "chat-backup-key", "chat-signing-key")
    return {each["metadata"]["name"]: each["metadata"]["uid"] for each in items}


def curl(token: str, path: str, *words: str) -> str:
    return run(
        "curl",
        "--silent",
        "--fail-with-body",
        "--oauth2-bearer",
        token,
        f"https://chat.example.org{path}",
        *words,
    )


def test_all_features_are_installed_and_restored_with_pruning(reader: Reader, questions: list[str]) -> None:
    def sync(*words: str) -> None:
        files = [f"--values={reader.directory / name}" for name in ("values.yaml", "features.yaml")]
        argo.sync("chat", CHART, NAMESPACE, *files, "--set=trustedCa.configMap=private-ca", *words)

    sources.publish(ROOT)
    reader.follow(KUBERNETES, "Installation", 1)
    reader.follow(KUBERNETES, "Further values")
    kubectl("create", "namespace", NAMESPACE)
    kubectl("config", "set-context", "--current", "--namespace", NAMESPACE)
    create_secrets(reader.directory)
    with Prober(NAMESPACE) as prober:
        sync()
        await_jobs("configure")
        await_pods()
        reader.follow(KUBERNETES, "Keys and credentials")
        issuer = Issuer("chat-login", reader.directory / "signing-key.pem", "1")
        with Load(issuer) as load:
            before = stored()
            with load.phase("a second synchronization and a dry run", PAUSE_MAX_S):
                sync()
                sync("--set=restore.until=latest,restore.dryRun=true")
                await_jobs("dry-run")
            with pytest.raises(AssertionError, match="chat-pre-upgrade has failed"):
                sync("--set=cells=1")
            assert "chat-cell1 is still serving" in kubectl("logs", "job/chat-pre-upgrade")
            assert "message.send" in questions
            curl(issuer.token("photographer"), "/v1/users/photographer/devices/phone", "-XPUT")
            upload = f"{PHOTO}?mediaId=photo&sha256={hashlib.sha256(b'a photo').hexdigest()}"
            curl(issuer.token("photographer"), upload, "--data-binary", "a photo")
            load.stop()
            time.sleep(ARCHIVE_LAG_S)
            sync("--set=stopped=true")
            await_pods_gone()
            assert stored() == before
            kubectl("delete", "pvc", "--selector=app.kubernetes.io/instance=chat")
            sync("--set=restore.until=latest")
            await_jobs("restore")
            restored = stored()
            sync()
            eventually(lambda: kvctl("cell", "rejoin", "0,1", "--timeout=300"))
            await_pods()
            assert stored().items() >= restored.items()
            kvctl("media", "adopt")
            load.verify_stored()
            assert curl(issuer.token("photographer"), f"{PHOTO}/photo/content") == "a photo"

        provider = reader.directory / "provider.yaml"
        provider.write_text(provider.read_text().replace("keycloak.example.org", "backend.example.org"))
        sync(f"--values={provider}")
        await_jobs("configure")
        now = int(time.time())
        claims = {
            "iss": "https://backend.example.org/realms/chat",
            "azp": "chat-app",
            "sub": "ann",
            "typ": "Bearer",
        }
        times = {"iat": now, "auth_time": now, "exp": now + 600}
        token = jwt.encode(claims | times, PROVIDER_KEY, "ES256", headers={"kid": "provider"})
        assert json.loads(eventually(lambda: curl(token, "/v1/me")))["userId"] == "ann"
        assert "chat-signing-key" in stored()
        prober.verify()


def await_pods_gone() -> None:
    eventually(lambda: not get("pods", "--selector=statefulset.kubernetes.io/pod-name"))
