"""The jobs of Bob's `worker`, named after what the recording leaves them as. A purge has spared them all."""

from __future__ import annotations

from typing import Any

from tests.compat.golden.chapters import Cast
from tests.compat.golden.episodes import notes
from tests.compat.golden.messenger import Messenger
from tests.compat.golden.recorded import assert_same

_HOUR = "3600s"
"""The longest lease and delay. They must outlast the recording, so `finish` begins them."""
_BACKLOG_JOBS = 500_000


def _worker(c: Cast) -> dict[str, str]:
    return {"user_id": c.bob, "device_id": "worker"}


async def _lease(c: Cast, count: int, **request: Any) -> tuple[str, dict[str, str]]:
    """Returns the revision of a lease, and the sequence numbers of its jobs."""
    leased = await c.do("Message.LeaseMessages", **_worker(c), max_messages=count, **request)
    messages = [(each["message"], each["seq"]) for each in leased["deliveries"]]
    # The restore of a cell queues a `synchronize` event.
    return leased["lease_revision"], {m["message_id"]: seq for m, seq in messages if "event" not in m}


async def begin(m: Messenger, c: Cast) -> None:
    await c.do("Admin.UpdateQuotas", backlog_jobs=_BACKLOG_JOBS)
    await c.do("Session.RegisterDevice", **_worker(c))
    await c.send("service", c.bob, "purged", keep_history=False)
    await m.settle()
    read = await c.do("Message.GetQueue", **_worker(c))
    for text in ("done", "done-later", "leased", "delayed", "failed", "released", "untouched"):
        await c.send("service", c.bob, text, keep_history=False)
    await m.settle()
    bounds = {"before_seq": read["queue"]["next_seq"], "through_revision": read["header"]["revision"]}
    await c.do("Message.PurgeQueue", **_worker(c), **bounds)
    revision, seqs = await _lease(c, 1)
    await c.do("Message.AcknowledgeMessages", **_worker(c), lease_revision=revision, seqs=[seqs["done"]])


async def finish(_: Messenger, c: Cast) -> None:
    revision, seqs = await _lease(c, 1)
    revision, seqs = await _lease(c, 4, previous_lease_revision=revision, seqs=[seqs["done-later"]])
    await c.do(
        "Message.AcknowledgeMessages",
        **_worker(c),
        lease_revision=revision,
        extend_seqs=[seqs["leased"]],
        lease_duration=_HOUR,
        nacks=[{"seq": seqs["delayed"], "delay": _HOUR}, {"seq": seqs["failed"], "reason": "unreadable"}],
        release_seqs=[seqs["released"]],
    )
    await notes.write(c, "lease", f"{revision} {seqs['leased']}")


async def check(_: Messenger, c: Cast) -> None:
    assert_same((await c.do("Admin.GetQuotas"))["backlog_jobs"], _BACKLOG_JOBS, "the limit of jobs")
    available: list[str] = []
    while seqs := (await _lease(c, 10))[1]:
        available += seqs
    assert_same(sorted(available), ["failed", "released", "untouched"], "the available jobs")
    revision, seq = (await notes.read(c, "lease")).split()
    done = await c.do("Message.AcknowledgeMessages", **_worker(c), lease_revision=revision, seqs=[seq])
    assert_same(done, {"acknowledged": 1, "lost_seqs": []}, "the acknowledgement of the leased job")
