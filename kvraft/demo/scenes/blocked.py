"""A blocked sender gets the usual response, but the message is not delivered."""

from __future__ import annotations

from kvraft.client import SendOutcome, SendResult
from kvraft.demo.stage import Stage


def describe(result: SendResult) -> str:
    """Describes a send's result without its time and message ID."""
    devices = (
        "hidden"
        if result.device_results is None
        else ", ".join(each.device_id for each in result.device_results) or "none"
    )
    queued = "hidden" if result.queued_devices is None else result.queued_devices
    return (
        f"accepted, duplicate: {'yes' if result.duplicate else 'no'}, outcome: {result.outcome}, "
        f"devices: {devices}, queued: {queued}"
    )


async def play(stage: Stage) -> None:
    messages = stage.client.messages
    await stage.client.contacts.block("bob", "eve")
    before = await stage.next_seq(stage.bobs_phone)
    eves = await messages.send("eve", to="bob", text="why don't you answer?", message_id="eve-1")
    after = await stage.next_seq(stage.bobs_phone)
    alices = await messages.send("alice", to="carol", text="dinner?", message_id="alice-dinner")
    stage.carols_phone.accepted.append(alices.message_id)
    stage.screen.narrate(f"response to Eve:   {describe(eves)}")
    stage.screen.narrate(f"response to Alice: {describe(alices)} (her message is for Carol)")
    stage.screen.promise("Eve cannot tell that she is blocked", kept=describe(eves) == describe(alices))
    stage.screen.promise("nothing was queued for Bob", kept=before == after)
    seen = await messages.send(
        "eve", to="bob", text="why don't you answer?", message_id="eve-1", for_service=True
    )
    stage.screen.promise(
        f"a backend service sees the actual outcome: {seen.outcome}",
        kept=seen.outcome is SendOutcome.BLOCKED,
    )
