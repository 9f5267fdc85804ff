"""Runs the example messenger: a secured development cluster, the page and a development login.

    python examples/browser/server.py

`POST /login` starts a session for any name, without a password. `GET /token` signs JWTs for it, until
`POST /logout`. Each takes `?user=ann&device=laptop`. In production this is the job of your login service.
The page loads the chat SDK from the gateway, and everything else goes there too.
"""

from __future__ import annotations

import hashlib
import json
import secrets
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import click

from kvraft.api.limits import DEVICE_ID_BYTES_MAX, USER_ID_BYTES_MAX
from kvraft.local.issuer import LocalIssuer
from kvraft.push import keys

PUBLIC = Path(__file__).with_name("public")
ENCRYPTED_SDK = Path(__file__).parents[1] / "encrypted" / "dist" / "encrypted.js"
KVRAFT = (sys.executable, "-P", "-m", "kvraft")
NODES = 3
LOGIN_LIFETIME_S = 30 * 86_400
PUSH_CONFIG = """\
endpoints = "{endpoints}"
ca_file = "certs/client/ca.pem"
cert_file = "certs/client/client.pem"
key_file = "certs/client/client-key.pem"
token_file = "auth/service.token"

[providers.webpush]
key_file = "vapid.pem"
subject = {contact}
"""


@dataclass(frozen=True)
class Login:
    """One user's login on one device."""

    user: str
    device: str
    time_s: float


def cookie_name(user: str, device: str) -> str:
    """Returns a name for each user and device, so that the tabs of one browser can have different logins."""
    return f"login-{_digest(json.dumps([user, device]))[:16]}"


class Logins:
    """Stores each login in a file, so that it outlasts a restart. Only the browser has its secret."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._directory = directory

    def begin(self, user: str, device: str) -> str:
        """Stores a new login, and returns its secret."""
        secret = secrets.token_urlsafe()
        self._file(secret).write_text(json.dumps(asdict(Login(user, device, time.time()))))
        return secret

    def find(self, secret: str) -> Login | None:
        """Returns a login, unless it has ended or expired."""
        try:
            login = Login(**json.loads(self._file(secret).read_text()))
        except FileNotFoundError:
            return None
        return login if time.time() < login.time_s + LOGIN_LIFETIME_S else None

    def end(self, secret: str) -> None:
        """Deletes a login, if it exists."""
        self._file(secret).unlink(missing_ok=True)

    def _file(self, secret: str) -> Path:
        return self._directory / _digest(secret)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


@dataclass(frozen=True)
class Site:
    """The settings of the page."""

    gateway: str
    """The gateway's origin, or "" if a reverse proxy serves it on the page's."""
    issuer: LocalIssuer | None
    """None for a cluster without auth."""
    logins: Logins
    lifetime_s: int
    is_encrypted: bool
    push_key: str = ""
    """The public key for subscriptions, or "" without notifications."""

    @property
    def content_security_policy(self) -> str:
        """Allows only this site's files and the gateway, and forbids turning strings into HTML."""
        sources = f"'self' {self.gateway}"
        sdk = self.gateway and f"{self.gateway}/v1/chat.js"
        return (
            f"default-src 'none'; script-src 'self' {sdk}; style-src 'self'; img-src {sources} blob:; "
            f"media-src {sources} blob:; connect-src {sources} {self.gateway.replace('http', 'ws', 1)}; "
            "form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
        )


class Handler(SimpleHTTPRequestHandler):
    """Serves `public`, `/config.json`, `/sdk.js` and the login service."""

    def __init__(self, site: Site, *arguments: Any) -> None:
        self._site = site
        super().__init__(*arguments, directory=str(PUBLIC))

    def do_GET(self) -> None:
        """Responds with the configuration, a token or a file."""
        url = urlsplit(self.path)
        if not self._is_local():
            self.send_error(HTTPStatus.FORBIDDEN, "use http://localhost")
        elif url.path == "/config.json":
            site = self._site
            self._send_json(
                {"gateway": site.gateway, "encrypted": site.is_encrypted, "pushKey": site.push_key}
            )
        elif url.path == "/sdk.js":  # a service worker can import only fixed URLs
            gateway, sdk = json.dumps(self._site.gateway), json.dumps(f"{self._site.gateway}/v1/chat.js")
            self._send(f"export * from {sdk};\nexport const gateway = {gateway};\n", "text/javascript")
        elif url.path == "/token":
            self._send_token()
        else:
            super().do_GET()

    def do_POST(self) -> None:
        """Begins or ends a login."""
        path, logins = urlsplit(self.path).path, self._site.logins
        user, device = self._names()
        if not self._is_local() or self.headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
            self.send_error(HTTPStatus.FORBIDDEN, "only this site's pages can log in or out")
        elif path == "/logout":
            logins.end(self._secret())
            self._send_cookie("", 0)
        elif path != "/login":
            self.send_error(HTTPStatus.NOT_FOUND)
        elif _is_id(user, USER_ID_BYTES_MAX) and _is_id(device, DEVICE_ID_BYTES_MAX):
            logins.end(self._secret())
            self._send_cookie(logins.begin(user, device), LOGIN_LIFETIME_S)
        else:
            error = (
                f"Use printable names: up to {USER_ID_BYTES_MAX} bytes, {DEVICE_ID_BYTES_MAX} for devices."
            )
            self._send_json({"error": error}, HTTPStatus.BAD_REQUEST)

    def translate_path(self, path: str) -> str:
        """Adds the SDK with the MLS hooks to the files of `public`."""
        return str(ENCRYPTED_SDK) if path == "/encrypted.js" else super().translate_path(path)

    def end_headers(self) -> None:
        """Adds the security headers to every response."""
        self.send_header("Content-Security-Policy", self._site.content_security_policy)
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Cache-Control", "no-store")
        super().end_headers()

    def log_request(self, *_: Any) -> None:
        """Keeps the terminal free for the cluster's events. Errors are still logged."""

    def _is_local(self) -> bool:
        """Another site could otherwise obtain tokens by pointing its own name at this address."""
        return self.headers.get("Host", "").partition(":")[0] in ("localhost", "127.0.0.1")

    def _names(self) -> tuple[str, str]:
        """Returns the user and the device that the request names."""
        query = dict(parse_qsl(urlsplit(self.path).query))
        return query.get("user", ""), query.get("device", "")

    def _secret(self) -> str:
        """Returns the cookie of the login that the request names, or ""."""
        cookies = [each.strip().partition("=") for each in self.headers.get("Cookie", "").split(";")]
        return next((value for name, _, value in cookies if name == cookie_name(*self._names())), "")

    def _send_cookie(self, secret: str, lifetime_s: int) -> None:
        cookie = f"{cookie_name(*self._names())}={secret}; Max-Age={lifetime_s}; HttpOnly; SameSite=Strict"
        is_https = self.headers.get("Origin", "").startswith("https:")
        self._send("{}", "application/json", cookie=f"{cookie}; Secure" if is_https else cookie)

    def _send_token(self) -> None:
        issuer, lifetime_s = self._site.issuer, self._site.lifetime_s
        login = self._site.logins.find(self._secret())
        if login is None or (login.user, login.device) != self._names():
            self._send_json({"error": "Your login has ended."}, HTTPStatus.UNAUTHORIZED)
        elif issuer is None:
            self._send_json({})
        else:
            # With the login time, kvraft refuses every later token of a removed device. A token that named
            # its device could not remove the others.
            token = issuer.mint(login.user, lifetime_s=lifetime_s, login_s=login.time_s)
            self._send_json({"token": token, "expiresIn": lifetime_s})

    def _send_json(self, value: object, status: HTTPStatus = HTTPStatus.OK) -> None:
        self._send(json.dumps(value), "application/json", status)

    def _send(
        self, text: str, content_type: str, status: HTTPStatus = HTTPStatus.OK, cookie: str = ""
    ) -> None:
        self.send_response(status)
        if cookie:
            self.send_header("Set-Cookie", cookie)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(text.encode())


def _is_id(name: str, bytes_max: int) -> bool:
    return name.isprintable() and 1 <= len(name.encode()) <= bytes_max


class Server(ThreadingHTTPServer):
    """Accepts the burst of connections with which a browser loads the modules."""

    request_queue_size = 128


@contextmanager
def dev_cluster(
    data_dir: Path, base_port: int, origin: str, server: Server, gateway_config: str | None
) -> Iterator[str]:
    """Runs `kvraft dev --auth` and yields its gateway's origin. If the cluster exits, so does `server`."""
    port = base_port + 2 * NODES
    command = [*KVRAFT, "dev", "--auth", f"--nodes={NODES}", f"--data-dir={data_dir}"]
    command += [f"--base-port={base_port}", f"--allow-origin={origin}"]
    command += [f"--gateway-config={gateway_config}"] if gateway_config else []
    with _child(command) as cluster:
        while not (_is_listening(port) and LocalIssuer.exists(data_dir)):
            if cluster.poll() is not None:
                raise click.ClickException("the cluster did not start")
            time.sleep(0.1)
        threading.Thread(target=_stop_with, args=(cluster, server), daemon=True).start()
        yield f"http://localhost:{port}"


def write_push_config(data_dir: Path, endpoints: str, contact: str) -> Path:
    """Creates the key and the worker's configuration, unless they exist."""
    if not (data_dir / "vapid.pem").exists():
        keys.create_p256(data_dir / "vapid.pem")
    if not (file := data_dir / "push.toml").exists():
        file.write_text(PUSH_CONFIG.format(endpoints=endpoints, contact=json.dumps(contact)))
    return file


@contextmanager
def push_worker(config: Path, server: Server) -> Iterator[str]:
    """Runs `kvraft push` and yields its public key. If the worker exits, so does `server`."""
    command = [*KVRAFT, "push", f"--config={config}"]
    with _child(command) as worker:
        threading.Thread(target=_stop_with, args=(worker, server), daemon=True).start()
        yield keys.public_text(keys.read_p256(config.with_name("vapid.pem")))


@contextmanager
def _child(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a process in its own session. Otherwise Ctrl-C would reach it too, and a second signal aborts its
    graceful shutdown."""
    with subprocess.Popen(command, start_new_session=True) as process:  # noqa: S603 - this interpreter
        try:
            yield process
        finally:
            process.terminate()
            process.wait()  # after Ctrl-C, Popen itself does not wait


def _stop_with(process: subprocess.Popen[bytes], server: Server) -> None:
    process.wait()
    server.shutdown()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@click.command(context_settings={"show_default": True})
@click.option("--data-dir", type=Path, default="dev-data", help="Data directory of the cluster.")
@click.option("--port", type=click.IntRange(1, 65_535), default=8000, help="Port of the page.")
@click.option(
    "--base-port", type=click.IntRange(1, 65_000), default=7001, help="First of the cluster's 7 ports."
)
@click.option(
    "--gateway",
    metavar="ORIGIN",
    help="Use this running gateway instead of starting a cluster; '' if it is on the page's origin. "
    "--data-dir must then be that of its `kvraft dev --auth`, unless auth is disabled.",
)
@click.option(
    "--gateway-config",
    type=click.Path(exists=True, dir_okay=False),
    help="TOML file with further settings of the cluster's gateway, such as an authorization hook.",
)
@click.option("--lifetime-s", type=click.IntRange(4, 86_400), default=300, help="Token lifetime in seconds.")
@click.option(
    "--push",
    metavar="mailto:ADDRESS",
    help="Offer notifications, through the browser's push service, which gets this contact. Writes "
    "DATA_DIR/push.toml if that is missing, and runs `kvraft push` with it.",
)
@click.option("--encrypted", is_flag=True, help="Encrypt end to end, with the hooks of examples/encrypted.")
def main(
    *,
    data_dir: Path,
    port: int,
    base_port: int,
    gateway: str | None,
    gateway_config: str | None,
    lifetime_s: int,
    push: str | None,
    encrypted: bool,
) -> None:
    """Run the example messenger until Ctrl-C."""
    if push is not None and not push.startswith(("mailto:", "https://")):
        raise click.BadParameter("it must be a mailto: or https: URL", param_hint="--push")
    if gateway is not None and gateway_config:
        raise click.UsageError("--gateway-config cannot configure the running gateway of --gateway")
    if encrypted and not ENCRYPTED_SDK.exists():
        raise click.ClickException("build examples/encrypted first; see docs/clients/encryption.md")
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) != signal.SIG_IGN:  # nohup ignores SIGHUP
            signal.signal(number, signal.default_int_handler)
    origin = f"http://localhost:{port}"
    with suppress(KeyboardInterrupt), ExitStack() as stack:
        try:
            server = stack.enter_context(Server(("127.0.0.1", port), SimpleHTTPRequestHandler))
        except OSError as error:
            raise click.ClickException(f"cannot listen on port {port}: {error}; use --port") from None
        if gateway is None:
            gateway = stack.enter_context(dev_cluster(data_dir, base_port, origin, server, gateway_config))
        issuer = LocalIssuer(data_dir) if LocalIssuer.exists(data_dir) else None
        nodes = ",".join(f"127.0.0.1:{base_port + 2 * each}" for each in range(NODES))
        key = (
            stack.enter_context(push_worker(write_push_config(data_dir, nodes, push), server)) if push else ""
        )
        site = Site(gateway.rstrip("/"), issuer, Logins(data_dir / "logins"), lifetime_s, encrypted, key)
        server.RequestHandlerClass = partial(Handler, site)
        click.echo(f"messenger: open {origin} in one tab for each user or device")
        server.serve_forever()


if __name__ == "__main__":
    main()
