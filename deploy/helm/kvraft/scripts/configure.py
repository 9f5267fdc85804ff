"""The configure Job: adds the release's cells to the cluster, and registers its JWT issuer.

The issuer is not part of the initial auth. So its values can change, and a cluster that has lost all its
volumes accepts no message from end users that its restore would discard.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from jwt.algorithms import ECAlgorithm

from kvraft.client import KvraftError, SyncClient, TlsFiles, Unauthenticated

TIMEOUT_S = 900


def kvctl(*words: str, tolerated: str = "") -> bool:
    """Runs a command, and returns False if its error has the tolerated reason. Exits at any other error."""
    command = [sys.executable, "-m", "kvctl", f"--timeout={TIMEOUT_S}", *words]
    done = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)
    if done.returncode and tolerated and tolerated in done.stderr:
        return False
    print(done.stderr, end="", file=sys.stderr)
    if done.returncode:
        sys.exit(done.returncode)
    return True


def await_auth(client: SyncClient, principal: str) -> None:
    """An earlier change of the auth configuration would keep the nodes from applying their initial auth."""
    deadline_s, problem = time.monotonic() + TIMEOUT_S, ""
    while time.monotonic() < deadline_s:
        try:
            if client.with_timeout(5).auth.who_am_i().enabled:
                return
            found = "auth is not enabled"
        except Unauthenticated:
            sys.exit(
                f"the cluster has no principal {principal}. Run `kvctl principal set {principal} admin` in a "
                "pod, and repeat the upgrade"
            )
        except KvraftError as error:
            found = str(error)
        if found != problem:
            print("waiting:", problem := found, flush=True)
        time.sleep(0.5)
    sys.exit(f"the cluster is not available: {problem}")


def is_empty(client: SyncClient, tls: TlsFiles | None) -> bool:
    """Returns whether there is no user or group. Sizes lack the latest rows, but they spare a long scan."""
    shard_map = client.cells.shard_map()
    owning = [each for each in shard_map.live_cells if shard_map.shards_of(each.cell_id)]
    for cell in owning:
        usage = client.cells.usage(cell.cell_id)
        if usage.is_counting or any(shard.size_bytes for shard in usage.shards):
            return False
    for cell in owning:
        with SyncClient(",".join(cell.endpoints), tls=tls, timeout_s=TIMEOUT_S) as nodes:
            largest = nodes.cluster.largest_owners(limit=1)
        if largest.users or largest.groups:
            return False
    return True


def add_cells(client: SyncClient, peers: dict[str, list[str]], tls: TlsFiles | None) -> None:
    """Also spreads the shards of a new cluster. Users' data moves only on request."""
    known = {str(each.cell_id) for each in client.cells.shard_map().cells}
    for cell_id in sorted(peers.keys() - known, key=int):
        kvctl("cell", "add", cell_id, *peers[cell_id])
    if is_empty(client, tls):
        client.cells.wait_for_moves(TIMEOUT_S)  # those of an interrupted Job
        kvctl("shard", "plan", "--shards-per-move=64", "--file=plan.json")
        kvctl("shard", "apply", "--ignore-alarms", "plan.json")


def public_keys() -> str:
    """Returns the issuer's key set. The Secret of a generated key may have only one of its two files."""
    if "SIGNING_DIR" not in os.environ:
        return os.environ.get("JWKS", "")
    secret = Path(os.environ["SIGNING_DIR"])
    if (secret / "jwks.json").exists():
        return (secret / "jwks.json").read_text()
    problem = "the Secret of the signing key needs key.pem, with an unencrypted P-256 key"
    try:
        key = load_pem_private_key((secret / "key.pem").read_bytes(), password=None)
    except (OSError, TypeError, ValueError) as error:
        sys.exit(f"{problem}: {error}")
    if not isinstance(key, EllipticCurvePrivateKey) or key.curve.name != "secp256r1":
        sys.exit(problem)
    public = ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": "1", "alg": "ES256", "use": "sig"}
    return json.dumps({"keys": [public]})


def set_issuer(settings: dict[str, Any], prefixes: dict[str, str]) -> None:
    """Registers the issuer, and removes the one that it replaces. `prefixes` has the user ID prefix of each
    stored issuer. The old one goes first only if it is the sole obstacle to the new one."""
    old, arguments = settings["replaced"], settings["issuer"]
    rivals = [name for name, prefix in prefixes.items() if prefix == settings["prefix"]]
    is_in_the_way = rivals == [old] and settings["name"] not in prefixes
    Path("jwks.json").write_text(public_keys())
    print(f"issuers: {list(prefixes)}. To remove one, name it in auth.issuer.replaces", flush=True)
    is_set = kvctl("issuer", "set", *arguments, tolerated="ISSUER_CONFLICT" if is_in_the_way else "")
    if old in prefixes:
        kvctl("issuer", "rm", "--", old)
    if not is_set:
        kvctl("issuer", "set", *arguments)


def main(settings: dict[str, Any]) -> None:
    """The issuer comes last, so that no end user arrives before the shards are spread."""
    tls = TlsFiles.from_environment()
    with SyncClient(os.environ["KVRAFT_ENDPOINTS"], tls=tls, timeout_s=TIMEOUT_S) as client:
        await_auth(client, settings["principal"])
        prefixes = {each.name: each.user_id_prefix for each in client.auth.get().issuers}
        if settings.get("expectsData") and not prefixes:
            print("nothing was changed: a restore is being tested, and this cluster may have lost its data")
            return
        if settings["cells"]:
            add_cells(client, settings["cells"], tls)
    if settings["issuer"]:
        set_issuer(settings, prefixes)
    elif settings["replaced"] in prefixes:
        kvctl("issuer", "rm", "--", settings["replaced"])


if __name__ == "__main__":
    main(json.loads(os.environ["SETTINGS"]))
