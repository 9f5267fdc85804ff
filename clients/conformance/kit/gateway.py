"""The gateway's side of the connection, with the rules that hold in every scenario."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from kvraft.api.reasons import Reason
from kvraft.wire.status import code_number

from . import frames
from .account import DEVICE, USER, Account, name_of
from .driver import Driver, Json, Violation, require
from .frames import timestamp

EXCHANGES_MAX = 500
"""More of them at one instant are a loop without backoff."""


def error(reason: str, **fields: object) -> Json:
    code = code_number(Reason[reason])
    return {"code": code, "reason": reason, "message": reason.lower(), "applied": "no", **fields}


def matches(rule: Json, call: Json) -> bool:
    wanted = rule.get("request", {}).items()
    return rule["method"] == call["method"] and all(
        call["request"].get(name) == value for name, value in wanted
    )


@dataclass
class Connection:
    is_binary: bool
    hello: Json | None = None
    is_ready: bool = False
    last_call_id: int = 0
    delivered: int = 0
    watched: list[str] = field(default_factory=list)
    background: bool = False
    held: list[tuple[Json, Json]] = field(default_factory=list)
    """The calls whose results are kept back, with those results."""


class Gateway:
    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._commands: deque[tuple[Connection | None, Json]] = deque()
        self.account = Account()
        self.connection: Connection | None = None
        # What a scenario sets:
        self.is_reachable = True
        self.is_mute = False
        self.loses_acknowledgements = False
        self.refusal: Json | None = None
        self.on_hello: Callable[[Json], None] = self._greet
        self.ready: Json = {"deviceRevision": 5, "registrationId": 1234, "epoch": 90}
        self.rules: list[Json] = []
        self.holds: list[Json] = []
        self.tokens: dict[str, float] = {}
        # The queue:
        self.queue: list[Json] = []
        self.last_seq = self.processed = 0
        # What the client has done:
        self.attempts: list[float] = []
        self.hellos: list[Json] = []
        self.refreshes: list[str] = []
        self.calls: list[Json] = []
        self.acknowledged = self.pings = 0
        self.reported: dict[str, list[str]] = {"announce": [], "silent": []}
        self._sent: dict[str, Json] = {}

    def command(self, do: str, **fields: object) -> Json:
        """Sends a command, and then serves the client until it is idle."""
        reply = self._exchange({"do": do, **fields})
        self.flush()
        return reply

    def flush(self) -> None:
        for _ in range(EXCHANGES_MAX):
            if not self._commands:
                return
            connection, command = self._commands.popleft()
            if connection is self.connection:
                if command["do"] == "drop":
                    self.connection = None
                self._exchange(command)
        raise Violation("The client repeats a call or a connection without backoff.")

    def messages_of(self, frame: Json) -> list[str]:
        connection = self.connection
        if connection is None or connection.hello is None:
            raise Violation("The client has no connection.")
        seqs = [int(each.get("seq", 0)) for each in frame.get("deliveries", ())]
        seqs.append(int(frame.get("ready", {}).get("processedThroughSeq", 0)))
        connection.delivered = max(connection.delivered, *seqs)
        connection.is_ready |= "ready" in frame
        if "ready" in frame or ("pong" in frame and connection.is_ready):
            frame = {**frame, "serverTime": timestamp(self.account.now)}
        return frames.encode(frame, is_binary=connection.is_binary, splits=connection.hello["splitFrames"])

    def emit(self, frame: Json) -> None:
        for data in self.messages_of(frame):
            self._commands.append((self.connection, {"do": "receive", "data": data}))
        if "close" in frame:
            self.end()

    def end(self) -> None:
        if self.connection:
            self._commands.append((self.connection, {"do": "drop"}))

    def enqueue(self, delivery: Json) -> None:
        self.last_seq += 1
        self.queue.append({**delivery, "seq": self.last_seq, "attempt": 1})
        if self.connection and self.connection.is_ready:
            self.emit({"deliveries": self.queue[-1:]})

    def _exchange(self, command: Json) -> Json:
        reply = self._driver.exchange(command)
        for event in reply.get("events", ()):
            ((kind, value),) = event.items()
            if kind == "connect":
                self.attempts.append(self.account.now)
                self.connection = Connection(is_binary=value == "kvraft.v1.proto")
                self._commands.append((self.connection, {"do": "accept" if self.is_reachable else "drop"}))
            elif kind == "close":
                self.connection = None
            elif kind != "send":
                require(kind in self.reported, f"The driver has reported the unknown event `{kind}`.")
                self.reported[kind].append(value)
            elif self.connection:
                self._on_frame(self.connection, frames.decode(value, is_binary=self.connection.is_binary))
        return reply

    def _on_frame(self, connection: Connection, frame: Json) -> None:
        require(
            ("hello" in frame) == (not connection.hello), "The first frame, and no other, must have `hello`."
        )
        if "hello" in frame:
            self._on_hello(connection, frame["hello"])
        if self.is_mute:
            return
        if token := frame["refreshToken"]:
            require(token in self.tokens, "`refresh_token` must be a token from the application.")
            self.refreshes.append(token)
            self.emit({"refreshed": {"expireTime": timestamp(self.tokens[token])}})
        seq = int(frame["acknowledgeThroughSeq"])
        require(seq <= connection.delivered, f"The acknowledged {seq} was not delivered on this connection.")
        self.acknowledged = max(self.acknowledged, seq)
        if not self.loses_acknowledgements:
            self.processed = max(self.processed, seq)
        for call in frame["calls"]:
            self._on_call(connection, call)
        if "watchPresence" in frame:
            connection.watched = sorted(frame["watchPresence"]["userIds"])
        if frame["ping"] != "0":
            self.pings += 1
            self.emit({"pong": frame["ping"]})
        if "background" in frame:
            require(self.hellos[-1]["pushWhenUnreachable"], "`background` needs `push_when_unreachable`.")
            connection.background = frame["background"]

    def _on_hello(self, connection: Connection, hello: Json) -> None:
        connection.hello, connection.background = hello, hello["background"]
        self.hellos.append(hello)
        require(hello["token"] in self.tokens, "The hello must have the application's token.")
        require(
            hello["userId"] in ("", USER) and hello["deviceId"] == DEVICE, "The hello must name the device."
        )
        require(hello["ephemeralReadReceipts"], "The hello must set `ephemeralReadReceipts`.")
        require("previousEpoch" in hello, "The hello must set `previous_epoch`, even to 0.")
        require(connection.is_binary or not hello["splitFrames"], "`split_frames` needs protobuf frames.")
        require(
            hello["pushWhenUnreachable"] or not hello["background"],
            "`background` needs `push_when_unreachable`.",
        )
        require(
            hello["receiptMarkers"] or not hello["receiptTimes"], "`receipt_times` needs `receipt_markers`."
        )
        if self.refusal:
            self.emit({"close": self.refusal})
        elif not self.is_mute:
            self.on_hello(hello)

    def _greet(self, hello: Json) -> None:
        if hello["deviceRevision"] != "0" and int(hello["registrationId"]) == self.ready["registrationId"]:
            self.processed = max(self.processed, int(hello["processedThroughSeq"]))
        self.ready["epoch"] += 1
        session = {"userId": USER, "deviceId": DEVICE, "expireTime": timestamp(self.tokens[hello["token"]])}
        # A frame may set several fields.
        deliveries = [each for each in self.queue if each["seq"] > self.processed]
        self.emit(
            {
                "ready": {**self.ready, **session, "processedThroughSeq": self.processed},
                "deliveries": deliveries,
            }
        )

    def _on_call(self, connection: Connection, call: Json) -> None:
        method, request = call["method"], call["request"]
        require(int(call["id"]) > connection.last_call_id, "The IDs of calls must be positive and ascending.")
        connection.last_call_id = int(call["id"])
        if method in ("Synchronize", "ListHistory", "GetConversation", "MarkRead"):
            require(request["userId"] == USER, f"{method} must name `user_id`.")
        in_flight = [each for each, _ in connection.held if each["method"] == method]
        if method == "Synchronize":
            require(
                request["snapshot"] and request["reactions"],
                "Synchronize must set `snapshot` and `reactions`.",
            )
            require(not in_flight, "Only one Synchronize may be in flight.")
        if method == "SendMessage":
            require("message" in request, "SendMessage must have a message.")
            request["to"] = name_of(request["message"])
            self._check_send(request, [each["request"] for each in in_flight])
        self.calls.append({**call, "time": self.account.now})
        rule = next((each for each in reversed(self.rules) if matches(each, call)), {})
        outcome = rule["outcome"](request) if rule else self.execute(method, request)
        result = {"id": call["id"], "method": method, **outcome}
        if any(matches(each, call) for each in self.holds):
            connection.held.append((call, result))
        else:
            self.emit({"results": [result]})

    def _check_send(self, request: Json, in_flight: list[Json]) -> None:
        message = request["message"]
        require(0 < len(message["messageId"].encode()) <= 36, "A `message_id` has 1 to 36 bytes.")
        require(message["senderId"] in ("", USER), "The sender must be the user.")
        options = request["keepHistory"], message["requestReceipt"], request["copyToSender"]
        if request["ephemeral"]:
            require(not any(options), "An ephemeral message has no history, receipt or copy.")
            return
        is_complete = all(options[:2] if "groupId" in message else options)
        require(is_complete, "Send with `keep_history`, `request_receipt` and, if direct, `copy_to_sender`.")
        is_alone = all(each["ephemeral"] or each["to"] != request["to"] for each in in_flight)
        require(is_alone, "Only one SendMessage per conversation may be in flight.")
        content = {"to": request["to"], "type": message["contentType"], "payload": message["payload"]}
        # The texts within a scenario differ.
        for message_id, earlier in self._sent.items():
            is_consistent = (message_id == message["messageId"]) == (earlier == content)
            require(
                is_consistent, "A retry must have the same ID and content, and another message another ID."
            )
        self._sent[message["messageId"]] = content

    def execute(self, method: str, request: Json) -> Json:
        """Returns the outcome of a call, by the account's state."""
        account = self.account
        handlers: dict[str, Callable[[Json], Json | None]] = {
            "Synchronize": account.synchronize,
            "ListHistory": account.list_history,
            "GetConversation": account.get_conversation,
            "SendMessage": self._send_message,
            "MarkRead": self._mark_read,
        }
        response = handlers[method](request) if method in handlers else {}
        return {"error": error("CONVERSATION_NOT_FOUND")} if response is None else {"response": response}

    def _send_message(self, request: Json) -> Json:
        account = self.account
        if request["ephemeral"]:
            return {"header": account.header}
        message = {**request["message"], "senderId": USER, "senderDeviceId": DEVICE}
        entries = account.conversations[request["to"]].entries.values()
        own = {each["message"]["messageId"]: each for each in entries if each["message"]["senderId"] == USER}
        first = own.get(message["messageId"])
        entry = first or account.append(request["to"], message)
        header = {**account.header, "revision": entry["revision"]}
        return {"header": header, "acceptTime": entry["acceptTime"], "duplicate": bool(first)}

    def _mark_read(self, request: Json) -> Json:
        account, name = self.account, name_of(request)
        conversation = account.change(name)
        conversation.read = max(conversation.read, int(request["throughRevision"]))
        count = account.unread(name)["count"]
        return {"header": account.header, "readRevision": conversation.read, "unreadCount": count}
