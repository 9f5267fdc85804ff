"""Serves the example page and a development login for `kvraft dev --auth`.

    python examples/browser/server.py --data-dir ./data

`GET /token?user=ann&device=browser` signs a JWT for any name, without a password. In production this is the
job of your login service.
"""

from __future__ import annotations

import json
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import click

from kvraft.local.issuer import LocalIssuer


class Handler(SimpleHTTPRequestHandler):
    """Serves this directory and `/token`."""

    def __init__(self, issuer: LocalIssuer, lifetime_s: int, *arguments: Any) -> None:
        self._issuer = issuer
        self._lifetime_s = lifetime_s
        super().__init__(*arguments, directory=str(Path(__file__).parent))

    def do_GET(self) -> None:
        """Responds with a token or a file."""
        url = urlsplit(self.path)
        if url.path != "/token":
            super().do_GET()
            return
        query = dict(parse_qsl(url.query))
        if "user" not in query:
            self.send_error(HTTPStatus.BAD_REQUEST, "the parameter `user` is required")
            return
        token = self._issuer.mint(
            query["user"], device_id=query.get("device", ""), lifetime_s=self._lifetime_s
        )
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "application/json")
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(json.dumps({"token": token, "expiresIn": self._lifetime_s}).encode())


@click.command()
@click.option("--data-dir", type=Path, required=True, help="Data directory of `kvraft dev --auth`.")
@click.option("--port", default=8000, show_default=True, help="Port of the page.")
@click.option("--gateway", default="http://localhost:7007", show_default=True, help="URL of the gateway.")
@click.option(
    "--lifetime-s", type=click.IntRange(4, 86_400), default=300, show_default=True, help="Token lifetime."
)
def main(*, data_dir: Path, port: int, gateway: str, lifetime_s: int) -> None:
    """Serve the example page and a development login."""
    if not LocalIssuer.exists(data_dir):
        raise click.UsageError(f"run `kvraft dev --auth --data-dir {data_dir}` first")
    handler = partial(Handler, LocalIssuer(data_dir), lifetime_s)
    with ThreadingHTTPServer(("127.0.0.1", port), handler) as server, suppress(KeyboardInterrupt):
        for user, transport in (("ann", "sse"), ("bob", "socket")):
            click.echo(f"http://localhost:{port}/?user={user}&transport={transport}&gateway={gateway}")
        server.serve_forever()


if __name__ == "__main__":
    main()
