"""The systems and routes that are compared."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import jwt
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from bench.chat import ejabberd, kvraft
from bench.chat.redis import replicated
from bench.chat.servers import Servers
from bench.processes import running
from kvraft.local import issuer
from kvraft.local.child_nodes import PROGRAM
from kvraft.local.ports import free_ports


@dataclass(frozen=True, slots=True, kw_only=True)
class Contender:
    """A system, and the route by which devices reach it."""

    key: str
    adapter: str
    """The generator's `-system`."""
    servers: Callable[[Path, int, int], AbstractContextManager[Servers]]
    """Runs it below a directory, for a number of users and of kvraft's gateway workers."""
    programs: Sequence[str] = ()
    """What a peer needs on the PATH."""
    kvraft: Sequence[str] = PROGRAM
    """The `kvraft` command."""

    @property
    def is_peer(self) -> bool:
        return bool(self.programs)


@contextmanager
def _centrifugo(directory: Path, _users: int, _workers: int) -> Iterator[Servers]:
    signer, (port,), logs = issuer.LocalIssuer.load_or_create(directory), free_ports(1), directory / "server"
    key = jwt.PyJWKSet.from_json(signer.jwks).keys[0].key
    pem = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    chat = {"history_size": 1_000, "history_ttl": "24h", "force_recovery": True}
    chat["allow_publish_for_client"] = True
    logs.mkdir()
    with replicated(directory) as redis:
        configuration = {
            "http_server": {"address": "127.0.0.1", "port": port},
            "usage_stats": {"disabled": True},
            "engine": {"type": "redis", "redis": {"address": redis.endpoints[0]}},
            "client": {
                "token": {"ecdsa_public_key": pem, "issuer": issuer.NAME, "audience": issuer.AUDIENCE},
                "subscribe_to_user_personal_channel": {
                    "enabled": True,
                    "personal_channel_namespace": "personal",
                },
            },
            "channel": {
                "namespaces": [
                    {"name": "personal", "presence": True, **chat},
                    {"name": "group", "allow_subscribe_for_client": True, **chat},
                ]
            },
        }
        file = directory / "centrifugo.json"
        file.write_text(json.dumps(configuration))
        with running([["centrifugo", f"--config={file}"]], [port], logs) as (pid,):
            yield Servers(
                endpoints=[f"127.0.0.1:{port}"],
                gateway_pid=pid,
                cells=[redis.pids],
                token=signer.mint,
                tablet_token=signer.mint,
                leader_pids=lambda: redis.pids[:1],
            )


def before(program: str) -> Contender:
    """Returns the device protocol of another installation, given its `kvraft` command."""
    servers = partial(kvraft.servers, program=[program])
    return Contender(key=BEFORE, adapter="kvraft-device", servers=servers, kvraft=[program])


BEFORE = "before"
CONTENDERS = (
    Contender(key="device", adapter="kvraft-device", servers=kvraft.servers),
    Contender(key="hook", adapter="kvraft-device", servers=kvraft.hooked_servers),
    Contender(key="cached-hook", adapter="kvraft-device", servers=partial(kvraft.hooked_servers, cache_s=60)),
    Contender(key="rest", adapter="kvraft-rest", servers=kvraft.servers),
    Contender(
        key="centrifugo", adapter="centrifugo", servers=_centrifugo, programs=("centrifugo", "redis-server")
    ),
    Contender(key="ejabberd", adapter="ejabberd", servers=ejabberd.servers, programs=(ejabberd.ERL,)),
)
