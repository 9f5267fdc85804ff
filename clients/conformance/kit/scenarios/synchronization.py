"""When to synchronize, and what the JSON scenarios leave out."""

from ..account import USER
from ..driver import require
from ..frames import b64, timestamp
from ..gateway import error
from ..run import AT_ONCE_S, BACKOFF_MAX_S, Inapplicable, Run


def after_each_ready(run: Run) -> None:
    run.write("bob", "a")
    run.start()
    run.disconnect()
    run.write("bob", "b")
    run.reconnect()
    run.expect(
        "Each `ready` needs Synchronize, whose entries are not reported.", texts=["a", "b"], announced=[]
    )
    run.wait(AT_ONCE_S)
    earlier, cursor = len(run.calls_of("Synchronize")), f"{run.account.cluster_id}:{run.account.revision}"
    run.start()
    cursors = [call["request"]["cursor"] for call in run.calls_of("Synchronize")[earlier:]]
    require(cursors[:1] == [cursor], f"The last cursor must outlast a restart: {cursors}")


def after_deliveries(run: Run) -> None:
    run.start()
    earlier = len(run.calls_of("Synchronize"))
    run.post("bob", "a")
    run.until(lambda: run.calls_of("Synchronize")[earlier:], "Synchronize must follow a delivery.", 302)


def end_of_a_watch(run: Run) -> None:
    run.account.accepts_watches = True
    run.start()
    calls = run.calls_of("Synchronize")
    run.post("bob", "a")
    if calls[-1]["request"]["watchingDeviceId"]:
        run.signal(USER, USER, event={"synchronize": {"deferrable": True}})
    rule = "Synchronize must follow a delivery once a watch has reported a change."
    run.until(lambda: run.calls_of("Synchronize")[len(calls) :], rule, 302)


def _hold_a_periodic_call(run: Run) -> None:
    """Keeps back a response that advances the cursor past a message, which the client lacks."""
    run.account.accepts_watches = True
    run.start()
    if not run.hellos[-1]["advanceCursor"]:
        raise Inapplicable("the hello does not set `advance_cursor`")
    run.post("bob", "a")
    run.write("bob", "b", USER)
    run.post("bob", "c")
    cursor = f"{run.account.cluster_id}:{run.account.revision}"
    response = {"header": run.account.header, "cursor": cursor, "watching": True, "advanced": True}
    run.serve("Synchronize", {"response": response}, periodic=True)
    run.hold("Synchronize", periodic=True)
    rule = "A `periodic` call must follow a delivery."
    run.until(lambda: run.connection and run.connection.held, rule, 602)


def advanced_cursor_behind_a_request(run: Run) -> None:
    _hold_a_periodic_call(run)
    assert run.connection is not None
    ((_, result),) = run.connection.held
    run.connection.held.clear()
    message = {"senderId": USER, "userId": USER, "contentType": "CONTENT_TYPE_EVENT"}
    event = {"message": {**message, "event": {"synchronize": {}}}, "ephemeral": True}
    run.frame(results=[result], deliveries=[event])
    run.expect(
        "A reason to synchronize, even in the same frame, voids an advanced cursor.", texts=list("abc")
    )


def advanced_cursor_during_a_write(run: Run) -> None:
    _hold_a_periodic_call(run)
    assert run.connection is not None
    run.hold("MarkRead")
    run.user("markRead", "bob")
    run.until(lambda: run.calls_of("MarkRead"), "MarkRead must be called.")
    run.frame(results=[run.connection.held.pop(0)[1]])
    run.wait(1)
    run.holds.clear()
    run.reconnect()
    run.expect("A write without an outcome voids an advanced cursor.", texts=list("abc"))


def request_during_a_call(run: Run) -> None:
    run.start()
    earlier = len(run.calls_of("Synchronize"))
    run.hold("Synchronize")
    run.ask_to_synchronize()
    run.until(lambda: run.calls_of("Synchronize")[earlier:], "A `synchronize` event needs Synchronize.")
    run.write("bob", "a")
    run.ask_to_synchronize()
    run.wait(1)
    run.release()
    run.expect("A reason to synchronize during a call needs another call.", texts=["a"])


def disconnect_during_a_call(run: Run) -> None:
    run.write("bob", "a")
    run.hold("Synchronize")
    run.start()
    run.disconnect()
    run.release()
    run.reconnect()
    run.expect("A call ends with its connection.", texts=["a"])


def errors(run: Run) -> None:
    run.write("bob", "a")
    run.serve("Synchronize", {"error": error("OVERLOADED", retryAfterMs=10_000)})
    run.start()
    run.wait(7.5)
    require(len(run.calls_of("Synchronize")) == 1, "A retry must wait for `retry_after_ms`.")
    run.rules.clear()
    run.expect("Synchronize is retried.", within_s=BACKOFF_MAX_S, texts=["a"])


def incomplete(run: Run) -> None:
    run.start()
    response = {"header": run.account.header, "cursor": "7:10", "incomplete": True}
    run.serve("Synchronize", {"response": response})
    run.ask_to_synchronize()
    run.wait(30)
    calls = len(run.calls_of("Synchronize")) - 1
    require(3 < calls <= 25, f"An incomplete response needs retries with backoff ({calls} calls in 30 s).")


def empty_page(run: Run) -> None:
    run.start()
    cursor = f"{run.account.cluster_id}:{run.account.revision}"
    run.account.revision += 1
    page = {"header": run.account.header, "cursor": f"{run.account.cluster_id}:{run.account.revision}"}
    run.serve("Synchronize", {"response": {**page, "hasMore": True}}, cursor=cursor)
    run.write("bob", "a")
    run.ask_to_synchronize()
    run.expect("A page without changes can have a successor.", texts=["a"])


def settings(run: Run) -> None:
    run.write("bob", "a")
    run.account.change("cid").settings = {"muteUntil": timestamp(run.account.now + 1_000)}
    run.start()
    muted = run.account.change("bob").settings = {"muteUntil": timestamp(run.account.now + 1_000)}
    run.notify("bob", USER, event={"settings": muted})
    run.expect("Settings alone list no conversation.", conversations=[{"peerId": "bob", "muted": True}])
    run.account.change("bob").settings = None
    run.notify("bob", USER, event={"settings": {}})
    run.expect("Unset settings replace the old ones.", conversations=[{"muted": False}])


def reset(run: Run) -> None:
    run.set_group("#team")
    run.start()
    run.open("#team")
    first = run.post("#team", "a", USER)
    run.signal("#team", "cid", event={"read": {"throughRevision": first["revision"]}})
    run.expect("A receipt raises the marker.", "#team", messages=[{"readBy": ["cid"]}])
    run.disconnect()
    edit = {"payload": b64("edited"), "editTime": timestamp(run.account.now)}
    run.account.update("#team", first, message={**first["message"], **edit})
    run.write("#team", "b")
    run.account.conversations["#team"].reset = run.account.revision
    run.reconnect()
    messages = [{"text": "edited", "readBy": []}, {"text": "b"}]
    run.expect(
        "A reset discards the entries and markers, and an open timeline loads a page.",
        "#team",
        messages=messages,
    )


def paging(run: Run) -> None:
    texts = [f"text {number}" for number in range(120)]
    for text in texts:
        run.write("bob", text)
    run.start()
    run.expect("A snapshot has only the last entry.", conversations=[{"unreadCount": 120}])
    run.open("bob")
    for _ in texts:
        if not run.state("bob").get("hasOlder"):
            break
        run.user("loadOlder", "bob")
        run.wait(AT_ONCE_S)
    run.expect("Pages continue from the start until there is no token.", texts=texts, hasOlder=False)


def disappearance_after_a_restart(run: Run) -> None:
    run.write("bob", "stays")
    run.write("bob", "goes", disappearTime=timestamp(run.account.now + 30))
    run.start()
    run.open("bob")
    run.expect("The timeline is loaded.", texts=["stays", "goes"])
    run.is_reachable = False
    run.start()
    run.open("bob")
    run.wait(25)
    run.expect("A stored entry disappears too.", texts=["stays"])


def reload_keeps_the_queue_cursor(run: Run) -> None:
    run.set_group("#team")
    run.start()
    run.post("bob", "a")
    del run.account.conversations["#team"]
    run.account.expire_cursors()
    run.ask_to_synchronize()
    run.expect("A reload discards groups too.", conversations=[{"peerId": "bob"}])
    run.start()
    run.expect("It keeps the queue cursor.", hello={"deviceRevision": "5", "processedThroughSeq": "1"})


def changes_while_offline(run: Run) -> None:
    run.set_group("#team")
    run.start()
    first = run.post("bob", "a", USER)
    run.account.revision += 1
    last = run.post("bob", "c")
    run.ask_to_synchronize()
    run.wait(AT_ONCE_S)
    run.disconnect()
    conversation = run.account.conversations["bob"]
    message = {**last["message"], "messageId": "b", "payload": b64("b")}
    late = {**last, "revision": last["revision"] - 1, "message": message}
    conversation.entries = {each["revision"]: each for each in (first, late, last)}
    run.account.update("bob", late)
    conversation.markers["bob"] = first["revision"]
    run.account.change("#team").group = None
    run.reconnect()
    messages = [{"readBy": ["bob"]}, {"text": "b"}, {"text": "c"}]
    rule = "Markers rise, an updated entry is inserted, and an empty group that was left is not listed."
    run.expect(rule, messages=messages, conversations=[{"unreadCount": 2}])


def disappearance_of_a_read_message(run: Run) -> None:
    run.start()
    run.open("bob")
    run.send("bob", "goes")
    run.expect("The message is sent.", texts=["goes"])
    (entry,) = run.account.conversations["bob"].entries.values()
    entry["message"]["disappearTime"] = timestamp(run.account.now + 20)  # a send result lacks it
    read = run.post("bob", "goes too", disappearTime=timestamp(run.account.now + 20))
    run.account.change("bob").read = read["revision"]
    run.post("bob", "unread")
    run.account.update("bob", entry)
    run.ask_to_synchronize()
    run.wait(AT_ONCE_S)
    run.disconnect()
    run.wait(20)
    rule = "An entry brings its `disappear_time`, and only an unread message lowers the count."
    run.expect(rule, texts=["unread"], conversations=[{"unreadCount": 1}])
