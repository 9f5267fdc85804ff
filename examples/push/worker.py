"""A push worker: leases entries from kvraft's push feed and POSTs each one to a webhook as JSON.

    pip install httpx
    kvctl role set push-worker write:push-feed
    kvctl principal set pusher push-worker
    kvctl token add pusher > pusher.token
    KVRAFT_TOKEN_FILE=pusher.token python examples/push/worker.py https://push.example.com/notify

The worker reads KVRAFT_ENDPOINTS and KVRAFT_{CA,CERT,KEY,TOKEN}_FILE, as kvctl does. The webhook calls APNs,
FCM or another provider. It shows `alert`, or sends a silent notification if that is null, and sets the badge
to `unread_count`. Use `alert.group_id or alert.sender_id` as the collapse ID. Its status decides the outcome:

    2xx         the notification was sent
    404, 410    the provider rejected the token, which is deleted; a wrong webhook URL must not return these.
                With the response header `Push-Token-Kind: voip`, it was `voip_token` and not `token`
    other       the entry is retried with exponential backoff, as after a timeout or a connection error, but
                no earlier than the header Retry-After says

A token that is a URL or a Web Push subscription comes from a user's browser. It is deleted unless its host is
allowed, and gets no entries without an alert, because browsers revoke a subscription for silent ones.

Run any number of workers. They are stateless: the entries of one that crashes return to the feed when their
lease expires. A device may therefore be notified twice.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import dataclasses
import json
import logging
import os
import random
import re
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path

import httpx

from kvraft.client import (
    Client,
    InvalidArgument,
    KvraftError,
    PushEntry,
    PushOutcome,
    PushResult,
    PushTokenKind,
    RefusedError,
    TlsFiles,
)

BACKOFF_S_MAX = 600
RETRY_DELAY_S_MAX = 3_600
WEB_PUSH_HOSTS = ("fcm.googleapis.com", "push.services.mozilla.com", "push.apple.com", "notify.windows.com")
log = logging.getLogger("push")


async def work(
    client: Client,
    webhook: httpx.URL,
    *,
    concurrency: int,
    lease_s: float,
    hosts: Sequence[str] = WEB_PUSH_HOSTS,
) -> None:
    """Serves the feed until the cluster refuses the worker, for example because it lacks permission."""
    async with httpx.AsyncClient(timeout=None, limits=httpx.Limits(max_connections=concurrency)) as http:  # noqa: S113
        while True:
            try:
                leased = await client.push.lease(max_entries=concurrency, lease_s=lease_s, wait_s=60)
                # Half of the lease remains for the acknowledgement, which may have to wait for a failover.
                calls = [
                    notify(http, webhook, entry, timeout_s=lease_s / 2, hosts=hosts)
                    for entry in leased.entries
                ]
                await client.push.acknowledge(await asyncio.gather(*calls))
            except (RefusedError, InvalidArgument):
                raise
            except KvraftError as error:
                log.warning("%s", error)
                await asyncio.sleep(1)


async def notify(
    http: httpx.AsyncClient,
    webhook: httpx.URL,
    entry: PushEntry,
    *,
    timeout_s: float,
    hosts: Sequence[str] = WEB_PUSH_HOSTS,
) -> PushResult:
    """Calls the webhook for one entry and returns the outcome."""
    for kind, token in ((PushTokenKind.ALERT, entry.token), (PushTokenKind.VOIP, entry.voip_token)):
        if (url := url_of(token)) is not None and not is_allowed(url, hosts):
            log.warning("%r/%r: the token's host is not allowed", entry.user_id, entry.device_id)
            return entry.result(PushOutcome.TOKEN_INVALID, token_kind=kind)
    if entry.alert is None and url_of(entry.token) is not None:
        return entry.result(PushOutcome.DROPPED)
    body = dataclasses.asdict(entry) | {"create_time": entry.create_time.isoformat()}
    try:
        async with asyncio.timeout(timeout_s):
            response = await http.post(webhook, json=body)
    except (httpx.HTTPError, TimeoutError) as error:
        problem, least_s = repr(error), 0.0
    else:
        if response.is_success:
            return entry.result(PushOutcome.SENT)
        if response.status_code in (404, 410):
            log.warning("%r/%r: the token is invalid", entry.user_id, entry.device_id)
            is_voip = response.headers.get("Push-Token-Kind") == PushTokenKind.VOIP
            kind = PushTokenKind.VOIP if is_voip else PushTokenKind.ALERT
            return entry.result(PushOutcome.TOKEN_INVALID, token_kind=kind)
        problem, least_s = f"status {response.status_code}", retry_after_s(response)
    backoff_s = min(BACKOFF_S_MAX, 2 ** min(entry.attempt - 1, 10)) * random.uniform(0.5, 1)
    delay_s = min(max(backoff_s, least_s), RETRY_DELAY_S_MAX)
    log.warning("%r/%r: %s; retrying in %.1f s", entry.user_id, entry.device_id, problem, delay_s)
    return entry.result(PushOutcome.RETRY, retry_delay_s=delay_s)


def url_of(token: str) -> str | None:
    """Returns the URL to which a token would make the webhook send, or None if the token is opaque."""
    with contextlib.suppress(ValueError, LookupError, TypeError, RecursionError):
        return str(json.loads(token)["endpoint"])
    return token if re.match(r"\s*https?:", token, re.IGNORECASE) else None


def is_allowed(url: str, hosts: Sequence[str]) -> bool:
    """Accepts only plain HTTPS URLs of the hosts and their subdomains, which all parsers read alike."""
    found = re.fullmatch(r"https://([a-z0-9.-]+)/[!-~]*", url)
    return found is not None and any(f".{found[1]}".endswith(f".{host}") for host in hosts)


def retry_after_s(response: httpx.Response) -> float:
    """Returns the delay in the Retry-After header, which has seconds or a date; 0 if it is invalid."""
    value = response.headers.get("Retry-After", "")
    if value.isascii() and value.isdigit():
        return float(value)
    try:
        date = parsedate_to_datetime(value)
    except (ValueError, OverflowError):
        return 0.0
    return (date.replace(tzinfo=date.tzinfo or UTC) - datetime.now(UTC)).total_seconds()


def connect() -> Client:
    """Returns a client configured by the environment."""
    ca, cert, key, token = (
        Path(value) if (value := os.environ.get(f"KVRAFT_{name}_FILE")) else None
        for name in ("CA", "CERT", "KEY", "TOKEN")
    )
    tls = TlsFiles(ca_file=ca, cert_file=cert, key_file=key) if ca else None
    return Client(os.environ.get("KVRAFT_ENDPOINTS", "127.0.0.1:7001"), tls=tls, token=token)


async def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("webhook", help="URL that receives a POST for each entry")
    parser.add_argument(
        "--concurrency", type=int, default=32, help="entries in flight, 1 to 256 (default: 32)"
    )
    parser.add_argument("--lease", type=float, default=30, help="lease duration in seconds (default: 30)")
    parser.add_argument(
        "--allow-host",
        action="append",
        type=str.lower,
        help="host, with its subdomains, that a token may name; repeatable (default: the browsers' services)",
    )
    arguments = parser.parse_args()
    if not arguments.webhook.startswith(("http://", "https://")):
        parser.error("the webhook must be an http:// or https:// URL")
    if not 1 <= arguments.concurrency <= 256:
        parser.error("--concurrency must be from 1 to 256")
    logging.basicConfig(format="%(asctime)s %(message)s")
    async with connect() as client:
        webhook = httpx.URL(arguments.webhook)
        hosts = arguments.allow_host or WEB_PUSH_HOSTS
        await work(client, webhook, concurrency=arguments.concurrency, lease_s=arguments.lease, hosts=hosts)


if __name__ == "__main__":
    try:
        with contextlib.suppress(KeyboardInterrupt):
            asyncio.run(main())
    except (KvraftError, ValueError, httpx.InvalidURL) as failure:
        sys.exit(f"worker: {failure}")
