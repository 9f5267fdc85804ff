"""The hello, tokens, time, pings, parts and presence."""

from functools import partial

from ..account import DEVICE, USER
from ..driver import require
from ..frames import PART_BYTES, timestamp
from ..gateway import error
from ..run import BACKOFF_MAX_S, HOUR_S, Inapplicable, Run

PING_MAX_S = 30


def cursor_and_epoch(run: Run) -> None:
    run.processed = run.last_seq = 40
    run.start()
    run.expect(
        "A new device has no cursor or epoch.", hello={"processedThroughSeq": "0", "previousEpoch": "0"}
    )
    cursor = {"deviceRevision": "5", "registrationId": "1234", "processedThroughSeq": "40"}
    run.start()
    run.expect("The cursor and epoch of `ready` are stored.", hello={**cursor, "previousEpoch": "91"})
    run.post("bob", "a")
    run.ask_to_synchronize()
    run.expect("A delivery is acknowledged.", acknowledged="41")
    run.reconnect()
    rule = "Only a queued delivery advances the cursor, and each `ready` replaces the epoch."
    run.expect(rule, hello={**cursor, "processedThroughSeq": "41", "previousEpoch": "92"})


def cursor_jumps(run: Run) -> None:
    run.start()
    run.post("bob", "a")
    run.expect("A delivery is acknowledged.", acknowledged="1")
    run.reconnect()
    run.expect("Only a jump of the cursor is recorded.", hello={"earlierSeqs": []})
    run.restore(run.backup())
    run.reconnect()
    run.post("bob", "b")
    after_restore = run.last_seq
    run.expect("A delivery is acknowledged.", acknowledged=str(after_restore))
    run.start()
    if not run.hellos[-1]["earlierSeqs"]:
        raise Inapplicable("the hello does not set `earlier_seqs`, so a second restore can skip messages")
    rule = "`earlier_seqs` has the cursor's value before each jump, in either direction."
    run.expect(rule, hello={"earlierSeqs": ["1"]})
    # A second restore brings back a message that the first had lost.
    run.restore(run.backup())
    session = {**run.ready, "userId": USER, "deviceId": DEVICE, "processedThroughSeq": 1}
    greet, run.on_hello = run.on_hello, lambda _: run.emit({"ready": session})
    run.reconnect()
    run.last_seq = run.processed = 1
    run.post("bob", "brought back")
    run.expect("The cursor of `ready` replaces the stored one.", announced=["a", "b", "brought back"])
    run.on_hello = greet
    run.start()
    run.expect(rule, hello={"processedThroughSeq": "2", "earlierSeqs": ["1", str(after_restore)]})


def replaced_queue(run: Run) -> None:
    run.processed = run.last_seq = 40
    run.start()
    run.post("bob", "a")
    run.expect("A delivery is acknowledged.", acknowledged="41")
    run.disconnect()
    run.ready |= {"deviceRevision": run.account.revision, "registrationId": 5678}
    run.queue.clear()
    run.processed = run.last_seq = run.acknowledged = 0
    run.reconnect()
    run.reconnect()
    cursor = {"deviceRevision": str(run.ready["deviceRevision"]), "registrationId": "5678"}
    run.expect(
        "`ready` replaces the cursor, even with a lower one.", hello={**cursor, "processedThroughSeq": "0"}
    )
    run.post("bob", "b")
    run.expect("The new queue is numbered from 1.", announced=["a", "b"], acknowledged="1")


def _refresh(run: Run, clock_error_s: float) -> None:
    run.clock_error_s = clock_error_s
    token = run.start(token_s=120)
    for lifetime_s in 200, 400:
        left_s = run.tokens[token] - run.account.now - 0.5
        token = run.renew_token(lifetime_s)
        rule = "A new token must be sent before each `expire_time`, by the server's clock."
        run.until(partial(run.refreshes.__contains__, token), rule, left_s)
    require(len(run.attempts) == 1, "A refresh keeps the connection.")
    run.reconnect()
    run.expect("The next hello has the new token.", hello={"token": token})


def token_refresh(run: Run) -> None:
    _refresh(run, 0)


def token_refresh_with_a_slow_clock(run: Run) -> None:
    _refresh(run, -HOUR_S)


def _disappear(run: Run, clock_error_s: float) -> None:
    run.clock_error_s = clock_error_s
    run.start()
    run.open("bob")
    run.post("bob", "stays")
    run.post("bob", "goes", disappearTime=timestamp(run.account.now + 20))
    run.wait(2)
    run.disconnect()
    run.wait(15)
    run.expect("A message stays until its `disappear_time`, by the server's clock.", texts=["stays", "goes"])
    run.wait(3)
    run.expect("It is then removed, even offline.", texts=["stays"], conversations=[{"unreadCount": 1}])


def server_time_with_a_fast_clock(run: Run) -> None:
    _disappear(run, HOUR_S)


def server_time_with_a_slow_clock(run: Run) -> None:
    _disappear(run, -HOUR_S)


def server_time_of_a_pong(run: Run) -> None:
    run.start()
    run.open("bob")
    run.post("bob", "stays")
    run.post("bob", "goes", disappearTime=timestamp(run.account.now + HOUR_S))
    run.account.now += HOUR_S  # the device's clock has stood still
    run.expect("Each `server_time` corrects the clock.", within_s=2 * PING_MAX_S + 4, texts=["stays"])


def idle_connection(run: Run) -> None:
    run.start()
    run.frame(queueEmpty=True)
    run.frame()
    run.wait(3 * PING_MAX_S)
    require(len(run.attempts) == 1 and run.is_connected(), "A connection that responds to pings is kept.")
    require(run.pings <= PING_MAX_S + 2, "A ping needs at least 3 s without a frame.")


def lost_network(run: Run) -> None:
    run.start()
    run.is_mute = True
    run.until(lambda: len(run.attempts) > 1, "A silent connection must be replaced.", 2 * PING_MAX_S + 3)
    rule = "A connection that is silent before `ready` must be replaced."
    run.until(lambda: len(run.attempts) > 2, rule, 2 * PING_MAX_S + 5)


def parts(run: Run) -> None:
    run.start()
    if not run.hellos[-1]["splitFrames"]:
        raise Inapplicable("the hello does not set `split_frames`")
    run.open("bob")
    texts = [letter * 2 * PART_BYTES for letter in "ab"]
    run.command("watch", userIds=["bob"])
    run.expect("The user is watched.", watched=["bob"])
    first = {**run.write("bob", texts[0]), "seq": 1}
    run.frame(deliveries=[first], presences=[{"userId": "bob", "online": True}])
    run.frame(presences=[{"userId": "bob"}])
    run.last_seq = 1
    run.post("bob", texts[1])
    run.expect("Parts are joined, frame by frame.", texts=texts, acknowledged="2", presence={"bob": False})
    run.is_mute = True  # no pong can lie between the parts
    entries = [run.write("bob", f"{number:02}" * 28_000) for number in range(4)]
    deliveries = [{**entry, "seq": seq} for seq, entry in enumerate(entries, 3)]
    slow = run.messages_of({"deliveries": deliveries})
    for data in slow:
        run.wait(5)
        require(len(run.attempts) == 1 and run.is_connected(), "A part shows that the connection works.")
        run.command("receive", data=data)
    run.expect("A slow frame arrives whole.", messages=[{}] * 6)
    run.command("receive", data=slow[0])
    run.is_mute, run.last_seq = False, 6
    run.reconnect()
    run.post("bob", "c" * 2 * PART_BYTES)
    run.expect("The parts of an earlier connection are discarded.", acknowledged="7")
    require(len(run.hellos) == 2, "The parts of an earlier connection are discarded.")


def background(run: Run) -> None:
    run.start()
    is_reported = run.hellos[-1]["pushWhenUnreachable"]
    run.command("background", value=True)
    run.expect("With `push_when_unreachable`, the background is reported.", background=is_reported)
    run.reconnect()
    run.expect("It is reported on each connection.", background=is_reported)
    run.command("background", value=False)
    run.expect("So is the foreground.", background=False)


def presence(run: Run) -> None:
    run.start()
    run.command("watch", userIds=["bob", "cid"])
    run.expect("The users are watched.", watched=["bob", "cid"])
    run.frame(
        presences=[{"userId": "bob", "online": True}, {"userId": "cid", "online": True}, {"userId": "cid"}]
    )
    run.expect("The last entry of a user is current.", presence={"bob": True, "cid": False})
    run.frame(presences=[{"userId": "cid", "online": True}])
    run.expect("A change leaves the others.", presence={"bob": True, "cid": True})
    run.frame(presences=[{"userId": "cid", "online": True, "unavailable": True}])
    run.expect("An `unavailable` presence is unknown.", presence={"bob": True, "cid": None})
    run.command("watch", userIds=["bob", "dan"])
    run.expect("A subscription names all users.", watched=["bob", "dan"])
    run.frame(presences=[{"userId": "bob", "online": True}, {"userId": "dan"}])
    run.disconnect()
    run.expect("Presence is unknown without a connection.", presence={"bob": None})
    run.reconnect()
    run.expect("Each connection subscribes again.", watched=["bob", "dan"])
    run.command("watch", userIds=[])
    run.expect("An empty list ends the subscription.", watched=[])


def presence_error(run: Run) -> None:
    run.start()
    run.command("watch", userIds=["bob"])
    run.expect("The user is watched.", watched=["bob"])
    run.frame(presences=[{"userId": "bob", "online": True}])
    assert run.connection
    run.connection.watched = []
    run.frame(presenceError=error("OVERLOADED", retryAfterMs=5_000))
    run.wait(4.75)
    run.expect(
        "The subscription has ended, and the retry waits.", within_s=0, presence={"bob": None}, watched=[]
    )
    run.expect("The client subscribes again.", within_s=BACKOFF_MAX_S, watched=["bob"])
    require(len(run.attempts) == 1, "The connection stays open.")
