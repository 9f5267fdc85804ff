import assert from "node:assert/strict";
import { test } from "node:test";
import {
  BOB,
  bytes,
  entry,
  event,
  Gateway,
  numbered,
  observed,
  refusal,
  START,
  settle,
  texts,
  timestamp,
} from "./gateway.js";

const last = ({ timeline }) => timeline.get().messages.at(-1);
const quoted = (quote) => quote.get().message?.text ?? quote.get().state;
const shown = (message) => message.reactions.map(({ value, count, own }) => `${value}${count}${own ? "*" : ""}`);
const state = (version, counts, own = "") => ({
  version: BigInt(version),
  counts: Object.entries(counts).map(([value, count]) => ({ value: bytes(value), count })),
  total: Object.values(counts).reduce((sum, count) => sum + count, 0),
  ownValue: bytes(own),
});

test("a reply to a pending message gets its revision, also after a reload", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const first = await gateway.openBob();
  await first.bob.send("question");
  await first.bob.send({ text: "answer", replyTo: last(first.bob) });
  assert.equal(quoted(first.bob.quote(last(first.bob).replyTo)), "question");
  await first.chat.close();
  gateway.network = "up";
  const { bob } = await gateway.openBob();
  assert.deepEqual(
    gateway.history.map(({ message }) => message.replyToRevision),
    [0n, 101n],
  );
  assert.equal(quoted(bob.quote(last(bob).replyTo)), "question");
  await assert.rejects(bob.send({ text: "x", replyTo: "question" }), { reason: "INVALID_ARGUMENT" });
});

test("a waiting reply keeps its quote if a reload removes the quoted message", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  gateway.network = "down";
  gateway.disconnect();
  const id = await bob.send("question");
  await bob.send("slow");
  await bob.send({ text: "answer", replyTo: { id } });
  let isSlow = true;
  gateway.handlers.SendMessage = (request) => {
    if (isSlow && gateway.history.length) throw refusal("OVERLOADED");
    return gateway.accept(request);
  };
  await gateway.reconnect(chat);
  gateway.history.push(...numbered(102, 300));
  Object.assign(gateway, { revision: 300, mustReload: true });
  await gateway.deliver({ ...event(0, "synchronize", {}), seq: 0n, ephemeral: true });
  assert.ok(!texts(bob).includes("question"));
  isSlow = false;
  await gateway.advance(10_000);
  assert.equal(gateway.history.at(-1).message.replyToRevision, 101n);
});

test("a reply fails with its message, and is sent without a discarded one", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  gateway.handlers.SendMessage = () => Promise.reject(refusal("USER_NOT_FOUND", { metadata: { name: "bob" } }));
  const id = await bob.send("question");
  const reply = await bob.send({ text: "answer", replyTo: { id } });
  await settle();
  const [question, answer] = bob.timeline.get().messages;
  assert.deepEqual([question.error.metadata, answer.error.reason], [{ name: "bob" }, "MESSAGE_NOT_FOUND"]);
  gateway.handlers.SendMessage = (request) => gateway.accept(request);
  await bob.discard(id);
  await bob.retry(reply);
  await settle();
  assert.deepEqual([texts(bob), last(bob).status, last(bob).replyTo], [["answer"], "sent", undefined]);
});

test("an old quote is loaded on demand, stays out of the timeline, and follows its message", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 80).filter(({ revision }) => revision !== 4n);
  gateway.history[1] = entry(2, "2", { disappearTime: timestamp(START + 1_000) });
  const { bob } = await gateway.openBob();
  const before = texts(bob);
  const quotes = [1, 2, 3, 4, 5].map((revision) => bob.quote({ revision }));
  assert.equal(quoted(quotes[0]), "loading");
  for (const quote of quotes) quote.subscribe(() => {});
  await settle();
  assert.deepEqual([quotes.map(quoted), texts(bob)], [["1", "2", "3", "gone", "5"], before]);
  await gateway.deliver(
    event(81, "deleted", { revision: 3n }),
    event(82, "edited", { revision: 5n }, { payload: bytes("five"), editTime: timestamp(START) }),
    event(83, "cleared", { throughRevision: 1n }),
  );
  gateway.network = "down";
  await gateway.disconnect();
  await gateway.advance(1_100);
  assert.deepEqual(quotes.map(quoted), ["gone", "gone", "gone", "gone", "five"]);
});

test("a reaction shows at once, survives a reload, and only the last one is sent", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [{ ...entry(1, "hi"), reactions: state(2, { a: 2 }, "a") }];
  gateway.storage = observed(gateway.storage);
  const first = await gateway.openBob();
  gateway.network = "down";
  await gateway.disconnect();
  await first.bob.react(last(first.bob), undefined);
  assert.deepEqual([shown(last(first.bob)), last(first.bob).reactionCount], [["a1"], 1]);
  gateway.storage.writes.length = 0;
  await first.bob.react(last(first.bob), "b");
  assert.notEqual(gateway.storage.writes.length, 0, "it is stored when the call returns");
  await first.chat.close();
  const { chat, bob } = await gateway.openBob();
  assert.deepEqual([shown(last(bob)), last(bob).reactionCount], [["a1", "b1*"], 2]);
  gateway.handlers.SetReaction = () => ({ reactions: state(4, { a: 1, b: 2 }, "b") });
  await gateway.reconnect(chat);
  assert.deepEqual(shown(last(bob)), ["b2*", "a1"]);
  assert.deepEqual(
    gateway.requests("SetReaction").map(({ revision, value }) => [revision, String.fromCharCode(...value)]),
    [[1n, "b"]],
  );
});

test("a reaction to a pending message follows it, and a refused one is undone", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  const release = gateway.hold("SendMessage");
  gateway.handlers.SetReaction = () => Promise.reject(refusal("FEATURE_LEVEL"));
  await bob.react({ id: await bob.send("hi") }, "a");
  assert.deepEqual(shown(last(bob)), ["a1*"]);
  await release();
  assert.equal(gateway.requests("SetReaction")[0].revision, 101n);
  assert.deepEqual([shown(last(bob)), chat.status.get().error.reason], [[], "FEATURE_LEVEL"]);
  await gateway.advance(4_000);
  await bob.react(last(bob), "b");
  await gateway.advance(4_000);
  assert.equal(chat.status.get().error.reason, "FEATURE_LEVEL");
  await gateway.advance(1_500);
  assert.deepEqual([chat.status.get().state, chat.status.get().error], ["online", undefined]);
  await assert.rejects(bob.react(last(bob), "é".repeat(65)), { reason: "INVALID_ARGUMENT" });
  await assert.rejects(bob.react({ revision: 7 }, "a"), { reason: "MESSAGE_NOT_FOUND" });
});

test("the users who reacted and the directory are read in pages", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const paged = (page) => (request) => ({
    ...page(request.pageToken || "ann"),
    nextPageToken: request.pageToken ? "" : "bob",
  });
  gateway.handlers.ListReactions = paged((userId) => ({ reactions: [{ userId, value: bytes("a") }] }));
  gateway.handlers.GetDeviceDirectory = paged((userId) => ({ devices: [{ userId }], version: userId }));
  const { nextPageToken: pageToken } = await bob.listReactions({ revision: 1 });
  assert.deepEqual(await bob.listReactions({ revision: 1 }, { pageToken }), {
    reactions: [{ userId: "bob", value: "a" }],
    nextPageToken: undefined,
  });
  const { devices, version } = await bob.directory();
  assert.deepEqual([devices.map(({ userId }) => userId), version], [["ann", "bob"], "ann"]);
});

test("silent messages reach only their listener", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  const heard = [];
  chat.onSilentMessage(({ senderId, senderDeviceId, data }, { id }) =>
    heard.push([senderId, senderDeviceId, data, id]),
  );
  await gateway.deliver(
    entry(1, "a", { silent: true, senderId: "ann", senderDeviceId: "laptop" }),
    entry(2, "b", { silent: true, scopeGroupId: "team" }),
  );
  assert.deepEqual(heard, [
    ["ann", "laptop", bytes("a"), { peerId: "bob" }],
    ["bob", "", bytes("b"), { groupId: "team" }],
  ]);
  await chat.conversation({ groupId: "team" }).sendSilent(bytes("c"), { memberId: "bob" });
  const [{ message, keepHistory }] = gateway.requests("SendMessage");
  assert.deepEqual([message.silent, message.scopeGroupId, message.destination.value], [true, "team", "bob"]);
  assert.deepEqual([keepHistory, chat.conversations.get()], [false, []]);
});

test("the history's copy does not replace an edit that had a payload for this device", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  const editTime = timestamp(START + 5);
  await gateway.deliver(entry(1, "one"), event(2, "edited", { revision: 1n }, { payload: bytes("two"), editTime }));
  gateway.changes.push({ target: BOB, entries: [entry(1, "", { editTime })] });
  await gateway.reconnect(chat);
  assert.deepEqual(texts(bob), ["two"]);
});

test("a former member sees no reactions until they join again", async (t) => {
  const gateway = new Gateway(t);
  const target = { case: "groupId", value: "team" };
  const reactions = { counts: [{ value: bytes("a"), count: 1 }], total: 1, version: 2n };
  gateway.history = [{ ...entry(1, "one", { destination: target }), reactions }];
  const group = { title: "Team", role: "GROUP_ROLE_MEMBER" };
  gateway.snapshot = [{ target, group, entries: gateway.history }];
  const chat = await gateway.open();
  const { timeline } = chat.conversation({ groupId: "team" });
  timeline.subscribe(() => {});
  const counts = [];
  for (const change of [{ group }, {}, { group }]) {
    gateway.changes.push({ target, ...change });
    await gateway.reconnect(chat);
    counts.push(timeline.get().messages.map(({ reactionCount }) => reactionCount));
  }
  assert.deepEqual(counts, [[1], [0], [1]]);
});

test("a system message in the user's name is not the user's own", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [entry(1, "notice", { senderId: "ann", system: true })];
  const { bob } = await gateway.openBob();
  assert.deepEqual([last(bob).system, last(bob).own], [true, false]);
});
