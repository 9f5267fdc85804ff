// An outbox that only memory has, as in a Node script.
import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage } from "../dist/index.js";
import { entry, Gateway, refusal, settle, statuses } from "./gateway.js";

const NO_STORAGE = { storage: undefined };

/** Returns a function that returns "waiting", "resolved" or the reason of the rejection. */
function watch(promise) {
  let outcome = "waiting";
  promise.then(
    () => (outcome = "resolved"),
    (error) => (outcome = error.reason),
  );
  return () => outcome;
}

test("without a storage, a send resolves when the server has the message", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob(NO_STORAGE);
  const release = gateway.hold("SendMessage");
  const outcome = watch(bob.send("a"));
  await gateway.advance(1_000);
  assert.equal(outcome(), "waiting");
  await release();
  assert.equal(outcome(), "resolved");
});

test("without a storage, a send rejects with the server's refusal", async (t) => {
  const gateway = new Gateway(t);
  gateway.handlers.SendMessage = () => Promise.reject(refusal("USER_NOT_FOUND"));
  const { bob } = await gateway.openBob(NO_STORAGE);
  await assert.rejects(bob.send("a"), { reason: "USER_NOT_FOUND" });
  assert.deepEqual(statuses(bob), ["failed"]);
});

test("without a storage, a send rejects after 10 s offline, and its message is still sent later", async (t) => {
  const gateway = new Gateway(t);
  gateway.network = "down";
  const { chat, bob } = await gateway.openBob(NO_STORAGE);
  const rejected = assert.rejects(bob.send("a"), { reason: "OFFLINE", metadata: { applied: "unknown" } });
  await gateway.advance(10_000, 500);
  await rejected;
  await gateway.reconnect(chat);
  assert.deepEqual(statuses(bob), ["sent"]);
});

test("without a storage, a send and a close reject if the chat stops", async (t) => {
  const gateway = new Gateway(t);
  gateway.refuseHello = { reason: "TOO_MANY_DEVICES" };
  const { chat, bob } = await gateway.openBob(NO_STORAGE);
  await assert.rejects(bob.send("a"), { reason: "TOO_MANY_DEVICES" });
  await assert.rejects(chat.close(), { reason: "TOO_MANY_DEVICES" });
});

test("the refusal of a send that nobody awaits is no unhandled rejection", async (t) => {
  const gateway = new Gateway(t);
  gateway.handlers.SendMessage = () => Promise.reject(refusal("USER_NOT_FOUND"));
  const { bob } = await gateway.openBob(NO_STORAGE);
  bob.send("a");
  await gateway.advance(100);
  assert.deepEqual(statuses(bob), ["failed"]);
});

for (const [name, createStorage] of Object.entries({ "no storage": () => undefined, memoryStorage })) {
  test(`with ${name}, close first sends the outbox, for as long as that makes progress`, async (t) => {
    const gateway = new Gateway(t);
    gateway.handlers.SendMessage = (request) =>
      new Promise((resolve) => setTimeout(() => resolve(gateway.accept(request)), 6_000));
    const { chat, bob } = await gateway.openBob({ storage: createStorage() });
    for (const text of ["a", "b", "c"]) bob.send(text);
    const outcome = watch(chat.close());
    await gateway.advance(17_000, 500);
    assert.equal(outcome(), "waiting");
    await gateway.advance(2_000, 500);
    assert.deepEqual([outcome(), gateway.history.length], ["resolved", 3]);
  });

  test(`with ${name}, close rejects if the gateway is unreachable, and closes`, async (t) => {
    const gateway = new Gateway(t);
    gateway.network = "down";
    const { chat, bob } = await gateway.openBob({ storage: createStorage() });
    bob.send("a");
    const outcome = watch(chat.close());
    await gateway.advance(10_000, 500);
    assert.deepEqual([outcome(), chat.status.get().state], ["OFFLINE", "closed"]);
  });

  test(`with ${name}, close rejects if the server refuses a pending message`, async (t) => {
    const gateway = new Gateway(t);
    gateway.handlers.SendMessage = () => Promise.reject(refusal("HISTORY_FULL"));
    const { chat, bob } = await gateway.openBob({ storage: createStorage() });
    bob.send("a");
    await assert.rejects(chat.close(), { reason: "HISTORY_FULL" });
  });
}

test("close also sends a read marker, a reaction and a push token", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [entry(1, "a")];
  const { chat, bob } = await gateway.openBob(NO_STORAGE);
  gateway.network = "down";
  await gateway.disconnect();
  bob.markRead();
  await bob.react({ revision: 1 }, "👍");
  await chat.setPushToken({ provider: "apns", token: "740f" });
  const closed = chat.close();
  await gateway.reconnect(chat);
  await closed;
  for (const method of ["MarkRead", "SetReaction", "SetPushToken"]) assert.equal(gateway.requests(method).length, 1);
});

test("a logout does not wait for the outbox", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob(NO_STORAGE);
  gateway.hold("SendMessage");
  const outcome = watch(bob.send("a"));
  await settle();
  await chat.logout();
  await settle();
  assert.equal(outcome(), "CLOSED");
});

test("with memoryStorage, close rejects for a message that failed earlier, unless it was discarded", async (t) => {
  const gateway = new Gateway(t);
  gateway.handlers.SendMessage = () => Promise.reject(refusal("USER_NOT_FOUND"));
  for (const isDiscarded of [false, true]) {
    const { chat, bob } = await gateway.openBob({ storage: memoryStorage() });
    const id = await bob.send("a");
    await gateway.advance(1_500);
    if (isDiscarded) await bob.discard(id);
    const outcome = watch(chat.close());
    await gateway.advance(100);
    assert.deepEqual([outcome(), chat.status.get().state], [isDiscarded ? "resolved" : "USER_NOT_FOUND", "closed"]);
  }
});

test("close does not repeat the rejection of a send, but reports the failure of its retry", async (t) => {
  const gateway = new Gateway(t);
  gateway.handlers.SendMessage = () => Promise.reject(refusal("USER_NOT_FOUND"));
  for (const isRetried of [false, true]) {
    const { chat, bob } = await gateway.openBob(NO_STORAGE);
    await assert.rejects(bob.send("a"), { reason: "USER_NOT_FOUND" });
    if (isRetried) await bob.retry(bob.timeline.get().messages[0].id);
    await gateway.advance(1_500);
    const outcome = watch(chat.close());
    await gateway.advance(100);
    assert.equal(outcome(), isRetried ? "USER_NOT_FOUND" : "resolved");
  }
});
