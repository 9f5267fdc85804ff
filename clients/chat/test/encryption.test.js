// The hooks' contract, with a toy ratchet that refuses a ciphertext which is repeated, out of order or ahead of its key.
import assert from "node:assert/strict";
import { test } from "node:test";
import { endToEnd } from "../dist/encryption.js";
import { installBrowser } from "./browser.js";
import {
  BOB,
  bytes,
  entry,
  event,
  Gateway,
  listed,
  observed,
  RESTORED,
  range,
  refusal,
  START,
  settle,
  statuses,
  texts,
  timestamp,
} from "./gateway.js";

const MARKER = Buffer.from("\xffkve2e", "latin1");
const scramble = (data) => Uint8Array.from(data, (byte) => byte ^ 0x55);
const marked = (kind, ...data) => Buffer.concat([MARKER, Buffer.from([kind, ...data])]);
const states = ({ timeline }) => timeline.get().messages.map(({ text, encryption }) => `${text}:${encryption}`);
const last = ({ timeline }) => timeline.get().messages.at(-1);
const sent = (gateway) => gateway.requests("SendMessage");

/** Returns bob's payload number `step` of an epoch, for a message. */
function payloadOf(revision, text, step, { epoch = 0, ...header } = {}) {
  const fields = { id: `m${revision}`, senderId: "bob", to: "uann", contentType: 1, reactionKey: "AQ==", ...header };
  return marked(1, epoch, step, ...scramble(bytes(`${JSON.stringify(fields)}\n${text}`)));
}
const secret = (revision, text, step, fields, header) =>
  entry(revision, "", { contentType: 7, payload: payloadOf(revision, text, step, header), ...fields });
const edited = (revision, payload, ms) =>
  event(
    90,
    "edited",
    { revision: BigInt(revision), messageId: `m${revision}` },
    { payload, editTime: timestamp(START + ms) },
  );
/** What the history has of a message with per-device payloads. */
const stub = (revision, fields) => entry(revision, "", { contentType: 7, payload: MARKER, ...fields });

function setUp(t, overrides = {}) {
  const gateway = new Gateway(t);
  const calls = { encrypt: 0, decrypt: 0 };
  const number = (state, name) => state.get(name)?.[0] ?? 0;
  const hooks = {
    publishKeys: async () => undefined,
    async encrypt(plaintext, { state }) {
      calls.encrypt++;
      state.set("sent", Uint8Array.of(number(state, "sent") + 1));
      return Uint8Array.of(0, number(state, "sent"), ...scramble(plaintext));
    },
    async decrypt([epoch, step, ...rest], { state }) {
      calls.decrypt++;
      const previous = number(state, "received");
      state.set("received", Uint8Array.of(step));
      assert.ok(epoch === number(state, "epoch") && step > previous);
      return scramble(rest);
    },
    receiveKeys: async (payload, { state }) => state.set("epoch", payload),
    createKey: () => Uint8Array.of(1),
    encryptFile: async (file) => new Blob([scramble(new Uint8Array(await file.arrayBuffer()))]),
    decryptFile: async (file) => hooks.encryptFile(file),
    encryptReaction: async (value, [key]) => Uint8Array.of(key, ...scramble(value)),
    decryptReaction: async ([used, ...rest], [key]) => (used === key ? scramble(rest) : assert.fail()),
  };
  const directory = { version: "v1", devices: [{ userId: "bob", deviceId: "phone", identityKey: bytes("one") }] };
  gateway.handlers.GetDeviceDirectory = () => directory;
  gateway.handlers.SendMessage = (request) => {
    if (request.directoryVersion && request.directoryVersion !== directory.version) throw refusal("DEVICE_LIST_STALE");
    return request.message.silent ? {} : gateway.accept(request);
  };
  gateway.storage = observed(gateway.storage);
  const encryption = endToEnd({ ...hooks, ...(overrides instanceof Function ? overrides(hooks) : overrides) });
  const open = () => gateway.openBob({ encryption, deviceId: "phone" });
  /** Whether the storage has a text, which it keeps in base64. */
  const stores = async (text) => (await gateway.storage.dump()).includes(Buffer.from(text).toString("base64"));
  return { gateway, calls, directory, encryption, hooks, open, stores };
}

test("a message is encrypted once, at its turn, and every attempt has the same bytes", async (t) => {
  const { gateway, calls, open } = setUp(t);
  gateway.network = "down";
  const first = await open();
  for (const text of ["first", "second"]) await first.bob.send(text);
  assert.deepEqual([states(first.bob), calls.encrypt], [["first:encrypted", "second:encrypted"], 0]);
  const accept = gateway.handlers.SendMessage;
  gateway.handlers.SendMessage = () => Promise.reject(refusal("OVERLOADED"));
  await gateway.reconnect(first.chat);
  await gateway.advance(600);
  await first.chat.close();
  gateway.handlers.SendMessage = accept;
  const { bob } = await open();
  const payloads = sent(gateway).map(({ message }) => Buffer.from(message.payload).toString("latin1"));
  assert.ok(payloads.length >= 4 && !/first|second/.test(payloads.join()));
  assert.deepEqual([new Set(payloads).size, calls.encrypt], [2, 2]);
  assert.deepEqual(
    [states(bob), statuses(bob)],
    [
      ["first:encrypted", "second:encrypted"],
      ["sent", "sent"],
    ],
  );
});

test("keys precede their message, and a stale directory encrypts it again and reports a changed key", async (t) => {
  const changes = [];
  const { gateway, directory, open } = setUp(t, (hooks) => ({
    async encrypt(plaintext, context) {
      context.sendKeys(context.devices.map((device) => ({ ...device, payload: device.identityKey })));
      const payload = await hooks.encrypt(plaintext, context);
      return context.devices.map((device) => ({ ...device, payload }));
    },
    identityChanged: async ({ identityKey }, previous) =>
      changes.push([previous, identityKey].map((key) => String.fromCharCode(...key))),
  }));
  const { bob } = await open();
  await bob.send("a");
  await settle();
  directory.version = "v2";
  directory.devices[0].identityKey = bytes("two");
  await bob.send("b");
  await settle();
  const log = sent(gateway).map(
    ({ message, devicePayloads: [{ payload }], directoryVersion }) =>
      `${directoryVersion} ${message.silent ? String.fromCharCode(...payload.slice(7)) : payload[8]}`,
  );
  assert.deepEqual(log, ["v1 one", "v1 1", "v1 one", "v2 one", "v1 2", "v2 two", "v2 3"]);
  assert.deepEqual([changes, statuses(bob)], [[["one", "two"]], ["sent", "sent"]]);
  directory.devices[0].identityKey = bytes("new");
  await gateway.deliver({ ...event(0, "directoryChanged", {}), seq: 0n, ephemeral: true });
  assert.deepEqual(changes.at(-1), ["two", "new"]);
});

test("a hook that throws fails its message, changes nothing, and holds up no other", async (t) => {
  const { gateway, open } = setUp(t, (hooks) => ({
    async encrypt(plaintext, context) {
      const payload = await hooks.encrypt(plaintext, context);
      if (plaintext.at(-1) !== 33) return payload;
      context.sendKeys(bytes("unsent"));
      throw new Error("no");
    },
    decrypt: (ciphertext, context) =>
      ciphertext[1] === 99 ? new Promise(() => {}) : hooks.decrypt(ciphertext, context),
  }));
  const { bob } = await open();
  await gateway.deliver(secret(1, "ahead", 50, {}, { epoch: 1 }), secret(2, "hangs", 99), secret(3, "fine", 1));
  await gateway.advance(30_500, 500);
  assert.deepEqual([states(bob), gateway.acknowledged], [[":undecryptable", ":undecryptable", "fine:encrypted"], 3]);
  await assert.rejects(bob.react({ revision: 1 }, "a"), { reason: "ENCRYPTION_FAILED" });
  for (const text of ["!", "next"]) await bob.send(text);
  await settle();
  assert.deepEqual(
    [last(bob).error.reason, sent(gateway).map(({ message }) => message.payload[8])],
    ["ENCRYPTION_FAILED", [1]],
  );
});

test("nothing is acknowledged, sent or uploaded while its state cannot be stored", async (t) => {
  const { gateway, calls, open } = setUp(t, {
    async publishKeys(_, { state }) {
      state.set("private", Uint8Array.of(gateway.requests("CountPrekeys").length));
      return { identityKey: bytes("public") };
    },
  });
  const { chat, bob } = await open();
  await bob.send("out");
  gateway.storage.isBroken = true;
  await gateway.deliver(secret(1, "in", 1), event(2, "lowPrekeys", {}));
  await gateway.advance(2_000);
  await gateway.reconnect(chat);
  gateway.seq = 0;
  await gateway.deliver(secret(1, "in", 1));
  const progress = () => [gateway.acknowledged, sent(gateway).length, gateway.requests("UploadPrekeys").length];
  assert.deepEqual([progress(), gateway.hellos.at(-1).processedThroughSeq], [[0, 0, 1], 0n]);
  gateway.storage.isBroken = false;
  await gateway.advance(2_000);
  assert.deepEqual([progress(), states(bob), calls.decrypt], [[1, 1, 2], ["in:encrypted", "out:encrypted"], 1]);
});

test("a plaintext is written together with the state, and nothing later replaces or removes it", async (t) => {
  const { gateway, calls, open } = setUp(t);
  const first = await open();
  await gateway.deliver(secret(1, "one", 1), edited(1, payloadOf(1, "two", 2), 5));
  const tables = gateway.storage.writes.map((write) => [...write.keys()].join());
  assert.ok(tables.every((keys) => keys.includes('"keys"') === keys.includes("plaintexts/")));
  gateway.history = [stub(1, { editTime: timestamp(START + 5) })];
  gateway.changes.push(listed(gateway.summary()));
  await gateway.reconnect(first.chat);
  gateway.mustReload = true;
  await gateway.reconnect(first.chat);
  // A restore queues it again.
  gateway.deviceRevision = 2n;
  await gateway.reconnect(first.chat);
  await gateway.deliver(secret(1, "one", 1));
  await first.chat.close();
  const { bob } = await open();
  assert.deepEqual([states(bob), calls.decrypt], [["two:encrypted"], 2]);
  await gateway.deliver(edited(1, bytes("forged"), 6), entry(2, "plain"));
  assert.deepEqual(states(bob), ["two:outdated", "plain:undefined"]);
});

test("a send that a restored server accepts again stays readable, until it is deleted", async (t) => {
  const { gateway, open, stores } = setUp(t);
  const { bob } = await open();
  const first = secret(1, "one", 1);
  await gateway.deliver(first);
  await gateway.deliver({ ...first, revision: BigInt(RESTORED) });
  assert.deepEqual(states(bob), ["one:encrypted"]);
  await gateway.deliver(event(RESTORED + 1, "deleted", { revision: BigInt(RESTORED), messageId: "m1" }));
  assert.equal(await stores("one"), false);
});

test("an edit of a queued message is decrypted at its event, after its key", async (t) => {
  const { gateway, calls, open } = setUp(t);
  const { chat, bob } = await open();
  const heard = [];
  chat.onMessage(({ text }) => heard.push(text));
  chat.onSilentMessage(() => heard.push("silent"));
  const payload = payloadOf(1, "edited", 3, { epoch: 1 });
  await gateway.deliver(
    stub(1, { payload, editTime: timestamp(START + 5) }),
    secret(2, "between", 2),
    stub(3, { payload: marked(2, 1), silent: true }),
    edited(1, payload, 5),
  );
  assert.deepEqual([texts(bob), heard, calls.decrypt], [["edited", "between"], ["edited", "between"], 2]);
});

test("a plaintext that is malformed, or is another message's, is undecryptable", async (t) => {
  const { gateway, open } = setUp(t);
  const { bob } = await open();
  const headers = [
    { id: "m9" },
    { senderId: "cid" },
    { to: "gteam" },
    { silent: true },
    { media: { uri: 1 } },
    { replyTo: {} },
  ];
  await gateway.deliver(...headers.map((header, at) => secret(at + 1, "x", at + 1, {}, header)));
  assert.deepEqual(states(bob), Array(headers.length).fill(":undecryptable"));
});

const REMOVALS = {
  "a deletion": (gateway) => gateway.deliver(event(9, "deleted", { revision: 1n })),
  clearing: (gateway) => gateway.deliver(event(9, "cleared", { throughRevision: 1n })),
  "a missed deletion": (gateway) =>
    gateway.changes.push({ target: BOB, updatedEntries: [{ ...stub(1), deleted: true }] }),
  "a deletion behind a reset": (gateway) => {
    gateway.history[0] = { ...stub(1), deleted: true };
    gateway.changes.push(listed(gateway.summary()));
  },
  "clearing behind a reload": (gateway) => {
    gateway.history.shift();
    gateway.mustReload = true;
  },
  "its disappearance, offline and after a reset": async (gateway, chat) => {
    gateway.changes.push(listed(gateway.summary()));
    await gateway.reconnect(chat);
    gateway.network = "down";
    await gateway.disconnect();
    await gateway.advance(10_500, 500);
  },
};
for (const [name, remove] of Object.entries(REMOVALS)) {
  test(`a plaintext goes with ${name}`, async (t) => {
    const { gateway, encryption, stores } = setUp(t);
    const chat = await gateway.open({ encryption });
    const disappearTime = timestamp(START + 10_000);
    gateway.history = [stub(1, { disappearTime }), ...range(2, 250).map((revision) => stub(revision))];
    await gateway.deliver(secret(1, "gone", 1, { disappearTime }), secret(250, "kept", 2));
    assert.ok(await stores("gone"));
    await remove(gateway, chat);
    if (gateway.network === "up") await gateway.reconnect(chat);
    assert.deepEqual([await stores("gone"), await stores("kept")], [false, true]);
    await gateway.reconnect(chat); // a pending logout would outlast the test, and clear the timers of later ones
    await chat.logout();
    assert.doesNotMatch(await gateway.storage.dump(), /plaintext|keys/);
  });
}

test("a start reads only the last plaintext of an old conversation", async (t) => {
  const { gateway, encryption } = setUp(t, { decrypt: async (ciphertext) => scramble(ciphertext.slice(2)) });
  const first = await gateway.open({ encryption });
  const from = (senderId, revision) => secret(revision, `text ${revision}`, 0, { senderId }, { senderId });
  await gateway.deliver(from("bob", 1), from("bob", 2), ...range(3, 110).map((n) => from(`user${n}`, n)));
  await first.close();
  const read = [];
  const storage = {
    async open(name) {
      const database = await gateway.storage.open(name);
      const load = async (ranges) => {
        const rows = [...(await database.load())].filter(([key]) =>
          ranges.some(({ start, end }) => start <= key && key < end),
        );
        read.push(...rows.map(([key]) => key));
        return rows;
      };
      return { ...database, load };
    },
  };
  gateway.network = "down";
  const chat = await gateway.open({ encryption, storage });
  assert.deepEqual(
    [chat.conversations.get().at(-1).lastMessage.text, read.join().includes("plaintexts/ubob")],
    ["text 2", false],
  );
  const bob = chat.conversation({ peerId: "bob" });
  bob.timeline.subscribe(() => {});
  await settle();
  assert.deepEqual(texts(bob), ["text 1", "text 2"]);
});

test("edits, reactions and silent messages are encrypted, and an unencrypted message cannot be edited", async (t) => {
  const { gateway, open } = setUp(t);
  const { chat, bob } = await open();
  await gateway.deliver(entry(1, "plain", { senderId: "ann" }));
  await assert.rejects(bob.edit("m1", "secret"), { reason: "ENCRYPTION_FAILED" });
  const id = await bob.send("old");
  const outcomes = [refusal("OVERLOADED", { applied: "unknown" }), undefined, refusal("NOT_ADMIN")];
  gateway.handlers.EditMessage = () => {
    const error = outcomes.shift();
    return error ? Promise.reject(error) : { editTime: timestamp(Date.now()) };
  };
  await Promise.all([bob.edit(id, "secret"), gateway.advance(600)]);
  await assert.rejects(bob.edit(id, "refused"), { reason: "NOT_ADMIN" });
  const [first, retry] = gateway.requests("EditMessage");
  assert.deepEqual([first, states(bob).at(-1)], [retry, "secret:encrypted"]);

  const counts = [Uint8Array.of(1, ...scramble(bytes("b"))), bytes("forged")].map((value) => ({ value, count: 1 }));
  gateway.handlers.SetReaction = ({ value }) => ({
    reactions: { counts: [...counts, { value, count: 1 }], total: 3, ownValue: value, version: 1n },
  });
  await bob.react(last(bob), "secret");
  await bob.sendSilent(bytes("secret"));
  await settle();
  assert.deepEqual(last(bob).reactions, [
    { value: "b", count: 1, own: false },
    { value: "secret", count: 1, own: true },
  ]);
  const payloads = gateway.calls.flatMap(
    ({ request }) => request.message?.payload ?? request.payload ?? request.value ?? [],
  );
  assert.deepEqual([payloads.length, Buffer.concat(payloads).includes("secret")], [6, false]);

  const heard = [];
  chat.onSilentMessage(({ data, encrypted }) => heard.push([String.fromCharCode(...data), encrypted]));
  await gateway.deliver(secret(200, "a", 1, { silent: true }, { silent: true }), entry(201, "b", { silent: true }));
  assert.deepEqual(heard, [
    ["a", true],
    ["b", false],
  ]);
});

test("a file is encrypted in the outbox, keeps its place, and cannot choose an active type", async (t) => {
  const { gateway, open } = setUp(t);
  gateway.network = "down";
  const { chat, bob } = await open();
  await Promise.all([
    bob.send({ file: new File(["<script>"], "page.html", { type: "text/html" }) }),
    bob.send("after"),
  ]);
  const [{ file }, { text }] = bob.timeline.get().messages;
  const blob = await chat.download(file);
  assert.deepEqual(
    [file.name, text, await blob.text(), blob.type],
    ["page.html", "after", "<script>", "application/octet-stream"],
  );
  assert.notEqual(await (await chat.download({ ...file, key: undefined })).text(), "<script>");
});

/** Like a `File` of expo-file-system, whose `slice` fails because React Native's `Blob` takes no bytes. */
const FILE_ON_DISK = {
  uri: "file:///photo.jpg",
  type: "image/jpeg",
  size: 5,
  slice() {
    throw new Error("Creating blobs from 'ArrayBuffer' and 'ArrayBufferView' are not supported");
  },
};

test("the hook gets the app's own file, which it may read by its URI", async (t) => {
  const disk = new Map([[FILE_ON_DISK.uri, "photo"]]);
  const { gateway, open } = setUp(t, (hooks) => ({
    encryptFile: ({ uri }) => hooks.encryptFile(new Blob([disk.get(uri)])),
  }));
  gateway.network = "down";
  const { chat, bob } = await open();
  await bob.send({ file: FILE_ON_DISK });
  assert.equal(await (await chat.download(last(bob).file)).text(), "photo");
});

test("without encryption, a file that only its URI can read is refused", async (t) => {
  const { bob } = await setUp(t, { encrypts: () => false }).open();
  await assert.rejects(bob.send({ file: FILE_ON_DISK }), { reason: "FILE_UNAVAILABLE", message: /kvraft-chat\/expo/ });
});

test("the app may close a React Native blob while it is being encrypted", async (t) => {
  const { gateway, open } = setUp(t);
  gateway.network = "down";
  const { chat, bob } = await open();
  const file = new Blob(["photo"]);
  file.close = () => {
    file.arrayBuffer = () => assert.fail("the blob has been closed");
  };
  const sending = bob.send({ file });
  file.close();
  await sending;
  assert.equal(await (await chat.download(last(bob).file)).text(), "photo");
});

test("tabs share one state", async (t) => {
  const { gateway, calls, open } = setUp(t);
  installBrowser(t);
  gateway.storage.shared = true;
  const [leader, follower] = [await open(), await open()];
  await gateway.deliver(secret(1, "a", 1));
  await follower.bob.send("b");
  await settle();
  assert.deepEqual(texts(follower.bob), ["a", "b"]);
  await leader.chat.close();
  await settle();
  await gateway.deliver(secret(++gateway.revision, "replayed", 1));
  await follower.bob.send("c");
  await settle();
  assert.deepEqual(states(follower.bob), ["a:encrypted", "b:encrypted", ":undecryptable", "c:encrypted"]);
  assert.deepEqual([sent(gateway).map(({ message }) => message.payload[8]), calls.encrypt], [[1, 2], 2]);
});

for (const isShared of [false, true]) {
  test(`encryption refuses a later chat without it (shared storage: ${isShared})`, async (t) => {
    const { gateway, hooks, open } = setUp(t);
    if (isShared) installBrowser(t);
    gateway.storage.shared = isShared;
    const openPlain = () => gateway.open({ deviceId: "phone" });
    const { chat: first } = await open();
    if (isShared) await assert.rejects(openPlain(), { reason: "ENCRYPTION_FAILED" });
    await first.close();
    const { length } = gateway.sockets;
    await assert.rejects(openPlain(), { reason: "ENCRYPTION_FAILED" });
    await settle();
    assert.equal(gateway.sockets.length, length);
    await (await gateway.open({ deviceId: "phone", encryption: endToEnd(hooks, { required: false }) })).close();
    await openPlain();
  });
}

test("a tab without encryption yields to one that requires it", async (t) => {
  const { gateway, hooks } = setUp(t);
  installBrowser(t);
  gateway.storage.shared = true;
  const plain = await gateway.open({ deviceId: "phone" });
  const { bob } = await gateway.openBob({ deviceId: "phone", encryption: endToEnd(hooks) });
  await settle();
  const { state, error } = plain.status.get();
  assert.deepEqual([state, error?.reason], ["closed", "ENCRYPTION_FAILED"]);
  await gateway.deliver(secret(1, "a", 1));
  assert.deepEqual(states(bob), ["a:encrypted"]);
});

test("a member whose queue is full does not stop a group", async (t) => {
  const { gateway, directory, open } = setUp(t, (hooks) => ({
    encrypt(plaintext, context) {
      context.sendKeys(context.devices.map((device) => ({ ...device, payload: bytes("key") })));
      return hooks.encrypt(plaintext, context);
    },
  }));
  directory.devices.push({ userId: "cyd", deviceId: "phone", identityKey: bytes("two") });
  const accept = gateway.handlers.SendMessage;
  gateway.handlers.SendMessage = (request) =>
    request.message.destination.value === "bob" ? Promise.reject(refusal("QUEUE_FULL")) : accept(request);
  const team = (await open()).chat.conversation({ groupId: "team" });
  for (const text of ["a", "b"]) await team.send(text);
  await settle();
  assert.deepEqual(statuses(team), ["sent", "sent"]);
  assert.equal(
    sent(gateway)
      .map(({ message }) => message.destination.value)
      .join(),
    "bob,cyd,team,bob,cyd,team",
  );
});

for (const [name, wait] of Object.entries({
  refused: () => Promise.reject(refusal("RATE_LIMITED", { retryAfterMs: 400_000n })),
  slow: () => new Promise((resolve) => setTimeout(resolve, 8_000, {})),
})) {
  test(`receiving continues while prekeys are ${name}, and none is taken twice`, async (t) => {
    const { gateway, open } = setUp(t, (hooks) => ({
      async encrypt(plaintext, context) {
        for (const userId of ["cyd", "dan"]) await context.takePrekeys(userId, ["phone"]);
        return hooks.encrypt(plaintext, context);
      },
    }));
    gateway.handlers.TakePrekeys = ({ userId }) => (userId === "dan" && Date.now() < START + 1_000 ? wait() : {});
    const { chat, bob } = await open();
    const cyd = chat.conversation({ peerId: "cyd" });
    await cyd.send("out");
    await settle();
    await gateway.deliver(secret(1, "in", 1));
    await gateway.advance(1_500, 500);
    assert.deepEqual([texts(bob), gateway.acknowledged, statuses(cyd)], [["in"], 1, ["pending"]]);
    await gateway.advance(410_000, 2_000);
    const keys = gateway.requests("TakePrekeys").map(({ requestId }) => String(requestId.idempotencyKey));
    assert.deepEqual([statuses(cyd), new Set(keys).size], [["sent"], 2]);
  });
}

test("an edit made offline outlasts a restart, and is then encrypted", async (t) => {
  const { gateway, open } = setUp(t);
  const first = await open();
  const id = await first.bob.send("old");
  await settle();
  gateway.network = "down";
  await gateway.disconnect();
  await first.bob.edit(id, "secret");
  await first.chat.close();
  gateway.network = "up";
  gateway.handlers.EditMessage = () => ({ editTime: timestamp(Date.now()) });
  const { chat, bob } = await open();
  const payloads = gateway.requests("EditMessage").map(({ payload }) => new TextDecoder().decode(payload));
  assert.equal(payloads.length, 1);
  assert.doesNotMatch(payloads[0], /secret/);
  assert.deepEqual(states(bob), ["secret:encrypted"]);
  assert.deepEqual(chat.unsentChanges.get(), []);
});

test("a tab that encrypts sends no plaintext through a leader that does not", async (t) => {
  const { gateway, hooks } = setUp(t);
  installBrowser(t);
  gateway.storage.shared = true;
  await gateway.openBob({ deviceId: "phone" });
  const { bob } = await gateway.openBob({ deviceId: "phone", encryption: endToEnd(hooks, { required: false }) });
  await gateway.deliver(entry(1, "plain", { senderId: "ann" }));
  await assert.rejects(bob.sendSilent(bytes("secret")), { reason: "ENCRYPTION_FAILED" });
  await assert.rejects(bob.edit("m1", "secret"), { reason: "ENCRYPTION_FAILED" });
  assert.deepEqual([sent(gateway), gateway.requests("EditMessage")], [[], []]);
});

for (const failure of ["a lost connection", "a restart"]) {
  test(`a decrypted silent message is reported once after ${failure}`, async (t) => {
    const { gateway, encryption, stores } = setUp(t);
    const heard = [];
    const open = async () => {
      const chat = await gateway.open({ encryption });
      chat.onSilentMessage(({ data }) => heard.push(String.fromCharCode(...data)));
      return chat;
    };
    let chat = await open();
    const call = secret(5, "call", 1, { silent: true }, { silent: true });
    gateway.storage.isBroken = true;
    await gateway.deliver(call);
    gateway.network = "down";
    await gateway.disconnect();
    gateway.storage.isBroken = false;
    if (failure === "a restart") {
      await chat.close();
      chat = await open();
    }
    await gateway.reconnect(chat);
    gateway.seq = 0;
    await gateway.deliver(call);
    await gateway.advance(2_000);
    assert.deepEqual([heard, gateway.acknowledged, await stores("call")], [["call"], 1, false]);
  });
}

test("a message for another user or member is not accepted", async (t) => {
  const { gateway, open } = setUp(t);
  const { chat, bob } = await open();
  const heard = [];
  chat.onSilentMessage(({ id }) => heard.push(id));
  const to = (value) => ({ destination: { case: "userId", value } });
  const scoped = (revision, memberId) =>
    secret(
      revision,
      "x",
      revision,
      { ...to(memberId), scopeGroupId: "team", silent: true },
      { to: "gteam", memberId, silent: true },
    );
  await gateway.deliver(secret(1, "x", 1, to("cyd"), { to: "ucyd" }), scoped(2, "cyd"), scoped(3, "ann"));
  assert.deepEqual([states(bob), heard], [[":undecryptable"], ["m3"]]);
});

/** Stores 600 messages, of which the device keeps 200 entries, and restarts with a storage that heeds ranges. */
async function restartWithHistory(t, fields = () => ({})) {
  const { gateway, encryption, stores } = setUp(t, { decrypt: async (ciphertext) => scramble(ciphertext.slice(2)) });
  const first = await gateway.open({ encryption });
  gateway.history = range(1, 600).map((n) => stub(n, fields(n)));
  await gateway.deliver(...range(1, 600).map((n) => secret(n, `<${n}>`, 0, fields(n))));
  // These fill the room of a start.
  await gateway.deliver(
    ...range(601, 609).flatMap((user) =>
      range(1, 200).map((n) => entry(user * 200 + n, "x", { senderId: `user${user}` })),
    ),
  );
  await gateway.advance(30_000, 10_000); // Synchronize trims the entries
  await first.close();
  const reads = { plaintexts: 0, isBroken: false };
  const storage = {
    shared: true,
    async open(name) {
      const database = await gateway.storage.open(name);
      async function load(ranges = [{ start: "", end: "~" }]) {
        const rows = [...(await database.load())].filter(([key]) =>
          ranges.some(({ start, end }) => start <= key && key < end),
        );
        const count = rows.filter(([key]) => key.includes("plaintexts/")).length;
        if (count && reads.isBroken) throw new Error("I/O error");
        reads.plaintexts += count;
        return rows;
      }
      return { ...database, load };
    },
  };
  installBrowser(t);
  const options = { encryption, storage };
  return { gateway, options, chat: await gateway.open(options), reads, stores };
}

test("plaintexts are read only for the entries that are held, paged in, edited or about to disappear", async (t) => {
  const disappearing = (n) => (n <= 2 ? { disappearTime: timestamp(START + 30_000 + n * 5_000) } : {});
  const { gateway, options, reads, stores } = await restartWithHistory(t, disappearing);
  await gateway.deliver(secret(601, "new", 0), edited(7, payloadOf(7, "edited", 0), 5));
  await gateway.advance(5_500, 500);
  assert.deepEqual([reads.plaintexts, await stores("<1>"), await stores("<2>")], [203, false, true]);
  assert.deepEqual([await stores("<7>"), await stores("edited")], [false, true]);
  const { bob } = await gateway.openBob(options);
  await bob.loadOlder();
  await settle();
  assert.deepEqual(texts(bob), [...range(301, 600).map((n) => `<${n}>`), "new"]);
});

test("a failed read hides no plaintext for good, and keeps none that is removed", async (t) => {
  const { gateway, chat, reads, stores } = await restartWithHistory(t);
  reads.isBroken = true;
  await gateway.deliver(event(700, "deleted", { revision: 590n }), event(701, "cleared", { throughRevision: 20n }));
  gateway.history[589].deleted = true;
  const bob = chat.conversation({ peerId: "bob" });
  bob.timeline.subscribe(() => {});
  await settle();
  assert.deepEqual([await stores("<590>"), chat.status.get().error?.reason], [false, "STORAGE_FAILED"]);
  reads.isBroken = false;
  await gateway.advance(11_000, 1_000);
  assert.deepEqual([await stores("<20>"), await stores("<21>")], [false, true]);
  assert.deepEqual(
    texts(bob),
    range(550, 600).map((n) => (n === 590 ? "deleted" : `<${n}>`)),
  );
});
