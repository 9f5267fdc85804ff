// A queued receipt can overtake a message that was sent over HTTP, or by another device through another cell.
import assert from "node:assert/strict";
import { test } from "node:test";
import { BOB, DAY, entry, event, Gateway, observed, range, START, statuses, timestamp } from "./gateway.js";

const receipt = (...messageIds) => entry(0, "", { contentType: 6, receipt: { messageIds } });
const own = entry(5, "hello", { senderId: "ann" });

test("a receipt counts for a message that is synchronized later", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  const release = gateway.hold("Synchronize");
  const synchronize = { ...event(0, "synchronize", {}), seq: 0n, ephemeral: true };
  await gateway.deliver(synchronize);
  gateway.changes.push({ target: BOB, entries: [own] });
  await gateway.deliver(synchronize, receipt("m5"));
  await release();
  assert.deepEqual(statuses(bob), ["delivered"]);
});

test("a receipt counts for a message that is delivered after a restart", async (t) => {
  const gateway = new Gateway(t);
  const chat = await gateway.open();
  await gateway.deliver(receipt("m5"));
  await chat.close();
  const { bob } = await gateway.openBob();
  await gateway.deliver(own, entry(6, "later", { senderId: "ann" }));
  assert.deepEqual(statuses(bob), ["delivered", "sent"]);
});

test("a receipt does not count for a later message that reuses the ID", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  await gateway.deliver(receipt("m5"), { ...own, acceptTime: timestamp(START + DAY) });
  assert.deepEqual(statuses(bob), ["sent"]);
});

test("only the newest receipts for unknown messages are stored", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  await gateway.open({ storage });
  await gateway.deliver(receipt(...range(1, 1_000).map((number) => `unknown${number}`)));
  const expected = range(901, 1_000).map((number) => `unknown${number}`);
  assert.deepEqual((await storage.dump()).match(/unknown\d+/g), expected);
});
