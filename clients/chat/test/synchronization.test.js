import assert from "node:assert/strict";
import { test } from "node:test";
import {
  BOB,
  bytes,
  DAY,
  entry,
  event,
  Gateway,
  numbered,
  observed,
  peers,
  RESTORED,
  range,
  refusal,
  START,
  settle,
  statuses,
  texts,
  timestamp,
} from "./gateway.js";

const edited = (revision, target, text) =>
  event(
    revision,
    "edited",
    { revision: BigInt(target) },
    { payload: bytes(text), editTime: timestamp(START + revision) },
  );
const base64 = (text) => Buffer.from(text).toString("base64");
const GROUP = { case: "groupId", value: "g" };

test("a delivery is acknowledged and announced only once it is stored", async (t) => {
  const gateway = new Gateway(t);
  let written = Promise.resolve();
  const delayed = (database) => ({ ...database, write: (rows) => written.then(() => database.write(rows)) });
  const { chat, bob } = await gateway.openBob({
    storage: { open: (name) => gateway.storage.open(name).then(delayed) },
  });
  const announced = [];
  chat.onMessage(({ text }) => announced.push(text));
  written = new Promise((resolve) => setTimeout(resolve, 1_000));
  await gateway.deliver(entry(1, "a"));
  await gateway.reconnect(chat);
  assert.deepEqual([gateway.acknowledged, gateway.hellos.at(-1).processedThroughSeq, announced], [0, 0n, []]);
  await gateway.advance(1_000);
  await gateway.deliver({ ...entry(1, "a"), seq: 1n });
  assert.deepEqual([gateway.acknowledged, announced, texts(bob)], [1, ["a"], ["a"]]);
  await chat.close();
  await gateway.open();
  assert.equal(gateway.hellos.at(-1).processedThroughSeq, 1n);
});

test("a message is announced although a reset removes it before it is stored", async (t) => {
  const gateway = new Gateway(t);
  const slow = (database) => ({
    ...database,
    write: (rows) => new Promise((resolve) => setTimeout(resolve, 100)).then(() => database.write(rows)),
  });
  const storage = { open: (name) => gateway.storage.open(name).then(slow) };
  const chat = await gateway.open({ storage, deviceId: "bot" });
  const announced = [];
  chat.onMessage(({ text }) => announced.push(text));
  await gateway.advance(500);
  gateway.history = numbered(1, 1_000);
  const entries = gateway.history.slice(-100);
  gateway.changes = [{ target: BOB, resetTimeline: true, conversation: gateway.summary(), entries }];
  await gateway.deliver(...numbered(1, 100), event(1_001, "synchronize", {}));
  await gateway.deliver(...numbered(101, 1_000));
  await gateway.advance(500);
  assert.deepEqual(announced, range(1, 1_000).map(String));
  await Promise.all([chat.close(), gateway.advance(500)]);
});

for (const [arrived, delivered, first] of [
  [101, 101, "1"],
  [3_000, 3_000, "1"],
  [700, 0, "1"],
  [3_000, 0, "3251"],
]) {
  test(`a timeline starts at message ${first} after ${arrived} more, of which ${delivered} were delivered`, async (t) => {
    const gateway = new Gateway(t);
    gateway.history = numbered(1, 400);
    const { chat, bob } = await gateway.openBob();
    while (bob.timeline.get().hasOlder) await bob.loadOlder();
    gateway.history = numbered(1, 400 + arrived);
    await gateway.deliver(...gateway.history.slice(400, 400 + delivered));
    const entries = gateway.history.slice(-100);
    const reset = { resetTimeline: true, unchangedThroughRevision: 400n };
    gateway.changes = [{ target: BOB, conversation: gateway.summary(), entries, ...reset }];
    await gateway.reconnect(chat);
    assert.deepEqual(texts(bob), range(Number(first), 400 + arrived).map(String));
  });
}

test("a first login shows and opens its first conversations before the second page arrives", async (t) => {
  const gateway = new Gateway(t);
  const group = { title: "Team", role: "GROUP_ROLE_ADMIN" };
  gateway.snapshot = [...peers(500), { target: GROUP, resetTimeline: true, group }];
  const { Synchronize } = gateway.handlers;
  gateway.handlers.Synchronize = (request) => new Promise((done) => setTimeout(done, 100, Synchronize(request)));
  const chat = await gateway.open();
  await gateway.advance(100);
  assert.deepEqual([chat.conversations.get()[0].title, chat.status.get().state], ["user500", "synchronizing"]);
  const first = chat.conversation({ peerId: "user500" });
  first.timeline.subscribe(() => {});
  await first.send("hello");
  await gateway.advance(100);
  assert.deepEqual([first.timeline.get().loading, statuses(first).at(-1)], [false, "sent"]);
  assert.ok(chat.conversations.get().length < 501);
  await gateway.advance(200);
  const { title, role } = chat.conversations.get()[500];
  assert.deepEqual([title, role, chat.status.get().state], ["Team", "admin", "online"]);
  assert.deepEqual(gateway.requests("GetGroup"), []);
});

test("the application can sort and reverse its arrays in place", async (t) => {
  const gateway = new Gateway(t);
  gateway.snapshot = peers(5);
  const { chat, bob } = await gateway.openBob();
  await gateway.deliver(...numbered(10, 11));
  chat.conversations.get().sort((a, b) => (a.title < b.title ? -1 : 1));
  bob.timeline.get().messages.reverse();
  await gateway.deliver(entry(12, "12"), entry(13, "new", { senderId: "user2" }));
  assert.deepEqual(
    chat.conversations.get().map(({ title }) => title),
    ["user2", "bob", "user5", "user4", "user3", "user1"],
  );
  assert.deepEqual(texts(bob), ["10", "11", "12"]);
});

test("a timeline's value stays as it was, also if it is first read after later changes", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  await gateway.deliver(...numbered(1, 300));
  const values = [bob.timeline.get()];
  for (const change of [edited(301, 300, "last"), entry(302, "302"), edited(303, 1, "first")]) {
    await gateway.deliver(change);
    values.push(bob.timeline.get());
  }
  assert.deepEqual(
    values.map(({ messages }) => `${messages.length} ${messages[0].text} ${messages[299].text}`),
    ["300 1 300", "300 1 last", "301 1 last", "301 first last"],
  );
});

test("a timeline that is updated step by step equals one that is built at once", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  let seed = 1;
  const random = (limit) => {
    seed = (seed * 48_271) % 2_147_483_647;
    return seed % limit;
  };
  for (const revision of range(1, 80)) {
    const earlier = BigInt(random(revision));
    const steps = [
      entry(revision, "theirs"),
      entry(revision, "mine", { senderId: "ann" }),
      edited(revision, earlier, "edited"),
      event(revision, "deleted", { revision: earlier }),
      event(revision, "read", { throughRevision: earlier }, { senderId: random(2) ? "ann" : "bob" }),
      entry(revision, "", { contentType: 6, receipt: { messageIds: [`m${earlier}`] } }),
      event(revision, "cleared", { throughRevision: earlier / 8n }),
    ];
    await gateway.deliver({ ...steps[random(2) ? random(2) : random(steps.length)], unread: undefined });
    const fresh = await gateway.openBob({
      WebSocket: class {
        close() {}
      },
    });
    assert.deepEqual([bob.timeline.get(), bob.state.get()], [fresh.bob.timeline.get(), fresh.bob.state.get()]);
    await fresh.chat.close();
  }
  await chat.close();
});

test("history is paged without gaps, also around an old delivery", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 120);
  const { bob } = await gateway.openBob();
  await gateway.deliver({ ...entry(3, "3"), unread: { count: 120n } });
  assert.deepEqual([texts(bob), bob.state.get().unreadCount], [range(70, 120).map(String), 120]);
  while (bob.timeline.get().hasOlder) await bob.loadOlder();
  assert.deepEqual(texts(bob), range(1, 120).map(String));
});

test("an edit and a deletion that overtake their page are applied to it", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 3);
  const release = gateway.hold("ListHistory");
  const { bob } = await gateway.openBob();
  await gateway.deliver(edited(4, 1, "new"), event(5, "deleted", { revision: 2n }));
  await release();
  assert.deepEqual(texts(bob), ["new", "deleted", "3"]);
});

test("a delivery during Synchronize survives a reset of its timeline", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 2);
  const { chat, bob } = await gateway.openBob();
  gateway.history = numbered(8, 9);
  gateway.changes = [{ target: BOB, resetTimeline: true, conversation: gateway.summary(), entries: gateway.history }];
  const release = gateway.hold("Synchronize");
  await gateway.reconnect(chat);
  await gateway.deliver(entry(10, "10"));
  await release();
  assert.deepEqual(texts(bob), ["8", "9", "10"]);
});

test("Synchronize brings what the queue has missed, and an older delivery does not undo it", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 3);
  const { bob } = await gateway.openBob();
  const updatedEntries = [entry(2, "new", { editTime: timestamp(START + 9) }), { ...entry(3, ""), deleted: true }];
  const settings = { muteUntil: timestamp(START + 2_000) };
  gateway.changes = [{ target: BOB, removedThroughRevision: 1n, entries: numbered(4, 4), updatedEntries, settings }];
  await gateway.deliver(event(10, "synchronize", {}));
  await gateway.deliver(...numbered(1, 4), edited(5, 2, "older"));
  assert.deepEqual([texts(bob), bob.state.get().mutedUntil], [["new", "deleted", "4"], START + 2_000]);
  await gateway.advance(2_000);
  assert.equal(bob.state.get().mutedUntil, undefined);
});

test("messages that arrive while an empty conversation is opened stay", async (t) => {
  const gateway = new Gateway(t);
  let refuse;
  gateway.handlers.GetConversation = () =>
    new Promise((_, reject) => {
      refuse = reject;
    });
  const { bob } = await gateway.openBob();
  await gateway.deliver(entry(7, "reply"), entry(4, "own", { senderId: "ann" }));
  refuse(refusal("CONVERSATION_NOT_FOUND"));
  await settle();
  assert.deepEqual(texts(bob), ["own", "reply"]);
});

test("an edit and a deletion that are waiting for the connection outlast a reload", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [entry(1, "a", { senderId: "ann" }), entry(2, "b", { senderId: "ann" }), entry(3, "c")];
  const { chat, bob } = await gateway.openBob();
  gateway.network = "down";
  await gateway.disconnect();
  const writes = Promise.all([bob.edit("m1", "new"), bob.delete("m2")]);
  Object.assign(gateway, { history: numbered(60, 120), mustReload: true });
  for (const name of ["EditMessage", "DeleteMessage"]) {
    gateway.handlers[name] = () => (gateway.requests(name).length > 1 ? {} : Promise.reject(refusal("OVERLOADED")));
  }
  await gateway.reconnect(chat);
  await gateway.advance(1_000);
  await writes;
  assert.deepEqual(
    [gateway.requests("EditMessage")[1].revision, gateway.requests("DeleteMessage")[1].revision],
    [1n, 2n],
  );
});

test("a reset replaces the read markers", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  await bob.send("a");
  await gateway.deliver(event(102, "read", { throughRevision: 101n }));
  gateway.changes = [{ target: BOB, resetTimeline: true, conversation: gateway.summary(), entries: gateway.history }];
  await gateway.reconnect(chat);
  assert.deepEqual(bob.timeline.get().messages[0].readBy, []);
});

test("a group's title, role and members follow its events, and its deletion removes it", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  const group = chat.conversation({ groupId: "g" });
  group.members.subscribe(() => {});
  const change = async (delivery, fields, members = []) => {
    gateway.handlers.ListGroupMembers = () => ({ members: members.map((userId) => ({ userId })) });
    gateway.changes = [{ target: GROUP, ...fields }];
    await gateway.deliver({ ...delivery, message: { ...delivery.message, destination: GROUP } });
    const { title, role } = group.state.get();
    return [title, role, group.members.get().length, chat.conversations.get().length];
  };
  const created = { group: { title: "A", role: "GROUP_ROLE_MEMBER", modRevision: 1n } };
  assert.deepEqual(await change(event(1, "membership", { change: 1 }), created, ["ann"]), ["A", "member", 1, 1]);
  const renamed = { group: { title: "B", role: "GROUP_ROLE_ADMIN", modRevision: 2n } };
  assert.deepEqual(await change(event(2, "groupUpdate", {}), renamed, ["ann", "bob"]), ["B", "admin", 2, 1]);
  assert.deepEqual(await change(event(3, "membership", { change: 3 }), {}), ["B", undefined, 0, 1]);
  assert.deepEqual(await change(event(4, "membership", { change: 6 }), { resetTimeline: true }), [
    "B",
    undefined,
    0,
    0,
  ]);
});

for (const route of ["a delivery", "Synchronize"]) {
  test(`the read marker of a member who has left goes with ${route}`, async (t) => {
    const gateway = new Gateway(t);
    const own = entry(1, "hello", { senderId: "ann", destination: GROUP });
    const group = { title: "A", role: "GROUP_ROLE_MEMBER" };
    const readMarkers = ["bob", "cyd"].map((userId) => ({ userId, readRevision: 1n }));
    gateway.snapshot = [{ target: GROUP, group, entries: [own], readMarkers }];
    const chat = await gateway.open();
    const readBy = () => chat.conversation({ groupId: "g" }).timeline.get().messages[0].readBy;
    assert.deepEqual(readBy(), ["bob", "cyd"]);
    const left = event(2, "membership", { change: 4, userIds: ["bob"] }, { destination: GROUP });
    if (route === "Synchronize") gateway.changes = [{ target: GROUP, group, entries: [left] }];
    await (route === "Synchronize" ? gateway.reconnect(chat) : gateway.deliver(left));
    assert.deepEqual(readBy(), ["cyd"]);
  });
}

for (const readRevision of [1n, 2n]) {
  test(`a returning member's read marker at ${readRevision} outlasts a repeated departure at 2`, async (t) => {
    const gateway = new Gateway(t);
    const own = entry(1, "hello", { senderId: "ann", destination: GROUP });
    const group = { title: "A", role: "GROUP_ROLE_MEMBER" };
    const [left, added] = [4, 2].map((change, at) =>
      event(2 + at, "membership", { change, userIds: ["bob"] }, { destination: GROUP }),
    );
    const readMarkers = [{ userId: "bob", readRevision }];
    gateway.snapshot = [{ target: GROUP, group, entries: [own, left, added], readMarkers }];
    gateway.handlers.GetConversation = () => ({ readMarkers });
    const chat = await gateway.open();
    const { timeline } = chat.conversation({ groupId: "g" });
    timeline.subscribe(() => {});
    await gateway.advance(0);
    await gateway.deliver(left);
    assert.deepEqual(timeline.get().messages[0].readBy, ["bob"]);
  });
}

test("a member has not read the messages from before they joined", async (t) => {
  const gateway = new Gateway(t);
  const own = (revision) => entry(revision, "hello", { senderId: "ann", destination: GROUP });
  const bob = (revision, change) => event(revision, "membership", { change, userIds: ["bob"] }, { destination: GROUP });
  const group = { title: "A", role: "GROUP_ROLE_MEMBER" };
  const entries = [own(1), bob(2, 2), own(3), bob(4, 4), own(5)];
  const readMarkers = [{ userId: "bob", readRevision: 7n }];
  gateway.snapshot = [{ target: GROUP, group, entries, readMarkers }];
  gateway.handlers.GetConversation = () => ({ readMarkers });
  const chat = await gateway.open();
  const { timeline } = chat.conversation({ groupId: "g" });
  timeline.subscribe(() => {});
  await gateway.advance(0);
  await gateway.deliver(bob(6, 2));
  await gateway.deliver(own(7));
  const shown = timeline.get().messages.filter(({ type }) => type === "text");
  assert.deepEqual(
    shown.map(({ status }) => status),
    ["sent", "read", "sent", "read"],
  );
});

test("read markers that an unavailable cell has withheld are read again", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [entry(1, "hello", { senderId: "ann" })];
  gateway.handlers.GetConversation = () => ({ readMarkersIncomplete: true });
  const { chat, bob } = await gateway.openBob();
  await gateway.advance(1_000);
  assert.deepEqual([bob.timeline.get().loading, statuses(bob), chat.status.get().state], [false, ["sent"], "online"]);
  gateway.handlers.GetConversation = () => ({ readMarkers: [{ userId: "bob", readRevision: 1n }] });
  await gateway.advance(5_000, 500);
  assert.deepEqual(statuses(bob), ["read"]);
});

test("cleared and deleted content leaves the storage", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const { bob } = await gateway.openBob({ storage });
  await gateway.deliver(entry(1, "cleared!"), entry(2, "deleted!"), entry(3, "kept!"));
  await gateway.deliver(event(4, "cleared", { throughRevision: 1n }), event(5, "deleted", { revision: 2n }));
  const dump = await storage.dump();
  assert.deepEqual(
    ["cleared!", "deleted!", "kept!"].map((text) => dump.includes(base64(text))),
    [false, false, true],
  );
  assert.deepEqual([texts(bob), bob.state.get().unreadCount], [["deleted", "kept!"], 1]);
});

test("messages disappear on time, offline and while the app is closed, also from the storage", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const { chat, bob } = await gateway.openBob({ storage });
  const until = (ms) => ({ disappearTime: timestamp(START + ms) });
  gateway.changes = [{ target: BOB, settings: { disappearAfter: { seconds: 2n } } }];
  await gateway.deliver(entry(1, "stays"), entry(2, "later", until(5_000)), event(3, "settings", {}));
  await bob.send("mine!");
  gateway.network = "down";
  await settle();
  await gateway.disconnect();
  await gateway.advance(1_950);
  assert.deepEqual(texts(bob), ["stays", "later", "mine!"]);
  await gateway.advance(50);
  assert.deepEqual([texts(bob), bob.state.get().unreadCount], [["stays", "later"], 0]);
  await chat.close();
  await gateway.advance(3_000);
  assert.deepEqual(texts((await gateway.openBob({ storage })).bob), ["stays"]);
  assert.doesNotMatch(await storage.dump(), new RegExp(`${base64("later")}|${base64("mine!")}`));
});

/** Sends three messages, of which the server then has only those that `keep` returns. */
async function reloadAfter(t, keep, deviceRevision) {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  for (const text of ["a", "b", "c"]) await bob.send(text);
  await gateway.deliver(entry(110, "theirs"));
  await gateway.advance(60_000, 1_000);
  const restored = BigInt(Date.now() * 1_000);
  Object.assign(gateway, { history: keep(gateway.history), mustReload: true, revision: Number(restored) });
  gateway.deviceRevision = deviceRevision ?? restored;
  return { gateway, chat, bob };
}

test("own messages that a restore has lost show as failed, and can be sent again", async (t) => {
  const { gateway, chat, bob } = await reloadAfter(t, (history) => history.slice(0, 1));
  await gateway.reconnect(chat);
  assert.deepEqual(
    [texts(bob), statuses(bob)],
    [
      ["a", "b", "c"],
      ["sent", "failed", "failed"],
    ],
  );
  const { id, error } = bob.timeline.get().messages[1];
  assert.equal(error.reason, "MESSAGE_LOST");
  await bob.retry(id);
  await settle();
  assert.deepEqual(statuses(bob), ["sent", "sent", "failed"]);
});

test("a waiting reply quotes the new revision of a message that a restore has lost", async (t) => {
  const { gateway, chat, bob } = await reloadAfter(t, (history) => history.slice(0, 2));
  const quoted = bob.timeline.get().messages[2];
  gateway.handlers.SendMessage = () => {
    throw refusal("OVERLOADED");
  };
  await bob.send("slow");
  const reply = await bob.send({ text: "answer", replyTo: { id: quoted.id } });
  await gateway.reconnect(chat);
  gateway.handlers.SendMessage = (request) => gateway.accept(request);
  await gateway.advance(10_000);
  await bob.retry(quoted.id);
  await bob.retry(reply);
  await settle();
  const [question, answer] = gateway.history.slice(-2);
  assert.deepEqual([question.message.messageId, answer.message.replyToRevision], [quoted.id, question.revision]);
});

test("a message that arrives after a restore does not hide the lost ones", async (t) => {
  const { gateway, chat, bob } = await reloadAfter(t, () => []);
  gateway.history = [entry(gateway.revision + 1, "new")];
  const release = gateway.hold("Synchronize");
  await gateway.reconnect(chat);
  await gateway.deliver(...gateway.history);
  await release();
  assert.deepEqual(texts(bob), ["new", "a", "b", "c"]);
});

for (const [order, revisions] of [
  ["after", [110, RESTORED]],
  ["before", [RESTORED, 110]],
]) {
  test(`a send that a restored server accepts again shows once, if it arrives ${order} the first copy`, async (t) => {
    const gateway = new Gateway(t);
    const { bob } = await gateway.openBob();
    await gateway.deliver(entry(101, "first"), entry(115, "between"));
    for (const revision of revisions) await gateway.deliver(entry(revision, "retried", { messageId: "same" }));
    assert.deepEqual(texts(bob), ["first", "between", "retried"]);
  });
}

test("a waiting reply quotes the copy that a restored server has accepted again", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  await gateway.deliver(entry(90, "retried", { messageId: "same" }));
  const release = gateway.hold("SendMessage");
  await bob.send("slow");
  await bob.send({ text: "answer", replyTo: { revision: 90 } });
  await gateway.deliver(entry(RESTORED, "retried", { messageId: "same" }));
  await release();
  assert.equal(gateway.history.at(-1).message.replyToRevision, BigInt(RESTORED));
});

test("an ID names another message for another sender, after an erasure, and after a day", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const messageId = "1";
  await gateway.deliver(entry(101, "his", { messageId }), entry(102, "successor's", { messageId }));
  await gateway.deliver(entry(RESTORED, "hers", { messageId, senderId: "ann" }));
  await gateway.deliver({
    ...entry(RESTORED + 1, "tomorrow", { messageId }),
    acceptTime: timestamp(START + DAY + 103),
  });
  assert.deepEqual(texts(bob), ["his", "successor's", "hers", "tomorrow"]);
});

test("a lost message shows as failed although its timeline was reset before the restore", async (t) => {
  const { gateway, chat, bob } = await reloadAfter(t, (history) => [...history, ...numbered(200, 400)]);
  const { deviceRevision } = gateway;
  const entries = numbered(360, 400);
  gateway.changes = [{ target: BOB, resetTimeline: true, conversation: gateway.summary(), entries }];
  Object.assign(gateway, { mustReload: false, deviceRevision: 1n });
  await gateway.reconnect(chat);
  assert.equal(texts(bob)[0], "310");
  Object.assign(gateway, { history: [], mustReload: true, deviceRevision });
  await gateway.reconnect(chat);
  assert.deepEqual(
    [texts(bob), statuses(bob)],
    [
      ["a", "b", "c"],
      ["failed", "failed", "failed"],
    ],
  );
});

test("messages to a group that a restore has lost show as failed", async (t) => {
  const { gateway, chat, bob } = await reloadAfter(t, () => []);
  gateway.handlers.ListHistory = () => Promise.reject(refusal("FORBIDDEN"));
  await gateway.reconnect(chat);
  assert.deepEqual([chat.status.get().state, statuses(bob)], ["online", ["failed", "failed", "failed"]]);
});

for (const [cause, keep, deviceRevision, expected] of [
  ["clearing before a restore", (history) => history.slice(2), undefined, ["c"]],
  ["an expired cursor", () => [], 1n, []],
  ["an erasure", () => [], 500n, []],
]) {
  test(`messages that are gone after ${cause} do not show as failed`, async (t) => {
    const { gateway, chat, bob } = await reloadAfter(t, keep, deviceRevision);
    await gateway.reconnect(chat);
    assert.deepEqual(texts(bob), expected);
  });
}

test("an unavailable group neither blocks the chat nor stays incomplete", async (t) => {
  const gateway = new Gateway(t);
  const target = { case: "groupId", value: "g" };
  const conversation = { conversation: target, unavailable: true };
  gateway.snapshot = [{ target, conversation, resetTimeline: true, group: { role: "GROUP_ROLE_MEMBER" } }];
  gateway.handlers.GetGroup = () => Promise.reject(refusal("NO_LEADER", { retryAfterMs: 100n }));
  const chat = await gateway.open();
  assert.equal(chat.status.get().state, "online");
  gateway.handlers.GetGroup = () => ({ group: { title: "Team" } });
  gateway.handlers.ListGroupMembers = () => ({ members: [{ userId: "ann", role: 3 }] });
  await gateway.advance(1_000);
  assert.deepEqual(
    chat.conversations.get().map(({ title, role }) => [title, role]),
    [["Team", "owner"]],
  );
});

test("Synchronize is repeated after an error, and while it is incomplete", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  const script = [refusal("OVERLOADED"), { incomplete: true }, { changes: [{ target: BOB, entries: numbered(1, 1) }] }];
  gateway.handlers.Synchronize = () =>
    script[0].reason ? Promise.reject(script.shift()) : { cursor: "c", ...script.shift() };
  await gateway.reconnect(chat);
  assert.equal(chat.status.get().state, "synchronizing");
  await gateway.advance(2_000);
  assert.deepEqual([chat.status.get().state, chat.conversations.get().length], ["online", 1]);
});

test("a conversation that is not shown keeps 200 messages, and loads the others again", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  const bob = chat.conversation({ peerId: "bob" });
  gateway.history = numbered(1, 230);
  await gateway.deliver(...gateway.history.map((each) => ({ ...each, unread: { count: 230n } })));
  await gateway.advance(30_000, 1_000);
  assert.deepEqual([texts(bob).length, bob.state.get().unreadCount], [200, 230]);
  await bob.loadOlder();
  assert.deepEqual(texts(bob), range(1, 230).map(String));
});

test("typing ends with the message or after 5 s, and is throttled", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  for (const end of [() => gateway.deliver(entry(1, "a")), () => gateway.advance(5_000)]) {
    await gateway.send({ deliveries: [entry(0, "typing")] });
    assert.deepEqual(bob.state.get().typing, ["bob"]);
    await end();
    assert.deepEqual(bob.state.get().typing, []);
  }
  for (const _ of range(1, 5)) bob.typing();
  await settle();
  assert.deepEqual([gateway.attempts, texts(bob)], [["typing"], ["a"]]);
});

test("snapshots keep their identity, and a subscriber is called once per change", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 2);
  const { chat, bob } = await gateway.openBob();
  const seen = [];
  const { subscribe, get } = bob.timeline;
  subscribe((timeline) => seen.push(timeline));
  await gateway.deliver(...numbered(1, 2));
  await gateway.reconnect(chat);
  await gateway.deliver(...numbered(3, 4));
  assert.deepEqual(
    seen.map(({ messages }) => messages.length),
    [2, 4],
  );
  assert.equal(seen[1], get());
  assert.equal(seen[1].messages[0], seen[0].messages[0]);
});

test("contacts name conversations, and are read again if the server has dropped their changes", async (t) => {
  const gateway = new Gateway(t);
  gateway.handlers.ListContacts = () => ({ contacts: [{ contactId: "bob", displayName: "Bob" }], syncRevision: 5n });
  const { chat, bob } = await gateway.openBob();
  assert.equal(bob.state.get().title, "Bob");
  gateway.handlers.ListContacts = ({ sinceRevision }) =>
    sinceRevision ? Promise.reject(refusal("RESYNC_REQUIRED")) : {};
  await gateway.reconnect(chat);
  assert.deepEqual([bob.state.get().title, chat.account.get().contacts], ["bob", []]);
});

test("another device's change of the account appears at once", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  t.after(chat.account.subscribe(() => {}));
  await gateway.advance(1_000);
  gateway.handlers.ListContacts = () => ({ contacts: [{ contactId: "bob", displayName: "Robert" }], syncRevision: 9n });
  gateway.handlers.ListBlockedUsers = () => ({ blockedUsers: [{ userId: "eve" }] });
  await gateway.send({ deliveries: [{ ...event(0, "synchronize", { accountChanged: true }), ephemeral: true }] });
  assert.equal(bob.state.get().title, "Robert");
  assert.deepEqual(chat.account.get().blocked, ["eve"]);
});

test("catching up on 10 changes costs the same with 100 and 10,000 conversations", async (t) => {
  const gateway = new Gateway(t);
  const target = (number) => ({ case: "peerId", value: `user${number}` });
  const costs = [];
  for (const size of [100, 10_000]) {
    const storage = observed(gateway.storage);
    gateway.snapshot = peers(size);
    const chat = await gateway.open({ storage, deviceId: `device${size}` });
    const before = new Set(chat.conversations.get());
    gateway.changes = range(1, 10).map((n) => ({ target: target(n), entries: [entry(20_000 + n, "new")] }));
    gateway.calls = [];
    storage.writes = [];
    // Every access to a table, a view or a cache is a `Map` lookup.
    const lookups = t.mock.method(Map.prototype, "get");
    await gateway.reconnect(chat);
    const list = chat.conversations.get();
    lookups.mock.restore();
    assert.deepEqual([list.length, list[0].title, list[10].title], [size, "user10", `user${size}`]);
    costs.push({
      calls: gateway.calls.length,
      rowsWritten: storage.writes.reduce((sum, batch) => sum + batch.size, 0),
      newSnapshots: list.filter((state) => !before.has(state)).length,
      lookups: lookups.mock.callCount(),
    });
    await chat.close();
  }
  assert.ok(costs[1].lookups <= costs[0].lookups, JSON.stringify(costs));
  assert.deepEqual({ ...costs[1], lookups: 0 }, { ...costs[0], lookups: 0, calls: 2, newSnapshots: 10 });
});

for (const remaining of [[], numbered(200, 201)]) {
  test(`own messages that are gone do not return with a page of ${remaining.length} entries`, async (t) => {
    const gateway = new Gateway(t);
    const storage = observed(gateway.storage);
    const { chat, bob } = await gateway.openBob({ storage });
    await bob.send("cleared!");
    await settle();
    // Another device has cleared the conversation, and a new message has started it again.
    const entries = [entry(300, "300")];
    gateway.history = [...remaining, ...entries];
    gateway.changes = [{ target: BOB, resetTimeline: true, conversation: gateway.summary(), entries }];
    await gateway.reconnect(chat);
    assert.deepEqual(texts(bob), [...remaining.map(({ revision }) => String(revision)), "300"]);
    assert.ok(!(await storage.dump()).includes(base64("cleared!")));
  });
}

test("a device reloads if its storage was emptied while it ran", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = numbered(1, 3);
  let database;
  const storage = { open: async (name) => (database = await gateway.storage.open(name)) };
  const chat = await gateway.open({ storage });
  await database.clear();
  await gateway.reconnect(chat);
  await chat.close();
  assert.equal((await gateway.open()).conversations.get().length, 1);
});

test("a flood of messages without history causes about one Synchronize per second", async (t) => {
  const gateway = new Gateway(t);
  await gateway.open();
  gateway.calls = [];
  for (const each of numbered(1, 200)) {
    await gateway.deliver({ ...each, unread: undefined });
    await gateway.advance(50);
  }
  const count = gateway.requests("Synchronize").length;
  assert.ok(count <= 21, `${count} calls in 10 s`);
  gateway.changes = [{ target: BOB, settings: { muteUntil: timestamp(START + 99_000) } }];
  await gateway.deliver(event(201, "settings", {}));
  await gateway.advance(1_000);
  assert.deepEqual(gateway.changes, []);
});

test("a disappearing message causes a read only if the unread count or the last message is unknown", async (t) => {
  const gateway = new Gateway(t);
  const until = (revision) => entry(revision, "x", { disappearTime: timestamp(START + (revision - 60) * 1_000) });
  gateway.history = [...numbered(1, 60), ...range(61, 70).map(until)];
  const { bob } = await gateway.openBob();
  const readsIn = async (ms) => {
    gateway.calls = [];
    await gateway.advance(ms);
    return gateway.requests("GetConversation").length;
  };
  assert.equal(await readsIn(1_000), 1);
  bob.markRead();
  assert.equal(await readsIn(9_000), 0);
});

/** Makes the next Synchronize wait, and then reload at a revision. Returns the function that lets it respond. */
function holdReload(gateway, revision) {
  const { Synchronize } = gateway.handlers;
  gateway.handlers.Synchronize = (request) => ({ ...Synchronize(request), header: { revision } });
  gateway.mustReload = true;
  return gateway.hold("Synchronize");
}

const sentMarkers = (gateway) => gateway.requests("MarkRead").map(({ throughRevision }) => throughRevision);

test("a reload keeps the read marker of a message that is newer than its response", async (t) => {
  const gateway = new Gateway(t);
  const release = holdReload(gateway, 4n);
  const { bob } = await gateway.openBob();
  gateway.history = [entry(5, "hello")];
  await gateway.deliver(...gateway.history);
  bob.markRead();
  await release();
  assert.deepEqual(sentMarkers(gateway), [5n]);
  assert.equal(bob.state.get().unreadCount, 0);
});

test("a reload drops a read marker that is set meanwhile on a message of another history", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  await gateway.deliver(entry(90, "former"));
  const release = holdReload(gateway, 4n);
  await gateway.reconnect(chat);
  bob.markRead();
  gateway.history = [entry(5, "hello")];
  await gateway.deliver(...gateway.history);
  await release();
  assert.deepEqual(sentMarkers(gateway), []);
  assert.equal(bob.state.get().unreadCount, 1);
});

test("hostile IDs and contents are plain data", async (t) => {
  const gateway = new Gateway(t);
  const first = await gateway.open();
  const names = ["__proto__", "constructor", "~status", 'a"] b', "messages/ubob"];
  const contents = [
    { payload: new Uint8Array([0xff, 0xc0, 0]) },
    { contentType: 5, payload: bytes("null") },
    { contentType: 5, payload: bytes("[".repeat(60_000)) },
    { contentType: 4, media: { uri: "pending:__proto__", mimeType: "constructor", sizeBytes: 2n ** 64n - 1n } },
    { contentType: 99 },
  ];
  await gateway.deliver(...names.map((id, at) => entry(at + 1, "", { senderId: id, messageId: id, ...contents[at] })));
  await first.close();
  const chat = await gateway.open();
  const list = chat.conversations.get().toReversed();
  assert.deepEqual([list.map(({ title }) => title), gateway.acknowledged], [names, 5]);
  assert.deepEqual(
    list.map(({ lastMessage }) => lastMessage.location ?? lastMessage.type),
    ["text", "location", "location", "image", "data"],
  );
  await assert.rejects(chat.download(list[3].lastMessage.file), { reason: "MEDIA_NOT_FOUND" });
});

/** Returns how often the SDK looks up a row or calls a function for an element of an array. */
async function workOf(action) {
  let work = 0;
  const counted = (callback) =>
    typeof callback !== "function"
      ? callback
      : (...args) => {
          work++;
          return callback(...args);
        };
  const names = ["map", "filter", "flatMap", "some", "every", "find", "findLast", "reduce", "sort", "forEach"];
  const patches = [
    ...names.map((name) => [
      Array.prototype,
      name,
      (self, call, [first, ...rest]) => call.call(self, counted(first), ...rest),
    ]),
    ...[Map, WeakMap].map(({ prototype }) => [
      prototype,
      "get",
      (self, call, args) => counted(() => call.apply(self, args))(),
    ]),
  ].map(([owner, name, replacement]) => ({ owner, name, replacement, original: owner[name] }));
  for (const { owner, name, replacement, original } of patches) {
    owner[name] = function (...args) {
      return replacement(this, original, args);
    };
  }
  try {
    await action();
  } finally {
    for (const { owner, name, original } of patches) owner[name] = original;
  }
  return work;
}

test("a message costs the same with 100 and with 2,000 loaded messages and conversations", async (t) => {
  const gateway = new Gateway(t);
  const costs = [];
  for (const size of [100, 2_000]) {
    Object.assign(gateway, { snapshot: peers(size), history: [] });
    const { chat, bob } = await gateway.openBob({ deviceId: `device${size}` });
    for (const observable of [chat.conversations, bob.state]) observable.subscribe(() => {});
    chat.onMessage(() => {});
    await gateway.deliver(...numbered(1, size), event(9_999, "read", { throughRevision: BigInt(size) }));
    const unread = await workOf(() => gateway.deliver(entry(10_000, "unread")));
    bob.markRead();
    await settle();
    const answered = await workOf(async () => {
      await gateway.deliver(entry(10_001, "read"));
      bob.markRead();
      await gateway.deliver(entry(10_002, "reply", { senderId: "ann" }));
      await gateway.deliver(event(10_003, "read", { throughRevision: 10_002n }, { senderId: "bob" }));
    });
    costs.push({ unread, answered });
    assert.equal(bob.timeline.get().messages.length, size + 3);
    await chat.close();
  }
  for (const name of ["unread", "answered"]) assert.ok(costs[1][name] <= 1.1 * costs[0][name], JSON.stringify(costs));
});
