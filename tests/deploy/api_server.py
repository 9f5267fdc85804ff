"""The parts of Kubernetes' API that the chart's `lookup` and its Jobs use."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from kvraft.tls.authority import Authorities

KINDS = {
    "v1": ("Secret", "ConfigMap", "Pod", "PersistentVolumeClaim"),
    "apps/v1": ("StatefulSet", "Deployment"),
    "batch/v1": ("Job",),
}
TOKEN = "service-account-token"


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        version, _, rest = path.split("/", 2)[-1].partition("/namespaces/messages/")
        if path == "/version":
            self._respond(200, {"major": "1", "minor": "34", "gitVersion": "v1.34.0"})
        elif path in ("/api", "/apis"):
            self._respond(200, {"versions": ["v1"], "groups": []})
        elif version in KINDS and not rest:
            resources = [
                {"name": f"{each.lower()}s", "kind": each, "namespaced": True} for each in KINDS[version]
            ]
            self._respond(200, {"kind": "APIResourceList", "groupVersion": version, "resources": resources})
        elif (prefix := self._key(version, rest)).endswith("/"):
            kind = prefix.removesuffix("/")
            items = [
                {"kind": kind, "metadata": {"name": key.removeprefix(prefix)}} | each
                for key, each in self.server.objects.items()
                if key.startswith(prefix)
            ]
            self._respond(200, {"apiVersion": version, "kind": f"{kind}List", "items": items})
        elif found := self.server.objects.get(self._key(version, rest)):
            self._respond(
                200, {"apiVersion": version, "kind": self._key(version, rest).partition("/")[0], **found}
            )
        else:
            self._respond(404, {"kind": "Status", "apiVersion": "v1", "reason": "NotFound", "code": 404})

    def do_POST(self) -> None:
        item = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        path, _, query = self.path.partition("?")
        key = f"{item['kind']}/{item['metadata']['name']}"
        if (path, self.headers["Authorization"]) != (
            f"/api/v1/namespaces/messages/{item['kind'].lower()}s",
            f"Bearer {TOKEN}",
        ):
            self._respond(403, {"reason": "Forbidden"})
        elif key in self.server.objects:
            self._respond(409, {"reason": "AlreadyExists"})
        else:
            self.server.objects.update({} if query == "dryRun=All" else {key: item})
            self._respond(201, item)

    @staticmethod
    def _key(version: str, rest: str) -> str:
        plural, _, name = rest.partition("/")
        return next((f"{each}/{name}" for each in KINDS.get(version, ()) if f"{each.lower()}s" == plural), "")

    def _respond(self, status: int, body: object) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def api_server(objects: dict[str, Any], directory: Path) -> Iterator[int]:
    """Serves objects by KIND/NAME, and yields the port. `directory` gets a service account's files, and
    `kubeconfig`."""
    node = Authorities.create(directory / "api", "api").certify_node(1, ["127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(node / "server.pem", node / "server-key.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.objects, server.socket = objects, context.wrap_socket(server.socket, server_side=True)
        cluster = {"server": f"https://127.0.0.1:{server.server_port}", "certificate-authority": "ca.crt"}
        kubeconfig = {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": {"token": TOKEN}}],
        }
        files = {"ca.crt": (node / "client-ca.pem").read_text(), "token": TOKEN, "namespace": "messages"}
        for name, text in (files | {"kubeconfig": json.dumps(kubeconfig)}).items():
            (directory / name).write_text(text)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
