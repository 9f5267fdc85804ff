// A leading tab is suspended, another takes over, and the first resumes before it hears of that.
import "fake-indexeddb/auto";
import assert from "node:assert/strict";
import { test } from "node:test";
import { IDBFactory } from "fake-indexeddb";
import { endToEnd } from "../dist/encryption.js";
import { indexedDbStorage, memoryStorage } from "../dist/index.js";
import { installBrowser } from "./browser.js";
import { entry, Gateway, refusal, settle, statuses, texts } from "./gateway.js";

const NAME = `kvraft-chat ${JSON.stringify(["http://gateway.test", "ann", "phone"])}`;

const wrapped = (storage, methodsOf) => ({
  shared: true,
  open: (name) => storage.open(name).then((database) => ({ ...database, ...methodsOf(database) })),
});
const mapValues = (entries, change) =>
  new Map(Array.from(entries, ([key, value]) => [key, typeof value === "string" ? change(value) : value]));

const STORAGES = {
  IndexedDB() {
    globalThis.indexedDB = new IDBFactory();
    return indexedDbStorage();
  },
  memory: memoryStorage,
  "a storage that encodes its values and ignores the guard": () =>
    wrapped(memoryStorage(), (database) => ({
      load: async () => mapValues(await database.load(), (value) => value.slice(1)),
      write: (entries) => database.write(mapValues(entries, (value) => `*${value}`)),
    })),
};

/** A ratchet whose state is a counter. A ciphertext starts with it. */
const ratchet = endToEnd({
  publishKeys: async () => undefined,
  async encrypt(plaintext, { state }) {
    const step = (state.get("step")?.[0] ?? 0) + 1;
    state.set("step", Uint8Array.of(step));
    return Uint8Array.of(step, ...plaintext);
  },
  createKey: () => Uint8Array.of(1),
  ...Object.fromEntries(
    ["decrypt", "encryptFile", "decryptFile", "encryptReaction", "decryptReaction"].map((name) => [name, assert.fail]),
  ),
});

function setUp(t, storage, encryption) {
  const gateway = new Gateway(t);
  const browser = installBrowser(t);
  gateway.handlers.GetDeviceDirectory = () => ({ version: "v1", devices: [{ userId: "bob", deviceId: "phone" }] });
  gateway.handlers.SendMessage = (request) => {
    const old = gateway.history.find(({ message }) => message.messageId === request.message.messageId);
    if (old && String(old.message.payload) !== String(request.message.payload)) throw refusal("MESSAGE_ID_REUSED");
    return gateway.accept(request);
  };
  /** IndexedDB takes many turns of the event loop, but no timer. */
  const idle = async () => {
    for (let turn = 0; turn < 200; turn++) await settle();
  };
  async function open(fields) {
    const tab = { heard: [], ...fields };
    const write = (database) => async (entries) => {
      if (tab.holds?.([...entries].join())) await new Promise((resolve) => (tab.release = resolve));
      if (tab.isBroken) throw new Error("disk full");
      await database.write(entries);
    };
    const own = wrapped(storage, (database) => ({ write: write(database) }));
    Object.assign(tab, await gateway.openBob({ storage: own, encryption, deviceId: "phone" }));
    tab.chat.onMessage(({ text }) => tab.heard.push(text));
    await idle();
    return tab;
  }
  /** Lets a new tab take over. The first one's socket stays open, so only the storage can stop it. */
  async function takeOver(fields) {
    const hear = browser.suspend({ hearsOfTakeover: false });
    const next = await open(fields);
    await gateway.advance(5_000, 500);
    await idle();
    return { next, resume: () => Promise.resolve(hear()).then(idle) };
  }
  const steps = () => gateway.requests("SendMessage").map(({ message }) => message.payload[7]);
  return { gateway, open, takeOver, idle, steps };
}

const shown = ({ bob }) => bob.timeline.get().messages.map(({ text, status }) => `${text} ${status}`);

for (const [name, createStorage] of Object.entries(STORAGES)) {
  for (const encryption of [undefined, ratchet]) {
    for (const moment of ["after the takeover", "before its first write", "before the write of its attempt"]) {
      test(`with ${name}, ${encryption ? "an encrypted" : "a"} message of a tab ${moment} is sent once`, async (t) => {
        const { gateway, open, takeOver, idle, steps } = setUp(t, createStorage(), encryption);
        const first = await open();
        await first.bob.send("a");
        await idle();
        let sent;
        if (moment !== "after the takeover") {
          const part = moment === "before its first write" ? "outbox" : encryption ? "sealed" : "attemptTime";
          first.holds = (written) => written.includes(part);
          sent = first.bob.send("b");
          await idle();
          first.holds = undefined;
        }
        const { next, resume } = await takeOver();
        for (const text of ["c", "d"]) await next.bob.send(text);
        await idle();
        first.release?.();
        await (sent ?? first.bob.send("b"));
        await idle();
        await resume();
        assert.deepEqual(shown(next).sort(), ["a sent", "b sent", "c sent", "d sent"]);
        assert.deepEqual([shown(first), gateway.connected.length], [shown(next), 1]);

        // The database has the state of the second tab, and no trace of the first.
        for (const { chat } of [first, next]) await chat.close();
        const last = await open();
        await last.bob.send("e");
        await idle();
        assert.deepEqual([statuses(last.bob), gateway.attempts.length], [Array(5).fill("sent"), 5]);
        if (encryption) assert.deepEqual(steps(), [1, 2, 3, 4, 5]);
      });
    }
  }

  test(`with ${name}, a deposed tab neither acknowledges nor announces a delivery`, async (t) => {
    const { gateway, open, takeOver, idle } = setUp(t, createStorage());
    const first = await open();
    const { next, resume } = await takeOver();
    gateway.connected[0].receive({ deliveries: [{ seq: 1n, unread: {}, ...entry(1, "in") }] });
    await idle();
    assert.deepEqual([gateway.acknowledged, gateway.connected.length], [0, 1]);
    await resume();
    await gateway.deliver(entry(1, "in"));
    await idle();
    assert.deepEqual([gateway.acknowledged, first.heard, next.heard, texts(first.bob)], [1, [], ["in"], ["in"]]);
  });
}

test("a write that IndexedDB has refused changes nothing, even if the other tab is gone", async (t) => {
  const { open, takeOver, idle, steps } = setUp(t, STORAGES.IndexedDB(), ratchet);
  const first = await open();
  first.holds = (written) => written.includes("sealed");
  first.bob.send("a");
  await idle();
  const { next, resume } = await takeOver();
  await next.bob.send("b");
  await idle();
  await next.chat.close();
  first.holds = undefined;
  first.release();
  await resume();
  await first.bob.send("c");
  await idle();
  assert.deepEqual(
    [shown(first), steps()],
    [
      ["a sent", "b sent", "c sent"],
      [1, 2, 3],
    ],
  );
});

test("a deposed tab's commands run in the leading tab", async (t) => {
  for (const [method, act] of Object.entries({
    SetReaction: ({ bob }) => bob.react({ revision: 1 }, "👍"),
    MarkRead: ({ bob }) => bob.markRead(),
    UpdateConversationSettings: ({ bob }) => bob.mute(),
    ListDevices: ({ chat }) => chat.call("ListDevices", {}),
    EditMessage: ({ bob }) => bob.edit("m2", "new"),
  })) {
    await t.test(method, async (t) => {
      const { gateway, open, takeOver, idle } = setUp(t, memoryStorage());
      const first = await open();
      await gateway.deliver(entry(2, "out", { senderId: "ann" }), entry(1, "in"), entry(3, "unread"));
      const { resume } = await takeOver();
      gateway.connected[0].send = () => {}; // the server has ended that session
      const done = act(first);
      if (method !== "ListDevices") await idle();
      await resume();
      await done;
      assert.deepEqual([gateway.requests(method).length > 0, gateway.connected.length], [true, 1]);
    });
  }
});

test("a command that a deposed tab repeats while it runs does not fail on its own effect", async (t) => {
  const { gateway, open, takeOver, idle } = setUp(t, memoryStorage());
  const first = await open();
  const { resume } = await takeOver();
  gateway.connected[0].send = () => {}; // the server has ended that session
  let respond;
  gateway.handlers.DeleteGroup = () => {
    if (respond) throw refusal("GROUP_NOT_FOUND");
    return new Promise((resolve) => (respond = resolve));
  };
  const group = first.chat.conversation({ groupId: "team" });
  const outcome = group.deleteGroup().catch(({ reason }) => reason);
  await idle();
  await resume();
  respond({});
  assert.deepEqual([await outcome, gateway.requests("DeleteGroup").length], [undefined, 1]);
});

test("a deposed tab hands over a file", async (t) => {
  const { open, takeOver } = setUp(t, memoryStorage());
  t.mock.method(globalThis, "fetch", () => new Promise(() => {}));
  const first = await open();
  const { next } = await takeOver();
  await first.bob.send({ file: new Blob(["photo"]) });
  await settle();
  assert.equal(await (await next.chat.download(next.bob.timeline.get().messages[0].file)).text(), "photo");
});

test("a deposed tab does not end the session of the leading tab", async (t) => {
  const { gateway, open, takeOver } = setUp(t, memoryStorage());
  await open();
  await takeOver();
  gateway.connected[0].close();
  await gateway.advance(2_000);
  assert.equal(gateway.hellos.length, 2);
});

test("of two tabs, one leads although the storage failed during the takeover", async (t) => {
  const { gateway, open, takeOver, idle, steps } = setUp(t, memoryStorage(), ratchet);
  const first = await open();
  const { next, resume } = await takeOver({ isBroken: true });
  await first.bob.send("a");
  await idle();
  next.isBroken = false;
  await next.bob.send("b");
  await resume();
  await gateway.advance(2_000, 500);
  assert.deepEqual(
    [shown(next), steps()],
    [
      ["a sent", "b sent"],
      [1, 2],
    ],
  );
});

test("a suspended leader stores nothing of its chat after a logout in another tab", async (t) => {
  const storage = memoryStorage();
  const { gateway, open, takeOver, idle } = setUp(t, storage);
  await open();
  const { next } = await takeOver();
  await next.chat.logout();
  gateway.network = "down";
  await gateway.deliver(entry(1, "private"));
  await idle();
  const database = await storage.open(NAME);
  assert.doesNotMatch(JSON.stringify(await database.load()), /messages/);
});

/** Writes a step of the ratchet past the fence, as in a database that ignores the guard. Returns its broadcast. */
async function writeUnfenced(storage, step, ...more) {
  const changes = [["keys", "step", btoa(String.fromCharCode(step))], ...more];
  const entries = changes.map(([table, id, row]) => [JSON.stringify([table, id]), JSON.stringify(row)]);
  await (await storage.open(NAME)).write(new Map(entries));
  return { type: "rows", changes, fromLeader: true };
}

test("the leader undoes a late write that the fence has not stopped", async (t) => {
  const storage = memoryStorage();
  const { open, idle, steps } = setUp(t, storage, ratchet);
  const first = await open();
  for (const text of ["a", "b"]) await first.bob.send(text);
  await idle();
  const old = new BroadcastChannel(NAME);
  old.onmessage = () => {};
  old.postMessage(await writeUnfenced(storage, 1));
  await idle();
  await first.chat.close();
  await (await open()).bob.send("c");
  await idle();
  assert.deepEqual(steps(), [1, 2, 3]);
});

test("a message whose announcement a suspension has delayed is not sent again", async (t) => {
  const { gateway, open, idle } = setUp(t, memoryStorage(), ratchet);
  const first = await open();
  const follower = new BroadcastChannel(NAME);
  const notes = [];
  follower.onmessage = ({ data }) => notes.push(data);
  await first.bob.send("a");
  await idle();
  await first.chat.close();
  const next = await open();
  const queued = notes.flatMap(({ changes = [] }) => changes).find(([table]) => table === "outbox");
  follower.postMessage({ type: "rows", changes: [queued], fromLeader: false });
  await idle();
  assert.deepEqual([shown(next), gateway.attempts.length], [["a sent"], 1]);
});
