import assert from "node:assert/strict";
import { test } from "node:test";
import { installBrowser } from "./browser.js";
import { entry, Gateway, refusal, settle, statuses, texts } from "./gateway.js";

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
