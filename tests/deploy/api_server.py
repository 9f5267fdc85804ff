"""The parts of Kubernetes' API that the chart's `lookup` and its Jobs use.

As in the real server, a request is authenticated, authorized and admitted before it meets the stored objects.
"""

from __future__ import annotations

import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from kvraft.tls.authority import Authorities

KINDS = {
    "v1": ("Secret", "ConfigMap", "Pod", "PersistentVolumeClaim"),
    "apps/v1": ("StatefulSet", "Deployment"),
    "batch/v1": ("Job",),
}


@dataclass(frozen=True)
class Response:
    code: int
    body: object
    """A string is sent as plain text."""
    headers: dict[str, str] = field(default_factory=dict)
    is_cut: bool = False
    """Whether the connection ends within the body."""


@dataclass(frozen=True)
class Request:
    """The attributes by which RBAC decides."""

    verb: str
    group: str
    resource: str
    name: str
    """Empty for `list` and `create`."""

    def is_allowed_by(self, rule: dict[str, list[str]]) -> bool:
        is_named = not rule.get("resourceNames") or self.name in rule["resourceNames"]
        attributes = {"verbs": self.verb, "apiGroups": self.group, "resources": self.resource}
        return is_named and all(value in rule[key] for key, value in attributes.items())


Fault = Callable[[Request, Callable[[], Response]], Response | None]
"""Gets a request and the function that executes it. Returns the response, or None to close the connection."""


def status(code: int, reason: str, message: str = "", **details: object) -> Response:
    body = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason}
    return Response(code, body | {"message": message or reason, "details": details})


@dataclass
class Api:
    objects: dict[str, Any]
    """By KIND/NAME."""
    rules: list[dict[str, list[str]]] | None = None
    """The caller's permissions. With None, it has all."""
    full_quotas: tuple[str, ...] = ()
    """The resources of which no more can be created."""
    fault: Fault = lambda _, execute: execute()
    token: str = "service-account-token"
    requests: list[Request] = field(default_factory=list)

    def serve(self, method: str, url: str, headers: Any, body: bytes) -> Response | None:
        path, query = urlsplit(url).path, dict(parse_qsl(urlsplit(url).query))
        version, _, rest = path.split("/", 2)[-1].partition("/namespaces/messages/")
        if headers["Authorization"] != f"Bearer {self.token}":
            return status(401, "Unauthorized")
        if not rest:
            return _discovery(path, version)
        plural, name, subresource = [*rest.split("/"), "", ""][:3]
        verb = {"GET": "get" if name else "list", "POST": "create", "PATCH": "patch"}[method]
        request = Request(verb, version.rpartition("/")[0], f"{plural}/{subresource}".rstrip("/"), name)
        self.requests.append(request)
        if self.rules is not None and not any(map(request.is_allowed_by, self.rules)):
            return status(403, "Forbidden", f"{plural} is forbidden: {request}")
        (kind,) = (each for each in KINDS[version] if f"{each.lower()}s" == plural)

        def execute() -> Response:
            if verb == "list":
                return self._list(version, kind, query.get("labelSelector", ""))
            if verb == "create":
                return self._create(plural, json.loads(body), is_dry_run="dryRun" in query)
            if f"{kind}/{name}" not in self.objects:
                return status(404, "NotFound", name=name, kind=plural)
            if verb == "patch":
                if headers["Content-Type"] != "application/apply-patch+yaml" or "fieldManager" not in query:
                    return status(415, "UnsupportedMediaType")
                return self._apply_scale(name, json.loads(body))
            return Response(200, {"apiVersion": version, "kind": kind} | self._stored(f"{kind}/{name}"))

        return self.fault(request, execute)

    def _stored(self, key: str) -> dict[str, Any]:
        item = self.objects[key]
        return (
            {"status": {}} | item | {"metadata": {"name": key.partition("/")[2]} | item.get("metadata", {})}
        )

    def _list(self, version: str, kind: str, selector: str) -> Response:
        labels = dict(term.split("=") for term in selector.split(",") if term)
        stored = [self._stored(key) for key in self.objects if key.startswith(f"{kind}/")]
        items = [each for each in stored if labels.items() <= each["metadata"].get("labels", {}).items()]
        return Response(200, {"apiVersion": version, "kind": f"{kind}List", "items": items})

    def _create(self, plural: str, item: dict[str, Any], *, is_dry_run: bool) -> Response:
        key = f"{item['kind']}/{item['metadata']['name']}"
        if item.get("apiVersion") != "v1":
            return status(400, "BadRequest")
        if plural in self.full_quotas:
            return status(403, "Forbidden", f"{plural} is forbidden: exceeded quota")
        if key in self.objects:
            return status(409, "AlreadyExists")
        if not is_dry_run:
            self.objects[key] = item
        return Response(201, item)

    def _apply_scale(self, name: str, scale: dict[str, Any]) -> Response:
        """Another manager owns the field, so only its current value is accepted."""
        if scale["spec"]["replicas"] != self.objects[f"Deployment/{name}"]["spec"]["replicas"]:
            causes = [{"reason": "FieldManagerConflict", "field": ".spec.replicas"}]
            return status(409, "Conflict", "Apply failed with 1 conflict", causes=causes)
        return Response(200, scale)


def _discovery(path: str, version: str) -> Response:
    if path == "/version":
        return Response(200, {"major": "1", "minor": "34", "gitVersion": "v1.34.0"})
    if path in ("/api", "/apis"):
        return Response(200, {"versions": ["v1"], "groups": []})
    if version not in KINDS:
        return status(404, "NotFound")
    resources = [{"name": f"{each.lower()}s", "kind": each, "namespaced": True} for each in KINDS[version]]
    return Response(200, {"kind": "APIResourceList", "groupVersion": version, "resources": resources})


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if response := self.server.respond(self.command, self.path, self.headers, body):
            is_text = isinstance(response.body, str)
            data = (response.body if is_text else json.dumps(response.body)).encode()
            headers = {"Content-Type": "text/plain" if is_text else "application/json"}
            self.send_response(response.code)
            for name, value in (headers | {"Content-Length": str(len(data))} | response.headers).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data[: len(data) // 2] if response.is_cut else data)

    do_POST = do_PATCH = do_GET  # noqa: N815 - the names that the base class calls

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving(
    respond: Callable[..., Response | None], host: str = "127.0.0.1", tls: ssl.SSLContext | None = None
) -> Iterator[int]:
    """Runs an HTTP server, and yields its port. `respond` has the parameters of `Api.serve`."""

    class Server(ThreadingHTTPServer):
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET

    with Server((host, 0), _Handler) as server:
        server.respond = respond
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextmanager
def api_server(api: Api, directory: Path, host: str = "127.0.0.1") -> Iterator[int]:
    """Yields the port. `directory` gets a service account's files, and `kubeconfig`."""
    node = Authorities.create(directory / "api", "api").certify_node(1, [host])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(node / "server.pem", node / "server-key.pem")
    with serving(api.serve, host, context) as port:
        cluster = {"server": f"https://{host}:{port}", "certificate-authority": "ca.crt"}
        kubeconfig = {
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": {"token": api.token}}],
        }
        files = {"ca.crt": (node / "client-ca.pem").read_text(), "token": api.token, "namespace": "messages"}
        for name, text in (files | {"kubeconfig": json.dumps(kubeconfig)}).items():
            (directory / name).write_text(text)
        yield port
