// Edits, deletions, mutes and blocks in the outbox, and the receipts around a block.
import assert from "node:assert/strict";
import { test } from "node:test";
import { BOB, entry, event, Gateway, listed, refusal, settle, statuses, texts } from "./gateway.js";

const own = (revision, text, fields) => entry(revision, text, { senderId: "ann", ...fields });
const WRITES = ["EditMessage", "DeleteMessage", "UpdateConversationSettings", "BlockUser", "UnblockUser"];
const writes = ({ calls }) => calls.map(({ method }) => method).filter((method) => WRITES.includes(method));
const waiting = (chat) => chat.unsentChanges.get().map(({ type }) => type);

/** Returns a chat that has two own messages, and has lost its connection. */
async function offline(t, options) {
  const gateway = new Gateway(t);
  gateway.history = [own(1, "a"), own(2, "b")];
  const opened = await gateway.openBob(options);
  gateway.network = "down";
  await gateway.disconnect();
  return { gateway, ...opened };
}

test("changes made offline show at once, outlast a restart, and are sent once and in order", async (t) => {
  const { gateway, ...first } = await offline(t);
  await first.bob.edit("m1", "new");
  await first.bob.delete("m2");
  await first.bob.mute();
  await first.chat.setBlocked("bob", true);
  await first.chat.close();

  const { chat, bob } = await gateway.openBob();
  const pending = () => bob.timeline.get().messages.map(({ changePending }) => changePending);
  assert.deepEqual(texts(bob), ["new", "deleted"]);
  assert.deepEqual(pending(), [true, true]);
  assert.ok(bob.state.get().mutedUntil);
  assert.deepEqual(chat.account.get().blocked, ["bob"]);
  assert.deepEqual(waiting(chat), ["edit", "delete", "mute", "block"]);

  await gateway.reconnect(chat);
  assert.deepEqual(writes(gateway), WRITES.slice(0, 4));
  assert.deepEqual(texts(bob), ["new", "deleted"]);
  assert.deepEqual(pending(), [undefined, undefined]);
  assert.deepEqual(waiting(chat), []);
});

test("the last of several changes shows", async (t) => {
  const { chat, bob } = await offline(t);
  for (const text of ["x", "a"]) await bob.edit("m1", text);
  for (const isBlocked of [true, false]) await chat.setBlocked("bob", isBlocked);
  assert.deepEqual(texts(bob), ["a", "b"]);
  assert.deepEqual(chat.account.get().blocked, []);
});

test("a refused edit is undone, and keeps its text until it is dismissed", async (t) => {
  const { gateway, chat, bob } = await offline(t);
  await bob.edit("m1", "new");
  gateway.handlers.EditMessage = () => Promise.reject(refusal("HISTORY_FULL"));
  await gateway.reconnect(chat);
  const [failed] = chat.unsentChanges.get();
  assert.deepEqual(texts(bob), ["a", "b"]);
  assert.deepEqual([failed.text, failed.error.reason], ["new", "HISTORY_FULL"]);
  assert.equal(chat.status.get().error.reason, "HISTORY_FULL");
  await chat.dismissChange(failed);
  assert.deepEqual(waiting(chat), []);
});

test("a refusal that its caller gets leaves nothing in the outbox", async (t) => {
  const gateway = new Gateway(t);
  const { chat, bob } = await gateway.openBob();
  gateway.handlers.UpdateConversationSettings = () => Promise.reject(refusal("TOO_MANY_SETTINGS"));
  await assert.rejects(bob.mute(), { reason: "TOO_MANY_SETTINGS" });
  assert.deepEqual(waiting(chat), []);
  assert.equal(bob.state.get().mutedUntil, undefined);
});

test("a message that is edited before its first attempt is sent with the new text", async (t) => {
  const { gateway, chat, bob } = await offline(t);
  await bob.edit(await bob.send("tpyo"), "typo");
  await gateway.reconnect(chat);
  assert.deepEqual(gateway.attempts, ["typo"]);
  assert.deepEqual(writes(gateway), []);
});

for (const [name, finish, expected] of [
  ["follows it", async () => {}, ["EditMessage"]],
  ["ends when it is deleted", (bob, id) => bob.delete(id), ["DeleteMessage"]],
]) {
  test(`the edit of a message with an unknown outcome ${name}`, async (t) => {
    const gateway = new Gateway(t);
    const { chat, bob } = await gateway.openBob();
    const release = gateway.hold("SendMessage");
    const id = await bob.send("tpyo");
    await settle();
    gateway.network = "down";
    await gateway.disconnect();
    await release();
    await bob.edit(id, "typo");
    assert.deepEqual(texts(bob), ["typo"]);
    await finish(bob, id);
    await gateway.reconnect(chat);
    await gateway.advance(1_000);
    assert.deepEqual(writes(gateway), expected);
    assert.deepEqual(waiting(chat), []);
  });
}

test("an edit that changes nothing is not sent", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [own(1, "a")];
  const { bob } = await gateway.openBob();
  await bob.edit("m1", "a");
  assert.deepEqual(writes(gateway), []);
});

test("an edit that cannot succeed is refused at once", async (t) => {
  const { bob } = await offline(t);
  await assert.rejects(bob.edit("m1", "x".repeat(65_537)), { reason: "INVALID_ARGUMENT" });
  await bob.delete("m2");
  await assert.rejects(bob.edit("m2", "x"), { reason: "MESSAGE_NOT_FOUND" });
});

test("without a storage, a change that is not sent rejects", async (t) => {
  const { gateway, chat, bob } = await offline(t, { storage: undefined });
  const refused = assert.rejects(bob.mute(), { reason: "OFFLINE", metadata: { applied: "unknown" } });
  await gateway.advance(10_000);
  await refused;
  await gateway.reconnect(chat);
});

test("receipts do not cover the messages that a block has dropped", async (t) => {
  const gateway = new Gateway(t);
  gateway.history = [own(1, "before"), own(2, "dropped"), own(3, "after")];
  const { bob } = await gateway.openBob();
  const droppedMessages = [{ userId: "bob", firstRevision: 2n, lastRevision: 2n }];
  await gateway.deliver(event(4, "delivered", { throughRevision: 3n }));
  gateway.changes.push({ target: BOB, conversation: { ...gateway.summary(), droppedMessages } });
  await gateway.deliver(event(5, "synchronize", {}));
  assert.deepEqual(statuses(bob), ["delivered", "sent", "delivered"]);
  await gateway.deliver(event(6, "read", { throughRevision: 3n }));
  assert.deepEqual(statuses(bob), ["read", "sent", "read"]);
});

for (const [readBy, status] of [
  [[], "sent"],
  [["cy"], "read"],
]) {
  test(`a group message that one member's block has dropped is ${status} with ${readBy.length} other readers`, async (t) => {
    const gateway = new Gateway(t);
    const target = { case: "groupId", value: "team" };
    const droppedMessages = [{ userId: "bob", firstRevision: 1n, lastRevision: 1n }];
    const lastEntry = own(1, "dropped", { destination: target });
    const change = listed({ conversation: target, lastEntry, deliveredRevision: 2n, droppedMessages });
    const readMarkers = ["bob", ...readBy].map((userId) => ({ userId, readRevision: 2n }));
    gateway.snapshot = [{ ...change, group: { memberCount: 3 }, readMarkers }];
    const { lastMessage } = (await gateway.open()).conversations.get()[0];
    assert.deepEqual([lastMessage.status, lastMessage.readBy], [status, readBy]);
  });
}
