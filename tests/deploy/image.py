"""python -m tests.deploy.image    builds the Dockerfile without an engine, and a node in it serves

Needs root, buildah and mmdebstrap (Debian: buildah mmdebstrap): what the Dockerfile begins from is made of
Debian's packages, as images of registries may be out of reach.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from kvraft.local.ports import free_ports
from kvraft.version import __version__
from tests.support.nightly import SKIPPED

ROOT = Path(__file__).parents[2]
DOCKERFILE = ROOT / "deploy" / "container" / "Dockerfile"
PATIENCE_S = 60.0
BASE = "docker.io/library/debian:bookworm-slim"
OF_THIS_MACHINE = ("/usr/local/share/ca-certificates", "/etc/hosts")


def buildah(*words: str | Path) -> str:
    ran = subprocess.run(["buildah", *words], check=True, stdout=subprocess.PIPE, text=True)
    return ran.stdout.strip()


def make_base(directory: Path) -> None:
    """Makes a minimal Debian under the name that the Dockerfile has for it."""
    archive = directory / "base.tar"
    command = ["mmdebstrap", "--variant=minbase", "bookworm"]
    subprocess.run([*command, archive, "http://deb.debian.org/debian"], check=True)
    container = buildah("from", "scratch")
    buildah("add", "--quiet", container, archive, "/")
    buildah("config", "--env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", container)
    buildah("commit", "--quiet", "--rm", container, BASE)


def build() -> str:
    """Builds the image as the comment in the Dockerfile says, and returns a container of it."""
    volumes = [f"--volume={path}:{path}:ro" for path in OF_THIS_MACHINE if Path(path).exists()]
    ignored = DOCKERFILE.with_name("Dockerfile.dockerignore")
    buildah(
        "build",
        "--pull=never",
        f"--ignorefile={ignored}",
        *volumes,
        f"--file={DOCKERFILE}",
        "--tag=kvraft",
        ROOT,
    )
    return buildah("from", "--pull=never", "localhost/kvraft")


def try_node(container: str) -> None:
    """Runs a node until it has stored something. Raises AssertionError."""
    clients, peers, ops = (f"127.0.0.1:{port}" for port in free_ports(3))
    flags = [
        "--node-id=1",
        "--cluster-name=image",
        f"--initial-member=1={clients},{peers}",
        f"--ops-address={ops}",
    ]
    node = subprocess.Popen(["buildah", "run", container, "--", "kvraft", "serve", *flags])
    try:
        deadline = time.monotonic() + PATIENCE_S
        while not is_ready(ops):
            assert time.monotonic() < deadline, "the node is not ready"
            time.sleep(0.2)
        kvctl = ("run", container, "--", "kvctl", f"--endpoints={clients}")
        buildah(*kvctl, "put", "where", "in an image")
        assert buildah(*kvctl, "get", "where") == "in an image"
        assert buildah("run", container, "--", "kvraft", "version") == __version__
        assert buildah("run", container, "--", "id", "-u") == "65532"
    finally:
        subprocess.run(["pkill", "-TERM", "-f", "cluster-name=image"], check=False)
        node.wait()


def is_ready(address: str) -> bool:
    try:
        with urllib.request.urlopen(f"http://{address}/readyz", timeout=5):
            return True
    except OSError:
        return False


def main() -> int:
    missing = [program for program in ("buildah", "mmdebstrap") if shutil.which(program) is None]
    if missing or os.geteuid() != 0:
        print(f"=== SKIPPED: the image was not built: needs root and {missing or 'nothing more'} ===")
        return SKIPPED
    os.environ |= {"BUILDAH_ISOLATION": "chroot", "STORAGE_DRIVER": "vfs"}
    with tempfile.TemporaryDirectory() as directory:
        make_base(Path(directory))
        container = build()
        try:
            try_node(container)
        finally:
            buildah("rm", container)
            buildah("rmi", "localhost/kvraft", BASE)
    print("the image was built, and a node in it serves")
    return 0


if __name__ == "__main__":
    sys.exit(main())
