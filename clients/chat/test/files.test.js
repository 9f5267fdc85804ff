// Files as React Native has them: XMLHttpRequest and FileReader, and blobs without `arrayBuffer` or streams.
import assert from "node:assert/strict";
import { test } from "node:test";
import { entry, Gateway, numbered, refusal, settle, statuses, texts } from "./gateway.js";

class NativeBlob {
  constructor(bytes, type = "", name = undefined) {
    Object.assign(this, { bytes, type, name, size: bytes.length });
  }

  slice(start, end, type) {
    return new NativeBlob(this.bytes.subarray(start, end), type);
  }
}

globalThis.FileReader = class {
  readAsArrayBuffer({ bytes }) {
    this.result = Uint8Array.from(bytes).buffer;
    queueMicrotask(() => this.onload());
  }
};

const CONTENT = Buffer.from(Array.from({ length: 1_000 }, (_, index) => index % 251));
const picture = (name = "cat.png") => new NativeBlob(CONTENT, "image/png", name);
const first = ({ timeline }) => timeline.get().messages[0];

/** A tus server. The test moves the request in `current`, which is an append or a download. */
class Media {
  requests = [];
  stored = Buffer.alloc(0);
  /** Answers a request instead of the server, if it returns true. */
  intercept = () => false;

  constructor() {
    const media = this;
    globalThis.XMLHttpRequest = class {
      upload = {};
      headers = {};
      sent = 0;

      open(method, url) {
        Object.assign(this, { method, url: new URL(url) });
      }

      setRequestHeader(name, value) {
        this.headers[name] = value;
      }

      send(body) {
        this.body = body;
        media.requests.push(this);
        queueMicrotask(() => media.intercept(this) || media.#serve(this));
      }

      abort() {
        this.isAborted = true;
        this.onabort();
      }

      respond(status, headers = {}, json = undefined) {
        Object.assign(this, { status, responseText: JSON.stringify(json) ?? "" });
        this.getResponseHeader = (name) => headers[name] ?? null;
        this.onload();
        return true;
      }

      fail() {
        this.onerror();
        return true;
      }
    };
  }

  all(method) {
    return this.requests.filter((request) => request.method === method);
  }

  /** Lets bytes of the current append arrive. With `isSilent`, they had already left for the device's buffers. */
  receive(count, isSilent = false) {
    const request = this.current;
    this.stored = Buffer.concat([this.stored, request.body.bytes.subarray(request.sent, request.sent + count)]);
    request.sent += count;
    if (!isSilent) request.upload.onprogress({ loaded: request.sent });
    if (request.sent >= request.body.size) this.#report(request, 204);
    return settle();
  }

  #serve(request) {
    if (request.method === "PATCH") {
      assert.equal(request.body.type, "application/offset+octet-stream");
      assert.equal(request.headers["Upload-Offset"], String(this.stored.length));
    }
    if (request.method === "PATCH" || request.method === "GET") this.current = request;
    else if (request.method === "POST" && this.stored.length) request.respond(409, {}, { reason: "MEDIA_ID_REUSED" });
    else this.#report(request, request.method === "POST" ? 201 : 204);
  }

  #report(request, status) {
    request.respond(status, { "Upload-Offset": String(this.stored.length) });
  }
}

async function sending(t, file = picture(), intercept = undefined) {
  const [gateway, media] = [new Gateway(t), new Media()];
  if (intercept) media.intercept = intercept;
  const { chat, bob } = await gateway.openBob();
  const id = await bob.send({ file, text: "look" });
  await bob.send("after");
  await settle();
  return { gateway, media, chat, bob, id };
}

test("an upload continues after any number of cuts and a reload, and keeps its place and name", async (t) => {
  const { gateway, media, chat, bob, id } = await sending(t);
  for (let cut = 0; cut < 10; cut++) {
    await media.receive(50);
    media.current.fail();
    await gateway.advance(1_000);
  }
  assert.deepEqual([first(bob).progress, gateway.attempts], [0.5, []]);
  await chat.close();
  assert.equal(media.current.isAborted, true);
  const reloaded = (await gateway.openBob()).bob;
  assert.deepEqual([first(reloaded).progress, media.current.body.size], [0.5, 500]);
  await media.receive(500);
  assert.deepEqual([media.stored, gateway.attempts], [CONTENT, ["look", "after"]]);
  const file = { uri: `kvraft://media/ann/${id}`, mimeType: "image/png", size: 1_000, name: "cat.png" };
  assert.deepEqual([first(reloaded).file, gateway.history[0].message.media.fileName], [file, "cat.png"]);
});

test("an upload is not disturbed when only the WebSocket resets", async (t) => {
  const { gateway, media, bob } = await sending(t);
  for (let step = 1; step < 10; step++) {
    await media.receive(100);
    await gateway.disconnect();
    assert.equal(first(bob).progress, step / 10);
    await gateway.advance(10_000, 500);
  }
  await media.receive(100);
  await gateway.advance(20_000, 500);
  assert.deepEqual([media.all("PATCH").length, statuses(bob)], [1, ["sent", "sent"]]);
});

test("without a storage, a send outlasts short connections that each advance its upload", async (t) => {
  const [gateway, media] = [new Gateway(t), new Media()];
  const { bob } = await gateway.openBob({ storage: undefined });
  const sent = bob.send({ file: picture() });
  await settle();
  for (let cut = 1; cut < 20 && gateway.connected.length; cut++) {
    await media.receive(50, true);
    await gateway.disconnect();
    media.current.fail();
    await gateway.advance(1_000);
  }
  await media.receive(50);
  const outcome = [media.stored.length, statuses(bob)];
  if (first(bob).status === "pending") await bob.discard(first(bob).id); // `close` would wait for it
  assert.deepEqual(outcome, [CONTENT.length, ["sent"]]);
  await sent;
});

test("short connections that do not advance an upload are retried with a growing backoff", async (t) => {
  const { gateway, media } = await sending(t);
  await media.receive(50);
  for (let second = 0; second < 30; second++) {
    await gateway.disconnect();
    media.current.fail();
    await gateway.advance(1_000);
  }
  assert.ok(gateway.sockets.length <= 10, `${gateway.sockets.length} connections`);
});

test("without a storage or a WebSocket, a send waits until its upload has not advanced for 10 s", async (t) => {
  const [gateway, media] = [new Gateway(t), new Media()];
  const { bob } = await gateway.openBob({ storage: undefined });
  let reason;
  bob.send({ file: picture() }).catch((error) => (reason = error.reason));
  await settle();
  gateway.network = "down";
  await gateway.disconnect();
  for (let step = 0; step < 4; step++) {
    await media.receive(100);
    await gateway.advance(9_000, 500);
  }
  const earlyReason = reason;
  await gateway.advance(1_000, 500);
  await bob.discard(first(bob).id); // `close` would wait for it
  assert.deepEqual([earlyReason, reason], [undefined, "OFFLINE"]);
});

test("an upload keeps a quote that gets its revision meanwhile", async (t) => {
  const [gateway, media] = [new Gateway(t), new Media()];
  const { chat, bob } = await gateway.openBob();
  gateway.handlers.SendMessage = (request) => {
    gateway.accept(request);
    throw gateway.attempts.length === 1 ? refusal("OUTCOME_UNKNOWN", { applied: "unknown" }) : refusal("FORBIDDEN");
  };
  const id = await bob.send("question");
  await bob.send({ file: picture(), replyTo: { id } });
  await gateway.advance(2_000);
  await media.receive(500);
  assert.deepEqual(statuses(bob), ["failed", "pending"]);
  await gateway.deliver(...gateway.history);
  // After the reload, the ID no longer leads to the revision.
  gateway.history.push(...numbered(102, 300));
  Object.assign(gateway, { revision: 300, mustReload: true });
  gateway.handlers.SendMessage = (request) => gateway.accept(request);
  await gateway.reconnect(chat);
  assert.ok(!texts(bob).includes("question"));
  await media.receive(500);
  assert.deepEqual([media.all("PATCH").length, gateway.history.at(-1).message.replyToRevision], [1, 101n]);
});

const REFUSALS = [
  ["a proxy on another origin", "UPLOAD_FAILED", (request) => request.body && request.fail()],
  ["a proxy that never answers", "UPLOAD_FAILED", (request) => Boolean(request.body)],
  ["a proxy's size limit", "MEDIA_TOO_LARGE", (request) => request.body && request.respond(413)],
  ["the size limit", "MEDIA_TOO_LARGE", (request) => request.respond(413, {}, { reason: "MEDIA_TOO_LARGE" })],
  ["the quota", "MEDIA_QUOTA_EXCEEDED", (request) => request.respond(429, {}, { reason: "MEDIA_QUOTA_EXCEEDED" })],
  [
    "a lost store",
    "MEDIA_STORE_UNAVAILABLE",
    (request) => request.respond(503, {}, { reason: "MEDIA_STORE_UNAVAILABLE" }),
  ],
];
for (const [cause, reason, intercept] of REFUSALS) {
  test(`a file that is stopped by ${cause} fails, lets the next text go, and can be retried`, async (t) => {
    const { gateway, media, bob, id } = await sending(t, picture(), intercept);
    for (let round = 0; round < 20 && !gateway.attempts.length; round++) {
      await gateway.advance(10_000, 500);
      await gateway.disconnect();
    }
    await gateway.advance(20_000, 500);
    assert.deepEqual([gateway.attempts, bob.timeline.get().messages[1].error?.reason], [["after"], reason]);
    media.intercept = () => false;
    await bob.retry(id);
    await settle();
    await media.receive(1_000);
    assert.deepEqual(statuses(bob), ["sent", "sent"]);
  });
}

test("a file does not fail while the network is down", async (t) => {
  const { gateway, media, bob } = await sending(t);
  gateway.network = "silent";
  media.intercept = (request) => request.fail();
  media.current.fail();
  await gateway.advance(300_000, 500);
  media.intercept = () => false;
  gateway.network = "up";
  for (let step = 0; step < 1_000 && media.all("PATCH").length < 2; step++) await gateway.advance(500, 500);
  await media.receive(1_000);
  assert.deepEqual(statuses(bob), ["sent", "sent"]);
});

test("an upload continues while the server receives it, and is restarted when it stalls", async (t) => {
  const { gateway, media } = await sending(t);
  for (let step = 0; step < 20; step++) {
    await media.receive(10, true);
    await gateway.advance(10_000, 500);
  }
  assert.equal(media.all("PATCH").length, 1);
  await gateway.advance(45_000, 500);
  assert.deepEqual([media.all("PATCH")[0].isAborted, media.current.body.size], [true, 800]);
});

for (const [status, tokens] of [
  [401, ["t1", "t2"]],
  [429, ["t1", "t1"]],
]) {
  test(`an upload continues after status ${status} for HEAD, which has no body`, async (t) => {
    const [gateway, media] = [new Gateway(t), new Media()];
    let issued = 0;
    const { bob } = await gateway.openBob({ getToken: () => `t${++issued}` });
    const refusals = status === 401 ? 1 : 7; // an overload is no reason to give up
    media.intercept = (request) =>
      request.method === "HEAD" && media.all("HEAD").length <= refusals && request.respond(status);
    media.stored = CONTENT.subarray(0, 400);
    await bob.send({ file: picture() });
    // Stops at the append, whose time depends on jitter. Left waiting, it would be aborted as stalled.
    for (let ms = 0; ms < 60_000 && !media.all("PATCH").length; ms += 500) await gateway.advance(500, 500);
    await media.receive(600);
    const used = media.all("HEAD").map(({ headers }) => headers.Authorization.slice("Bearer ".length));
    assert.deepEqual([statuses(bob), media.stored, used.slice(0, 2)], [["sent"], CONTENT, tokens]);
  });
}

test("an upload that the server has lost starts again", async (t) => {
  const { gateway, media, bob } = await sending(t);
  await media.receive(500);
  media.stored = Buffer.alloc(0);
  media.current.respond(404, {}, { reason: "MEDIA_NOT_FOUND" });
  await gateway.advance(1_000);
  await media.receive(1_000);
  assert.deepEqual([media.stored, statuses(bob)], [CONTENT, ["sent", "sent"]]);
});

test("discarding a message cancels its upload on the server", async (t) => {
  const { gateway, media, bob, id } = await sending(t);
  await bob.discard(id);
  await settle();
  assert.deepEqual(
    [media.current.isAborted, media.all("DELETE")[0].url.pathname, gateway.attempts],
    [true, `/v1/users/ann/media/${id}/content`, ["after"]],
  );
});

test("an upload fails if a proxy removes its offset", async (t) => {
  const { bob } = await sending(t, picture(), (request) => request.respond(201));
  assert.equal(bob.timeline.get().messages.at(-1).error.reason, "UPLOAD_FAILED");
});

test("an empty file is sent, and names are made acceptable", async (t) => {
  const { gateway, bob } = await sending(t, new NativeBlob(Buffer.alloc(0), "", "a/b\u202e\n.txt"));
  assert.deepEqual([statuses(bob), first(bob).file.name], [["sent", "sent"], "a_b__.txt"]);
  await gateway.deliver(entry(200, "", { contentType: 7, media: { uri: "kvraft://media/bob/f", fileName: "ü.pdf" } }));
  await bob.send({ file: picture(`${"é".repeat(200)}.png`) });
  const names = bob.timeline.get().messages.map(({ file }) => file?.name);
  assert.deepEqual(names.slice(2), ["ü.pdf", `${"é".repeat(125)}.png`]);
});

test("a download lasts as long as it makes progress", async (t) => {
  const [gateway, media] = [new Gateway(t), new Media()];
  const chat = await gateway.open();
  const slow = chat.download({ uri: "kvraft://media/bob/f" });
  for (let step = 0; step < 10; step++) {
    await gateway.advance(20_000, 1_000);
    media.current.onprogress();
  }
  media.current.response = picture();
  media.current.respond(200);
  assert.equal((await slow).size, 1_000);
  const stalled = assert.rejects(chat.download({ uri: "kvraft://media/bob/f" }), { reason: "OFFLINE" });
  await gateway.advance(31_000, 1_000);
  await stalled;
});

test("a file outside the media store is never fetched", async (t) => {
  const [gateway, media] = [new Gateway(t), new Media()];
  const chat = await gateway.open();
  for (const uri of ["https://elsewhere.test/a.png", "kvraft://media/ann/../../tickets"]) {
    await assert.rejects(chat.download({ uri }), { reason: "MEDIA_NOT_FOUND" });
    await assert.rejects(chat.fileUrl({ uri }), { reason: "MEDIA_NOT_FOUND" });
  }
  assert.deepEqual(media.requests, []);
});
