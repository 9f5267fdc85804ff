import "fake-indexeddb/auto";
import assert from "node:assert/strict";
import { test } from "node:test";
import { indexedDbStorage, memoryStorage } from "../dist/index.js";
import { findWebSocket } from "../dist/socket.js";
import { Gateway, settle, statuses } from "./gateway.js";

for (const createStorage of [indexedDbStorage, memoryStorage]) {
  test(`${createStorage.name} keeps strings and files by database`, async () => {
    const storage = createStorage();
    const first = await storage.open("a");
    await first.write(new Map(Object.entries({ text: "1", file: new Blob(["abc"]), gone: "2" })));
    await first.write(new Map([["gone", undefined]]));
    first.close();
    const second = await storage.open("a");
    const { text, file, ...rest } = Object.fromEntries(await second.load());
    assert.deepEqual([text, await file.text(), rest], ["1", "abc", {}]);
    assert.deepEqual(await (await storage.open("b")).load(), []);
    await second.clear();
    assert.deepEqual(await second.load(), []);
  });
}

test("Node finds a WebSocket class", () => {
  assert.equal(findWebSocket().OPEN, 1);
});

test("a runtime without crypto and a storage without blobs suffice", async (t) => {
  const gateway = new Gateway(t);
  t.mock.getter(globalThis, "crypto", () => undefined);
  const memory = gateway.storage;
  gateway.storage = {
    async open(name) {
      const database = await memory.open(name);
      const write = (entries) => database.write(new Map([...entries].filter(([, value]) => !(value instanceof Blob))));
      return { ...database, write };
    },
  };
  gateway.network = "down";
  const first = await gateway.openBob();
  await first.bob.send("a");
  await first.bob.send({ file: new Blob(["abc"]) });
  await first.chat.close();
  gateway.network = "up";
  const { bob } = await gateway.openBob();
  await settle();
  assert.deepEqual(
    [statuses(bob), bob.timeline.get().messages[1].error.reason],
    [["sent", "failed"], "FILE_UNAVAILABLE"],
  );
});
