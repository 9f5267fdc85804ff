// The storages, what a start reads from them, and their failures.
import "fake-indexeddb/auto";
import assert from "node:assert/strict";
import { test } from "node:test";
import { deleteDB } from "idb";
import sqlite from "node-sqlite3-wasm";
import { indexedDbStorage } from "../dist/index.js";
import { sqliteStorage } from "../dist/sqlite.js";
import { installBrowser } from "./browser.js";
import { entry, event, Gateway, numbered, observed, range, START, settle, texts, timestamp } from "./gateway.js";

const DRIVERS = {
  "expo-sqlite": (database) => ({ getAllAsync: async (statement, values) => database.all(statement, values) }),
  "op-sqlite": (database) => ({ execute: async (statement, values) => ({ rows: database.all(statement, values) }) }),
};

/** Returns a storage in a real SQLite. Its `rowsRead` counts the results. */
function inSqlite(t, driver = "expo-sqlite") {
  const database = new sqlite.Database();
  const all = (statement, values) => {
    const rows = database.all(statement, values);
    storage.rowsRead += rows.length;
    return rows;
  };
  const storage = { ...sqliteStorage(DRIVERS[driver]({ all })), database, rowsRead: 0 };
  t.after(() => database.close());
  return storage;
}

/** Lets the database grow by only a few pages. */
function fill({ database }) {
  database.exec(`PRAGMA max_page_count = ${database.get("PRAGMA page_count").page_count + 2}`);
}

const from = (senderId, revision, text = String(revision), fields = {}) =>
  entry(revision, text, { senderId, ...fields });

/** Stores ten messages from each of user1 to user150, and closes the chat. A start does not read those of user1. */
async function storeMany(gateway, options, ...more) {
  const chat = await gateway.open(options);
  await gateway.deliver(
    ...range(10, 1_509).map((revision) => ({
      ...from(`user${Math.floor(revision / 10)}`, revision),
      unread: { count: 10n },
    })),
  );
  await gateway.deliver(...more);
  await chat.close();
}

for (const driver of Object.keys(DRIVERS)) {
  test(`sqliteStorage keeps strings and files by database, through the interface of ${driver}`, async (t) => {
    const storage = inSqlite(t, driver);
    const first = await storage.open("a");
    const file = new Blob([Uint8Array.of(0, 255)], { type: "image/png" });
    const text = JSON.stringify("'\"\0\ud800😀");
    await first.write(new Map(Object.entries({ text: "old", number: "007", file, empty: new Blob([]), gone: "2" })));
    await first.write(new Map(Object.entries({ text, gone: undefined })));
    const other = await storage.open("b");
    await other.write(new Map([["text", "other"]]));
    const { file: found, empty, ...strings } = Object.fromEntries(await (await storage.open("a")).load());
    assert.deepEqual(strings, { text, number: "007" });
    assert.deepEqual(
      [found.type, [...new Uint8Array(await found.arrayBuffer())], empty.size],
      ["image/png", [0, 255], 0],
    );
    assert.deepEqual(await first.load([{ start: "n", end: "text" }]), [["number", "007"]]);
    await first.clear();
    assert.deepEqual([await first.load(), await other.load()], [[], [["text", "other"]]]);
  });
}

test("on iOS, a stored file is read as a native blob", async (t) => {
  const database = await inSqlite(t).open("a");
  await database.write(new Map([["file", new Blob(["abc"], { type: "image/png" })]]));
  const native = new Blob(["abc"]);
  const fetched = t.mock.method(globalThis, "fetch", async () => ({ blob: async () => native }));
  t.mock.method(globalThis, "Blob", () => assert.fail("a blob cannot be made from bytes"));
  const [[, file]] = await database.load();
  assert.deepEqual(
    [fetched.mock.calls[0].arguments[0].split(",")[1], String(file), file.type],
    [btoa("abc"), "[object Blob]", "image/png"],
  );
});

test("a write that SQLite refuses changes nothing", async (t) => {
  const storage = inSqlite(t);
  const database = await storage.open("a");
  await database.write(new Map([["kept", "1"]]));
  fill(storage);
  await assert.rejects(database.write(new Map(Object.entries({ kept: undefined, large: "x".repeat(99_000) }))), /full/);
  assert.deepEqual(await database.load(), [["kept", "1"]]);
  assert.throws(() => sqliteStorage(Promise.resolve()), { reason: "INVALID_ARGUMENT" });
});

test("a start lists every conversation, and reads the older timelines when they are needed", async (t) => {
  const gateway = new Gateway(t);
  const storage = inSqlite(t);
  await storeMany(gateway, { storage });
  gateway.network = "down";
  storage.rowsRead = 0;
  const chat = await gateway.open({ storage });
  assert.ok(storage.rowsRead < 150 + 100 * 10 + 10, `${storage.rowsRead} rows`);
  const { title, lastMessage, unreadCount } = chat.conversations.get()[149];
  assert.deepEqual([title, lastMessage.text, unreadCount], ["user1", "19", 10]);
  assert.equal(texts(chat.conversation({ peerId: "user150" })).length, 10);
  const oldest = chat.conversation({ peerId: "user1" });
  oldest.markRead();
  assert.equal(oldest.state.get().unreadCount, 0);
  oldest.timeline.subscribe(() => {});
  await settle();
  assert.deepEqual(texts(oldest), range(10, 19).map(String));
});

test("deliveries, receipts and expiry reach the conversations that a start has not read", async (t) => {
  const gateway = new Gateway(t);
  const storage = inSqlite(t);
  const own = from("ann", 5, "mine", { destination: { case: "userId", value: "cid" } });
  await storeMany(gateway, { storage }, own, from("dan", 6, "brief!", { disappearTime: timestamp(START + 1_000) }));
  const chat = await gateway.open({ storage });
  const receipt = { contentType: 6, receipt: { messageIds: ["m5"] } };
  await gateway.deliver(event(2_000, "deleted", { revision: 10n }, { senderId: "user1" }), from("user1", 2_001));
  await gateway.deliver(from("eve", 2_002, "", receipt));
  await gateway.advance(1_100);
  const stored = JSON.stringify(storage.database.all("SELECT value FROM kvraft_chat"));
  assert.ok(!stored.includes(btoa("brief!")));
  assert.deepEqual(texts(chat.conversation({ peerId: "user1" })), ["deleted", ...range(11, 19).map(String), "2001"]);
  assert.equal(chat.conversation({ peerId: "cid" }).state.get().lastMessage.status, "delivered");
  assert.equal(gateway.acknowledged, gateway.seq);
});

test("a cache of 0.4.0, which has no previews, is read whole once", async (t) => {
  const gateway = new Gateway(t);
  const storage = inSqlite(t);
  await storeMany(gateway, { storage }, from("dan", 6, "brief!", { disappearTime: timestamp(START + 1_000) }));
  storage.database.exec(
    `UPDATE kvraft_chat SET value = json_remove(value, '$.preview', '$.expireTime', '$.hasPreviews')`,
  );
  const reads = [];
  for (const _ of range(1, 2)) {
    storage.rowsRead = 0;
    const chat = await gateway.open({ storage });
    reads.push(storage.rowsRead > 1_500);
    await gateway.advance(1_000);
    assert.deepEqual([chat.conversations.get().length, chat.conversations.get()[149].lastMessage.text], [150, "19"]);
    await chat.close();
  }
  assert.deepEqual(reads, [true, false]);
});

test("a timeline that the database has lost is loaded from the server, without a gap", async (t) => {
  const gateway = new Gateway(t);
  const storage = inSqlite(t);
  gateway.history = numbered(1, 3);
  const first = await gateway.openBob({ storage });
  await first.chat.close();
  await storeMany(gateway, { storage });
  const chat = await gateway.open({ storage });
  storage.database.exec("DELETE FROM kvraft_chat");
  const bob = chat.conversation({ peerId: "bob" });
  bob.timeline.subscribe(() => {});
  await settle();
  assert.deepEqual(texts(bob), ["1", "2", "3"]);
});

test("a message is acknowledged and announced only once it is stored", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const chat = await gateway.open({ storage });
  const announced = [];
  chat.onMessage(({ text }) => announced.push(text));
  storage.isBroken = true;
  await gateway.deliver(entry(1, "a"));
  await gateway.deliver(entry(2, "b"));
  await gateway.advance(60_000, 1_000);
  assert.deepEqual([gateway.acknowledged, announced], [0, []]);
  assert.equal(chat.status.get().error.reason, "STORAGE_FAILED");
  storage.isBroken = false;
  await gateway.advance(120_000, 1_000);
  assert.deepEqual([gateway.acknowledged, announced, chat.status.get().error], [2, ["a", "b"], undefined]);
});

test("a reaction that the storage refuses rejects, and is still sent from memory", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const { bob } = await gateway.openBob({ storage });
  await gateway.deliver(entry(1, "a"));
  storage.isBroken = true;
  const refusal = { reason: "STORAGE_FAILED", metadata: { applied: "unknown" } };
  await assert.rejects(bob.react(bob.timeline.get().messages[0], "+"), refusal);
  await settle();
  assert.equal(gateway.requests("SetReaction").length, 1);
});

test("a full storage loses no message that has no history", async (t) => {
  const gateway = new Gateway(t);
  let isFull = false;
  // It still accepts deletions, and rows as small as a cursor.
  const limited = (database) => ({
    ...database,
    async write(entries) {
      if (isFull && [...entries.values()].some((value) => value?.length > 100)) throw new Error("disk full");
      await database.write(entries);
    },
  });
  const options = { storage: { open: (name) => gateway.storage.open(name).then(limited) } };
  const { chat } = await gateway.openBob(options);
  await gateway.deliver(...numbered(1, 2));
  isFull = true;
  await gateway.deliver(entry(3, "3"));
  await gateway.advance(60_000, 1_000);
  await gateway.reconnect(chat);
  gateway.seq = 2;
  await gateway.deliver(entry(3, "3"));
  await gateway.advance(5_000, 1_000);
  await chat.close();
  const { bob } = await gateway.openBob(options);
  const processed = gateway.hellos.map(({ processedThroughSeq }) => processedThroughSeq);
  assert.deepEqual([texts(bob), gateway.acknowledged, processed], [["1", "2"], 2, [0n, 2n, 2n]]);
});

test("the messages that a full storage has refused are stored when it has room again", async (t) => {
  const gateway = new Gateway(t);
  const storage = inSqlite(t);
  const { chat } = await gateway.openBob({ storage });
  fill(storage);
  await gateway.deliver(...numbered(1, 150));
  await gateway.advance(2_000);
  storage.database.exec("PRAGMA max_page_count = 10000");
  await gateway.advance(4_000);
  assert.equal(chat.status.get().error, undefined);
  await chat.close();
  gateway.network = "down";
  assert.equal(texts((await gateway.openBob({ storage })).bob).length, 150);
});

test("a storage that does not respond is reported, and nothing is acknowledged", async (t) => {
  const gateway = new Gateway(t);
  let isHung = false;
  const hanging = (database) => ({
    ...database,
    write: (rows) => (isHung ? new Promise(() => {}) : database.write(rows)),
  });
  const chat = await gateway.open({ storage: { open: (name) => gateway.storage.open(name).then(hanging) } });
  isHung = true;
  await gateway.deliver(entry(1, "a"));
  await gateway.advance(10_000, 500);
  await gateway.deliver(entry(2, "b"));
  assert.deepEqual([gateway.acknowledged, chat.status.get().error.reason], [0, "STORAGE_FAILED"]);
});

for (const [loadMs, expected] of [
  [40_000, "opened"],
  [2 ** 30, "STORAGE_FAILED"],
]) {
  test(`a start whose reads take ${loadMs} ms ends as ${expected}`, async (t) => {
    const gateway = new Gateway(t);
    const slow = (database) => ({
      ...database,
      load: (ranges) => new Promise((resolve) => setTimeout(resolve, loadMs)).then(() => database.load(ranges)),
    });
    let outcome;
    gateway.open({ storage: { open: (name) => gateway.storage.open(name).then(slow) } }).then(
      () => (outcome = "opened"),
      (error) => (outcome = error.reason),
    );
    await gateway.advance(130_000, 1_000);
    assert.equal(outcome, expected);
  });
}

test("a write that ends during a handshake announces its message once, and a new numbering is announced", async (t) => {
  const gateway = new Gateway(t);
  let writeMs = 0;
  const slow = (database) => ({
    ...database,
    async write(rows) {
      if (writeMs) await new Promise((resolve) => setTimeout(resolve, writeMs));
      await database.write(rows);
    },
  });
  const chat = await gateway.open({ storage: { open: (name) => gateway.storage.open(name).then(slow) } });
  const announced = [];
  chat.onMessage(({ text }) => announced.push(text));
  writeMs = 500;
  await gateway.deliver(entry(1, "once"));
  [writeMs, gateway.handshakeMs, gateway.seq] = [0, 1_000, 0];
  await gateway.reconnect(chat);
  await gateway.advance(1_000);
  await gateway.deliver(entry(1, "once"));
  assert.deepEqual(announced, ["once"]);

  Object.assign(gateway, { handshakeMs: 0, seq: 0, deviceRevision: 2n, processedThroughSeq: 0n });
  await gateway.reconnect(chat);
  await gateway.deliver(entry(2, "restored"));
  gateway.seq = 0;
  await gateway.reconnect(chat);
  await gateway.deliver(entry(3, "recreated"));
  assert.deepEqual(announced, ["once", "restored", "recreated"]);
});

for (const [kind, content] of Object.entries({
  text: "x".repeat(60_000),
  file: { file: new Blob([new Uint8Array(60_000)], { type: "image/png" }) },
})) {
  test(`a full storage refuses a ${kind}, and keeps its messages`, async (t) => {
    const gateway = new Gateway(t);
    const storage = inSqlite(t);
    const { chat, bob } = await gateway.openBob({ storage });
    await gateway.deliver(...numbered(1, 150));
    fill(storage);
    await assert.rejects(bob.send(content), { reason: "STORAGE_FAILED" });
    await chat.close();
    assert.deepEqual(gateway.attempts, []);
    const next = await gateway.openBob({ storage });
    assert.deepEqual(texts(next.bob), range(1, 150).map(String));
    await next.chat.close();
  });
}

test("messages that nobody awaits are stored in order before the chat closes", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const { chat, bob } = await gateway.openBob();
  const written = range(1, 20).map(String);
  for (const text of written) bob.send(text);
  await chat.close();
  assert.deepEqual(texts((await gateway.openBob()).bob), written);
});

test("a new tab shows what the leader could not store", async (t) => {
  const gateway = new Gateway(t);
  installBrowser(t);
  const storage = Object.assign(observed(gateway.storage), { shared: true });
  await gateway.openBob({ storage });
  storage.isBroken = true;
  await gateway.deliver(entry(1, "a"));
  const chat = await gateway.open({ storage });
  assert.equal(chat.conversations.get()[0].lastMessage.text, "a");
});

test("another tab can delete the database, and a new tab then shows the chat", async (t) => {
  const gateway = new Gateway(t);
  installBrowser(t);
  const storage = indexedDbStorage();
  const until = async (condition) => {
    while (!condition()) await settle();
  };
  gateway.history = numbered(1, 2);
  const first = await gateway.openBob({ storage });
  await until(() => texts(first.bob).length === 2);
  for (const { name } of await indexedDB.databases()) await deleteDB(name, { blocked: () => assert.fail("blocked") });
  await gateway.deliver(entry(3, "3"));
  await until(() => gateway.acknowledged === 1);
  const second = await gateway.openBob({ storage });
  await until(() => texts(second.bob).length === 3);
  assert.deepEqual([texts(second.bob), second.chat.status.get().error], [["1", "2", "3"], undefined]);
});

test("indexedDbStorage reads ranges", async () => {
  const database = await indexedDbStorage().open("ranges");
  await database.write(new Map(["a", "b", "c", "d"].map((key) => [key, key])));
  const ranges = [
    { start: "a", end: "b" },
    { start: "c", end: "e" },
  ];
  assert.equal((await database.load(ranges)).map(([key]) => key).join(""), "acd");
});

test("a follower reads an older timeline, and keeps it when it takes over", async (t) => {
  const gateway = new Gateway(t);
  installBrowser(t);
  const storage = Object.assign(inSqlite(t), { shared: true });
  await storeMany(gateway, { storage });
  const [leader, follower] = [await gateway.open({ storage }), await gateway.open({ storage })];
  await gateway.deliver({ ...from("user1", 2_000), unread: { count: 11n } }, from("user2", 2_001));
  const [user1, user2] = ["user1", "user2"].map((peerId) => follower.conversation({ peerId }));
  assert.deepEqual([user1.state.get().lastMessage.text, user1.state.get().unreadCount], ["2000", 11]);
  texts(user1);
  await leader.close();
  await settle();
  texts(user2);
  await settle();
  assert.deepEqual([texts(user1).length, texts(user2).length, follower.status.get().state], [11, 11, "online"]);
});
