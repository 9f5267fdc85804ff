// What 0.9.0 stores only in rare states, which its golden storages lack. Never change these values.
import "fake-indexeddb/auto";
import assert from "node:assert/strict";
import { test } from "node:test";
import { openDB } from "idb";
import { indexedDbStorage } from "../dist/index.js";
import { bytes, entry, Gateway, START, settle, statuses } from "./gateway.js";

/** Returns a gateway whose device has been online, and whose storage has one further row. */
async function gatewayWith(t, table, id, row) {
  const gateway = new Gateway(t);
  const open = t.mock.method(gateway.storage, "open");
  await (await gateway.open()).close();
  const [name] = open.mock.calls.map((call) => call.arguments[0]).filter((each) => !each.includes("logouts"));
  const database = await gateway.storage.open(name);
  await database.write(new Map([[JSON.stringify([table, id]), JSON.stringify(row)]]));
  return gateway;
}

test("a receipt that has overtaken its message still counts", async (t) => {
  const gateway = await gatewayWith(t, "earlyReceipts", "", [["m5", START]]);
  const { bob } = await gateway.openBob();
  await gateway.deliver(entry(5, "hello", { senderId: "ann" }));
  assert.deepEqual(statuses(bob), ["delivered"]);
});

test("discarding a message that has failed with an unknown outcome deletes it on the server", async (t) => {
  const gateway = await gatewayWith(t, "outbox", "m1", {
    id: "m1",
    conversation: "ubob",
    time: START,
    order: START,
    body: { contentType: 1, payload: "YQ==" },
    error: { reason: "FORBIDDEN", message: "FORBIDDEN", metadata: { applied: "unknown" } },
    isInDoubt: true,
  });
  const deleted = [];
  gateway.handlers.DeleteMessage = ({ messageId }) => void deleted.push(messageId);
  const { bob } = await gateway.openBob();
  await bob.discard("m1");
  await settle();
  assert.deepEqual(deleted, ["m1"]);
});

test("a file that was stored as bytes is loaded as a blob", async () => {
  const stored = await openDB("bytes", 1, { upgrade: (created) => created.createObjectStore("records") });
  await stored.put("records", { bytes: bytes("abc").buffer, type: "text/plain" }, "file");
  stored.close();
  const [[, file]] = await (await indexedDbStorage().open("bytes")).load();
  assert.deepEqual([await file.text(), file.type], ["abc", "text/plain"]);
});
