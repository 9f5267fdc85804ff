// An app with one user, whose storage ignores the name and the ranges.
import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage, resumeLogouts } from "../dist/index.js";
import { entry, Gateway, jwt, refusal, settle, statuses, texts } from "./gateway.js";

const URL = "http://gateway.test";
const TOKEN = jwt({ iss: "own", sub: "ann", dev: "phone" });
const LOGIN = { userId: undefined, getToken: () => TOKEN };

function handleOf(entries, onChange = () => {}) {
  return {
    load: async () => [...entries],
    async write(changes) {
      for (const [key, value] of changes) value === undefined ? entries.delete(key) : entries.set(key, value);
      onChange();
    },
    async clear() {
      entries.clear();
      onChange();
    },
    close() {},
  };
}

/** Each returns the storage of one run of the app. `disk` outlasts it. */
const STORAGES = {
  "a map": (disk) => ({ open: async () => handleOf(disk) }),

  "a file that each handle reads once and rewrites": (disk) => ({
    async open() {
      const own = new Map(disk);
      return handleOf(own, () => {
        disk.clear();
        for (const [key, value] of own) disk.set(key, value);
      });
    },
  }),

  "a connection that cannot be opened again"(disk) {
    let isClosed = false;
    const guarded = Object.entries(handleOf(disk)).map(([name, method]) => [
      name,
      (...values) => {
        if (isClosed) throw new Error("the connection is closed");
        isClosed = name === "close";
        return method(...values);
      },
    ]);
    return { open: async () => Object.fromEntries(guarded) };
  },
};

/** Allows one handle at a time for each lock. Another `open` fails or, with `waits`, waits. */
function locking(storage, lockOf, waits) {
  const locks = new Map();
  return {
    async open(name) {
      const lock = lockOf(name);
      if (locks.has(lock) && !waits) throw new Error("the database is locked");
      while (locks.has(lock)) await locks.get(lock);
      let unlock;
      locks.set(lock, new Promise((resolve) => (unlock = resolve)));
      const database = await storage.open(name);
      return { ...database, close: () => unlock(locks.delete(lock), database.close()) };
    },
  };
}

/** Returns a gateway that names Ann's token `userId`. Its `posts` are the calls over HTTP. */
function serve(t, userId = "ann") {
  const gateway = Object.assign(new Gateway(t), { posts: [] });
  t.mock.method(globalThis, "fetch", async (url) => {
    if (gateway.network !== "up") throw new TypeError("offline");
    if (url.endsWith("/v1/me")) return Response.json({ userId });
    gateway.posts.push(url.split("/").at(-1));
    return Response.json({});
  });
  return gateway;
}

/** Stores a received message and an unsent one, and leaves the network down. */
async function use(gateway, options) {
  const { chat, bob } = await gateway.openBob(options);
  await gateway.deliver(entry(1, "received"));
  gateway.network = "down";
  await gateway.disconnect();
  await bob.send("unsent");
  await chat.close();
}

async function assertWhole(gateway, options) {
  const { chat, bob } = await gateway.openBob(options);
  assert.deepEqual(texts(bob), ["received", "unsent"]);
  await gateway.reconnect(chat);
  assert.deepEqual([statuses(bob), chat.status.get().error], [["sent", "sent"], undefined]);
  await chat.close();
}

/** The SDKs of 0.4.0 and 0.5.0 fail unless every key and value is JSON. */
function assertOlderSdksCanRead(disk) {
  for (const text of [...disk].flat()) assert.doesNotThrow(() => JSON.parse(text), text);
}

/** Returns a pending logout as the SDK of 0.5.0 stored it. */
function oldLogout(deviceId) {
  const name = `kvraft-chat ${JSON.stringify([URL, "ann", null])}`;
  const logout = { url: URL, name, isShared: false, userId: "ann", deviceId, token: TOKEN, isConfirmed: false };
  return [`logout ${name} ${deviceId}`, JSON.stringify(logout)];
}

for (const [kind, storageOn] of Object.entries(STORAGES)) {
  for (const [login, options] of Object.entries({ "without userId": LOGIN, "with userId": {} })) {
    test(`${kind}: an app ${login} starts again offline with all its data`, async (t) => {
      const [gateway, disk] = [serve(t, "own:ann"), new Map()];
      await use(gateway, { ...options, storage: storageOn(disk) });
      assertOlderSdksCanRead(disk);
      await assertWhole(gateway, { ...options, storage: storageOn(disk) });
      assert.equal(gateway.hellos.at(-1).userId, gateway.hellos[0].userId);
    });

    test(`${kind}: an app ${login} heals what 0.5.0 has damaged, and loses nothing`, async (t) => {
      const [gateway, disk] = [serve(t), new Map()];
      await use(gateway, { storage: storageOn(disk) });
      disk.set("userId", "ann").set(...oldLogout("earlier"));
      await assertWhole(gateway, { ...options, storage: storageOn(disk) });
      assertOlderSdksCanRead(disk);
      // The logout of the other device has waited for the network.
      await gateway.advance(30_000, 1_000);
      assert.deepEqual(gateway.posts, ["RevokeSessions"]);
    });
  }

  test(`${kind}: FORBIDDEN forgets the login and nothing else`, async (t) => {
    const [gateway, disk] = [serve(t), new Map()];
    await use(gateway, { ...LOGIN, storage: storageOn(disk) });
    Object.assign(gateway, { network: "up", refuseHello: refusal("FORBIDDEN") });
    await (await gateway.open({ ...LOGIN, storage: storageOn(disk) })).close();
    gateway.refuseHello = undefined;
    await gateway.open({ ...LOGIN, storage: storageOn(disk) }).then((chat) => chat.close());
    assert.deepEqual([fetch.mock.callCount(), gateway.attempts], [2, ["unsent"]]);
  });

  test(`${kind}: a logout leaves the generated device ID alone`, async (t) => {
    const [gateway, disk] = [serve(t), new Map()];
    const options = { userId: undefined, getToken: () => jwt({ iss: "own", sub: "ann" }) };
    const { chat, bob } = await gateway.openBob({ ...options, storage: storageOn(disk) });
    await bob.send("secret");
    const { deviceId } = chat.status.get();
    await chat.logout();
    assert.deepEqual([...disk.values()], [JSON.stringify(deviceId)]);
  });

  for (const network of ["down", "silent"]) {
    test(`${kind}: a logout while the network is ${network} completes after a restart`, async (t) => {
      const [gateway, disk] = [serve(t), new Map()];
      const { chat, bob } = await gateway.openBob({ ...LOGIN, storage: storageOn(disk) });
      await bob.send("secret");
      gateway.network = network;
      if (network === "down") await gateway.disconnect();
      const loggedOut = chat.logout();
      await settle();
      const killed = new Map(disk);
      assertOlderSdksCanRead(killed);
      assert.ok(!String([...killed]).includes(btoa("secret")));
      await gateway.advance(30_000, 1_000);
      await loggedOut;
      await (await gateway.open({ ...LOGIN, storage: memoryStorage() })).close(); // ends the retries of this process
      gateway.network = "up";
      await resumeLogouts({ url: URL, storage: storageOn(killed) });
      assert.deepEqual(gateway.posts, ["RevokeSessions"]);
    });
  }
}

for (const waits of [false, true]) {
  test(`a database whose second handle ${waits ? "waits" : "is refused"} works`, async (t) => {
    const [gateway, disk] = [serve(t, "own:ann"), new Map()];
    const storage = locking(STORAGES["a map"](disk), () => "all", waits);
    for (const step of [use, assertWhole]) {
      await Promise.all([step(gateway, { ...LOGIN, storage }), gateway.advance(30_000, 1_000)]);
    }
  });
}

test("a storage with a database for each name has only the chat's open", async (t) => {
  const gateway = serve(t, "own:ann");
  const open = new Set();
  const counting = {
    async open(name) {
      open.add(name);
      return { ...(await gateway.storage.open(name)), close: () => open.delete(name) };
    },
  };
  const storage = locking(counting, (name) => name);
  await use(gateway, { ...LOGIN, storage });
  assert.equal(open.size, 0);
  const chat = await gateway.open({ ...LOGIN, storage });
  assert.deepEqual([chat.userId, open.size], ["own:ann", 1]);
});

test("the login and the pending logout that 0.5.0 has stored in databases of their own are used", async (t) => {
  const gateway = serve(t);
  const store = async (name, ...entries) => (await gateway.storage.open(name)).write(new Map(entries));
  await store(`kvraft-chat-login ${JSON.stringify([URL, "own", "ann"])}`, ["userId", "own:ann"]);
  await store(`kvraft-chat-logouts ${JSON.stringify([URL])}`, oldLogout("earlier"));
  for (const _ of [1, 2]) {
    const chat = await gateway.open(LOGIN);
    await gateway.advance(1_000);
    await chat.close();
    assert.deepEqual([chat.userId, gateway.posts], ["own:ann", ["RevokeSessions"]]);
  }
});

test("a damaged database opens although it cannot be written, and keys of the app stay", async (t) => {
  const [gateway, disk] = [serve(t), new Map()];
  await use(gateway, { storage: STORAGES["a map"](disk) });
  disk.set("userId", "ann").set("theme", "dark");
  const readOnly = { open: async () => ({ ...handleOf(disk), write: () => Promise.reject(new Error("disk full")) }) };
  const { chat, bob } = await gateway.openBob({ ...LOGIN, storage: readOnly });
  assert.deepEqual(texts(bob), ["received", "unsent"]);
  await chat.close();
  await assertWhole(gateway, { ...LOGIN, storage: STORAGES["a map"](disk) });
  assert.deepEqual([disk.has("userId"), disk.get("theme")], [false, "dark"]);
});
