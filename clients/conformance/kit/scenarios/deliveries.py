"""Deliveries, events and receipts. Holding Synchronize shows the effect of a delivery alone."""

from ..account import USER, addressed
from ..driver import Json, require
from ..frames import b64, timestamp
from ..gateway import error
from ..run import AT_ONCE_S, BACKOFF_MAX_S, Inapplicable, Run

_TYPING: Json = {"contentType": "CONTENT_TYPE_OPAQUE", "payload": b64("typing")}


def _revision(run: Run, name: str = "bob") -> int:
    return max(run.account.conversations[name].entries)


def _membership(run: Run, change: str, *users: str, is_delivered: bool = True) -> None:
    event = {"membership": {"change": f"MEMBERSHIP_CHANGE_{change}", "userIds": list(users)}}
    fields = {"messageId": f"e{run.account.revision}", "contentType": "CONTENT_TYPE_EVENT", "event": event}
    entry = run.account.append(
        "#team", {**addressed("#team", users[0] if change == "LEFT" else "bob"), **fields}
    )
    if is_delivered:
        run.deliver("#team", entry)


def _reactions(version: int, value: str, count: int = 1) -> Json:
    return {"counts": [{"value": b64(value), "count": count}], "total": count, "version": version}


def conversations(run: Run) -> None:
    run.set_group("#team")
    run.start()
    run.hold("Synchronize")
    for name, text, sender in ("bob", "a", "bob"), ("#team", "b", "bob"), ("cid", "c", USER):
        run.post(name, text, sender)
        run.wait(0.5)
    listed = [{"peerId": "cid", "unreadCount": 0}, {"groupId": "team", "unreadCount": 1}, {"peerId": "bob"}]
    rule = "A delivery belongs to its group or the other user. Only others' messages are reported."
    run.expect(rule, "cid", texts=["c"], conversations=listed, announced=["a", "b"], acknowledged="3")


def group_and_user_with_one_id(run: Run) -> None:
    run.set_group("#bob")
    run.start()
    rule = "A group and a user with the same ID are different conversations."
    for name, text in ("bob", "a"), ("#bob", "b"), ("#bob", "c"):
        run.post(name, text)
        run.wait(0.5)
    run.expect(
        rule, conversations=[{"groupId": "bob", "unreadCount": 2}, {"peerId": "bob", "unreadCount": 1}]
    )
    run.send("bob", "d")
    run.send("#bob", "e")
    run.expect(rule, "bob", texts=["a", "d"])
    run.expect(rule, "#bob", texts=["b", "c", "e"])
    run.write("bob", "f")
    run.write("#bob", "g")
    run.start()
    run.expect(rule, "bob", texts=["a", "d", "f"])
    run.expect(rule, "#bob", texts=["b", "c", "e", "g"])


def order_by_revision(run: Run) -> None:
    run.account.revision = 97
    run.start()
    run.hold("Synchronize")
    first, second, third = (run.write("bob", text) for text in "abc")
    for entry in first, third, second:
        run.deliver("bob", entry)
    run.expect("Entries are ordered by revision, as numbers.", texts=["a", "b", "c"])


def lost_acknowledgement(run: Run) -> None:
    run.loses_acknowledgements = True
    run.start()
    run.post("bob", "a")
    run.notify("bob", "bob", contentType="CONTENT_TYPE_TEXT", messageId="key", silent=True)
    run.expect("Deliveries are acknowledged.", acknowledged="2")
    run.start()
    rule = "The stored cursor prevents a second delivery."
    run.expect(rule, hello={"processedThroughSeq": "2"}, announced=["a"], silent=["key"], texts=["a"])
    receipt: Json = {"contentType": "CONTENT_TYPE_RECEIPT", "receipt": {"userId": "bob", "messageIds": ["x"]}}
    event: Json = {"event": {"lowPrekeys": {}}}
    for fields in receipt, event:
        run.notify("bob", "bob", **fields)
        run.expect("Deliveries are acknowledged.", acknowledged=str(run.last_seq))
        run.start()
        run.expect("The cursor covers receipts and events.", hello={"processedThroughSeq": str(run.last_seq)})


def store_before_acknowledging(run: Run) -> None:
    run.start()
    run.command("failWrites")
    run.post("bob", "a")
    run.wait(AT_ONCE_S)
    require(not run.processed, "A message must be stored before it is acknowledged.")
    run.hold("Synchronize")
    run.start()
    run.expect("It is delivered again.", texts=["a"], acknowledged="1")


def without_unread(run: Run) -> None:
    run.start()
    run.write("bob", "missed")
    run.deliver("bob", run.write("bob", "a"), unread=None)
    run.expect("A queued delivery without `unread` needs Synchronize.", conversations=[{"unreadCount": 2}])


def unread_count(run: Run) -> None:
    for text in "abc":
        run.write("bob", text)
    run.start()
    run.hold("Synchronize")
    entry = run.write("bob", "d")
    run.write("bob", "later in the queue")
    run.deliver("bob", entry)
    run.expect("The count is that of `unread`.", conversations=[{"unreadCount": 5}])


def outdated_unread(run: Run) -> None:
    entry = run.write("bob", "a")
    run.write("bob", "b")
    outdated = run.account.unread("bob")
    run.account.change("bob").read = entry["revision"]
    run.start()
    run.hold("Synchronize")
    run.deliver("bob", entry, unread=outdated)
    rule = "An `unread` with an older marker is ignored."
    run.expect(rule, acknowledged="1", conversations=[{"unreadCount": 1}])


def unknown_group(run: Run) -> None:
    run.start()
    run.set_group("#team")
    run.post("#team", "a")
    run.expect("A delivery in an unknown group needs Synchronize.", conversations=[{"title": "Team"}])


def other_events(run: Run) -> None:
    run.set_group("#team")
    run.start()
    run.set_group("#team", "Club")
    run.notify("#team", "bob", event={"groupUpdate": {"fields": ["title"], "title": "Club"}})
    run.expect("Any other event needs Synchronize.", "#team", conversations=[{"title": "Club"}], messages=[])
    for event in {"synchronize": {"groupId": "team"}}, {}:  # the second is from a later release
        run.wait(AT_ONCE_S)
        revision = run.write("#team", f"missed {len(event)}")["revision"]
        run.notify("#team", USER, event=event)
        run.expect("Any other event needs Synchronize.", conversations=[{"lastRevision": str(revision)}])
    run.notify(USER, USER, event={"lowPrekeys": {}})
    run.expect(
        "Events are acknowledged, and not reported.", acknowledged="4", announced=[], conversations=[{}]
    )


def silent_message(run: Run) -> None:
    run.start()
    run.notify("bob", "bob", contentType="CONTENT_TYPE_TEXT", messageId="key", silent=True)
    run.notify(
        "bob", "bob", silent=True, event={"deleted": {"messageId": "key", "revision": run.account.revision}}
    )
    rule = "A silent message is reported as such, its event is not, and neither is shown."
    run.expect(rule, silent=["key"], announced=[], conversations=[], messages=[], acknowledged="2")


def edit_and_delete(run: Run) -> None:
    run.start()
    run.hold("Synchronize")
    first, second = ({"messageId": text, "revision": run.post("bob", text)["revision"]} for text in "ab")
    now = run.account.now
    run.notify("bob", "bob", event={"edited": first}, payload=b64("new"), editTime=timestamp(now + 0.5))
    run.notify("bob", "bob", event={"edited": first}, payload=b64("old"), editTime=timestamp(now))
    run.notify("bob", "bob", event={"deleted": second})
    run.notify("bob", "bob", event={"edited": second}, payload=b64("late"), editTime=timestamp(now + 1))
    run.notify(
        "bob", "bob", event={"edited": {"revision": 3}}, payload=b64("unknown"), editTime=timestamp(now)
    )
    messages = [{"text": "new", "deleted": False}, {"text": "", "deleted": True}]
    rule = "The later edit wins, a deletion is final, and an event without its entry is ignored."
    run.expect(rule, messages=messages, acknowledged="7", announced=["a", "b"])


def delivered_payload(run: Run) -> None:
    run.start()
    entry = run.write("bob", "for the history")
    run.deliver("bob", {**entry, "message": {**entry["message"], "payload": b64("for this device")}})
    later = run.write("bob", "next")
    run.ask_to_synchronize()
    run.expect("With equal `edit_time`, the delivered payload stays.", texts=["for this device", "next"])
    run.deliver("bob", {**later, "message": {**later["message"], "payload": b64("delivered later")}})
    run.expect("It also wins if it arrives later.", texts=["for this device", "delivered later"])


def cleared(run: Run) -> None:
    run.start()
    run.hold("Synchronize")
    _, through, _ = (run.post("bob", text)["revision"] for text in "abc")
    run.account.change("bob").removed_through = through
    run.notify("bob", USER, event={"cleared": {"throughRevision": through}})
    run.expect(
        "Entries are removed through `through_revision`.", texts=["c"], conversations=[{"unreadCount": 1}]
    )


def delivery_receipts(run: Run) -> None:
    def receipt(sender: str, *texts: str) -> None:
        message_ids = [ids[text] for text in texts]
        fields = {"userId": sender, "deviceId": "laptop", "messageIds": message_ids}
        run.notify("bob", sender, contentType="CONTENT_TYPE_RECEIPT", receipt=fields)

    run.start()
    run.send("bob", "a", "b", "c")
    run.expect("A sent message is not delivered yet.", messages=[{"delivered": False}] * 3)
    ids = dict(zip("abc", (each["message"]["messageId"] for each in run.account.entries("bob")), strict=True))
    receipt("bob", "a", "b")
    receipt(USER, "c")
    messages = [{"delivered": True}, {"delivered": True}, {"delivered": False}]
    run.expect(
        "Only another user's receipt marks messages.", messages=messages, acknowledged="2", announced=[]
    )
    run.write("bob", "next")
    run.start()
    run.open("bob")
    run.expect(
        "The marks outlast a restart and the history's entries.", messages=[*messages, {"text": "next"}]
    )


def delivery_markers(run: Run) -> None:
    run.start()
    if not run.hellos[-1]["receiptMarkers"]:
        raise Inapplicable("the hello does not set `receipt_markers`")
    run.hold("Synchronize")
    entries = [run.write("bob", text, USER) for text in "abc"]
    for entry in entries[1::-1]:
        run.signal("bob", USER, event={"delivered": {"throughRevision": entry["revision"]}})
    for entry in entries:
        run.deliver("bob", entry)
    rule = "A delivery marker is kept before its messages arrive, and never falls."
    run.expect(rule, messages=[{"delivered": True}, {"delivered": True}, {"delivered": False}])
    run.release()
    run.disconnect()
    run.account.change("bob").delivered = entries[2]["revision"]
    run.reconnect()
    run.expect("Synchronize raises the delivery marker.", messages=[{"delivered": True}] * 3)


def ephemeral_own_marker(run: Run) -> None:
    run.start()
    if not run.hellos[-1]["receiptMarkers"]:
        raise Inapplicable("the hello does not set `receipt_markers`")
    first, second, _ = (run.post("bob", text)["revision"] for text in "abc")
    run.hold("Synchronize")
    run.account.change("bob").read = first
    event = {"contentType": "CONTENT_TYPE_EVENT", "event": {"read": {"throughRevision": first}}}
    delivery = {"message": addressed("bob", USER) | event, "unread": run.account.unread("bob")}
    run.frame(deliveries=[{**delivery, "ephemeral": True}])
    run.expect("The user's own ephemeral marker has the count.", conversations=[{"unreadCount": 2}])
    run.release()
    run.account.change("bob").read = second
    run.signal("bob", USER, event={"read": {"throughRevision": second}})
    run.expect("Without the count, it needs Synchronize.", conversations=[{"unreadCount": 1}])


def read_receipts(run: Run) -> None:
    run.start()
    run.hold("Synchronize")
    first, second, third = (run.write("bob", text, USER) for text in "abc")
    run.signal("bob", "bob", event={"read": {"throughRevision": first["revision"]}})
    for entry in first, second, third:
        run.deliver("bob", entry)
    read, unread = {"readBy": ["bob"]}, {"readBy": list[str]()}
    run.expect("A marker is kept before its conversation arrives.", messages=[read, unread, unread])
    run.notify("bob", "bob", event={"read": {"throughRevision": second["revision"]}})
    run.signal("bob", "bob", event={"read": {"throughRevision": first["revision"]}})
    run.notify("bob", USER, event={"read": {"throughRevision": third["revision"]}})
    rule = "A queued receipt counts too, a marker never falls, and the user's own is no receipt."
    run.expect(rule, messages=[read, read, unread], acknowledged="5")


def mark_read(run: Run) -> None:
    run.start()
    run.open("bob")
    run.post("bob", "a")
    revision = run.post("bob", "b")["revision"]
    run.wait(AT_ONCE_S)
    run.serve("MarkRead", {"error": error("OVERLOADED", retryAfterMs=3_000)})
    run.user("markRead", "bob")
    run.until(lambda: run.calls_of("MarkRead"), "MarkRead must be called.")
    run.rules.clear()
    run.wait(2.75)
    require(len(run.calls_of("MarkRead")) == 1, "A retry must wait for `retry_after_ms`.")
    conversation = run.account.conversations["bob"]
    run.until(lambda: conversation.read == revision, "MarkRead must cover the newest entry.", BACKOFF_MAX_S)
    run.expect("Nothing is unread.", conversations=[{"unreadCount": 0}])
    run.post("bob", "c")
    run.expect("A later message is unread.", conversations=[{"unreadCount": 1}])
    run.user("markRead", "bob")
    run.expect("MarkRead lowers the count again.", conversations=[{"unreadCount": 0}])
    run.post("bob", "d")
    run.send("bob", "reply")
    run.expect("The user's message ends the count.", outbox=[], conversations=[{"unreadCount": 0}])


def typing(run: Run) -> None:
    run.start()
    run.post("bob", "a")
    run.signal("bob", "bob", messageId="t0", **_TYPING)
    run.wait(3)
    run.signal("bob", "bob", messageId="t1", **_TYPING)
    run.wait(4)
    rule = "Typing is shown for 5 s, and is no message."
    run.expect(
        rule, within_s=0, typing=["bob"], texts=["a"], announced=["a"], conversations=[{"unreadCount": 1}]
    )
    run.expect(rule, typing=[])
    run.signal("bob", "bob", messageId="other", contentType="CONTENT_TYPE_TEXT", payload=b64("other"))
    run.wait(1)
    run.expect(
        "Another ephemeral message is neither typing nor an entry.", within_s=0, typing=[], texts=["a"]
    )
    run.signal("bob", "bob", messageId="t2", **_TYPING)
    run.post("bob", "b")
    run.expect("The user's next message ends it.", typing=[])
    run.user("typing", "bob")
    run.until(lambda: run.calls_of("SendMessage"), "Typing must be sent.")
    request = run.calls_of("SendMessage")[0]["request"]
    is_typing = request["ephemeral"] and request["message"]["payload"] == _TYPING["payload"]
    require(is_typing and request["to"] == "bob", "Typing is an ephemeral message with the payload `typing`.")
    run.expect("It does not enter the outbox.", outbox=[], texts=["a", "b"])
    run.wait(10)
    run.user("typing", "bob")
    run.wait(AT_ONCE_S)
    ids = {call["request"]["message"]["messageId"] for call in run.calls_of("SendMessage")}
    require(len(ids) > 1, "Each typing message has a new ID.")


def membership(run: Run) -> None:
    run.set_group("#team")
    run.start()
    run.post("#team", "a")
    run.hold("Synchronize")
    run.set_group("#team", role="ADMIN")
    _membership(run, "ROLE_CHANGED", USER)
    messages = [{"membership": False}, {"membership": True, "revision": str(_revision(run, "#team"))}]
    run.expect("A membership event is an entry, but no message.", "#team", messages=messages, announced=["a"])
    run.release()
    run.expect("It needs Synchronize.", conversations=[{"role": "admin", "unreadCount": 1}])
    run.account.change("#team").group = None
    _membership(run, "REMOVED", USER)
    rule = "A former member keeps the title and the timeline."
    run.expect(rule, "#team", conversations=[{"role": "", "title": "Team"}], messages=[{}, {}, {}])


def member_who_left(run: Run) -> None:
    run.set_group("#team")
    revision = run.write("#team", "a", USER)["revision"]
    members = ["bob", "cid", "dan", "eve"]
    markers = run.account.conversations["#team"].markers
    markers.update(dict.fromkeys(members, int(revision)))
    run.start()
    run.open("#team")
    run.expect("Opening reads the markers.", "#team", messages=[{"readBy": members}])
    reads = len(run.calls_of("GetConversation"))
    del markers["cid"]
    run.hold("Synchronize")
    _membership(run, "LEFT", "cid")
    run.expect(
        "A member who leaves loses their marker.", "#team", messages=[{"readBy": ["bob", "dan", "eve"]}, {}]
    )
    run.release()
    run.until(lambda: run.calls_of("GetConversation")[reads:], "The markers must then be read again.")
    del markers["dan"], markers["eve"]
    _membership(run, "REMOVED", "dan", "eve", is_delivered=False)
    run.ask_to_synchronize()
    rule = "A synchronized event has the same effect, on each of its users."
    run.expect(rule, "#team", messages=[{"readBy": ["bob"]}, {}, {}])


def reaction_before_its_message(run: Run) -> None:
    run.start()
    entry = run.write("bob", "a")
    run.account.update("bob", entry, reactions=_reactions(1, "x"))
    reacted = {"revision": entry["revision"], "value": b64("x"), "reactions": _reactions(1, "x")}
    run.signal("bob", "bob", event={"reacted": reacted})
    messages = [{"reactions": [{"value": "x", "count": 1, "own": False}]}]
    run.expect("A reaction without its message needs Synchronize.", messages=messages)
    run.deliver("bob", entry)
    run.expect("The delivery leaves the reactions.", messages=messages, acknowledged="1")


def own_reaction(run: Run) -> None:
    run.start()
    run.hold("Synchronize")
    revision = run.post("bob", "a")["revision"]
    for version, value in (2, "new"), (1, "old"):
        reacted = {"revision": revision, "value": b64(value), "reactions": _reactions(version, value)}
        run.signal("bob", USER, event={"reacted": reacted})
    run.wait(1)
    messages = [{"reactions": [{"value": "new", "count": 1, "own": True}]}]
    run.expect("The own reaction with the higher version wins.", messages=messages)
    reacted = {"revision": revision, "value": b64("new"), "reactions": _reactions(2, "new", 2)}
    run.signal("bob", "bob", event={"reacted": reacted})
    messages = [{"reactions": [{"value": "new", "count": 2, "own": True}]}]
    run.expect("Only a lower version is ignored.", messages=messages)
    run.signal("bob", USER, event={"reacted": {"revision": revision, "reactions": _reactions(3, "new")}})
    messages = [{"reactions": [{"value": "new", "count": 1, "own": False}]}]
    run.expect("An empty `value` removes the own reaction.", messages=messages)


def reactions_of_a_former_member(run: Run) -> None:
    run.set_group("#team")
    entry = run.write("#team", "a")
    run.account.update("#team", entry, reactions=_reactions(1, "x"))
    run.start()
    run.open("#team")
    shown = [{"reactions": [{"value": "x"}]}]
    run.expect("An entry has its reactions.", "#team", messages=shown)
    run.account.change("#team").group = None
    run.ask_to_synchronize()
    run.expect("A former member sees no reactions.", "#team", messages=[{"reactions": []}])
    run.set_group("#team")
    run.account.update("#team", entry)
    run.ask_to_synchronize()
    run.expect("They return when the user joins again.", "#team", messages=shown)
