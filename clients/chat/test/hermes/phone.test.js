// The SDK as an app imports it, with its SQLite storage.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ChatError } from "kvraft-chat";
import { blobOf, bytesOf } from "kvraft-chat/blobs";
import { endToEnd } from "kvraft-chat/encryption";
import { sqliteStorage } from "kvraft-chat/sqlite";
import { entry, Gateway, jwt, refusal, settle, statuses, texts } from "../gateway.js";

/** Returns a storage on a database with the interface of expo-sqlite. */
async function inSqlite() {
  const database = new (await initSqlJs()).Database();
  return sqliteStorage({
    async getAllAsync(text, parameters) {
      const [statement, rows] = [database.prepare(text, parameters), []];
      while (statement.step()) rows.push(statement.getAsObject());
      statement.free();
      return rows;
    },
  });
}

test("SQLite keeps the messages, the outbox and the device across a restart", async (t) => {
  const [gateway, storage] = [new Gateway(t), await inSqlite()];
  const options = { storage, userId: undefined, getToken: () => jwt({ sub: "ann", name: "Änn" }) };
  const first = await gateway.openBob(options);
  await gateway.deliver(entry(1, "Grüße 👋"));
  gateway.network = "down";
  await gateway.disconnect();
  await first.bob.send("你好 🌍");
  await first.chat.close();

  const { chat, bob } = await gateway.openBob(options);
  assert.deepEqual([texts(bob), statuses(bob)[1]], [["Grüße 👋", "你好 🌍"], "pending"]);
  await gateway.reconnect(chat);
  assert.deepEqual([gateway.attempts, statuses(bob)[1]], [["你好 🌍"], "sent"]);
  assert.match(gateway.hellos.map(({ deviceId }) => deviceId).join(), /^([0-9a-f]{32}),\1$/);

  await chat.logout();
  gateway.network = "down";
  assert.deepEqual(texts((await gateway.openBob(options)).bob), []);
});

test("a refusal is a ChatError", async (t) => {
  const gateway = new Gateway(t);
  gateway.handlers.SendMessage = () => Promise.reject(refusal("USER_NOT_FOUND"));
  const { bob } = await gateway.openBob();
  await bob.send("hello");
  await settle();
  const [{ error }] = bob.timeline.get().messages;
  assert.deepEqual([error instanceof ChatError, error.reason], [true, "USER_NOT_FOUND"]);
});

const PHOTO = [255, 216, 0, 128, 10];
const inverted = async (file) => blobOf((await bytesOf(file)).map((byte) => ~byte));
const encryption = endToEnd({
  publishKeys: async () => undefined,
  encrypt: async (plaintext) => plaintext,
  decrypt: async (ciphertext) => ciphertext,
  createKey: () => Uint8Array.of(1),
  encryptFile: inverted,
  decryptFile: inverted,
  encryptReaction: async (value) => value,
  decryptReaction: async (value) => value,
});

/** Returns the store of a gateway. It has one file. */
function serveMedia() {
  const media = { bytes: new Uint8Array() };
  globalThis.serve = ({ method }, body) => {
    if (method === "GET") return { status: 200, bytes: media.bytes };
    media.bytes = Uint8Array.from(body);
    return { status: 200, headers: { "Upload-Offset": String(body.length) } };
  };
  return media;
}

for (const [name, { createFile = pickFile, type = "image/jpeg", ...options }] of Object.entries({
  "a photo": {},
  "a photo from bytes": { createFile: blobOf },
  "an encrypted recording": { type: "video/webm;codecs=vp8,opus", encryption },
})) {
  test(`${name} is shown offline, and sent after a restart`, async (t) => {
    const [gateway, storage, media] = [new Gateway(t), await inSqlite(), serveMedia()];
    gateway.handlers.GetDeviceDirectory = () => ({ version: "v1", devices: [{ userId: "bob", deviceId: "phone" }] });
    gateway.network = "down";
    const fileOf = ({ bob }) => bob.timeline.get().messages[0].file;
    const first = await gateway.openBob({ storage, ...options });
    await first.bob.send({ file: await createFile(Uint8Array.from(PHOTO), type) });
    const url = await first.chat.fileUrl(fileOf(first));
    assert.match(url, /^data:[\w/-]+;base64,\/9gAgAo=$/);
    await first.chat.close();

    const next = await gateway.openBob({ storage, ...options });
    assert.deepEqual(await next.chat.fileUrl(fileOf(next)), url);
    await gateway.reconnect(next.chat);
    assert.deepEqual(statuses(next.bob), ["sent"]);
    assert.deepEqual(Array.from(media.bytes), options.encryption ? PHOTO.map((byte) => 255 - byte) : PHOTO);
    assert.deepEqual(Array.from(await bytesOf(await next.chat.download(fileOf(next)))), PHOTO);
  });
}
