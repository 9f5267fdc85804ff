// A phone's life cycle: late hellos, the background, slow links, wrong clocks, cached tokens and logouts.
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { ConnectDeviceResponseSchema } from "../dist/gen/kvraft/v1/device_pb.js";
import { connect, memoryStorage, resumeLogouts } from "../dist/index.js";
import { installBrowser } from "./browser.js";
import { bytes, DAY, entry, Gateway, jwt, refusal, START, settle, texts, timestamp } from "./gateway.js";

const backgrounds = ({ frames }) => frames.flatMap(({ hello, background }) => hello?.background ?? background ?? []);
const reason = (chat) => chat.status.get().error?.reason;

/** Returns a `getToken` that keeps a token until it expires or a refresh is forced. */
function provider(gateway, lifetimeS, claims = {}) {
  let cached;
  const getToken = ({ forceRefresh } = {}) => {
    const iat = Math.floor((Date.now() + gateway.clockOffsetMs) / 1000);
    if (forceRefresh || !(cached?.exp > iat)) cached = { iat, exp: iat + lifetimeS, jti: getToken.calls, ...claims };
    getToken.calls++;
    return jwt(cached);
  };
  return Object.assign(getToken, { calls: 0 });
}

/** Serves `fetch` with `respond(method, request)`, and returns the calls. */
function serveHttp(t, respond) {
  const calls = [];
  t.mock.method(globalThis, "fetch", async (url, { body }) => {
    const response = respond(url.split("/").at(-1));
    calls.push([url.split("/").at(-1), JSON.parse(body)]);
    return response;
  });
  return calls;
}

function httpError(status, name) {
  const value = Buffer.from([10, name.length, ...bytes(name)]).toString("base64url");
  return Response.json({ message: name, details: [{ type: "google.rpc.ErrorInfo", value }] }, { status });
}

test("a hello names the last epoch, also after a reload", async (t) => {
  const gateway = new Gateway(t);
  gateway.epoch = 7n;
  await (await gateway.open()).close();
  await gateway.open();
  assert.deepEqual(
    gateway.hellos.map(({ previousEpoch }) => previousEpoch),
    [0n, 7n],
  );
});

test("a fenced hello is repeated at once with the session's epoch, and not without end", async (t) => {
  const gateway = new Gateway(t);
  gateway.refuseHello = refusal("SESSION_OPEN", { metadata: { epoch: "9" } });
  const chat = await gateway.open();
  assert.deepEqual(
    gateway.hellos.map(({ previousEpoch }) => previousEpoch),
    [0n, 9n, 9n, 9n],
  );
  assert.equal(chat.status.get().state, "offline");
  gateway.refuseHello = undefined;
  await gateway.advance(500);
  assert.equal(chat.status.get().state, "online");
});

test("a refused device lists the others, removes one and connects", async (t) => {
  const gateway = new Gateway(t);
  const devices = [{ deviceId: "old", createTime: "2029-01-01T00:00:00Z", lastSeenTime: "2030-01-01T00:00:00Z" }];
  const calls = serveHttp(t, (method) => Response.json(method === "ListDevices" ? { devices } : {}));
  gateway.refuseHello = refusal("TOO_MANY_DEVICES");
  const chat = await gateway.open();
  assert.equal(gateway.hellos[0].replaceIdleDevice, true);
  const [{ deviceId, lastSeenTime, connected }] = await chat.listDevices();
  assert.deepEqual([deviceId, lastSeenTime, connected], ["old", START, false]);
  gateway.refuseHello = undefined;
  await chat.removeDevice("old");
  await settle();
  assert.deepEqual(
    [calls[1], chat.status.get().state],
    [["RemoveDevice", { userId: "ann", deviceId: "old" }], "online"],
  );
});

test("AppState reports the background, and a return checks the connection at once", async (t) => {
  const gateway = new Gateway(t);
  const listeners = new Set();
  const addEventListener = (_, listener) => listeners.add(listener) && { remove: () => listeners.delete(listener) };
  const change = (state) => Promise.all([...listeners].map((listener) => listener(state))).then(settle);
  const chat = await gateway.open({ appState: { currentState: "background", addEventListener } });
  for (const state of ["active", "inactive", "background"]) await change(state);
  assert.deepEqual(backgrounds(gateway), [true, false, true]);
  gateway.network = "silent";
  await change("active");
  await gateway.advance(5_100);
  assert.equal(chat.status.get().state, "offline");
  await chat.close();
  assert.equal(listeners.size, 0);
});

test("the page's visibility reports the background", async (t) => {
  const gateway = new Gateway(t);
  globalThis.document = Object.assign(new EventTarget(), { hidden: false });
  t.after(() => delete globalThis.document);
  await gateway.open();
  document.hidden = true;
  document.dispatchEvent(new Event("visibilitychange"));
  await settle();
  assert.deepEqual(backgrounds(gateway), [false, true]);
});

test("a device is in the background only if all its tabs are", async (t) => {
  const gateway = new Gateway(t);
  installBrowser(t);
  gateway.storage = { ...gateway.storage, shared: true };
  const tabs = [await gateway.open(), await gateway.open()];
  tabs[0].setBackground(true);
  await settle();
  assert.deepEqual(backgrounds(gateway), [false]);
  tabs[1].setBackground(true);
  await settle();
  assert.deepEqual(backgrounds(gateway), [false, true]);
});

for (const [handshakeMs, attempts] of [
  [9_000, 1],
  [20_000, 3],
]) {
  test(`a handshake of ${handshakeMs} ms completes`, async (t) => {
    const gateway = new Gateway(t);
    gateway.handshakeMs = handshakeMs;
    const chat = await gateway.open();
    await gateway.advance(60_000, 250);
    assert.deepEqual([chat.status.get().state, gateway.sockets.length], ["online", attempts]);
  });
}

/** Connects, and then loses the gateway. Returns the chat, and the start of each later handshake after the first one's. */
async function loseGateway(gateway, afterwards) {
  const chat = await gateway.open();
  await gateway.advance(gateway.handshakeMs);
  Object.assign(gateway, afterwards);
  await gateway.disconnect();
  return { chat, starts: () => gateway.sockets.slice(1).map(({ time }) => time - gateway.sockets[1].time) };
}

for (const lostHandshakes of [1, 2]) {
  test(`a device is back within 5 s if a proxy sends ${lostHandshakes} of its handshakes to a crashed gateway`, async (t) => {
    const gateway = new Gateway(t);
    let toLose = 0;
    function WebSocket() {
      gateway.handshakeMs = toLose-- > 0 ? DAY : 100;
      return new gateway.WebSocket();
    }
    const chat = await gateway.open({ WebSocket });
    for (let crashes = 1; crashes <= 3; crashes++) {
      await gateway.advance(6_000);
      toLose = lostHandshakes;
      await gateway.disconnect();
      await gateway.advance(5_000);
      const unclosed = gateway.sockets.filter(({ readyState }) => readyState !== 3);
      assert.deepEqual([chat.status.get().state, gateway.hellos.length, unclosed.length], ["online", 1 + crashes, 1]);
    }
  });
}

for (const [before, after, expected] of [
  [100, 900, [0]],
  [100, 1_900, [0, 1_000]],
  [100, 11_000, [0, 1_000, 3_000]],
  [1_000, 2_500, [0]],
  [5_000, 11_000, [0]],
]) {
  test(`after a handshake of ${before} ms, one of ${after} ms completes at attempt ${expected.length}`, async (t) => {
    const gateway = new Gateway(t);
    gateway.handshakeMs = before;
    const { chat, starts } = await loseGateway(gateway, { handshakeMs: after });
    await gateway.advance(15_000);
    assert.deepEqual([chat.status.get().state, starts(), gateway.hellos.length], ["online", expected, 2]);
  });
}

/** Makes the gateway the platform's network, on which each HTTP request takes the next of these times, or the last. */
function serveProbes(t, gateway, ...delaysMs) {
  const before = globalThis.WebSocket;
  const { handshakeMs } = gateway;
  globalThis.WebSocket = function WebSocket() {
    gateway.handshakeMs = gateway.lostHandshakes-- > 0 ? DAY : handshakeMs;
    return new gateway.WebSocket();
  };
  t.after(() => Object.assign(globalThis, { WebSocket: before }));
  return t.mock.method(globalThis, "fetch", () => {
    const delayMs = delaysMs.length > 1 ? delaysMs.shift() : delaysMs[0];
    return new Promise((resolve) => delayMs < Infinity && setTimeout(resolve, delayMs, new Response("ok")));
  }).mock;
}

for (const [name, faults, probesMs, expected] of [
  ["a lost first handshake", { lostHandshakes: 1 }, [50], [0, 1_100]],
  ["a lost handshake and probe", { lostHandshakes: 1 }, [Infinity, 50], [0, 2_100]],
  ["three lost handshakes", { lostHandshakes: 3 }, [50], [0, 1_100, 2_100, 4_100]],
  ["five lost handshakes", { lostHandshakes: 5 }, [50], [0, 1_100, 2_100, 4_100, 5_200, 6_200]],
  ["a slow network", { handshakeMs: 9_000 }, [3_000], [0]],
  ["slow WebSockets", { handshakeMs: 9_000 }, [50], [0, 1_100, 2_100, 4_100, 5_200, 6_200, 8_200]],
]) {
  test(`HTTP requests show when to replace a handshake: ${name}`, async (t) => {
    const gateway = Object.assign(new Gateway(t), faults);
    const probes = serveProbes(t, gateway, ...probesMs);
    const chat = await gateway.open({ WebSocket: undefined });
    await gateway.advance(20_000, 50);
    const starts = gateway.sockets.map(({ time }) => time - START);
    assert.deepEqual([chat.status.get().state, starts, gateway.hellos.length], ["online", expected, 1]);
    for (const [url, { signal }] of probes.calls.map((call) => call.arguments)) {
      assert.deepEqual([url, signal.aborted], ["http://gateway.test/livez", true]);
    }
  });
}

test("an outage causes few probes, and an application's own WebSocket class none", async (t) => {
  const gateway = Object.assign(new Gateway(t), { network: "silent" });
  const probes = serveProbes(t, gateway, Infinity);
  await gateway.open();
  await gateway.open({ WebSocket: undefined, userId: "bob" });
  await gateway.advance(120_000, 250);
  assert.equal(probes.callCount(), 12);
});

test("an outage of any length replaces only two handshakes", async (t) => {
  const gateway = new Gateway(t);
  const { starts } = await loseGateway(gateway, { network: "silent" });
  await gateway.advance(300_000, 250);
  const gaps = starts().map((start, index, all) => all[index + 1] - start);
  assert.deepEqual(
    gaps.filter((gap) => gap < 12_000),
    [1_000, 2_000],
  );
});

test("a handshake on a new network is not compared with those on the last one", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  gateway.handshakeMs = 4_000;
  chat.retryNow({ newNetwork: true });
  await gateway.advance(4_000);
  assert.deepEqual([chat.status.get().state, gateway.sockets.length], ["online", 2]);
});

test("a return of the network replaces a handshake that hangs", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "silent";
  const chat = await gateway.open();
  await gateway.reconnect(chat);
  assert.equal(chat.status.get().state, "online");
});

test("a frame may take any time while its parts keep arriving", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const text = "x".repeat(6_000);
  const deliveries = [{ seq: 1n, unread: {}, ...entry(200, text) }];
  const frame = toBinary(ConnectDeviceResponseSchema, create(ConnectDeviceResponseSchema, { deliveries }));
  const [socket] = gateway.sockets;
  t.mock.method(socket, "send", () => {}); // pongs wait behind the frame
  for (let start = 0; start < frame.length; start += 500) {
    await gateway.advance(5_000, 500);
    await gateway.send({ part: frame.slice(start, start + 500), isLastPart: start + 500 >= frame.length });
  }
  assert.deepEqual([texts(bob), gateway.connected], [[text], [socket]]);
});

test("a ping may wait behind a large request", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  t.mock.method(gateway.sockets[0], "send", () => {});
  await bob.send("x".repeat(60_000));
  await gateway.advance(15_000, 500);
  assert.equal(gateway.sockets.length, 1);
});

test("a call that keeps failing shows in the status until it succeeds", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  const { SendMessage } = gateway.handlers;
  gateway.handlers.SendMessage = () => Promise.reject(refusal("OVERLOADED", { retryAfterMs: 100n }));
  await bob.send("hello");
  await settle();
  assert.equal(reason(chat), undefined);
  await gateway.advance(5_000);
  assert.deepEqual([chat.status.get().state, reason(chat)], ["online", "OVERLOADED"]);
  gateway.handlers.SendMessage = SendMessage;
  await gateway.advance(10_000, 500);
  assert.equal(reason(chat), undefined);
});

for (const clockOffsetMs of [-60_000, -299_000, 3_600_000]) {
  test(`deadlines follow the server's clock, which is ${clockOffsetMs} ms ahead`, async (t) => {
    const gateway = new Gateway(t);
    gateway.clockOffsetMs = clockOffsetMs;
    const getToken = provider(gateway, 300);
    const { bob } = await gateway.openBob({ getToken });
    await gateway.deliver(entry(200, "brief", { disappearTime: timestamp(START + clockOffsetMs + 30_000) }));
    await gateway.advance(29_000, 1_000);
    assert.deepEqual(texts(bob), ["brief"]);
    await gateway.advance(2_000, 1_000);
    assert.deepEqual([texts(bob), getToken.calls], [[], 1]);
  });
}

test("a provider that caches tokens of 60 s is made to replace each one in time", async (t) => {
  const gateway = new Gateway(t);
  await gateway.open({ getToken: provider(gateway, 60) });
  for (let second = 0; second < 190; second++) {
    await gateway.advance(1_000, 1_000);
    const token = gateway.frames.map(({ hello, refreshToken }) => hello?.token ?? refreshToken).findLast(Boolean);
    const { exp } = JSON.parse(Buffer.from(token.split(".")[1], "base64url"));
    assert.ok(exp * 1_000 > Date.now() + 10_000, `after ${second} s`);
  }
});

test("a refused token is not taken from the provider's cache again", async (t) => {
  const gateway = new Gateway(t);
  await gateway.open({ getToken: provider(gateway, 86_400) });
  await gateway.send({ close: refusal("CREDENTIALS_INVALID") });
  await gateway.advance(500);
  assert.equal(new Set(gateway.hellos.map(({ token }) => token)).size, 2);
});

test("getToken has no argument as long as it returns new tokens", async (t) => {
  const gateway = new Gateway(t);
  const getToken = t.mock.fn(() => jwt({ exp: Date.now() / 1_000 + 60 }));
  await gateway.open({ getToken });
  await gateway.advance(40_000, 1_000);
  await gateway.send({ close: refusal("CREDENTIALS_INVALID") });
  await gateway.advance(500);
  assert.deepEqual(
    getToken.mock.calls.map((call) => call.arguments),
    [[], [], []],
  );
});

for (const [outcome, getToken] of [
  ["another audience's token", (aud = "chat") => jwt({ aud })],
  ["an exception", (aud = "chat") => jwt({ aud: aud.toLowerCase() })],
]) {
  test(`a getToken with a parameter of its own works although the argument gives ${outcome}`, async (t) => {
    const gateway = new Gateway(t);
    await gateway.open({ getToken });
    await gateway.send({ close: refusal("CREDENTIALS_INVALID") });
    await gateway.advance(500);
    assert.deepEqual(
      gateway.hellos.map(({ token }) => token),
      [getToken(), getToken()],
    );
  });
}

test("a Web Push subscription takes only alerts", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  for (const token of ['{"endpoint":"https://push.test/1"}', "740f"]) {
    await chat.setPushToken({ provider: "mine", token });
    await settle();
  }
  assert.deepEqual(
    gateway.requests("SetPushToken").map(({ token }) => token.alertsOnly),
    [true, false],
  );
});

/** Logs out while the network is down. */
async function logOutOffline(t, respond) {
  const gateway = new Gateway(t);
  const calls = serveHttp(t, () => {
    if (gateway.network === "down") throw new TypeError("offline");
    return respond();
  });
  const getToken = provider(gateway, 3_600, { dev: "phone" });
  const chat = await gateway.open({ getToken });
  gateway.network = "down";
  await gateway.disconnect();
  await chat.logout();
  assert.deepEqual([chat.status.get().state, reason(chat)], ["closed", "LOGOUT_PENDING"]);
  await gateway.advance(60_000, 1_000);
  gateway.network = "up";
  return { gateway, chat, calls, getToken };
}

test("a logout while offline completes when the network returns", async (t) => {
  const { gateway, chat, calls, getToken } = await logOutOffline(t, () => Response.json({}));
  await gateway.advance(60_000, 1_000);
  assert.deepEqual(calls, [["RevokeSessions", { userId: "ann", deviceId: "phone", stolen: true }]]);
  assert.deepEqual([reason(chat), getToken.calls], [undefined, 1]);
});

test("a logout whose token has expired meanwhile says so", async (t) => {
  const { gateway, chat, calls } = await logOutOffline(t, () => httpError(401, "CREDENTIALS_INVALID"));
  await gateway.advance(60_000, 1_000);
  assert.deepEqual([calls.length, reason(chat)], [1, "LOGOUT_INCOMPLETE"]);
});

/** Returns the storage of an app that was killed during a logout, and a function that returns its stored values. */
async function killDuringLogout(t, network, respond) {
  const gateway = new Gateway(t);
  const [memory, copy, names] = [gateway.storage, memoryStorage(), new Set()];
  const storage = { open: (name) => names.add(name) && memory.open(name) };
  const calls = serveHttp(t, () => (gateway.network === "up" ? respond() : Promise.reject(new TypeError("offline"))));
  const getToken = provider(gateway, 3_600, { dev: "phone" });
  const chat = await gateway.open({ getToken, storage });
  gateway.network = network;
  if (network === "down") await gateway.disconnect();
  const loggedOut = chat.logout();
  await settle();
  for (const name of names) await (await copy.open(name)).write(new Map(await (await memory.open(name)).load()));
  await gateway.advance(30_000, 1_000);
  await loggedOut;
  await (await gateway.open({ getToken, storage })).close(); // ends the retries of this process
  Object.assign(gateway, { network: "up", storage: copy });
  calls.length = 0;
  const stored = async () => String(await Promise.all([...names].map(async (name) => (await copy.open(name)).load())));
  return { gateway, calls, getToken, stored, options: { url: "http://gateway.test/", storage: copy } };
}

const REVOKED = [["RevokeSessions", { userId: "ann", deviceId: "phone", stolen: true }]];

for (const network of ["down", "silent"]) {
  test(`a logout while the network is ${network} completes after a restart, and leaves no token`, async (t) => {
    const { calls, options, stored } = await killDuringLogout(t, network, () => Response.json({}));
    await resumeLogouts(options);
    await resumeLogouts(options);
    assert.deepEqual(calls, REVOKED);
    assert.doesNotMatch(await stored(), /e30\./);
  });
}

test("another user's login completes the logout of an earlier run", async (t) => {
  const { gateway, calls } = await killDuringLogout(t, "down", () => Response.json({}));
  const chat = await gateway.open({ userId: "bob" });
  await gateway.advance(1_000);
  assert.deepEqual([calls, reason(chat)], [REVOKED, undefined]);
});

test("the same device's login cancels the logout of an earlier run", async (t) => {
  const { gateway, calls, getToken, options } = await killDuringLogout(t, "down", () => Response.json({}));
  await gateway.open({ getToken });
  await gateway.advance(60_000, 1_000);
  await resumeLogouts(options);
  assert.deepEqual(calls, []);
});

for (const call of ["resumeLogouts", "connect"]) {
  test(`${call} reports a logout of an earlier run whose token has expired`, async (t) => {
    const { gateway, options } = await killDuringLogout(t, "down", () => httpError(401, "CREDENTIALS_INVALID"));
    if (call === "resumeLogouts") return assert.rejects(resumeLogouts(options), { reason: "LOGOUT_INCOMPLETE" });
    const chat = await gateway.open({ userId: "bob" });
    await gateway.advance(1_000);
    assert.equal(reason(chat), "LOGOUT_INCOMPLETE");
  });
}

test("a pending logout does not end the next login", async (t) => {
  const { gateway, calls, getToken } = await logOutOffline(t, () => Response.json({}));
  await gateway.open({ getToken });
  await gateway.advance(60_000, 1_000);
  assert.deepEqual(calls, []);
});

test("a pending logout outlasts the login and the logout of another device", async (t) => {
  const { gateway, chat, calls } = await logOutOffline(t, () => Response.json({}));
  gateway.network = "down";
  await (await gateway.open({ getToken: provider(gateway, 3_600, { dev: "other" }) })).logout();
  assert.equal(reason(chat), "LOGOUT_PENDING");
  gateway.network = "up";
  await gateway.advance(60_000, 1_000);
  assert.deepEqual([calls.map(([, { deviceId }]) => deviceId).sort(), reason(chat)], [["other", "phone"], undefined]);
});

for (const [dev, revoked] of [
  ["phone", 0],
  ["other", 1],
]) {
  test(`a pending logout waits for the late token of the next login, whose device is ${dev}`, async (t) => {
    const { gateway, calls } = await logOutOffline(t, () => Response.json({}));
    const readyTime = Date.now() + 30_000;
    await gateway.open({
      getToken: () => (Date.now() < readyTime ? Promise.reject(new Error("later")) : jwt({ dev })),
    });
    await gateway.advance(90_000, 1_000);
    assert.equal(calls.length, revoked);
  });
}

for (const operation of ["write", "clear"]) {
  test(`a logout reaches the server and frees the lock although a ${operation} never ends`, async (t) => {
    const gateway = new Gateway(t);
    installBrowser(t);
    const calls = serveHttp(t, () => Response.json({}));
    let isHung = false;
    const hanging = (database) => ({
      ...database,
      [operation]: (rows) => (isHung ? new Promise(() => {}) : database[operation](rows)),
    });
    const storage = { shared: true, open: (name) => gateway.storage.open(name).then(hanging) };
    const chat = await connect({ url: "http://gateway.test", userId: "ann", storage, WebSocket: gateway.WebSocket });
    await settle();
    isHung = true;
    await gateway.deliver(entry(1, "a"));
    gateway.network = "down";
    await gateway.disconnect();
    let outcome;
    chat.logout().catch((error) => (outcome = error.reason));
    await settle();
    assert.equal(calls[0]?.[0], "RevokeSessions");
    await gateway.advance(40_000, 1_000);
    assert.equal(outcome, "STORAGE_FAILED");
    const name = `kvraft-chat ${JSON.stringify(["http://gateway.test", "ann", null])}`;
    assert.ok(await navigator.locks.request(name, { ifAvailable: true }, (lock) => lock));
  });
}

for (const [clock, clockOffsetMs, left] of [
  ["was corrected", 0, ["brief"]],
  ["is still slow", 299_000, []],
]) {
  test(`a message disappears by the server's time after a start with a clock that ${clock}`, async (t) => {
    const gateway = new Gateway(t);
    gateway.clockOffsetMs = 299_000;
    const first = await gateway.open();
    await gateway.deliver(entry(200, "brief", { disappearTime: timestamp(START + 299_000 + 60_000) }));
    await first.close();
    t.mock.timers.tick(299_000);
    gateway.clockOffsetMs = clockOffsetMs;
    const { bob } = await gateway.openBob();
    assert.deepEqual(texts(bob), left);
    await gateway.advance(61_000, 1_000);
    assert.deepEqual(texts(bob), []);
  });
}

test("a logout also revokes a token without a dev claim", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open({ getToken: provider(gateway, 3_600) });
  await chat.logout();
  assert.equal(gateway.requests("RevokeSessions")[0].stolen, true);
  assert.equal(reason(chat), undefined);
});
