import assert from "node:assert/strict";
import { test } from "node:test";
import { DAY, entry, Gateway, jwt, observed, refusal, settle, texts } from "./gateway.js";

/** Returns a `getToken` whose tokens last 100 s by the issuer's clock. */
function issuer(clockOffsetS = 0) {
  const getToken = () => {
    if (getToken.isDown) throw new Error("the back end is down");
    const iat = Math.floor(Date.now() / 1000) + clockOffsetS;
    return jwt({ sub: "ann", iat, exp: iat + 100, jti: ++getToken.count });
  };
  return Object.assign(getToken, { count: 0, isDown: false });
}

const refreshes = (gateway) => gateway.frames.filter(({ refreshToken }) => refreshToken).length;

test("the status goes from connecting through synchronizing to online", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "silent";
  const chat = await gateway.open();
  const seen = [];
  chat.status.subscribe(({ state }) => seen.push(state));
  await gateway.advance(12_000);
  gateway.network = "up";
  await gateway.advance(1_000);
  await chat.close();
  assert.deepEqual(seen, ["connecting", "offline", "synchronizing", "online", "closed"]);
});

test("an idle connection stays open, and a silent loss shows within 10 s", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  await gateway.advance(60_000, 500);
  assert.equal(gateway.sockets.length, 1);
  gateway.network = "silent";
  await gateway.advance(9_500);
  assert.equal(chat.status.get().state, "offline");
});

test("a timer that a background tab delays by a minute does not end the connection", async (t) => {
  const gateway = new Gateway(t);
  await gateway.open();
  await gateway.advance(180_000, 60_000);
  assert.equal(gateway.sockets.length, 1);
});

test("reconnection backs off exponentially up to 15 s, with jitter", async (t) => {
  const gateway = new Gateway(t);
  let turn = 0;
  t.mock.method(Math, "random", () => (turn++ % 2 ? 0.999999 : 0));
  gateway.network = "down";
  await gateway.open();
  await gateway.advance(35_000);
  const gaps = gateway.sockets.slice(1).map(({ time }, index) => time - gateway.sockets[index].time);
  assert.deepEqual(gaps, [250, 1_000, 1_000, 4_000, 4_000, 15_000, 7_500]);
});

test("reconnection waits for the server's retry delay", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  await gateway.send({ close: refusal("OVERLOADED", { retryAfterMs: 20_000n }) });
  await gateway.advance(20_000);
  assert.deepEqual([gateway.sockets.length, chat.status.get().error.reason], [1, "OVERLOADED"]);
  await gateway.advance(500);
  assert.equal(chat.status.get().state, "online");
});

for (const reason of ["SESSION_REVOKED", "SESSION_SUPERSEDED", "TOO_MANY_DEVICES"]) {
  test(`${reason} stops the chat until it is asked to reconnect`, async (t) => {
    const gateway = new Gateway(t);
    const getToken = issuer();
    const chat = await gateway.open({ getToken });
    await gateway.send({ close: refusal(reason) });
    await gateway.advance(600_000, 10_000);
    const { state, error } = chat.status.get();
    assert.deepEqual([state, error.reason, gateway.sockets.length, getToken.count], ["stopped", reason, 1, 1]);
    await assert.rejects(chat.setContact("bob"), { reason });
    chat.reconnect();
    await settle();
    assert.equal(chat.status.get().state, "online");
  });
}

for (const offsetS of [0, 3_600, -3_600]) {
  test(`the token is replaced once before it expires, with the issuer's clock off by ${offsetS} s`, async (t) => {
    const gateway = new Gateway(t);
    await gateway.open({ getToken: issuer(offsetS) });
    await gateway.advance(90_000, 1_000);
    assert.deepEqual([refreshes(gateway), gateway.sockets.length], [1, 1]);
  });
}

test("a failed refresh is retried on the same connection", async (t) => {
  const gateway = new Gateway(t);
  const getToken = issuer();
  await gateway.open({ getToken });
  getToken.isDown = true;
  await gateway.advance(70_000, 1_000);
  getToken.isDown = false;
  await gateway.advance(25_000, 1_000);
  assert.deepEqual([refreshes(gateway), gateway.sockets.length], [1, 1]);
});

test("a refused token is replaced", async (t) => {
  const gateway = new Gateway(t);
  await gateway.open({ getToken: issuer() });
  await gateway.send({ close: refusal("CREDENTIALS_INVALID") });
  await gateway.advance(500);
  assert.equal(new Set(gateway.hellos.map(({ token }) => token)).size, 2);
});

test("the app opens from the storage while getToken fails, and connects once it works", async (t) => {
  const gateway = new Gateway(t);
  const getToken = issuer();
  gateway.history = [entry(1, "hello")];
  await (await gateway.openBob({ getToken })).chat.close();
  getToken.isDown = true;
  const { chat, bob } = await gateway.openBob({ getToken });
  assert.deepEqual([texts(bob), chat.status.get().error.reason], [["hello"], "TOKEN_UNAVAILABLE"]);
  await assert.rejects(gateway.open({ getToken, userId: undefined }), { reason: "TOKEN_UNAVAILABLE" });
  getToken.isDown = false;
  await gateway.advance(1_000);
  assert.equal(chat.status.get().state, "online");
});

test("the token names the user and the device", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open({ userId: undefined, getToken: () => jwt({ sub: "zoë", dev: "phone" }) });
  assert.deepEqual([chat.userId, chat.status.get().deviceId], ["zoë", "phone"]);
});

test("the gateway names the user of a subject, once for each issuer", async (t) => {
  const gateway = new Gateway(t);
  let userId = "partner:1042";
  const asked = t.mock.method(globalThis, "fetch", async () => Response.json({ userId }));
  async function userOf(iss) {
    const chat = await gateway.open({ userId: undefined, getToken: () => jwt({ iss, sub: "1042" }) });
    assert.equal(gateway.hellos.at(-1).userId, chat.userId);
    await chat.close();
    return chat.userId;
  }
  assert.equal(await userOf("partner"), "partner:1042");
  userId = "1042";
  assert.equal(await userOf("own"), "1042");
  asked.mock.mockImplementation(() => Promise.reject(new TypeError("offline")));
  assert.equal(await userOf("partner"), "partner:1042");
  assert.equal(asked.mock.callCount(), 2);
  await assert.rejects(userOf("new"), { reason: "OFFLINE" });
});

test("a guess opens a cache of 0.4.0, but not one that another issuer's user has connected with", async (t) => {
  const gateway = new Gateway(t);
  t.mock.method(globalThis, "fetch", () => Promise.reject(new TypeError("offline")));
  const login = (iss, userId) => ({ userId, getToken: () => jwt({ iss, sub: "ann" }) });
  const old = await gateway.open(); // like 0.4.0, it stores no issuer
  await gateway.deliver(entry(1, "private"));
  await old.close();
  gateway.network = "down";
  const upgraded = await gateway.openBob(login("own"));
  assert.deepEqual(texts(upgraded.bob), ["private"]);
  await gateway.reconnect(upgraded.chat);
  await upgraded.chat.close();
  await assert.rejects(gateway.open(login("partner")), { reason: "OFFLINE" });
  assert.equal((await gateway.open(login("own"))).userId, "ann");
});

test("a first login replaces a cached token that the gateway refuses", async (t) => {
  const gateway = new Gateway(t);
  const [cached, fresh] = [1, 2].map((jti) => jwt({ iss: "partner", sub: "1042", jti }));
  t.mock.method(globalThis, "fetch", async (_, { headers }) =>
    headers.Authorization.endsWith(fresh)
      ? Response.json({ userId: "partner:1042" })
      : Response.json({}, { status: 401 }),
  );
  const chat = await gateway.open({
    userId: undefined,
    getToken: (request) => (request?.forceRefresh ? fresh : cached),
  });
  assert.deepEqual([chat.userId, gateway.hellos[0].token], ["partner:1042", fresh]);
});

test("invalid options are rejected", async (t) => {
  const gateway = new Gateway(t);
  await assert.rejects(gateway.open({ url: "gateway.test" }), { reason: "INVALID_ARGUMENT" });
  await assert.rejects(gateway.open({ userId: undefined }), { reason: "INVALID_ARGUMENT" });
  const storage = { open: () => Promise.reject(new Error("denied")) };
  await assert.rejects(gateway.open({ storage }), { reason: "STORAGE_FAILED" });
});

test("a write waits 10 s for a connection", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const { chat, bob } = await gateway.openBob();
  const refused = assert.rejects(bob.setDisappearAfter(DAY), { reason: "OFFLINE" });
  await gateway.advance(10_000);
  await refused;
  const changed = bob.setDisappearAfter(DAY);
  await gateway.reconnect(chat);
  await changed;
  assert.equal(gateway.requests("UpdateConversationSettings").length, 1);
});

test("users do not share data, and a logout deletes all of it but the device ID", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const other = await gateway.open({ userId: "cid" });
  await other.close();
  const { chat, bob } = await gateway.openBob({ storage });
  await bob.send("secret");
  await settle();
  assert.deepEqual((await gateway.open({ userId: "cid" })).conversations.get(), []);
  const { deviceId } = chat.status.get();
  await chat.logout();
  assert.equal(gateway.requests("RevokeSessions")[0].deviceId, deviceId);
  assert.deepEqual([JSON.parse(await storage.dump()).length, texts(bob)], [1, []]);
  await assert.rejects(bob.send("late"), { reason: "CLOSED" });
  assert.equal((await gateway.open()).status.get().deviceId, deviceId);
});

test("the push token is sent once, and again after a restore", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  await chat.setPushToken({ provider: "apns", token: "t" });
  await settle();
  await gateway.reconnect(chat);
  assert.equal(gateway.requests("SetPushToken").length, 1);
  gateway.deviceRevision++;
  await gateway.reconnect(chat);
  assert.equal(gateway.requests("SetPushToken").length, 2);
});

test("a hello names where the cursor was before each restore, also after a restart", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  const [first, second] = [1_800_000_000_000_000n, 1_800_000_060_000_000n];
  await gateway.deliver(entry(1, "a"), entry(2, "b"));
  await gateway.reconnect(chat);
  assert.deepEqual(gateway.hellos.at(-1).earlierSeqs, []);
  Object.assign(gateway, { deviceRevision: first, processedThroughSeq: first });
  await gateway.reconnect(chat);
  await gateway.deliver({ ...entry(3, "c"), seq: first + 1n });
  Object.assign(gateway, { deviceRevision: second, processedThroughSeq: 2n });
  await gateway.reconnect(chat);
  const announced = [];
  chat.onMessage(({ text }) => announced.push(text));
  await gateway.deliver({ ...entry(4, "brought back"), seq: 3n }, { ...entry(5, "new"), seq: second + 1n });
  assert.deepEqual(announced, ["brought back", "new"]);
  await chat.close();
  await gateway.open();
  const { earlierSeqs, processedThroughSeq } = gateway.hellos.at(-1);
  assert.deepEqual([earlierSeqs, processedThroughSeq], [[2n, first + 1n, 3n], second + 1n]);
});

test("presence is watched while it has a subscriber, and is unknown while offline", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  const unsubscribe = chat.presence("bob").subscribe(() => {});
  chat.presence("cid").subscribe(() => {});
  chat.presence("not\nvalid").subscribe(() => {});
  await settle();
  await gateway.send({ presences: [{ userId: "bob", online: true }] });
  assert.equal(chat.presence("bob").get().online, true);
  await gateway.reconnect(chat);
  assert.equal(chat.presence("bob").get().online, undefined);
  unsubscribe();
  await settle();
  const watched = gateway.frames.flatMap(({ watchPresence }) => watchPresence?.userIds.join() ?? []);
  assert.deepEqual(watched, ["bob,cid", "bob,cid", "cid"]);
});

test("a logout deletes the stored data before it waits for the server", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const { chat, bob } = await gateway.openBob({ storage });
  await bob.send("secret");
  const release = gateway.hold("DeletePushToken");
  const loggedOut = chat.logout();
  await settle();
  await gateway.deliver(entry(200, "late"));
  assert.deepEqual([JSON.parse(await storage.dump()).length, gateway.acknowledged], [1, 0]);
  await release();
  await loggedOut;
});

test("a logout completes although the app closes the chat when its session is revoked", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const { chat, bob } = await gateway.openBob({ storage });
  await bob.send("secret");
  chat.status.subscribe(({ state }) => state === "stopped" && chat.close());
  gateway.handlers.RevokeSessions = () => gateway.send({ close: refusal("SESSION_REVOKED") });
  await chat.logout();
  assert.deepEqual([JSON.parse(await storage.dump()).length, texts(bob)], [1, []]);
});

test("a logout during the first connection attempt revokes the session and the push token", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open({ getToken: () => new Promise((resolve) => setTimeout(resolve, 500, "t")) });
  const loggedOut = chat.logout();
  await gateway.advance(500);
  await loggedOut;
  assert.deepEqual([gateway.requests("DeletePushToken").length, gateway.requests("RevokeSessions").length], [1, 1]);
});

test("a logout deletes the file cookie of an earlier page load", async (t) => {
  const gateway = new Gateway(t);
  const { mock } = t.mock.method(globalThis, "fetch", async () => ({
    status: 200,
    json: async () => ({ ticket: "t1" }),
  }));
  const first = await gateway.open({ getToken: () => "token" });
  await first.fileUrl({ uri: "kvraft://media/bob/f" });
  await first.close();
  await (await gateway.open({ getToken: () => "token" })).logout();
  const [url, { method }] = mock.calls.at(-1).arguments;
  assert.deepEqual([method, url], ["DELETE", "http://gateway.test/v1/tickets?ticket=t1"]);
});

test("a failure to connect names the address", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const chat = await gateway.open({ url: "http://gateway.test/v1" });
  assert.match(chat.status.get().error.message, /ws:\/\/gateway\.test\/v1\/v1\/device/);
});

test("a shared push token is taken back at each connection, and when another account logs out", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  await chat.setPushToken({ provider: "apns", token: "t", shared: true });
  await settle();
  await gateway.reconnect(chat);
  await (await gateway.open({ userId: "cyd" })).logout();
  await settle();
  assert.deepEqual(
    gateway.requests("SetPushToken").map(({ userId }) => userId),
    ["ann", "ann", "ann"],
  );
});
