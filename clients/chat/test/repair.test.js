// Repair, against reports and answers that are written here by hand, as docs/clients/encryption.md specifies them.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { endToEnd } from "../dist/encryption.js";
import { bytes, DAY, entry, event, Gateway, listed, range, refusal, START, settle, timestamp } from "./gateway.js";

const MARKER = Buffer.from("\xffkve2e", "latin1");
const [CONTENT, REPORT, ANSWER] = [1, 3, 4];
const base64 = (text) => Buffer.from(text).toString("base64");
const framed = (header, rest = "") => Buffer.concat([bytes(`${JSON.stringify(header)}\n`), Buffer.from(rest)]);
const marked = (kind, data) => Buffer.concat([MARKER, Buffer.of(kind), data]);
const device = (name, key = name) => ({ ...addressOf(name), identityKey: bytes(key) });
const addressOf = (name) => ({ userId: name.split("/")[0], deviceId: name.split("/")[1] });
const from = (name) => ({ senderId: addressOf(name).userId, senderDeviceId: addressOf(name).deviceId });
const shown = ({ timeline }) => timeline.get().messages;
const states = (conversation) => shown(conversation).map((each) => each.waitingFor ?? (each.text || each.encryption));
const unreadable = (conversation) =>
  shown(conversation).map(({ unreadableBy = [] }) => unreadableBy.map((each) => Object.values(each).join(" ")).join());

function parse(data) {
  const end = data.indexOf(10);
  return [JSON.parse(Buffer.from(data.subarray(0, end))), Buffer.from(data.subarray(end + 1))];
}

const plaintextOf = (revision, text, header) =>
  framed({ id: `m${revision}`, senderId: "bob", to: "uann", contentType: 1, reactionKey: "AQ==", ...header }, text);
/** Only a ciphertext that is its plaintext can be decrypted. */
const sealed = (revision, fields, payload = Buffer.of(0)) => ({
  ...entry(revision, "", { contentType: 7, payload: marked(CONTENT, payload), ...from("bob/phone"), ...fields }),
  acceptTime: timestamp(Date.now()),
});
const silent = (name, payload, fields) =>
  entry(99, "", { contentType: 7, silent: true, payload, ...from(name), ...fields });

function answer(texts, { refused = [], name = "bob/phone", header } = {}) {
  const parts = Object.entries(texts).flatMap(([revision, text]) => {
    const part = plaintextOf(revision, text, header);
    return [Buffer.of(0, 0, part.length >> 8, part.length), part];
  });
  const fields = { identityKey: base64(name), messages: Object.keys(texts).map(Number), refused };
  return silent(name, marked(ANSWER, framed(fields, Buffer.concat(parts))));
}

function report(messages, { name = "bob/phone", key = name, state = "waiting", peerId, groupId, ...fields } = {}) {
  const items = messages.map(({ revision, id }) => ({ revision, id, state }));
  return silent(
    name,
    marked(REPORT, framed({ identityKey: base64(key), peerId, groupId, messages: items }, "offer")),
    fields,
  );
}

function setUp(t, overrides) {
  const gateway = new Gateway(t);
  const [distrusted, blocked] = [new Set(), new Set()];
  const directory = { version: "0", devices: [device("ann/phone"), device("bob/phone")] };
  const change = (...devices) => Object.assign(directory, { version: `${directory.version}+`, devices });
  const repair = {
    isTrusted: ({ userId, deviceId }) => !distrusted.has(userId) && !distrusted.has(deviceId),
    offer: async () => bytes("offer"),
    encrypt: async (plaintext, { offer }) => (String(offer) === String(bytes("offer")) ? plaintext : assert.fail()),
    decrypt: async (ciphertext) => ciphertext,
  };
  const encryption = endToEnd({
    publishKeys: async () => ({ identityKey: bytes("ann/phone") }),
    encrypt: async (plaintext) => plaintext,
    decrypt: async (ciphertext) => (ciphertext[0] ? ciphertext : undefined),
    createKey: () => Uint8Array.of(1),
    ...Object.fromEntries(
      ["encryptFile", "decryptFile", "encryptReaction", "decryptReaction"].map((n) => [n, assert.fail]),
    ),
    repair,
    ...overrides,
  });
  Object.assign(gateway.handlers, {
    GetDeviceDirectory: () => directory,
    ListBlockedUsers: () => ({ blockedUsers: [...blocked].map((userId) => ({ userId })) }),
    EditMessage({ revision, directoryVersion }) {
      if (directoryVersion !== directory.version) throw refusal("DEVICE_LIST_STALE");
      const editTime = timestamp(Date.now());
      gateway.history.find((each) => each.revision === revision).message.editTime = editTime;
      return { editTime };
    },
    SendMessage(request) {
      if (request.directoryVersion && request.directoryVersion !== directory.version)
        throw refusal("DEVICE_LIST_STALE");
      if (request.message.silent) control.push(request);
      return request.message.silent ? {} : gateway.accept({ message: { ...request.message, $typeName: undefined } });
    },
  });
  const control = [];
  const take = (kind) => {
    const payloadOf = ({ devicePayloads, message }) => (devicePayloads[0] ?? message).payload;
    const taken = control.splice(0).filter((each) => payloadOf(each)[6] === kind);
    return taken.map((each) => [...parse(payloadOf(each).subarray(7)), each]);
  };
  /** Each returns what was sent since the last call. */
  const reports = () =>
    take(REPORT).map(([{ messages }]) => messages.map((each) => `${each.revision} ${each.state}`).join());
  const answers = () =>
    take(ANSWER).map(([{ refused }, rest, { devicePayloads }]) => {
      const texts = [];
      for (let at = 0; at < rest.length; at += 4 + rest.readUInt32BE(at))
        texts.push(String(parse(rest.subarray(at + 4, at + 4 + rest.readUInt32BE(at)))[1]).slice(0, 9));
      const to = devicePayloads.map(({ userId, deviceId }) => `${userId}/${deviceId}`);
      return `${to}: ${[...texts, ...refused.map(() => "refused")]}`;
    });
  const open = () => gateway.openBob({ encryption, deviceId: "phone" });
  async function send(conversation, text) {
    await gateway.advance(50);
    await conversation.send(text);
    await gateway.advance(50);
    return shown(conversation).at(-1);
  }
  return { gateway, open, send, change, distrusted, blocked, repair, reports, answers, control };
}

test("failures are reported together and before their acknowledgement, and so is their repair", async (t) => {
  const { gateway, open, reports } = setUp(t);
  const { bob } = await open();
  const release = gateway.hold("SendMessage");
  await gateway.deliver(sealed(1), sealed(2), sealed(3, { payload: MARKER }));
  assert.deepEqual([states(bob), gateway.acknowledged], [["sender", "sender", "sender"], 0]);
  await release();
  assert.deepEqual([reports(), gateway.acknowledged], [["1 waiting,2 waiting,3 waiting"], 3]);
  await gateway.deliver(answer({ 1: "one", 2: "two" }, { refused: [3] }));
  assert.deepEqual([states(bob), reports()], [["one", "two", "undecryptable"], ["1 read,2 read,3 lost"]]);
  await gateway.deliver(answer({ 1: "altered", 3: "three" }, { name: "bob/laptop" }));
  assert.deepEqual([states(bob), reports()], [["one", "two", "three"], ["3 read,1 read"]]);
});

test("an unanswered request is repeated 9 times in a month, also across a restart", async (t) => {
  const { gateway, open, reports } = setUp(t);
  const first = await open();
  await gateway.deliver(sealed(1));
  await first.chat.close();
  for (let day = 0; day < 14; day++) {
    const { chat } = await open();
    await gateway.advance(1_000, 500);
    await chat.close();
    t.mock.timers.tick(16 * DAY);
  }
  assert.deepEqual(reports(), [...Array(10).fill("1 waiting"), "1 lost"]);
  assert.deepEqual(states((await open()).bob), ["undecryptable"]);
});

test("a flood of undecryptable messages causes few requests", async (t) => {
  const { gateway, open, reports } = setUp(t);
  await open();
  for (const revision of range(1, 60)) await gateway.deliver(sealed(revision));
  await gateway.advance(2_000, 500);
  const sent = reports();
  assert.deepEqual([sent.length, sent.join().split(",").length], [6, 60]);
});

test("an answer counts only from the sender, for that message, while it exists, and with a trusted key", async (t) => {
  const { gateway, open, reports, distrusted } = setUp(t);
  const { bob } = await open();
  await gateway.deliver(sealed(1), sealed(2), sealed(3, { disappearTime: timestamp(START + 1_000) }));
  await gateway.deliver(event(9, "deleted", { revision: 2n }), answer({ 1: "forged" }, { header: { id: "m2" } }));
  const toBob = { destination: { case: "userId", value: "bob" } };
  const sibling = answer({ 1: "forged" }, { name: "ann/laptop" });
  await gateway.deliver({ ...sibling, message: { ...sibling.message, ...toBob } });
  await gateway.advance(1_000, 500);
  distrusted.add("bob");
  await gateway.deliver(answer({ 1: "one" }));
  reports();
  await gateway.advance(20_000, 1_000);
  assert.deepEqual([states(bob), reports()], [["trust", undefined], []]);
  distrusted.clear();
  await gateway.advance(2_000, 500);
  assert.deepEqual(reports(), ["1 waiting"]);
  await gateway.deliver(answer({ 1: "one", 2: "deleted", 3: "disappeared", 4: "invented" }));
  const stored = await (await gateway.storage.open('kvraft-chat ["http://gateway.test","ann","phone"]')).load();
  const plaintexts = [...stored].filter(([key]) => key.includes("plaintexts/"));
  assert.deepEqual([states(bob), plaintexts.length], [["one", undefined], 1]);
});

test("a trusted device cannot pass on the message of an untrusted one", async (t) => {
  const { gateway, open, distrusted } = setUp(t);
  const { bob } = await open();
  const passedOn = answer({ 1: "one" }, { header: { author: { deviceId: "tablet", identityKey: "AQ==" } } });
  distrusted.add("tablet");
  await gateway.deliver(sealed(1, from("bob/tablet")));
  await gateway.deliver(passedOn);
  assert.deepEqual(states(bob), ["trust"]);
  distrusted.clear();
  await gateway.deliver(passedOn);
  assert.deepEqual(states(bob), ["one"]);
});

test("an edit that cannot be decrypted is repaired, and no earlier version replaces it", async (t) => {
  const { gateway, open } = setUp(t);
  const { bob } = await open();
  const edit = { payload: marked(CONTENT, Buffer.of(0)), editTime: timestamp(START + 9), ...from("bob/phone") };
  await gateway.deliver(
    sealed(1, {}, plaintextOf(1, "old")),
    event(9, "edited", { revision: 1n, messageId: "m1" }, edit),
  );
  await gateway.deliver(answer({ 1: "older" }));
  assert.deepEqual([states(bob), shown(bob)[0].text], [["sender"], "old"]);
  await gateway.deliver(answer({ 1: "new" }, { header: { editTime: START + 9 } }));
  assert.deepEqual([states(bob), shown(bob)[0].encryption], [["new"], "encrypted"]);
});

for (const repair of [true, false]) {
  test(`${repair ? "with" : "without"} repair, a message waits until the queue has delivered what it holds`, async (t) => {
    const { gateway, open, reports } = setUp(t, repair ? {} : { repair: undefined });
    const earlier = (each) => ({ ...each, acceptTime: timestamp(START - 1) });
    const queued = earlier(sealed(2, {}, plaintextOf(2, "queued")));
    gateway.history = [earlier(sealed(1)), queued, sealed(3)];
    gateway.handlers.GetQueue = () => ({ queue: { live: 5n, nextSeq: 2n } });
    const { bob } = await open();
    await gateway.advance(5_000, 500);
    assert.deepEqual([states(bob), reports()], [["delivery", "delivery", "delivery"], []]);
    await gateway.deliver(queued);
    await gateway.advance(5_000, 500);
    assert.deepEqual(states(bob), ["undecryptable", "queued", repair ? "sender" : "undecryptable"]);
    assert.deepEqual(reports(), repair ? ["3 waiting", "1 lost"] : []);
  });
}

test("a new device asks for no earlier message, but reports those that its user had not read", async (t) => {
  const { gateway, open, reports } = setUp(t);
  gateway.history = range(1, 3).map((revision) => ({ ...sealed(revision), acceptTime: timestamp(START - 1) }));
  gateway.snapshot = [listed({ ...gateway.summary(), readRevision: 1n })];
  const release = gateway.hold("ListHistory");
  const { bob } = await open();
  bob.markRead();
  await release();
  assert.deepEqual([states(bob), reports()], [Array(3).fill("undecryptable"), ["3 lost", "2 lost"]]);
  await gateway.advance(50);
  const edit = { payload: marked(CONTENT, plaintextOf(2, "edited")), editTime: timestamp(Date.now()) };
  await gateway.deliver(event(9, "edited", { revision: 2n, messageId: "m2" }, edit));
  assert.deepEqual(reports(), ["2 read"]);
});

test("a sender repairs from its storage after a restart, in batches, and shows the state", async (t) => {
  const { gateway, open, send, answers } = setUp(t);
  const first = await open();
  const messages = [];
  for (const text of ["one", "two", "x".repeat(60_000), "y".repeat(65_330)]) messages.push(await send(first.bob, text));
  await first.chat.close();
  const { bob } = await open();
  await gateway.deliver(report(messages));
  assert.deepEqual(answers(), ["bob/phone: one,two", "bob/phone: xxxxxxxxx", "bob/phone: refused"]);
  await gateway.deliver(report(messages.slice(0, 2), { state: "read" }));
  assert.deepEqual(unreadable(bob), ["", "", "bob phone waiting", "bob phone lost"]);
});

test("a repair waits while its device is untrusted or blocked", async (t) => {
  const { gateway, open, send, answers, distrusted, blocked } = setUp(t);
  const { chat, bob } = await open();
  const message = await send(bob, "one");
  for (const [state, set] of Object.entries({ untrusted: distrusted, blocked })) {
    set.add("bob");
    await gateway.deliver(report([message]));
    await gateway.advance(5_000, 500);
    assert.deepEqual([answers(), unreadable(bob)], [[], [`bob phone ${state}`]]);
    set.clear();
    await chat.refreshAccount();
    await gateway.advance(2_000, 500);
    assert.deepEqual([answers(), unreadable(bob)], [["bob/phone: one"], ["bob phone waiting"]]);
  }
});

test("nothing is repaired that the server no longer has, even before this device hears of that", async (t) => {
  const { gateway, open, send, answers, control } = setUp(t);
  const { bob } = await open();
  const messages = [];
  for (const text of ["deleted", "cleared", "gone", "edited", "going"]) messages.push(await send(bob, text));
  const [deleted, , gone, edited, going] = gateway.history;
  deleted.deleted = true;
  gone.message.disappearTime = edited.message.editTime = timestamp(Date.now());
  going.message.disappearTime = timestamp(Date.now() + 7_000);
  gateway.history.splice(1, 1);
  await gateway.deliver(report(messages));
  assert.equal(control[0].expiration.value.seconds, 7n);
  assert.deepEqual(answers(), ["bob/phone: going,refused,refused,refused,refused"]);
});

test("a later device or member gets no earlier message, and only a later device its edit", async (t) => {
  const { gateway, open, send, change, answers } = setUp(t);
  const team = (await open()).chat.conversation({ groupId: "team" });
  team.timeline.subscribe(() => {});
  const [old, edited] = [await send(team, "old"), await send(team, "first")];
  change(...["ann/phone", "bob/phone", "bob/tablet", "cyd/phone"].map((name) => device(name)));
  await team.edit(edited.id, "edited");
  const messages = [old, edited, await send(team, "new")];
  for (const name of ["bob/tablet", "cyd/phone", "eve/phone"])
    await gateway.deliver(report(messages, { name, scopeGroupId: "team" }));
  assert.deepEqual(answers(), ["bob/tablet: edited,new,refused", "cyd/phone: new,refused,refused"]);
  assert.deepEqual(unreadable(team).slice(0, 2), [
    "bob tablet lost,cyd phone lost",
    "bob tablet waiting,cyd phone lost",
  ]);
  change(device("ann/phone"), device("cyd/phone"));
  await gateway.deliver(report(messages, { scopeGroupId: "team" }));
  assert.deepEqual(answers(), []);
});

test("a device with a new key gets only what its earlier login had not received", async (t) => {
  const { gateway, open, send, change, answers } = setUp(t);
  change(device("ann/phone"), device("ann/laptop"), device("bob/phone"));
  const { bob } = await open();
  const receipt = () =>
    entry(99, "", { contentType: 6, receipt: { ...addressOf("bob/phone"), acknowledgeTime: timestamp(Date.now()) } });
  const received = await send(bob, "received");
  await gateway.deliver(receipt());
  const laptop = { deviceId: "laptop", createTime: timestamp(START), lastSeenTime: timestamp(Date.now()) };
  gateway.handlers.ListDevices = () => ({ devices: [laptop] });
  const messages = [received, await send(bob, "waiting")];
  change(device("ann/phone"), device("ann/laptop", "new"), device("bob/phone", "new"));
  await gateway.deliver(report(messages, { key: "new" }), receipt(), report(messages, { key: "new" }));
  const toSelf = { destination: { case: "userId", value: "ann" }, peerId: "bob" };
  await gateway.deliver(report(messages, { name: "ann/laptop", key: "new", ...toSelf }));
  assert.deepEqual(answers(), ["bob/phone: waiting,refused", "ann/laptop: waiting,refused"]);
  change(device("ann/phone"), device("bob/phone", "newer"));
  await gateway.deliver(report(messages, { key: "newer" }));
  assert.deepEqual(answers(), ["bob/phone: refused,refused"]);
});

test("the server's receipt time limits a repair", async (t) => {
  const { gateway, open, send, change, answers } = setUp(t);
  const { bob } = await open();
  assert.deepEqual([gateway.hellos[0].receiptMarkers, gateway.hellos[0].receiptTimes], [true, true]);
  const received = await send(bob, "received");
  const lastReceiptTime = timestamp(Date.now());
  const messages = [received, await send(bob, "waiting")];
  change(device("ann/phone"), device("bob/phone", "new"));
  await gateway.deliver(report(messages, { key: "new", lastReceiptTime }));
  assert.deepEqual(answers(), ["bob/phone: waiting,refused"]);
});

test("a report to a whole group has no receipt time, so only an unchanged key gets a repair", async (t) => {
  const { gateway, open, send, change, answers } = setUp(t);
  change(device("ann/phone"), device("bob/phone"), device("cyd/phone"));
  const team = (await open()).chat.conversation({ groupId: "team" });
  team.timeline.subscribe(() => {});
  const messages = [await send(team, "secret")];
  change(device("ann/phone"), device("bob/phone", "new"), device("cyd/phone"));
  const ask = (fields) =>
    gateway.deliver({
      ...report(messages, { destination: { case: "groupId", value: "team" }, ...fields }),
      acceptTime: timestamp(Date.now()),
    });
  await ask({ key: "new" });
  await ask({ name: "cyd/phone" });
  assert.deepEqual(answers(), ["bob/phone: refused", "cyd/phone: secret"]);
});

test("another device of the sender repairs a message if it knows its recipients", async (t) => {
  const { gateway, open, change, answers } = setUp(t);
  const names = ["ann/phone", "ann/laptop", "bob/phone"];
  change(...names.map((name) => device(name)));
  const listing = JSON.stringify(names.map((name) => [...name.split("/"), base64(name)]));
  const audience = createHash("sha256").update(listing).digest().toString("base64", 0, 18);
  const { bob } = await open();
  const author = { deviceId: "laptop", identityKey: base64("ann/laptop") };
  const own = (revision, header) =>
    sealed(
      revision,
      from("ann/laptop"),
      plaintextOf(revision, "own", { senderId: "ann", to: "ubob", author, ...header }),
    );
  gateway.history = [own(1, { audience }), own(2, { audience: "other" })];
  await gateway.deliver(...gateway.history);
  await gateway.deliver(report(shown(bob)));
  assert.deepEqual([answers(), unreadable(bob)], [["bob/phone: own"], ["bob phone waiting", "bob phone waiting"]]);
  await gateway.deliver(report(shown(bob).slice(1), { state: "lost" }));
  assert.deepEqual([answers(), unreadable(bob)[1]], [[], "bob phone lost"]);
});

test("a flood of reports gets bounded answers, stores nothing, and holds up no other user", async (t) => {
  const { gateway, open, send, change, answers } = setUp(t);
  change(device("ann/phone"), device("bob/phone"), device("cyd/phone"));
  const { chat, bob } = await open();
  const message = await send(bob, "one");
  for (const _ of range(1, 10))
    await gateway.deliver(report([message]), report([message], { state: "read" }), report([message]));
  assert.deepEqual(answers(), Array(5).fill("bob/phone: one"));
  const invented = (n) => range(n * 10, n * 10 + 9).map((each) => ({ revision: 1_000 + each, id: "x" }));
  for (const n of range(1, 40)) await gateway.deliver(report(invented(n)));
  const malformed = [{ messages: [{ revision: -1 }] }, { messages: {} }, null].map((each) => framed(each));
  await gateway.deliver(
    ...[REPORT, ANSWER, 9].flatMap((kind) => malformed.map((each) => silent("bob/phone", marked(kind, each)))),
  );
  assert.equal(answers().length, 10);
  const cyd = chat.conversation({ peerId: "cyd" });
  await gateway.deliver(report([await send(cyd, "other")], { name: "cyd/phone" }));
  assert.deepEqual([answers(), gateway.acknowledged], [["cyd/phone: other"], gateway.seq]);
  await gateway.advance(40_000, 2_000);
  const stored = await (await gateway.storage.open('kvraft-chat ["http://gateway.test","ann","phone"]')).load();
  assert.equal([...stored].filter(([key]) => key.startsWith('["reports"')).length, 2);
});

test("a message that no recipient could read fails, and can be retried", async (t) => {
  let keyBytes = 0;
  const { gateway, open, send, change, control } = setUp(t, {
    async encrypt(plaintext, { sendKeys }) {
      if (keyBytes) sendKeys(new Uint8Array(keyBytes));
      return plaintext.at(-1) === 33 ? [] : plaintext;
    },
  });
  const { chat, bob } = await open();
  const team = chat.conversation({ groupId: "team" });
  change(device("ann/phone"), device("ann/laptop"));
  assert.equal((await send(team, "alone")).status, "sent");
  gateway.handlers.ListGroupMembers = () => ({ members: [{ userId: "ann" }, { userId: "bob" }] });
  const failed = [await send(team, "no keys"), await send(bob, "no keys")];
  change(device("ann/phone"), device("bob/phone"));
  failed.push(await send(bob, "for no device!"));
  keyBytes = 65_530;
  failed.push(await send(bob, "large keys"));
  const reasons = failed.map(({ error }) => error?.reason);
  assert.deepEqual([reasons, control], [[...Array(3).fill("NO_RECIPIENT_KEYS"), "MESSAGE_TOO_LARGE"], []]);
  keyBytes--;
  await bob.retry(failed[1].id);
  await settle();
  assert.equal(shown(bob).find(({ id }) => id === failed[1].id).status, "sent");
});

test("also without repair, a message that nobody could read fails", async (t) => {
  const { open, send, change } = setUp(t, { repair: undefined });
  const { bob } = await open();
  change(device("ann/phone"));
  assert.equal((await send(bob, "no keys")).error.reason, "NO_RECIPIENT_KEYS");
});

test("a server cannot obtain an old message for a new key by changing its time", async (t) => {
  const { gateway, open, send, change, answers } = setUp(t);
  const first = await open();
  const old = await send(first.bob, "old");
  await first.chat.close();
  t.mock.timers.tick(31 * DAY);
  const recent = await send((await open()).bob, "recent");
  gateway.history[0].acceptTime = timestamp(Date.now());
  change(device("ann/phone"), device("bob/phone", "new"));
  await gateway.deliver(report([old, recent], { key: "new" }));
  assert.deepEqual(answers(), ["bob/phone: recent,refused"]);
});

for (const state of ["untrusted", "blocked"]) {
  test(`an answer is withheld if its device is ${state} by the time that it has been encrypted`, async (t) => {
    const { gateway, open, send, answers, distrusted, blocked, repair } = setUp(t);
    const { chat, bob } = await open();
    const message = await send(bob, "one");
    repair.encrypt = async (plaintext) => {
      ({ untrusted: distrusted, blocked })[state].add("bob");
      await chat.refreshAccount();
      return plaintext;
    };
    await gateway.deliver(report([message]));
    assert.deepEqual([answers(), unreadable(bob)], [[], [`bob phone ${state}`]]);
  });
}

test("with newDevices, a new device asks for the messages that its user had not read", async (t) => {
  const { gateway, open, reports, repair } = setUp(t);
  repair.newDevices = true;
  gateway.history = range(1, 2).map((revision) => ({ ...sealed(revision), acceptTime: timestamp(START - 1) }));
  gateway.snapshot = [listed({ ...gateway.summary(), readRevision: 1n })];
  const { bob } = await open();
  assert.deepEqual(reports(), ["2 waiting"]);
  await gateway.deliver(answer({ 1: "one", 2: "two" }));
  assert.deepEqual(states(bob), ["undecryptable", "two"]);
});

test("with newDevices, a recipient's trusted new device gets only what none of theirs has received", async (t) => {
  const { gateway, open, send, change, answers, repair, distrusted } = setUp(t);
  repair.newDevices = true;
  const team = (await open()).chat.conversation({ groupId: "team" });
  assert.equal(gateway.hellos[0].receiptMarkers, false);
  team.timeline.subscribe(() => {});
  const receipt = (name) =>
    entry(99, "", { contentType: 6, receipt: { ...addressOf(name), acknowledgeTime: timestamp(Date.now()) } });
  const received = await send(team, "received");
  await gateway.deliver(receipt("bob/phone"));
  const messages = [received, await send(team, "waiting")];
  const ask = (name, fields) => gateway.deliver(report(messages, { name, scopeGroupId: "team", ...fields }));
  change(...["ann/phone", "ann/new", "bob/new", "bob/third", "cyd/phone"].map((name) => device(name)));
  distrusted.add("new");
  await gateway.deliver(receipt("bob/new")); // of a later message
  await ask("bob/new");
  assert.deepEqual(answers(), ["bob/new: refused"]);
  distrusted.clear();
  await gateway.advance(2_000, 500);
  assert.deepEqual(answers(), ["bob/new: waiting"]);
  await ask("bob/new", { state: "read" });
  for (const name of ["bob/third", "cyd/phone", "ann/new"]) {
    await ask(name);
    assert.deepEqual(answers(), [`${name}: refused,refused`]);
  }
  change(device("ann/phone"), device("bob/new", "other"));
  await ask("bob/new", { key: "other" });
  assert.deepEqual(answers(), ["bob/new: refused,refused"]);
});

for (const reason of ["NOT_MEMBER", "GROUP_NOT_FOUND"]) {
  test(`after ${reason}, a group's unreadable message is reported directly`, async (t) => {
    const { gateway, open, control } = setUp(t);
    const accept = gateway.handlers.SendMessage;
    gateway.handlers.SendMessage = (request) => {
      if (request.message.scopeGroupId) throw refusal(reason);
      return accept(request);
    };
    await open();
    await gateway.deliver(sealed(1, { destination: { case: "groupId", value: "team" } }));
    const [{ groupId, messages }] = parse(control[0].message.payload.subarray(7));
    assert.deepEqual([groupId, messages], ["team", [{ revision: 1, id: "m1", state: "lost" }]]);
  });
}

test("a direct report marks a group's message as lost if it knows the ID, and gets no answer", async (t) => {
  const { gateway, open, send, answers } = setUp(t);
  const team = (await open()).chat.conversation({ groupId: "team" });
  team.timeline.subscribe(() => {});
  const [one, two] = [await send(team, "one"), await send(team, "two")];
  await gateway.deliver(
    report([one, { ...two, id: "guess" }], { groupId: "team" }),
    report([one], { groupId: "other" }),
  );
  assert.deepEqual([answers(), unreadable(team)], [[], ["bob phone lost", ""]]);
});

test("a request that hangs delays no message, even after a reconnection", async (t) => {
  const { gateway, open } = setUp(t);
  const { chat } = await open();
  const texts = [];
  chat.onMessage(({ text }) => text && texts.push(text));
  const fromCyd = (revision, text) =>
    sealed(revision, from("cyd/phone"), plaintextOf(revision, text, { senderId: "cyd" }));
  gateway.hold("SendMessage");
  await gateway.deliver(sealed(1));
  await gateway.deliver(fromCyd(2, "before"));
  assert.deepEqual([texts, gateway.acknowledged], [["before"], 0]);
  await gateway.reconnect(chat);
  await gateway.deliver(fromCyd(3, "after"));
  assert.deepEqual([texts, gateway.acknowledged], [["before", "after"], 3]);
});

for (const isReceiptLate of [false, true]) {
  test(`with newDevices, a device ID that returns gets nothing that it had received (${isReceiptLate})`, async (t) => {
    const { gateway, open, send, change, answers, repair } = setUp(t);
    repair.newDevices = true;
    const others = [device("ann/phone"), device("bob/unused")];
    change(...others, device("bob/phone"));
    const { bob } = await open();
    const received = await send(bob, "received");
    const receipt = { ...addressOf("bob/phone"), acknowledgeTime: timestamp(Date.now()) };
    const acknowledge = () => gateway.deliver(entry(99, "", { contentType: 6, receipt }));
    if (!isReceiptLate) await acknowledge();
    change(...others);
    const waiting = await send(bob, "waiting");
    if (isReceiptLate) await acknowledge();
    change(...others, device("bob/phone", "other"));
    await gateway.deliver(report([received, waiting], { key: "other" }));
    assert.deepEqual(answers(), ["bob/phone: waiting,refused"]);
  });
}
