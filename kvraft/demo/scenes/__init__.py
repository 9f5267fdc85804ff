"""The steps of the demo, in order. Each prints its progress and the results of its checks."""

from kvraft.demo.scenes import (
    blocked,
    chat,
    cluster,
    count,
    crash,
    laptop,
    offline,
    restart,
    tenfold,
)

SCENES = (
    ("Startup: a three-node cluster", cluster.play),
    ("Offline delivery: Alice writes to Bob while he is offline", offline.play),
    ("Blocking: Eve writes to Bob, who has blocked her", blocked.play),
    ("Deduplication: one message is sent 10 times through two nodes", tenfold.play),
    ("Failover: the leader is killed (kill -9) while Bob's phone receives", crash.play),
    ("Multiple devices: Bob's laptop connects later", laptop.play),
    ("Ordering: four users chat in a group", chat.play),
    ("Recovery: the killed node restarts", restart.play),
    ("Verification: accepted and delivered messages", count.play),
)

__all__ = ["SCENES"]
