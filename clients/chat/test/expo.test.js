// `kvraft-chat/expo` on the imitated native modules, without Expo's packages. test/expo adds those, and a real gateway.
import assert from "node:assert/strict";
import * as crypto from "node:crypto";
import { chmodSync, existsSync, readFileSync, rmSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { CONTENT, MARKER, pack } from "../dist/encryption/envelope.js";
import { endToEnd } from "../dist/encryption.js";
import { App } from "../dist/expo/app.js";
import { ContentType } from "../dist/gen/kvraft/v1/message_pb.js";
import { connect, memoryStorage } from "../dist/index.js";
import { sqliteStorage } from "../dist/sqlite.js";
import { hooksWith } from "./expo/hooks.js";
import { fileSystem } from "./expo/native/file-system.js";
import { Phone, Run } from "./expo/native/phone.js";
import { execute } from "./expo/native/sqlite.js";
import {
  BOB,
  entry,
  event,
  Gateway,
  numbered,
  observed,
  range,
  refusal,
  START,
  settle,
  statuses,
  timestamp,
} from "./gateway.js";

const MIB = 2 ** 20;
const contentOf = (size, seed = 1) =>
  Buffer.alloc(size, crypto.createHash("sha512").update(`${seed}`).digest().subarray(3));
const PHOTO = contentOf(300_000);
const hooks = hooksWith(crypto);
const encryption = endToEnd(hooks);
const messagesOf = ({ timeline }) => timeline.get().messages;
const contentAt = (uri) => readFileSync(fileURLToPath(uri));
const failing = (reason) => ({ name: "ChatError", reason });

/** A phone, a scripted gateway and its media store. */
class World {
  /** The content by media ID. */
  media = new Map();
  uploadedBytes = 0;
  downloads = 0;
  /** It may delay or fail a request. */
  intercept = () => {};

  constructor(t, os = "android") {
    this.gateway = new Gateway(t);
    this.gateway.handlers.GetDeviceDirectory = () => ({
      devices: [{ userId: "bob", deviceId: "phone" }],
      version: "v",
    });
    this.phone = new Phone(os);
    t.mock.method(globalThis, "fetch", (url, request) => this.#serve(new URL(url), request));
    t.after(() => {
      this.run?.kill();
      this.phone.destroy();
    });
  }

  /** Kills the app if it runs, and starts it. */
  start() {
    this.run?.kill();
    const run = new Run(this.phone);
    const download = async (url, headers, signal) => {
      this.downloads++;
      const response = await fetch(url, { headers, signal });
      return { status: response.status, body: [Buffer.from(await response.arrayBuffer())] };
    };
    const native = fileSystem(run, download, () => {});
    const join = (first, ...names) => [names.length ? first.replace(/\/$/, "") : first, ...names].join("/");
    class File extends native.FileSystemFile {
      constructor(...parts) {
        super(join(...parts));
      }

      get name() {
        return decodeURIComponent(this.uri.split("/").at(-1));
      }

      static downloadFileAsync(url, file, options) {
        const uuid = crypto.randomUUID();
        options.signal.addEventListener("abort", () => native.cancelDownloadAsync(uuid));
        return native.downloadFileAsync(url, file, options, uuid);
      }
    }
    class Directory extends native.FileSystemDirectory {
      constructor(...parts) {
        super(join(...parts));
      }
    }
    const listeners = new Set();
    const database = (name) => ({ getAllAsync: (statement, values) => execute(run, name, statement, values) });
    const app = new App({
      File,
      Directory,
      Paths: Object.assign(Object.create(native), {
        cache: { uri: native.cacheDirectory },
        document: { uri: native.documentDirectory },
      }),
      AppState: { currentState: "background", addEventListener: () => ({ remove() {} }) },
      addNetworkStateListener: (listener) => listeners.add(listener) && { remove: () => listeners.delete(listener) },
      openDatabaseAsync: async (name) => database(name),
    });
    const { WebSocket } = this.gateway;
    function Socket() {
      run.checkAlive();
      const socket = new WebSocket();
      run.onKill.add(() => socket.close());
      return socket;
    }
    const options = { url: "http://gateway.test", userId: "ann", WebSocket: Socket };
    return Object.assign(this, { run, app, options, listeners, database });
  }

  async open(options) {
    this.chat = await this.app.connect({ ...this.options, ...options });
    this.bob = this.chat.conversation({ peerId: "bob" });
    this.leaveTimeline = this.bob.timeline.subscribe(() => {});
    return this;
  }

  async online(options) {
    await this.start().open(options);
    await this.until(() => this.chat.status.get().state === "online");
    return this;
  }

  /** Waits while the clock stands still, as timers do in Android's background. */
  async until(condition) {
    for (let turns = 0; !condition(); turns++) {
      assert.ok(turns < 3_000, `${condition} has not happened`);
      await settle();
    }
  }

  idle() {
    let turns = 0;
    return this.until(() => ++turns > 30);
  }

  sent() {
    return this.until(() => statuses(this.bob).every((status) => status === "sent"));
  }

  async setNetwork(type) {
    this.gateway.network = type === "NONE" ? "down" : "up";
    if (type === "NONE") await this.gateway.disconnect();
    for (const listener of this.listeners) listener({ type, isConnected: type !== "NONE" });
  }

  /** Lets bob send a file, and returns the attachment. */
  async receive(revision, content, fields) {
    this.media.set(`file${revision}`, content);
    const media = {
      uri: `kvraft://media/bob/file${revision}`,
      mimeType: "image/jpeg",
      sizeBytes: BigInt(content.length),
    };
    const received = entry(revision, "", { contentType: 2, media, ...fields });
    this.gateway.history.push(received);
    await this.gateway.deliver(received);
    await this.until(() => messagesOf(this.bob).at(-1)?.revision === revision);
    return messagesOf(this.bob).at(-1).file;
  }

  /** Lets bob send so many messages that the device drops the earlier ones. */
  async trim() {
    this.leaveTimeline();
    await this.idle();
    const newer = numbered(11, 220);
    this.gateway.history.push(...newer);
    await this.synchronize({ entries: newer });
    assert.equal(messagesOf(this.bob)[0].revision, 21);
  }

  async synchronize(...changes) {
    this.gateway.changes.push(...changes.map((change) => ({ target: BOB, ...change })));
    await this.gateway.reconnect(this.chat);
    await this.until(() => this.chat.status.get().state === "online");
    await this.idle();
  }

  async #serve(url, { method = "GET", headers = {}, body, signal }) {
    const id = url.searchParams.get("mediaId") ?? url.pathname.split("/").at(-2);
    await new Promise((resolve, reject) => {
      signal?.addEventListener("abort", () => reject(signal.reason));
      Promise.resolve(this.intercept(method)).then(resolve, reject);
    });
    if (this.gateway.network !== "up") throw new TypeError("fetch failed");
    if (method === "POST" && !this.media.has(id)) this.media.set(id, Buffer.alloc(0));
    const stored = this.media.get(id);
    if (!stored) return Response.json({ reason: "MEDIA_NOT_FOUND" }, { status: 404 });
    if (method === "GET") return new Response(stored);
    if (method === "PATCH") {
      assert.equal(Number(headers["Upload-Offset"]), stored.length);
      const piece = Buffer.from(await new Response(body).arrayBuffer());
      assert.ok(piece.length <= 4 * MIB);
      this.uploadedBytes += piece.length;
      this.media.set(id, Buffer.concat([stored, piece]));
    }
    return new Response(null, { status: 204, headers: { "Upload-Offset": this.media.get(id).length } });
  }
}

for (const [os, options] of [
  ["android", {}],
  ["ios", { encryption }],
]) {
  const name = `on ${os}${options.encryption ? ", encrypted" : ""}`;

  test(`a picked file outlasts its original, a kill and an update, and is uploaded once in pieces ${name}`, async (t) => {
    const [world, video] = [await new World(t, os).online(options), contentOf(5 * MIB)];
    const { phone } = world;
    world.intercept = () => world.uploadedBytes > MIB && new Promise(() => {});
    const id = await world.bob.send({ file: { uri: phone.pick("50% #1 ü?.mp4", video), type: "video" } });
    await world.until(() => world.uploadedBytes > MIB);
    assert.ok(world.run.largestBytes <= 4 * MIB);
    world.run.kill();
    phone.purgeCache();
    phone.update();

    await world.start().open(options);
    assert.equal(world.run.largestBytes <= 1, true, "a start reads no file");
    const [{ type, file }] = messagesOf(world.bob);
    assert.deepEqual([type, file.name, file.mimeType, file.size], ["video", "50% #1 ü?.mp4", "video/mp4", 5 * MIB]);
    const preview = await world.chat.fileUrl(file);
    world.intercept = () => {};
    world.chat.retryNow({ newNetwork: true });
    await world.sent();
    await world.idle();
    assert.equal(world.uploadedBytes, video.length + (options.encryption ? 16 : 0));
    assert.equal(world.media.get(id).equals(video), !options.encryption);
    assert.deepEqual(
      [phone.files("documents"), await world.chat.fileUrl(messagesOf(world.bob)[0].file)],
      [[], preview],
    );
    phone.purgeCache();
    assert.ok(contentAt(await world.chat.fileUrl(messagesOf(world.bob)[0].file)).equals(video));
    assert.deepEqual([preview.endsWith(".mp4"), world.downloads, world.run.largestBytes <= 4 * MIB], [true, 1, true]);
  });

  test(`a kill at any write of a send loses no accepted message, repeats none and leaves no file ${name}`, async (t) => {
    const world = new World(t, os);
    const { phone, gateway } = world;
    let seed = 94;
    const random = () => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed / 2_147_483_647;
    };
    let kills = 0;
    for (let step = 0, isKilled = true; isKilled; step++) {
      const { run } = await world.online(options);
      await world.idle();
      run.turns = () => 1 + Math.floor(random() * 3);
      run.killAt = { write: run.writes + 1 + (step >> 1), isApplied: step % 2 === 1 };
      const [before, content] = [gateway.history.length, contentOf(1_000, step)];
      let id;
      world.bob.send({ file: { uri: phone.pick("a.jpg", content) } }).then(
        (resolved) => (id = run.isKilled ? undefined : resolved),
        () => {},
      );
      await world.until(() => run.isKilled || (id && !statuses(world.bob).includes("pending")));
      await world.idle();
      isKilled = run.isKilled;
      kills += isKilled;

      await world.online(options);
      await world.sent();
      await world.idle();
      const arrived = gateway.history.slice(before).map(({ message }) => message.messageId);
      assert.ok(id ? arrived.join() === id : arrived.length <= 1, `step ${step}`);
      if (arrived.length) {
        assert.ok(contentAt(await world.chat.fileUrl(messagesOf(world.bob).at(-1).file)).equals(content));
        await world.bob.delete(arrived[0]);
        await world.idle();
      }
      assert.deepEqual([...phone.files("documents"), ...phone.files("cache")], [], `step ${step}`);
    }
    assert.ok(kills >= 12, `${kills} kills`);
  });
}

test("a send that cannot be stored is refused, is never sent and leaves nothing", async (t) => {
  const { phone, bob, gateway } = await new World(t).online();
  const file = { uri: phone.pick("a.jpg", PHOTO) };
  for (const freeBytes of [PHOTO.length - 1, PHOTO.length]) {
    phone.freeBytes = freeBytes;
    await assert.rejects(bob.send({ file }), failing("STORAGE_FAILED"));
  }
  phone.freeBytes = 0;
  await assert.rejects(bob.send("text"), failing("STORAGE_FAILED"));
  phone.freeBytes = Infinity;
  await assert.rejects(bob.send({ file: { uri: `${file.uri}.gone` } }), failing("FILE_UNAVAILABLE"));
  await assert.rejects(bob.send({ file: { uri: "https://gateway.test/a.jpg" } }), failing("INVALID_ARGUMENT"));
  assert.deepEqual([messagesOf(bob), gateway.attempts, phone.files("documents")], [[], [], []]);
});

test("the cache makes room for a send, and a full disk fails a download", async (t) => {
  const world = await new World(t).online();
  const { phone, chat, bob } = world;
  const file = await world.receive(1, PHOTO);
  await chat.fileUrl(file);
  await world.setNetwork("NONE");
  phone.freeBytes = 1_000;
  await bob.send({ file: { uri: phone.pick("a.jpg", PHOTO) } });
  world.gateway.network = "up";
  await assert.rejects(chat.fileUrl(file), failing("STORAGE_FAILED"));
  assert.deepEqual([statuses(bob).at(-1), phone.files("cache")], ["pending", []]);
});

test("blobs, content URIs and empty files keep their order with texts", async (t) => {
  const world = await new World(t).online();
  const uri = "content://media/external/7";
  world.phone.provided.set(uri, { path: fileURLToPath(world.phone.pick("7", PHOTO)), type: "image/heic" });
  const contents = [
    { file: { uri } },
    "text",
    { file: new Blob([PHOTO]) },
    { file: { uri: world.phone.pick("e", "") } },
  ];
  const ids = await Promise.all(contents.map(world.bob.send));
  await world.sent();
  assert.deepEqual(
    world.gateway.history.map(({ message }) => [
      message.messageId,
      message.media?.mimeType,
      world.media.get(message.messageId),
    ]),
    [
      [ids[0], "image/heic", PHOTO],
      [ids[1], undefined, undefined],
      [ids[2], "application/octet-stream", PHOTO],
      [ids[3], "application/octet-stream", Buffer.alloc(0)],
    ],
  );
});

for (const options of [{}, { encryption }]) {
  test(`a read-only file is sent, with its type whatever its name${options.encryption ? ", encrypted" : ""}`, async (t) => {
    const world = await new World(t).online(options);
    const uri = world.phone.pick("Grüße #1.JPG", PHOTO);
    chmodSync(fileURLToPath(uri), 0o444);
    await world.bob.send({ file: { uri } });
    await world.until(() => statuses(world.bob)[0] !== "pending");
    const [{ status, type, file }] = messagesOf(world.bob);
    assert.deepEqual([status, type, file.mimeType], ["sent", "image", "image/jpeg"]);
    assert.ok(contentAt(await world.chat.fileUrl(file)).equals(PHOTO));
  });
}

test("a provider's file that Android copies as empty is refused", async (t) => {
  const { phone, bob } = await new World(t).online();
  const uri = "content://cloud/7";
  phone.provided.set(uri, { path: fileURLToPath(phone.pick("7", PHOTO)), isPipe: true });
  await assert.rejects(bob.send({ file: { uri } }), failing("FILE_UNAVAILABLE"));
  assert.deepEqual([messagesOf(bob), phone.files("documents")], [[], []]);
});

test("a directory, such as a document package of iOS, is refused", async (t) => {
  const { phone, bob } = await new World(t, "ios").online();
  const uri = phone.pick("a.jpg", PHOTO).replace("/a.jpg", "");
  await assert.rejects(bob.send({ file: { uri } }), failing("FILE_UNAVAILABLE"));
  assert.deepEqual([messagesOf(bob), phone.files("documents")], [[], []]);
});

test("only 2 files are uploaded at a time, in any number of conversations", async (t) => {
  const world = await new World(t).online();
  const [waiting, file] = [[], { uri: world.phone.pick("a.jpg", "photo") }];
  world.intercept = () => new Promise((resolve) => waiting.push(resolve));
  for (const peerId of "abcde") await world.chat.conversation({ peerId }).send({ file });
  await world.idle();
  assert.equal(waiting.length, 2);
  world.intercept = () => {};
  for (const resolve of waiting) resolve();
  await world.until(() => world.gateway.history.length === 5);
});

test("the cache downloads a file once, and drops the least recently used", async (t) => {
  const world = await new World(t).online({ cacheBytes: 2 * PHOTO.length });
  const files = [await world.receive(1, PHOTO), await world.receive(2, PHOTO), await world.receive(3, PHOTO)];
  const uris = await Promise.all([0, 0].map((at) => world.chat.fileUrl(files[at])));
  for (const at of [1, 0, 2]) uris[at] = await world.chat.fileUrl(files[at]);
  assert.deepEqual([uris.map((uri) => existsSync(fileURLToPath(uri))), world.downloads], [[true, false, true], 3]);
  await world.setNetwork("NONE");
  await world.start().open();
  assert.ok(contentAt(await world.chat.fileUrl(files[0])).equals(PHOTO));
  await assert.rejects(world.chat.fileUrl(files[1]), failing("OFFLINE"));
  await world.setNetwork("WIFI");
  world.media.clear();
  await assert.rejects(world.chat.fileUrl(files[1]), failing("MEDIA_NOT_FOUND"));
});

test("deletion and disappearance remove a file, also during its download or while the app is closed", async (t) => {
  const world = await new World(t).online();
  const { phone, gateway } = world;
  const remove = (revision) => gateway.deliver(event(revision + 10, "deleted", { revision: BigInt(revision) }));
  await world.chat.fileUrl(await world.receive(1, PHOTO));
  const loading = await world.receive(2, PHOTO);
  const disappearing = await world.chat.fileUrl(
    await world.receive(3, PHOTO, { disappearTime: timestamp(START + 900) }),
  );
  world.intercept = () => new Promise(() => {});
  const refused = assert.rejects(world.chat.fileUrl(loading), failing("CANCELED"));
  await Promise.all([remove(1), remove(2), refused, world.idle()]);
  assert.deepEqual(phone.files("cache"), [fileURLToPath(disappearing)]);
  world.run.kill();
  await world.setNetwork("NONE");
  await gateway.advance(1_000);
  await world.start().open();
  await world.until(() => !phone.files("cache").length);
});

const DISAPPEAR_MS = 2_000;
const deletion = (revision) => event(300 + revision, "deleted", { revision: BigInt(revision) });
const tombstone = (revision) => ({ ...entry(revision, ""), deleted: true });

for (const [name, end] of Object.entries({
  "is deleted": ({ gateway }) => gateway.deliver(deletion(1)),
  "was deleted while the device was offline": (world) => world.synchronize({ updatedEntries: [tombstone(1)] }),
  "is cleared": ({ gateway }) => gateway.deliver(event(300, "cleared", { throughRevision: 1n })),
  disappears: ({ gateway }) => gateway.advance(DISAPPEAR_MS),
  async "is missing from the page that the user loads"({ gateway, bob }) {
    gateway.history.shift();
    await bob.loadOlder();
  },
})) {
  test(`the file of a trimmed message is removed when that ${name}`, async (t) => {
    const world = await new World(t).online();
    const file = await world.receive(1, PHOTO, { disappearTime: timestamp(START + DISAPPEAR_MS) });
    const other = await world.receive(2, PHOTO);
    await world.trim();
    const [uri, otherUri] = [await world.chat.fileUrl(file), await world.chat.fileUrl(other)];
    assert.ok(contentAt(uri).equals(PHOTO));
    await end(world);
    await world.idle();
    assert.deepEqual(world.phone.files("cache"), [fileURLToPath(otherUri)]);
    assert.deepEqual([await world.chat.fileUrl(other), world.downloads], [otherUri, 2]);
  });
}

test("the deletion of a trimmed message cancels only its own download", async (t) => {
  const world = await new World(t).online();
  const files = [await world.receive(1, PHOTO), await world.receive(2, PHOTO)];
  await world.trim();
  const waiting = [];
  world.intercept = () => new Promise((resolve) => waiting.push(resolve));
  const refused = assert.rejects(world.chat.fileUrl(files[0]), failing("CANCELED"));
  const other = world.chat.fileUrl(files[1]);
  await world.until(() => waiting.length === 2);
  await world.gateway.deliver(deletion(1));
  await world.idle();
  for (const resolve of waiting) resolve();
  await refused;
  assert.deepEqual([fileURLToPath(await other)], world.phone.files("cache"));
});

test("the file of a trimmed message does not outlast a point after which its deletion would go unnoticed", async (t) => {
  const world = await new World(t).online();
  const { phone, gateway } = world;
  const file = await world.receive(1, PHOTO);
  await world.trim();
  await world.chat.fileUrl(file);
  await world.synchronize({ resetTimeline: true, conversation: gateway.summary(), entries: numbered(220, 220) });
  assert.deepEqual(phone.files("cache"), [], "after a reset");

  await world.chat.fileUrl(file);
  await world.online();
  assert.deepEqual(phone.files("cache"), [], "after a start");

  await world.chat.fileUrl(file);
  await gateway.deliver(deletion(1));
  await world.idle();
  assert.deepEqual(
    phone.files("cache"),
    [],
    "after a deletion, if the app has kept the attachment from an earlier run",
  );
});

test("a file disappears also if the app has kept its attachment from an earlier run", async (t) => {
  const world = await new World(t).online();
  const file = await world.receive(1, PHOTO, { disappearTime: timestamp(START + DISAPPEAR_MS) });
  await world.trim();
  await world.online();
  assert.ok(contentAt(await world.chat.fileUrl(JSON.parse(JSON.stringify(file)))).equals(PHOTO));
  await world.gateway.advance(DISAPPEAR_MS);
  assert.deepEqual(world.phone.files("cache"), []);
});

test("a file from an earlier run is not cached if its message is deleted during the download", async (t) => {
  const world = await new World(t).online();
  const file = await world.receive(1, PHOTO);
  await world.trim();
  await world.online();
  let respond;
  world.intercept = () => (respond ? world.media.clear() : new Promise((resolve) => (respond = resolve)));
  const refused = assert.rejects(world.chat.fileUrl(file), failing("MEDIA_NOT_FOUND"));
  await world.until(() => respond);
  await world.gateway.deliver(deletion(1));
  await world.idle();
  respond();
  await refused;
  assert.deepEqual(world.phone.files("cache"), []);
});

test("the file of a conversation's last message stays cached although its entries have not been read", async (t) => {
  const world = await new World(t).online();
  const file = await world.receive(1, PHOTO);
  await world.gateway.deliver(...range(2, 102).map((n) => entry(n, "newer", { senderId: `user${n}` })));
  await world.idle();
  await world.chat.close();
  const fileUrl = async () => (await world.start().app.connect(world.options)).fileUrl(file);
  const uris = [await fileUrl(), await fileUrl()];
  assert.deepEqual([uris[1], world.downloads], [uris[0], 1]);
});

test("deletion removes a decrypted file that only the plaintext names, and a bad key spares the cache", async (t) => {
  const world = await new World(t).online({ encryption });
  const { phone, chat, bob, gateway } = world;
  const other = await chat.fileUrl(await world.receive(1, PHOTO));
  const key = hooks.createKey();
  const cipher = hooks.createFileEncryptor(key);
  world.media.set("inner", Buffer.concat([cipher.update(PHOTO), cipher.final()]));
  const media = { uri: "kvraft://media/bob/inner", mimeType: "image/jpeg", size: 1, key: key.toString("base64") };
  const address = { id: "m2", senderId: "bob", to: "uann" };
  const packed = pack(address, { body: { contentType: 2, payload: "", media }, reactionKey: "" });
  const payload = new Uint8Array([...MARKER, CONTENT, ...packed]);
  await gateway.deliver(entry(2, "", { contentType: ContentType.OPAQUE, payload }));
  await world.until(() => messagesOf(bob)[1]?.file);
  const { file } = messagesOf(bob)[1];
  await assert.rejects(chat.fileUrl({ ...file, key: "!" }), failing("ENCRYPTION_FAILED"));
  assert.ok(contentAt(await chat.fileUrl(file)).equals(PHOTO));
  await gateway.deliver(event(3, "deleted", { revision: 2n }));
  await world.idle();
  assert.deepEqual(phone.files("cache"), [fileURLToPath(other)]);
});

test("a logout during transfers removes that account's files only", async (t) => {
  const world = await new World(t).online();
  const { phone, chat, bob } = world;
  const file = { uri: phone.pick("a.jpg", PHOTO) };
  await chat.fileUrl(await world.receive(1, PHOTO));
  const loading = await world.receive(2, PHOTO);
  world.intercept = () => new Promise(() => {});
  await (await world.open({ userId: "cyd" })).bob.send({ file });
  const others = phone.files("documents");
  await bob.send({ file });
  const interrupted = [chat.fileUrl(loading), bob.send({ file })].map((each) =>
    assert.rejects(each, failing("CLOSED")),
  );
  await settle();
  await Promise.all([chat.logout(), ...interrupted]);
  assert.deepEqual([phone.files("documents"), phone.files("cache"), others.length], [others, [], 1]);
});

test("a file that fails authentication never enters the cache, and hooks without pieces still work", async (t) => {
  const inverted = async (file) => new Blob([new Uint8Array(await file.arrayBuffer()).map((byte) => ~byte)]);
  const whole = { createFileEncryptor: undefined, createFileDecryptor: undefined };
  const world = await new World(t).online({
    encryption: endToEnd({ ...hooks, ...whole, encryptFile: inverted, decryptFile: inverted }),
  });
  const id = await world.bob.send({ file: { uri: world.phone.pick("a.jpg", PHOTO) } });
  await world.sent();
  const [{ file }] = messagesOf(world.bob);
  assert.deepEqual([world.media.get(id)[0], contentAt(await world.chat.fileUrl(file))], [255 - PHOTO[0], PHOTO]);
  world.phone.purgeCache();
  await world.online({ encryption });
  await assert.rejects(world.chat.fileUrl(file), failing("ENCRYPTION_FAILED"));
  assert.deepEqual(world.phone.files("cache"), []);
});

test("the unsent file of sqliteStorage moves to the disk, and is sent", async (t) => {
  const world = new World(t).start();
  await world.setNetwork("NONE");
  const old = await connect({ ...world.options, storage: sqliteStorage(world.database("chat")) });
  const id = await old.conversation({ peerId: "bob" }).send({ file: new Blob([PHOTO], { type: "image/png" }) });
  await old.close();
  await world.start().open();
  await world.until(
    () => !world.phone.databases.get("chat").all("SELECT 1 FROM kvraft_chat WHERE type NOT NULL").length,
  );
  await world.start().open();
  await world.setNetwork("WIFI");
  await world.sent();
  assert.ok(world.media.get(id).equals(PHOTO));
});

test("a file that has vanished from the outbox fails its message", async (t) => {
  const world = await new World(t).online();
  await world.setNetwork("NONE");
  const id = await world.bob.send({ file: { uri: world.phone.pick("a.jpg", PHOTO) } });
  await world.bob.discard(await world.bob.send({ file: { uri: world.phone.pick("b.jpg", PHOTO) } }));
  const [path, ...others] = world.phone.files("documents");
  rmSync(path);
  await world.setNetwork("WIFI");
  await world.until(() => statuses(world.bob)[0] === "failed");
  assert.deepEqual(
    [messagesOf(world.bob).map((each) => [each.id, each.error.reason]), others],
    [[[id, "FILE_UNAVAILABLE"]], []],
  );
});

test("a returning or changed network resumes sending without a timer, but not after a stop", async (t) => {
  const world = await new World(t).online();
  const { gateway, chat, bob } = world;
  await world.setNetwork("NONE");
  await bob.send("offline");
  await world.setNetwork("WIFI");
  await world.sent();
  gateway.network = "silent";
  await bob.send("on a dead connection");
  await world.idle();
  await world.setNetwork("CELLULAR");
  await world.sent();

  await gateway.send({ close: refusal("DEVICE_NOT_FOUND") });
  await bob.send("stopped");
  const { length } = gateway.sockets;
  for (const type of ["NONE", "WIFI"]) await world.setNetwork(type);
  const { pending, error } = await world.app.sendOutbox(world.options);
  await world.idle();
  assert.deepEqual(
    [chat.status.get().state, gateway.sockets.length, pending, error.reason],
    ["stopped", length, 1, "DEVICE_NOT_FOUND"],
  );
});

for (const os of ["android", "ios"]) {
  test(`a switch of network restarts a download without a timer on ${os}`, async (t) => {
    const world = await new World(t, os).online();
    await world.setNetwork("WIFI");
    const file = await world.receive(1, PHOTO);
    world.intercept = () => new Promise(() => {});
    const uris = Promise.all([world.chat.fileUrl(file), world.chat.fileUrl(file)]);
    await world.until(() => world.downloads === 1);
    await world.setNetwork("WIFI");
    await world.idle();
    assert.equal(world.downloads, 1, "the network is the same");
    world.intercept = () => {};
    await world.setNetwork("CELLULAR");
    await world.until(() => world.downloads === 2);
    const [uri, second] = await uris;
    await world.idle();
    assert.ok(contentAt(uri).equals(PHOTO));
    assert.deepEqual([second, world.phone.files("cache")], [uri, [fileURLToPath(uri)]]);
  });
}

test("a restarted download can be canceled", async (t) => {
  const world = await new World(t).online();
  const [file, controller] = [await world.receive(1, PHOTO), new AbortController()];
  world.intercept = () => new Promise(() => {});
  const refused = assert.rejects(world.chat.download(file, controller), failing("CANCELED"));
  await world.until(() => world.downloads === 1);
  world.chat.retryNow({ newNetwork: true });
  await world.until(() => world.downloads === 2);
  world.chat.retryNow({ newNetwork: true });
  controller.abort();
  await Promise.all([refused, world.idle()]);
  assert.deepEqual([world.downloads, world.phone.files("cache")], [2, []]);
});

for (const options of [{}, { encryption }]) {
  const step = options.encryption ? "encrypted" : "copied";

  test(`a background task counts and sends a message whose file is still being ${step}`, async (t) => {
    const world = await new World(t).online(options);
    const { app, bob, gateway } = world;
    const sends = [bob.send({ file: { uri: world.phone.pick("a.jpg", PHOTO) } }), bob.send("behind it")];
    const report = (timeoutMs) => app.sendOutbox({ ...world.options, ...options, timeoutMs });
    const [atOnce, later] = [report(0), report()];
    assert.equal((await atOnce).pending, 2);
    assert.deepEqual(await later, { pending: 0, failed: 0, error: undefined });
    const arrived = gateway.history.map(({ message }) => message.messageId);
    assert.deepEqual(arrived, await Promise.all(sends));
  });
}

test("a background task does not wait for a send that is refused", async (t) => {
  const { app, bob, options } = await new World(t).online();
  const refused = assert.rejects(bob.send({ file: { uri: "file:///gone.jpg" } }), failing("FILE_UNAVAILABLE"));
  const [{ pending, failed }] = await Promise.all([app.sendOutbox(options), refused]);
  assert.deepEqual([pending, failed], [0, 0]);
});

test("a background task sends the outbox, and reports what remains", async (t) => {
  const world = await new World(t).online();
  const { gateway } = world;
  await world.setNetwork("NONE");
  await world.bob.send({ file: { uri: world.phone.pick("a.jpg", PHOTO) } });
  await world.bob.send("refused");
  const offline = world.start().app.sendOutbox({ ...world.options, timeoutMs: 100 });
  await world.idle();
  await gateway.advance(100);
  const { pending, error } = await offline;
  assert.deepEqual([pending, error.reason], [2, "OFFLINE"]);
  gateway.network = "up";
  gateway.handlers.SendMessage = (request) =>
    request.message.media ? gateway.accept(request) : Promise.reject(refusal("BLOCKED"));
  assert.deepEqual(await world.app.sendOutbox(world.options), { pending: 0, failed: 1, error: undefined });
  assert.deepEqual([gateway.history.length, gateway.connected, world.phone.files("documents")], [1, [], []]);
});

test("concurrent calls share one chat until the last has closed it", async (t) => {
  const world = new World(t).start();
  const { app, options, gateway } = world;
  const [first, second] = await Promise.all([app.connect(options), app.connect(options), app.sendOutbox(options)]);
  await Promise.all([first.close(), first.close()]);
  await world.until(() => second.status.get().state === "online");
  const [, third] = await Promise.all([second.close(), app.connect(options)]);
  await world.until(() => third.status.get().state === "online");
  const [one, ...later] = gateway.hellos.map(({ deviceId }) => deviceId);
  assert.deepEqual([second.status.get().state, later], ["closed", [one]]);
});

test("a call with encryption never gets a shared chat that would send plaintext", async (t) => {
  const { app, options, chat } = await new World(t).online();
  await assert.rejects(app.connect({ ...options, encryption }), failing("INVALID_ARGUMENT"));
  await (await app.connect(options)).close();
  assert.equal(chat.status.get().state, "online");
  await chat.close();
  await app.connect({ ...options, encryption });
});

// The main entry point, as React Native uses it without Expo.

test("concurrent first logins on one database make one device", async (t) => {
  const world = new World(t).start();
  const open = () => connect({ ...world.options, storage: sqliteStorage(world.database("chat")) });
  await Promise.all([open(), open()]);
  await world.until(() => world.gateway.hellos.length === 2);
  assert.equal(new Set(world.gateway.hellos.map(({ deviceId }) => deviceId)).size, 1);
});

test("a stored file without its message is deleted at the next start", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(memoryStorage());
  const database = await storage.open(`kvraft-chat ${JSON.stringify(["http://gateway.test", "ann", null])}`);
  await database.write(new Map([['["files","orphan"]', new Blob(["x"])]]));
  await gateway.open({ storage });
  assert.doesNotMatch(await storage.dump(), /orphan/);
});

test("a send waits for a slow storage and is refused by a broken one", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(memoryStorage());
  let delayMs = 0;
  const slow = (write) => async (entries) => {
    if (delayMs) await new Promise((resolve) => setTimeout(resolve, delayMs));
    await write(entries);
  };
  const open = (name) => storage.open(name).then((database) => ({ ...database, write: slow(database.write) }));
  const { chat, bob } = await gateway.openBob({ storage: { open } });
  storage.isBroken = true;
  await assert.rejects(bob.send("refused"), failing("STORAGE_FAILED"));
  storage.isBroken = false;
  await settle();
  delayMs = 15_000;
  const stored = bob.send("slow").then(async (id) => (await storage.dump()).includes(id));
  await gateway.advance(11_000, 500);
  assert.equal(chat.status.get().error.reason, "STORAGE_FAILED");
  delayMs = 0;
  await gateway.advance(5_000, 500);
  assert.deepEqual([await stored, gateway.attempts, chat.status.get().error], [true, ["slow"], undefined]);
});

test("the caller may close its blob after a send, and learns how to send a file by URI", async (t) => {
  const world = new World(t);
  world.gateway.network = "down";
  const { chat, bob } = await world.gateway.openBob();
  const fail = () => assert.fail("it cannot be sliced");
  const blob = Object.assign(new Blob([PHOTO]), { close: () => Object.assign(blob, { slice: fail }) });
  const id = await bob.send({ file: blob });
  blob.close();
  await world.gateway.reconnect(chat);
  await world.until(() => statuses(bob)[0] !== "pending");
  assert.ok(world.media.get(id).equals(PHOTO));
  await assert.rejects(
    bob.send({ file: { uri: "file:///a.jpg", type: "image/jpeg", slice: fail } }),
    /kvraft-chat\/expo/,
  );
});
