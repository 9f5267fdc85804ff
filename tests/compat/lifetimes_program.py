"""A back end: `python lifetimes_program.py ENDPOINTS TAG` prints what the lifetime policy does to it."""

from __future__ import annotations

import asyncio
import json
import sys

from kvraft.client import Client, KvraftError, Retention

TTL_S = 3
DAY_S = 86_400


async def is_readable(client: Client, media) -> bool:
    try:
        return await client.media.read(media) == b"picture"
    except KvraftError as error:
        if error.reason != "MEDIA_NOT_FOUND":
            raise
        return False


async def dead_letter(client: Client, user: str) -> None:
    """Leaves a dead letter whose message expires soon."""
    await client.sessions.register_device(user, "phone")
    while True:  # a stall can let the message expire first
        await client.messages.send("ann", to=user, text="poison", ttl_s=TTL_S)
        seq = (await client.messages.queue(user, "phone")).queue.next_seq - 1
        await client.messages.acknowledge(user, "phone", nacks=[(seq, "cannot parse")] * 20)
        if (await client.messages.queue(user, "phone")).queue.dead:
            return


async def send_to_full_queue(client: Client) -> str:
    await client.sessions.register_device("full", "phone")
    for size in (1 << 16, 1 << 11):
        while not any(await asyncio.gather(*(refusal(client, size) for _ in range(40)))):
            pass
    return await refusal(client, 1 << 16, keep_history=True) or "accepted"


async def refusal(client: Client, size: int, **options) -> str:
    try:
        await client.messages.send("ann", to="full", payload=bytes(size), sender_device_id="phone", **options)
    except KvraftError as error:
        if error.reason != "QUEUE_FULL":
            raise
        return error.reason
    return ""


async def crash_on_first_message(client: Client, user: str) -> str:
    """Each worker hangs on its first message until the next one takes over. Returns what the last gets."""
    await client.sessions.register_device(user, "worker")
    for text in ("poison", "healthy"):
        await client.messages.send("ann", to=user, text=text)
    workers = []
    for _ in range(25):
        workers.append(aiter(client.messages.receive(user, "worker")))
        if (text := (await anext(workers[-1])).text) != "poison":
            break
    return text


async def delete_forwarded_file(client: Client, ann: str, bob: str, cy: str) -> bool:
    media = await client.media.upload(ann, b"picture", mime_type="image/png")
    await client.messages.send(ann, to=bob, media=media)
    await client.messages.send(bob, to=cy, media=media)
    (forward,) = (await client.messages.pull(cy, "phone")).deliveries
    assert (await client.media.delete(forward.message.media)).deleted
    return await is_readable(client, media)


async def delete_forward_and_file(client: Client, ann: str, bob: str, cy: str) -> tuple[bool, bool]:
    """Returns whether the deleted forward's URI is readable, and whether the file is after its deletion."""
    media = await client.media.upload(ann, b"picture", mime_type="image/png")
    await client.messages.send(ann, to=bob, media=media)
    await client.messages.send(bob, to=cy, media=media, message_id="reported")
    forward = (await client.messages.pull(cy, "phone")).deliveries[-1]
    await client.messages.delete(bob, "reported", to=cy)
    is_evidence = await is_readable(client, forward.message.media)
    await client.media.delete(forward.message.media)
    return is_evidence, await is_readable(client, media)


async def wait_for_expiry(client: Client, user: str) -> None:
    """Returns when the node has processed the deadlines of everything that was sent with `TTL_S`."""
    await client.messages.send("ann", to=user, text="last", ttl_s=TTL_S + 1)
    while not (await client.messages.queue(user, "phone")).queue.expired:  # noqa: ASYNC110
        await asyncio.sleep(0.1)


async def main(endpoints: str, tag: str) -> None:
    ann, bob, cy, di, ed = users = [f"{name}-{tag}" for name in ("ann", "bob", "cy", "di", "ed")]
    async with Client(endpoints, timeout_s=60) as client:
        for user in users:
            await client.sessions.register_device(user, "phone")
        media = await client.media.upload(ann, b"picture", mime_type="image/png", ttl_s=DAY_S)
        await client.messages.send(ann, to=bob, media=media, ttl_s=TTL_S)
        await client.settings.update(di, history_retention=Retention(max_age_s=TTL_S))
        await client.messages.send(ann, to=di, text="late", ttl_s=DAY_S, keep_history=True)
        for user in (f"dead-{tag}", f"stored-{tag}"):
            await dead_letter(client, user)
        expiry = asyncio.create_task(wait_for_expiry(client, ed))
        results = {
            "send with history to a full queue": await send_to_full_queue(client),
            "forwarded file is readable after deletion": await delete_forwarded_file(client, ann, bob, cy),
        }
        (
            results["deleted forward is readable"],
            results["file is readable after deleting both"],
        ) = await delete_forward_and_file(client, ann, bob, cy)
        await expiry
        results["file is readable after its message"] = await is_readable(client, media)
        results["delivered after max_age"] = len((await client.messages.pull(di, "phone")).deliveries)
        results["redriven after the ttl"] = (await client.messages.redrive(f"dead-{tag}", "phone")).redriven
        results["message after 24 crashes"] = await crash_on_first_message(client, f"worker-{tag}")
        print(json.dumps(results), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
