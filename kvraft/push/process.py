"""Runs the worker with its probes, or sends a test notification."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import structlog

from kvraft.client import Client
from kvraft.metrics import exposition
from kvraft.metrics.http import HttpServer, Request, Response
from kvraft.process import signals
from kvraft.process.supervisor import Supervisor
from kvraft.push.apns import Apns
from kvraft.push.config import ApnsConfig, Config, FcmConfig, WebPushConfig
from kvraft.push.fcm import Fcm
from kvraft.push.https import NoResponse
from kvraft.push.metrics import METRICS, Meters
from kvraft.push.provider import Notification, Outcome, Provider, Result
from kvraft.push.webpush import WebPush
from kvraft.push.worker import Worker
from kvraft.tls import expiry

_TEST_TTL_S = 300


def client_of(config: Config) -> Client:
    """Returns a client that has not connected yet. Raises ValueError, TlsError."""
    return Client(config.endpoints, tls=config.tls, token=config.token_file)


@asynccontextmanager
async def providers_of(config: Config) -> AsyncIterator[dict[str, Provider]]:
    """Yields the providers by name. They connect at their first request."""
    async with AsyncExitStack() as stack:
        providers: dict[str, Provider] = {}
        for name, each in config.providers.items():
            if isinstance(each, ApnsConfig):
                providers[name] = Apns(each)
            elif isinstance(each, FcmConfig):
                providers[name] = Fcm(each)
            elif isinstance(each, WebPushConfig):
                providers[name] = WebPush(each)
            stack.push_async_callback(providers[name].https.close)
        yield providers


async def serve(config: Config, client: Client, listening: socket.socket | None) -> None:
    """Runs until SIGTERM."""
    loop, stop, stopped = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
    signals.on_stop(lambda: loop.call_soon_threadsafe(stop.set))
    async with client, providers_of(config) as providers, asyncio.TaskGroup() as tasks:
        worker = Worker(
            client.push, providers, config.ttl_s, badge_excludes_muted=config.badge_excludes_muted
        )
        worker.meters.links = {"nodes": config.tls}
        expiry.log_warnings(worker.meters.links)
        for warning in config.warnings():
            structlog.get_logger(__name__).warning(warning)
        if listening is not None:
            tasks.create_task(HttpServer(partial(_respond, worker.meters)).serve(listening, stopped))
        with Supervisor().serving(config.watchdog_s):
            await worker.run(stop)
        stopped.set()


async def _respond(meters: Meters, request: Request) -> Response:
    if request.path == "/metrics":
        body, content_type = exposition.encode(exposition.read(METRICS, meters), request.accept)
        return Response(body, content_type=content_type)
    if request.path == "/readyz" and not meters.is_ready:
        return Response("cannot lease entries\n", status=503)
    if request.path in ("/livez", "/readyz"):
        return Response("ok\n")
    return Response("the paths are /metrics, /livez and /readyz\n", status=404)


async def test(config: Config, client: Client, user_id: str, device_id: str) -> dict[str, Outcome]:
    """Sends an alert to one or all devices of a user. Deletes no token. Raises KvraftError."""
    outcomes = {}
    async with client, providers_of(config) as providers:
        for each in (await client.push.tokens(user_id, device_id)).tokens:
            notification = Notification(
                {"userId": user_id, "messageId": secrets.token_hex(8)}, True, None, _TEST_TTL_S
            )
            try:
                if each.provider in providers:
                    outcome = await providers[each.provider].send(each.token, notification)
                else:
                    outcome = Outcome.of_unknown(each.provider)
            except NoResponse as error:
                outcome = Outcome(Result.FAILED, f"no response: {error}")
            if each.token:
                outcomes[f"{each.device_id} ({each.provider})"] = outcome
    return outcomes
