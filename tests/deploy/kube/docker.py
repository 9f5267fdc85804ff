"""Stands in for `docker build` and `docker push` in the cluster's namespaces.

With KVRAFT_KUBE_QUICK=1, a build only patches the last image. The release gate does not set it.
"""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from urllib.parse import quote

from tests.deploy.kube import images
from tests.deploy.kube.cluster import Cluster


def main() -> None:
    parser = argparse.ArgumentParser(prog="docker", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    build = commands.add_parser("build")
    build.add_argument("-f", "--file", type=Path)
    build.add_argument("-t", "--tag", required=True)
    build.add_argument("context", type=Path)
    commands.add_parser("push").add_argument("tag")
    given = parser.parse_args()

    tag = Cluster().state / "tags" / quote(given.tag, safe="")
    if given.command == "build":
        tag.parent.mkdir(exist_ok=True)
        if os.environ.get("KVRAFT_KUBE_QUICK") == "1":
            tag.write_text(images.patch(given.context.resolve()))
        else:
            tag.write_text(images.build(given.context, given.file or given.context / "Dockerfile"))
    elif tag.exists():
        images.push(tag.read_text(), given.tag)
    else:
        raise SystemExit(f"An image does not exist locally with the tag: {given.tag}")


if __name__ == "__main__":
    main()
