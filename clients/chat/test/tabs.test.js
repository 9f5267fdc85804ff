import assert from "node:assert/strict";
import { test } from "node:test";
import { installBrowser } from "./browser.js";
import { BOB, entry, event, Gateway, numbered, observed, refusal, settle, statuses, texts } from "./gateway.js";

/** Opens tabs of one device. The first one leads. */
async function openTabs(t, count) {
  const gateway = new Gateway(t);
  const browser = installBrowser(t);
  gateway.storage = { ...gateway.storage, shared: true };
  const tabs = [];
  while (tabs.length < count) tabs.push(await gateway.openBob());
  return { gateway, browser, tabs };
}

test("tabs share one connection, its status and its messages", async (t) => {
  const { gateway, tabs } = await openTabs(t, 3);
  await gateway.deliver(entry(1, "in"));
  await tabs[1].bob.send("out");
  await settle();
  for (const { chat, bob } of tabs) {
    assert.deepEqual([chat.status.get().state, texts(bob), statuses(bob)], ["online", ["in", "out"], ["sent", "sent"]]);
  }
  await gateway.advance(20_000, 500);
  assert.deepEqual([gateway.sockets.length, gateway.attempts], [1, ["out"]]);
  await gateway.disconnect();
  assert.equal(tabs[2].chat.status.get().state, "offline");
});

test("a follower's calls, errors and subscriptions go through the leader", async (t) => {
  const { gateway, tabs } = await openTabs(t, 2);
  const { chat, bob } = tabs[1];
  const id = await bob.send("old");
  await settle();
  await bob.edit(id, "new");
  assert.deepEqual(texts(bob), ["new"]);
  gateway.handlers.ListDevices = () => ({ devices: [{ deviceId: "phone" }] });
  assert.equal((await chat.call("ListDevices", { userId: "ann" })).devices[0].deviceId, "phone");
  gateway.handlers.BlockUser = () => Promise.reject(refusal("TOO_MANY_BLOCKED"));
  await assert.rejects(chat.setBlocked("cid", true), { name: "ChatError", reason: "TOO_MANY_BLOCKED" });
  chat.presence("bob").subscribe(() => {});
  await settle();
  await gateway.send({ presences: [{ userId: "bob", online: true }] });
  assert.equal(chat.presence("bob").get().online, true);
});

test("another tab takes over the device, its outbox and the calls in flight", async (t) => {
  const { gateway, tabs } = await openTabs(t, 3);
  const releases = [gateway.hold("SendMessage"), gateway.hold("UpdateConversationSettings")];
  tabs[2].chat.presence("bob").subscribe(() => {});
  await tabs[0].bob.send("a");
  await tabs[2].bob.send("b");
  const muted = tabs[2].bob.mute();
  await gateway.deliver(entry(1, "in"));
  await tabs[0].chat.close();
  for (const release of releases) await release();
  await muted;
  const [first, second] = gateway.hellos;
  assert.deepEqual([second.deviceId, second.processedThroughSeq, gateway.connected.length], [first.deviceId, 1n, 1]);
  assert.deepEqual([texts(tabs[2].bob), gateway.history.length], [["in", "a", "b"], 2]);
  assert.equal(gateway.frames.filter(({ watchPresence }) => watchPresence).length, 2);
});

test("a new tab takes over from a suspended leader", async (t) => {
  const { gateway, browser, tabs } = await openTabs(t, 1);
  const resume = browser.suspend();
  const { bob } = await gateway.openBob();
  await bob.send("a");
  await gateway.advance(5_000);
  assert.deepEqual([statuses(bob), gateway.connected.length], [["sent"], 1]);
  resume();
  await tabs[0].bob.send("b");
  await settle();
  assert.deepEqual(gateway.attempts, ["a", "b"]);
});

test("a takeover does not undo a revocation, but a new tab connects", async (t) => {
  const { gateway, tabs } = await openTabs(t, 2);
  await gateway.send({ close: refusal("SESSION_REVOKED") });
  await tabs[0].chat.close();
  await gateway.advance(20_000, 500);
  assert.deepEqual([tabs[1].chat.status.get().state, gateway.sockets.length], ["stopped", 1]);
  await gateway.open();
  assert.equal(tabs[1].chat.status.get().state, "online");
});

test("a logout closes every tab", async (t) => {
  const { gateway, tabs } = await openTabs(t, 3);
  await gateway.deliver(entry(1, "in"));
  await tabs[1].chat.logout();
  await settle();
  for (const { chat, bob } of tabs) assert.deepEqual([chat.status.get().state, texts(bob)], ["closed", []]);
  assert.deepEqual([gateway.sockets.length, gateway.connected.length], [1, 0]);
});

test("different users and devices have their own connections", async (t) => {
  const { gateway } = await openTabs(t, 1);
  await gateway.open({ userId: "cid" });
  await gateway.open({ deviceId: "tablet" });
  assert.equal(gateway.connected.length, 3);
});

test("a visible tab takes over within 10 s from a leader that is suspended later", async (t) => {
  const { gateway, browser, tabs } = await openTabs(t, 2);
  await gateway.advance(20_000, 500);
  browser.suspend();
  await tabs[1].bob.send("a");
  await gateway.advance(10_000, 500);
  assert.deepEqual([statuses(tabs[1].bob), gateway.connected.length], [["sent"], 1]);
});

test("a tab that resumes after a takeover shows what it has missed, and does not disturb the leader", async (t) => {
  const { gateway, browser, tabs } = await openTabs(t, 1);
  const resume = browser.suspend({ hearsOfTakeover: false });
  const next = await gateway.openBob();
  await gateway.advance(5_000);
  gateway.connected[0].receive({ close: refusal("SESSION_SUPERSEDED") });
  await settle();
  await gateway.deliver(entry(1, "missed"));
  resume();
  await settle();
  for (const { chat, bob } of [tabs[0], next]) {
    assert.deepEqual([chat.status.get().state, texts(bob)], ["online", ["missed"]]);
  }
  await next.chat.close();
  await settle();
  assert.equal(gateway.connected.length, 1);
});

test("a leader that loses the lock does not write its old rows later", async (t) => {
  const { gateway, browser } = await openTabs(t, 0);
  const storage = Object.assign(observed(gateway.storage), { shared: true });
  await gateway.openBob({ storage });
  storage.isBroken = true;
  await gateway.deliver(entry(1, "deleted"));
  browser.suspend();
  const next = await gateway.openBob();
  gateway.changes = [{ target: BOB, entries: [{ ...entry(1, ""), deleted: true }] }];
  await gateway.advance(5_000);
  storage.isBroken = false;
  await gateway.advance(20_000, 500);
  assert.equal(next.bob.timeline.get().messages[0].type, "deleted");
  assert.doesNotMatch(await storage.dump(), new RegExp(btoa("deleted")));
});

test("tabs do not take the lock from one that is still loading", async (t) => {
  const { gateway } = await openTabs(t, 0);
  let delayMs = 0;
  const memory = gateway.storage;
  const slow = (load) => () => (delayMs ? new Promise((done) => setTimeout(done, delayMs)).then(load) : load());
  const open = (name) => memory.open(name).then((database) => ({ ...database, load: slow(database.load) }));
  gateway.storage = { shared: true, open };
  const first = await gateway.open();
  await gateway.open();
  delayMs = 12_000;
  const opened = gateway.open();
  await gateway.advance(11_000, 500);
  await first.close();
  await gateway.advance(13_000, 500);
  await opened;
  assert.equal(gateway.connected.length, 1);
});

test("a follower whose storage fails refuses a message, and the leader does not send it", async (t) => {
  const { gateway } = await openTabs(t, 1);
  const storage = Object.assign(observed(gateway.storage), { shared: true });
  const { bob } = await gateway.openBob({ storage });
  storage.isBroken = true;
  await assert.rejects(bob.send("a"), { reason: "STORAGE_FAILED" });
  await gateway.advance(3_000);
  assert.deepEqual(gateway.attempts, []);
});

test("a follower's reply keeps its quote if it crosses the confirmation, and a reload follows", async (t) => {
  const { gateway, browser, tabs } = await openTabs(t, 2);
  const confirm = gateway.hold("SendMessage");
  const id = await tabs[0].bob.send("question");
  await settle();
  const resume = browser.suspend({ tab: 1 });
  await confirm();
  const release = gateway.hold("SendMessage");
  await tabs[0].bob.send("slow");
  await gateway.advance(50);
  resume();
  assert.deepEqual(statuses(tabs[1].bob), ["pending"]);
  await tabs[1].bob.send({ text: "answer", replyTo: { id } });
  gateway.history.push(...numbered(103, 300));
  Object.assign(gateway, { revision: 300, mustReload: true });
  await gateway.deliver({ ...event(0, "synchronize", {}), seq: 0n, ephemeral: true });
  assert.ok(!texts(tabs[0].bob).includes("question"));
  await release();
  assert.deepEqual([gateway.attempts.at(-1), gateway.history.at(-1).message.replyToRevision], ["answer", 101n]);
});

test("the leader completes the logout of a tab that is gone", async (t) => {
  const { gateway, browser, tabs } = await openTabs(t, 2);
  const release = gateway.hold("RevokeSessions");
  tabs[1].chat.logout();
  await settle();
  browser.suspend({ tab: 1 });
  await release();
  assert.equal(tabs[0].chat.status.get().state, "closed");
});

test("a block can include groups, and the account shows that", async (t) => {
  const { gateway, tabs } = await openTabs(t, 2);
  const [{ chat }, scopes] = [tabs[1], new Map()];
  gateway.handlers.BlockUser = ({ blockedId, scope }) => void scopes.set(blockedId, scope || 1);
  gateway.handlers.UnblockUser = ({ blockedId }) => void scopes.delete(blockedId);
  gateway.handlers.ListBlockedUsers = () => ({
    blockedUsers: Array.from(scopes, ([userId, scope]) => ({ userId, scope })),
  });
  const lists = () => [chat.account.get().blocked, chat.account.get().blockedInGroups];
  await chat.setBlocked("cid", true);
  await chat.setBlocked("eve", true, { groups: true });
  assert.deepEqual(lists(), [["cid", "eve"], ["eve"]]);
  await chat.setBlocked("eve", false, { groups: true });
  assert.deepEqual(lists(), [["cid"], undefined]);
});

test("the leader runs the changes of a tab that has loaded the SDK of 0.9.0", async (t) => {
  const { gateway, tabs } = await openTabs(t, 1);
  const id = await tabs[0].bob.send("old");
  await settle();
  const channel = new BroadcastChannel('kvraft-chat ["http://gateway.test","ann",null]');
  channel.onmessage = () => {};
  for (const [method, name, ...args] of [
    ["EditMessage", "edit", "ubob", id, "new", false],
    ["DeleteMessage", "delete", "ubob", id, "ann"],
    ["UpdateConversationSettings", "mute", "ubob", undefined],
    ["BlockUser", "setBlocked", "bob", true, undefined],
  ]) {
    channel.postMessage({ type: "command", id: name, name, args });
    await settle();
    assert.equal(gateway.requests(method).length, 1, method);
  }
});
