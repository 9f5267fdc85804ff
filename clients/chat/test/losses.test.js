// Messages that the device's queue has dropped.
import assert from "node:assert/strict";
import { test } from "node:test";
import { installBrowser } from "./browser.js";
import { BOB, event, Gateway, observed, settle } from "./gateway.js";

const lost = (revision, lostMessages, conversation = BOB) =>
  event(revision, "synchronize", { conversation, lostMessages: BigInt(lostMessages) });
const shown = (chat) => chat.lostMessages.get().map(({ conversation, count }) => [conversation, count]);

test("losses add up by conversation, and remain after a reload until they are dismissed", async (t) => {
  const gateway = new Gateway(t);
  const first = await gateway.open();
  const counts = [];
  first.lostMessages.subscribe((losses) => counts.push(losses.length));
  await gateway.deliver(lost(1, 0));
  await gateway.deliver(lost(2, 300), lost(3, 1, { case: "groupId", value: "team" }), lost(4, 7, { case: undefined }));
  await gateway.deliver(lost(5, 9));
  assert.deepEqual([counts, gateway.acknowledged], [[0, 3, 3], 5]);
  await first.close();

  const second = await gateway.open();
  assert.deepEqual(shown(second), [
    [undefined, 7],
    [{ groupId: "team" }, 1],
    [{ peerId: "bob" }, 309],
  ]);
  for (const each of second.lostMessages.get()) await second.dismissLostMessages(each);
  await second.close();
  assert.deepEqual(shown(await gateway.open()), []);
});

test("a loss is acknowledged only once it is stored, and counts once", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const chat = await gateway.open({ storage });
  storage.isBroken = true;
  await gateway.deliver(lost(1, 3));
  assert.equal(gateway.acknowledged, 0);
  await gateway.reconnect(chat);
  storage.isBroken = false;
  gateway.seq = 0;
  await gateway.deliver(lost(1, 3));
  assert.deepEqual([shown(chat), gateway.acknowledged], [[[{ peerId: "bob" }, 3]], 1]);
});

test("any tab can dismiss a loss, but not one that it has yet to show", async (t) => {
  const gateway = new Gateway(t);
  installBrowser(t);
  gateway.storage.shared = true;
  const [leader, follower] = [await gateway.open(), await gateway.open()];
  await gateway.deliver(lost(1, 3));
  const [outdated] = follower.lostMessages.get();
  await gateway.deliver(lost(2, 1));
  await follower.dismissLostMessages(outdated);
  assert.deepEqual(shown(follower), [[{ peerId: "bob" }, 4]]);
  await follower.dismissLostMessages(follower.lostMessages.get()[0]);
  await settle();
  assert.deepEqual([shown(leader), shown(follower)], [[], []]);
});
