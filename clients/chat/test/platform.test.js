import "fake-indexeddb/auto";
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { createElement, useSyncExternalStore } from "react";
import { renderToString } from "react-dom/server";
import { WebSocket as NodeWebSocket, WebSocketServer } from "ws";
import { connect, indexedDbStorage, memoryStorage } from "../dist/index.js";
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

test("indexedDbStorage keeps files in a private window of WebKit, which refuses blobs", async (t) => {
  const { put } = IDBObjectStore.prototype;
  t.mock.method(IDBObjectStore.prototype, "put", function (value, key) {
    if (!(value instanceof Blob)) return put.call(this, value, key);
    const run = () => {
      throw new DOMException("Error preparing Blob/File data to be stored in object store", "UnknownError");
    };
    return this.transaction._execRequestAsync({ operation: run, source: this });
  });
  const database = await indexedDbStorage().open("private");
  await database.write(new Map(Object.entries({ text: "1", file: new Blob(["abc"], { type: "text/plain" }) })));
  const { text, file } = Object.fromEntries(await database.load());
  assert.deepEqual([text, await file.text(), file.type], ["1", "abc", "text/plain"]);
});

test("indexedDbStorage works after the browser has closed its connection", async (t) => {
  const transactions = t.mock.method(IDBDatabase.prototype, "transaction");
  const database = await indexedDbStorage().open("suspended");
  await database.write(new Map([["key", "secret"]]));
  const suspend = () => transactions.mock.calls.at(-1).this.close();
  suspend();
  assert.deepEqual(await database.load(), [["key", "secret"]]);
  suspend();
  await database.clear();
  assert.deepEqual(await database.load(), []);
});

const timers = () => process.getActiveResourcesInfo().filter((name) => name === "Timeout").length;

test("no timer outlasts close while getToken is pending", async (t) => {
  const gateway = new Gateway(t);
  t.mock.timers.reset();
  const before = timers();
  const chat = await gateway.open({ getToken: () => new Promise(() => {}) });
  await chat.close();
  await settle();
  assert.equal(timers(), before);
});

test("close does not wait for the closing handshake of a gateway that is silent", { timeout: 20_000 }, async (t) => {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  await once(server, "listening");
  let client;
  class WebSocket extends NodeWebSocket {
    constructor(...args) {
      super(...args);
      client = this;
    }
  }
  const url = `http://127.0.0.1:${server.address().port}`;
  const accepted = once(server, "connection");
  const chat = await connect({ url, userId: "ann", storage: memoryStorage(), WebSocket });
  const [peer] = await accepted;
  t.after(() => {
    peer.terminate();
    server.close();
  });
  await once(peer, "message");
  peer.pause();
  await chat.close();
  await once(client, "close");
  assert.equal(client.readyState, WebSocket.CLOSED);
});

test("the documented React call renders on a server", async (t) => {
  const { status } = await new Gateway(t).open();
  for (const path of ["../src/types.ts", "../../../docs/clients/chat.md"]) {
    const [call] = /useSyncExternalStore\(.*?\)/.exec(readFileSync(new URL(path, import.meta.url), "utf8"));
    const use = new Function("useSyncExternalStore", "observable", `return ${call}`);
    assert.equal(renderToString(createElement(() => use(useSyncExternalStore, status).state)), "online");
  }
});
