// The calls that a connected device makes on its own.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ContentType } from "../dist/gen/kvraft/v1/message_pb.js";
import { entry, event, Gateway, numbered, range, refusal, settle } from "./gateway.js";

const periodic = (gateway) => gateway.requests("Synchronize").map((request) => request.periodic);

/** Returns a gateway whose nodes are at feature level 6. */
function watching(t) {
  const gateway = new Gateway(t);
  const respond = gateway.handlers.Synchronize;
  gateway.handlers.Synchronize = (request) => ({ ...respond(request), watching: Boolean(request.watchingDeviceId) });
  return gateway;
}

const notify = (gateway) =>
  gateway.send({ deliveries: [{ ...event(0, "synchronize", { deferrable: true }), ephemeral: true }] });

for (const cause of ["an older node", "an earlier change", "a later change", "a change during the last call"]) {
  test(`a call follows a delivery after 30 s, given ${cause}`, async (t) => {
    const gateway = cause === "an older node" ? new Gateway(t) : watching(t);
    await gateway.openBob();
    const release = gateway.hold("Synchronize");
    await gateway.advance(600_000, 3_000);
    if (cause === "a change during the last call") await notify(gateway);
    await release();
    gateway.calls.length = 0;
    if (cause === "an earlier change") await notify(gateway);
    await gateway.advance(60_000, 3_000);
    await gateway.deliver({ ...entry(++gateway.revision, "hello"), unread: { count: 1n } });
    await gateway.advance(27_000, 3_000);
    if (cause === "a later change") await notify(gateway);
    assert.deepEqual(periodic(gateway), []);
    await gateway.advance(3_000);
    assert.deepEqual(periodic(gateway), [false]);
  });
}

test("a chatting device makes the calls of the benchmark's realistic load", async (t) => {
  const gateway = watching(t);
  const { bob } = await gateway.openBob();
  gateway.calls.length = 0;
  for (const _ of range(1, 15)) {
    await gateway.deliver({ ...entry(++gateway.revision, "question"), unread: { count: 1n } });
    await bob.markRead();
    await bob.send("answer");
    await settle();
    const { revision, message } = gateway.history.at(-1);
    await gateway.deliver(
      entry(++gateway.revision, "", { contentType: ContentType.RECEIPT, receipt: { messageIds: [message.messageId] } }),
    );
    await gateway.send({ deliveries: [{ ...event(0, "read", { throughRevision: revision }), ephemeral: true }] });
    assert.equal(bob.timeline.get().messages.at(-1).status, "read");
    await gateway.advance(120_000, 3_000);
  }
  const calls = { acknowledgement: gateway.frames.filter((frame) => frame.acknowledgeThroughSeq).length };
  for (const { method, request } of gateway.calls) {
    const fields = { ...request, ...request.message };
    const options = Object.keys(fields).filter((name) => fields[name] === true || name === "requestId");
    const name = [method, ...options.sort()].join(" ");
    calls[name] = (calls[name] ?? 0) + 1;
  }
  const file = new URL("../../../bench/generator/chat/sdk_calls.json", import.meta.url);
  assert.deepEqual(calls, JSON.parse(readFileSync(file)).calls);
});

test("a busy conversation is synchronized before its timeline would be reset", async (t) => {
  const gateway = watching(t);
  await gateway.openBob();
  await gateway.deliver(...numbered(1, 50));
  await gateway.advance(30_000, 3_000);
  assert.deepEqual(periodic(gateway), [false, false]);
});

test("a call is periodic only if nothing else has asked for it", async (t) => {
  const gateway = watching(t);
  const chat = await gateway.open();
  const release = gateway.hold("Synchronize");
  await gateway.advance(600_000, 3_000);
  await gateway.send({ deliveries: [event(0, "synchronize", {})] });
  await release();
  const respond = gateway.handlers.Synchronize;
  gateway.handlers.Synchronize = () => {
    gateway.handlers.Synchronize = respond;
    throw refusal("OVERLOADED");
  };
  await gateway.reconnect(chat);
  await gateway.advance(3_000);
  assert.deepEqual(periodic(gateway), [false, true, false, false, false]);
});

/** Returns a gateway that advances the cursor of each periodic call. */
function advancing(t) {
  const gateway = watching(t);
  const respond = gateway.handlers.Synchronize;
  gateway.handlers.Synchronize = (request) =>
    request.periodic ? { cursor: "advanced", watching: true, advanced: true } : respond(request);
  return gateway;
}

test("an advanced cursor is stored", async (t) => {
  const gateway = advancing(t);
  const chat = await gateway.open();
  await gateway.advance(600_000, 3_000);
  await gateway.reconnect(chat);
  assert.equal(gateway.requests("Synchronize").at(-1).cursor, "advanced");
});

test("the call after a write with an unknown outcome is complete", async (t) => {
  const gateway = advancing(t);
  const { bob } = await gateway.openBob();
  await gateway.deliver({ ...entry(++gateway.revision, "question"), unread: { count: 1n } });
  gateway.handlers.MarkRead = () => {
    gateway.handlers.MarkRead = () => ({});
    throw refusal("OUTCOME_UNKNOWN", { applied: "unknown" });
  };
  await bob.markRead();
  await gateway.advance(1_200_000, 3_000);
  assert.deepEqual(periodic(gateway), [false, false, true]);
});

test("a write through `call` is synchronized at once, and a read is not", async (t) => {
  const gateway = advancing(t);
  const chat = await gateway.open();
  await chat.call("GetUnreadTotal", { userId: "ann" });
  await settle();
  assert.deepEqual(periodic(gateway), [false]);
  await chat.call("MarkRead", { userId: "ann" });
  await settle();
  assert.deepEqual(periodic(gateway), [false, false]);
});

for (const [method, downloadBytes, attempts] of [
  ["GetUnreadTotal", 600_000, 2],
  ["GetUnreadTotal", 0, 1],
  ["MarkRead", 600_000, 1],
]) {
  test(`${method} that expires behind ${downloadBytes} bytes is sent ${attempts} times`, async (t) => {
    const gateway = new Gateway(t);
    const chat = await gateway.open();
    gateway.handlers[method] = async () => {
      gateway.handlers[method] = () => ({});
      await gateway.send({
        results: [{ id: 999n, outcome: { case: "response", value: new Uint8Array(downloadBytes) } }],
      });
      throw refusal("OVERLOADED", { retryAfterMs: 1_000n });
    };
    const outcome = await chat.call(method, { userId: "ann" }).then(
      () => "OK",
      ({ reason }) => reason,
    );
    assert.equal(outcome, attempts === 2 ? "OK" : "OVERLOADED");
    assert.equal(gateway.requests(method).length, attempts);
  });
}
