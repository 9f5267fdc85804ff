import assert from "node:assert/strict";
import { test } from "node:test";
import { DAY, entry, event, Gateway, refusal, settle, statuses, texts } from "./gateway.js";

const receipt = (id, senderId = "bob") => entry(0, "", { contentType: 6, senderId, receipt: { messageIds: [id] } });

test("a message is pending, then sent, delivered and read, under one key", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  const release = gateway.hold("SendMessage");
  const id = await bob.send("hello");
  const [{ key, status }] = bob.timeline.get().messages;
  assert.equal(status, "pending");
  await release();
  await gateway.deliver(receipt(id, "ann"));
  assert.deepEqual(statuses(bob), ["sent"]);
  await gateway.deliver(receipt(id));
  assert.deepEqual(statuses(bob), ["delivered"]);
  await gateway.deliver(event(102, "read", { throughRevision: 101n }));
  await chat.close();
  const [message] = (await gateway.openBob()).bob.timeline.get().messages;
  assert.deepEqual([message.key, message.status, message.readBy], [key, "read", ["bob"]]);
});

test("a receipt that overtakes the response counts", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const release = gateway.hold("SendMessage");
  const id = await bob.send("hello");
  await settle();
  await gateway.deliver(receipt(id));
  await release();
  assert.deepEqual(statuses(bob), ["delivered"]);
});

test("messages written offline survive a reload, and are sent once and in order", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const first = await gateway.openBob();
  await Promise.all(["a", "b", "c"].map((text) => first.bob.send(text)));
  await first.chat.close();
  const { chat, bob } = await gateway.openBob();
  assert.deepEqual(statuses(bob), ["pending", "pending", "pending"]);
  await gateway.reconnect(chat);
  assert.deepEqual(gateway.attempts, ["a", "b", "c"]);
  assert.deepEqual(
    [texts(bob), statuses(bob)],
    [
      ["a", "b", "c"],
      ["sent", "sent", "sent"],
    ],
  );
});

test("a retry keeps the message's ID and place, and waits for the server's delay", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  gateway.handlers.SendMessage = (request) => {
    const response = gateway.accept(request);
    if (gateway.attempts.length === 1) throw refusal("OUTCOME_UNKNOWN", { applied: "unknown", retryAfterMs: 2_000n });
    return response;
  };
  bob.send("a");
  bob.send("b");
  await gateway.advance(2_000);
  assert.deepEqual(gateway.attempts, ["a"]);
  await gateway.advance(1_000);
  assert.deepEqual([gateway.attempts, texts(bob), gateway.history.length], [["a", "a", "b"], ["a", "b"], 2]);
});

test("a refused message fails without blocking the next, and can be retried or discarded", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  gateway.handlers.SendMessage = (request) => {
    if (gateway.attempts.length <= 2) throw refusal("USER_NOT_FOUND");
    return gateway.accept(request);
  };
  const [a, b] = await Promise.all(["a", "b", "c"].map((text) => bob.send(text)));
  await settle();
  assert.deepEqual(
    [texts(bob), statuses(bob)],
    [
      ["c", "a", "b"],
      ["sent", "failed", "failed"],
    ],
  );
  assert.equal(bob.timeline.get().messages[1].error.reason, "USER_NOT_FOUND");
  await Promise.all([bob.discard(a), bob.retry(b)]);
  await settle();
  assert.deepEqual(
    [texts(bob), statuses(bob)],
    [
      ["c", "b"],
      ["sent", "sent"],
    ],
  );
});

for (const wasAccepted of [true, false]) {
  test(`after the deduplication window, a send that ${wasAccepted ? "was" : "was not"} accepted is not repeated`, async (t) => {
    const gateway = new Gateway(t);
    const first = await gateway.openBob();
    gateway.hold("SendMessage");
    await first.bob.send("a");
    await settle();
    await first.chat.close();
    if (!wasAccepted) gateway.history = [];
    await gateway.advance(2 * DAY, DAY);
    const [message, ...others] = (await gateway.openBob()).bob.timeline.get().messages;
    assert.deepEqual([gateway.attempts, others], [["a"], []]);
    assert.deepEqual(
      [message.status, message.error?.reason],
      wasAccepted ? ["sent", undefined] : ["failed", "SEND_EXPIRED"],
    );
  });
}

test("a message that was never attempted is sent after any time", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const { chat, bob } = await gateway.openBob();
  await bob.send("a");
  await gateway.advance(3 * DAY, DAY);
  await gateway.reconnect(chat);
  assert.deepEqual(statuses(bob), ["sent"]);
});

test("a message discarded in flight is deleted for everyone", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const release = gateway.hold("SendMessage");
  const id = await bob.send("oops");
  await settle();
  await bob.discard(id);
  assert.deepEqual(texts(bob), []);
  await release();
  assert.deepEqual([texts(bob), gateway.requests("DeleteMessage")[0].messageId], [["deleted"], id]);
});

test("locations and data round-trip, and empty content is rejected", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const [location, data] = [{ latitude: 1.5, longitude: -2 }, Uint8Array.of(0, 255)];
  await Promise.all([bob.send({ location }), bob.send({ data })]);
  await gateway.deliver(entry(200, '{"latitude":"north"}', { contentType: 5 }));
  const { messages } = bob.timeline.get();
  assert.deepEqual([messages[0].location, messages[1].data, messages[2].location], [location, data, undefined]);
  for (const content of ["", {}, { text: "a", data }])
    await assert.rejects(bob.send(content), { reason: "INVALID_ARGUMENT" });
});

test("a read marker set offline applies at once, and reaches the server after a reload", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [entry(1, "a"), entry(2, "b")];
  const { chat, bob } = await gateway.openBob();
  gateway.network = "down";
  await gateway.disconnect();
  assert.equal(bob.state.get().unreadCount, 2);
  bob.markRead();
  assert.equal(bob.state.get().unreadCount, 0);
  await chat.close();
  gateway.network = "up";
  (await gateway.openBob()).bob.markRead();
  await settle();
  assert.deepEqual(
    gateway.requests("MarkRead").map(({ throughRevision }) => throughRevision),
    [2n],
  );
});

const picture = () => new Blob(["abc"], { type: "image/png" });

test("a backlog in many conversations is retried in one of them while the server refuses it", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  gateway.handlers.SendMessage = () => Promise.reject(refusal("RATE_LIMITED", { retryAfterMs: 1_000n }));
  await Promise.all(Array.from({ length: 200 }, (_, n) => chat.conversation({ peerId: `user${n}` }).send("hi")));
  await gateway.advance(1_000);
  gateway.calls = [];
  await gateway.advance(30_000, 100);
  assert.ok(gateway.attempts.length <= 30, `${gateway.attempts.length} attempts in 30 s`);
  gateway.handlers.SendMessage = (request) => gateway.accept(request);
  await gateway.advance(17_000, 100);
  assert.equal(gateway.history.length, 200);
});

test("arguments of the wrong type are rejected before anything is sent", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  const contents = [
    ...[undefined, null, 5, picture(), { text: 5 }, { data: "abc" }, { data: { a: 1 } }],
    ...[{ location: { lat: 1, lng: 2 } }, { location: { latitude: 91, longitude: 0 } }],
    ...[{ file: new Uint8Array(3) }, { file: "a.png" }, { text: "é".repeat(32_769) }],
  ];
  const group = chat.conversation({ groupId: "g" });
  const mistakes = [
    ...contents.map((content) => () => bob.send(content)),
    () => chat.fileUrl(undefined),
    () => chat.download("kvraft://media/ann/f"),
    () => chat.createGroup({ title: "Team", memberIds: "bob" }),
    () => group.addMembers("bob"),
    () => group.removeMembers("bob"),
    () => chat.setPushToken("abc"),
    () => bob.mute(3_600_000),
    () => bob.edit("m1", { text: "a" }),
    () => gateway.open({ getToken: "jwt" }),
  ];
  gateway.calls = [];
  for (const mistake of mistakes) await assert.rejects(mistake, { name: "ChatError", reason: "INVALID_ARGUMENT" });
  assert.deepEqual([gateway.calls, texts(bob)], [[], []]);
  await bob.send({ text: "é".repeat(32_768), file: null });
});

test("an edit waits for its message to be sent", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const release = gateway.hold("SendMessage");
  const edited = bob.edit(await bob.send("a"), "b");
  await settle();
  await release();
  await edited;
  assert.deepEqual(texts(bob), ["b"]);
});

test("an edit cannot empty a text or change another user's, but can remove a caption", async (t) => {
  const gateway = new Gateway(t);
  const photo = entry(2, "caption", { senderId: "ann", contentType: 4, media: { uri: "kvraft://media/ann/f" } });
  gateway.history = [entry(1, "own", { senderId: "ann" }), photo, entry(3, "other")];
  const { bob } = await gateway.openBob();
  await assert.rejects(bob.edit("m1", ""), { reason: "INVALID_ARGUMENT" });
  await assert.rejects(bob.edit("m3", "a"), { reason: "MESSAGE_NOT_FOUND", message: /m3 from ann/ });
  await bob.edit("m2", "");
  assert.deepEqual(texts(bob), ["own", "image", "other"]);
});

test("a send that keeps failing shows why until it succeeds", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  gateway.handlers.SendMessage = () => Promise.reject(refusal("NO_LEADER", { retryAfterMs: 200n }));
  await bob.send("a");
  await gateway.advance(5_000);
  assert.deepEqual([statuses(bob), chat.status.get().error?.reason], [["pending"], "NO_LEADER"]);
  gateway.handlers.SendMessage = (request) => gateway.accept(request);
  await gateway.advance(16_000);
  assert.deepEqual([statuses(bob), chat.status.get().error], [["sent"], undefined]);
});
