"""An application's endpoint for the authorization hook. It verifies requests with the reference library."""

from __future__ import annotations

import base64
import json
import secrets
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from standardwebhooks import Webhook, WebhookVerificationError

REASON = "Not a match: <b>100%</b> «nein» 💔"
ALLOW, REFUSE = {"allow": True}, {"allow": False, "reason": REASON}


def new_secret() -> str:
    return "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: BackEnd

    def handle(self) -> None:
        with suppress(OSError):  # the gateway has given up
            super().handle()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        try:
            event = Webhook(self.server.secret).verify(body, dict(self.headers))
        except WebhookVerificationError:
            result: Any = 401
        else:
            self.server.event_ids.append(self.headers["webhook-id"])
            self.server.events.append(data := {"type": event["type"], **event["data"]})
            result = ALLOW if self.path == "/moved" else self.server.decide(data)
        if result is None:
            self.close_connection = True
            return
        status, result = (result, ALLOW) if isinstance(result, int) else (200, result)
        encoded = result if isinstance(result, bytes) else json.dumps(result).encode()
        self.send_response(status)
        self.send_header("Location", "/moved")
        self.send_header("Content-Length", str(len(encoded)))
        self.end_headers()
        self.wfile.write(encoded)

    def log_message(self, *_: Any) -> None:
        pass


class BackEnd(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, directory: Path, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.secret, self.secret_file = new_secret(), directory / "hook.secret"
        self.secret_file.write_text(self.secret + "\n")
        self.flags = [
            f"--hook-url={'https' if tls else 'http'}://127.0.0.1:{self.server_port}/",
            f"--hook-secret-file={self.secret_file}",
            "--hook-timeout=30s",
        ]
        self.events: list[Any] = []
        self.event_ids: list[str] = []
        self.decide: Callable[[Any], Any] = lambda _: ALLOW
        """Returns a JSON value, a body, an HTTP status, or None to close the connection."""

    def always(self, result: Any) -> None:
        self.decide = lambda _: result

    @contextmanager
    def stalling(self, field: str, value: str, result: Any = ALLOW) -> Iterator[None]:
        """Withholds the result for matching events until the block ends. Allows all others."""
        released = threading.Event()
        self.decide = lambda event: result if event[field] == value and released.wait() else ALLOW
        try:
            yield
        finally:
            released.set()


@contextmanager
def running_back_end(directory: Path, tls: ssl.SSLContext | None = None) -> Iterator[BackEnd]:
    with BackEnd(directory, tls) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
