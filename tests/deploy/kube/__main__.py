"""A Kubernetes cluster for tests, in its own namespaces. It needs root, apt-get and micromamba.

The cache takes about 5 GB in KVRAFT_KUBE_CACHE, by default ~/.cache/kvraft/kube. KVRAFT_KUBE_NAME selects one
of several clusters. A container needs --privileged, a volume for the cache and, with cgroup v2,
--cgroupns=host.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path
from typing import NoReturn

from tests.deploy.kube import cluster, images, sources
from tests.deploy.kube.cache import ROOT
from tests.deploy.kube.prepare import prepare


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.deploy.kube", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("prepare", help="download the programs and packages; `up` and `image` do so too")
    commands.add_parser("up", help="start an empty cluster")
    commands.add_parser("down", help="end the cluster, and delete its volumes and its registry")
    image = commands.add_parser("image", help="build the checkout's image, and push it if the cluster is up")
    image.add_argument(
        "--release", choices=sources.COMMITS, help="build a release, and print its chart's path"
    )
    image.add_argument("--quick", action="store_true", help="only lay the Python files over the last image")
    image.add_argument("--tag", default="", help="the default is the chart's appVersion")
    run = commands.add_parser("run", help="run a command with kubectl, helm and docker in the namespaces")
    run.add_argument("words", nargs=argparse.REMAINDER, metavar="COMMAND")
    return parser.parse_args()


def execute(words: list[str | Path]) -> NoReturn:
    sys.stdout.flush()
    os.execvp(words[0], words)


def image(given: argparse.Namespace) -> None:
    tree = sources.release(given.release) if given.release else ROOT
    if cluster.IS_INSIDE:
        os.environ["KVRAFT_KUBE_QUICK"] = str(int(given.quick))
        print(sources.publish(tree, given.tag))
    else:
        prepare(tree)
        if cluster.Cluster().is_up():
            execute(cluster.Cluster().enter(sys.executable, "-m", "tests.deploy.kube", *sys.argv[1:]))
        images.build(tree, tree / images.DOCKERFILE)
    if given.release:
        print(tree / sources.CHART)


def main() -> None:
    given = parse()
    if obstacle := cluster.obstacle():
        raise SystemExit(obstacle)
    match given.command:
        case "prepare":
            prepare(ROOT)
        case "up":
            prepare(ROOT)
            cluster.Cluster().up()
        case "down":
            cluster.Cluster().down()
        case "image":
            image(given)
        case "run":
            execute(cluster.Cluster().enter(*given.words or ["bash"]))


if __name__ == "__main__":
    main()
