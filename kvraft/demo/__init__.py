"""`kvraft demo`: a scripted messaging workload on a local three-node cluster.

It demonstrates offline delivery, blocking, deduplication, leader failover, multiple devices, group ordering
and crash recovery, then compares the accepted messages with those delivered to each device.

    nodes          the three node processes
    stage          state shared by the scenes: nodes, client, devices and screen
    scenes         the steps of the demo, one module each
    tally          compares delivered and accepted messages
    screen         prints progress and check results
    growth         the sharding demo of `--cells`
    conversations  its workload

The exit code is 0 only if every check passes.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvraft import compiled
from kvraft.client import Client, KvraftError
from kvraft.demo.growth import Growth
from kvraft.demo.nodes import PATIENCE_S, Nodes, NodesError
from kvraft.demo.scenes import SCENES
from kvraft.demo.screen import Screen
from kvraft.demo.stage import Stage
from kvraft.process import signals


def main(data_directory: Path, *, cells: bool = False) -> int:
    """Runs the demo, or with `cells` the sharding demo; the exit code."""
    screen = Screen()
    if advice := compiled.advice():
        screen.note(advice)
    nodes = Growth(screen, data_directory) if cells else Nodes(data_directory)
    try:
        asyncio.run(_play(screen, nodes))
    except* (KvraftError, NodesError, TimeoutError, asyncio.CancelledError) as broken:
        screen.promise("the demo runs to completion", kept=False)
        for error in broken.exceptions:
            screen.narrate(str(error) or type(error).__name__)
        screen.narrate("To keep the node logs, run `kvraft demo --data-dir DIRECTORY`.")
    finally:
        nodes.stop()
    screen.verdict()
    return 0 if screen.broken == 0 else 1


async def _play(screen: Screen, nodes: Nodes | Growth) -> None:
    story = asyncio.current_task()
    assert story is not None
    loop = asyncio.get_running_loop()
    signals.on_stop(lambda: loop.call_soon_threadsafe(story.cancel))
    if isinstance(nodes, Growth):
        await nodes.play()
        return
    async with Client(nodes.endpoints, timeout_s=PATIENCE_S) as client:
        stage = Stage(screen, nodes, client)
        for title, scene in SCENES:
            screen.scene(title)
            await scene(stage)
