import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { Client, KvraftError } from "kvraft";
import { ClusterService } from "kvraft/v1/cluster";
import { PipelineService } from "kvraft/v1/pipeline";
import { clientOf, serve } from "./fake_node.js";

/** @import { PipelineRequest } from "kvraft/v1/pipeline" */

const INVALID_ARGUMENT = 3;
const RESOURCE_EXHAUSTED = 8;
const FAILED_PRECONDITION = 9;
const UNAVAILABLE = 14;

/** @param {PipelineRequest} request */
function writesOf({ batch }) {
  assert(batch.case === "writes");
  const { requestId, commands } = batch.value;
  const keys = commands.map(({ command }) => command.case === "put" && Buffer.from(command.value.key).toString());
  return { clientId: requestId?.clientId, sequence: requestId?.sequence, keys };
}

/** @param {string} key */
const put = (key) => ({ key: Buffer.from(key) });

test("concurrent calls are batched", async (t) => {
  /** @type {PipelineRequest[]} */
  const seen = [];
  const client = await clientOf(t, (request) => {
    seen.push(request);
    return { results: writesOf(request).keys.map((_, index) => ({ revision: BigInt(index + 1) })) };
  });
  const written = await Promise.all(["a", "b", "c"].map((key) => client.kv.put(put(key))));
  assert.deepEqual(seen.map(writesOf), [{ clientId: 1n, sequence: 1n, keys: ["a", "b", "c"] }]);
  assert.deepEqual(
    written.map(({ header }) => header?.revision),
    [1n, 2n, 3n],
  );
});

test("a batch that waits for a cell delays no other call", async (t) => {
  const client = await clientOf(t, () => ({ interim: true, positions: [1], results: [{ revision: 5n }] }));
  const stop = new AbortController();
  const waiting = [];
  for (let round = 0; round < 3; round++) {
    waiting.push(assert.rejects(client.kv.put(put("waiting"), { signal: stop.signal }), { maybeApplied: true }));
    assert.equal((await client.kv.put(put("served"))).header?.revision, 5n);
  }
  stop.abort();
  await Promise.all(waiting);
});

test("a refused call does not fail the rest of its batch", async (t) => {
  /** @type {PipelineRequest[]} */
  const seen = [];
  const client = await clientOf(t, (request) => {
    seen.push(request);
    const { keys } = writesOf(request);
    const index = keys.indexOf("bad");
    if (index < 0) return { results: keys.map(() => ({ revision: 1n })) };
    return {
      error: { code: INVALID_ARGUMENT, reason: "INVALID_ARGUMENT", field: `writes.commands[${index}].put.key` },
    };
  });
  const ended = await Promise.allSettled(["a", "bad", "c"].map((key) => client.kv.put(put(key))));
  assert.deepEqual(
    ended.map(({ status }) => status),
    ["fulfilled", "rejected", "fulfilled"],
  );
  assert.deepEqual(seen.map(writesOf), [
    { clientId: 1n, sequence: 1n, keys: ["a", "bad", "c"] },
    { clientId: 1n, sequence: 2n, keys: ["a", "c"] },
  ]);
});

test("a refusal shrinks only the batches of similar timeouts", async (t) => {
  for (const { timeoutMs, firstSize } of [
    { timeoutMs: 30_000, firstSize: 1 },
    { timeoutMs: 300_000, firstSize: 20 },
  ]) {
    /** @type {number[]} */
    const sizes = [];
    const client = await clientOf(t, (request) => {
      const { keys } = writesOf(request);
      if (keys[0] === "refused") return { error: { code: RESOURCE_EXHAUSTED, reason: "OVERLOADED" } };
      sizes.push(keys.length);
      return { results: keys.map(() => ({ revision: 1n })) };
    });
    await assert.rejects(client.kv.put(put("refused"), { timeoutMs: 30_000 }), { reason: "OVERLOADED" });
    await Promise.all(Array.from({ length: 20 }, () => client.kv.put(put("key"), { timeoutMs })));
    assert.equal(sizes[0], firstSize);
  }
});

test("a refused write is not resent once its caller has given up", async (t) => {
  /** @type {PipelineRequest[]} */
  const seen = [];
  const stop = new AbortController();
  const client = await clientOf(t, (request) => {
    seen.push(request);
    if (!stop.signal.aborted) {
      stop.abort();
      return { error: { code: UNAVAILABLE, reason: "NO_LEADER" } };
    }
    return { results: writesOf(request).keys.map(() => ({ revision: 1n })) };
  });
  const cancelled = client.kv.put(put("a"), { signal: stop.signal });
  await Promise.all([assert.rejects(cancelled, { reason: "CANCELLED" }), client.kv.put(put("b"))]);
  assert.deepEqual(seen.map(writesOf), [
    { clientId: 1n, sequence: 1n, keys: ["a", "b"] },
    { clientId: 1n, sequence: 2n, keys: ["b"] },
  ]);
});

test("a retry fails if the stored response is gone", async (t) => {
  for (const reason of ["ANSWER_ERASED", "ANSWER_TOO_LARGE"]) {
    const reasons = ["OUTCOME_UNKNOWN", reason];
    const client = await clientOf(t, () => ({
      error: { code: UNAVAILABLE, reason: reasons.shift() ?? "ASKED_TOO_OFTEN", maybeApplied: true },
    }));
    await assert.rejects(client.kv.put(put("a")), { reason, maybeApplied: true });
  }
});

test("an expired client registers again", async (t) => {
  const client = await clientOf(t, (request) => {
    const { clientId } = writesOf(request);
    if (clientId === 1n) return { error: { code: FAILED_PRECONDITION, reason: "UNKNOWN_CLIENT" } };
    return { results: [{ revision: clientId ?? 0n }] };
  });
  assert.equal((await client.kv.put(put("a"))).header?.revision, 2n);
});

test("a value omitted from a full response is requested again", async (t) => {
  const client = await clientOf(t, ({ batch }) => {
    assert(batch.case === "reads");
    return { values: batch.value.keys.map((key, index) => (index ? { omitted: true } : { kv: { key, value: key } })) };
  });
  const found = await Promise.all(["a", "b", "c"].map((key) => client.kv.get(put(key))));
  assert.deepEqual(
    found.map(({ kv }) => Buffer.from(kv?.value ?? []).toString()),
    ["a", "b", "c"],
  );
});

test("a canceled write may be applied if in flight, but not if unsent", async (t) => {
  const arrived = new EventEmitter();
  const client = await clientOf(t, () => {
    arrived.emit("write");
    return { tag: 0n }; // matches no batch
  });
  const stop = new AbortController();
  const sent = client.kv.put(put("sent"), { signal: stop.signal });
  await once(arrived, "write");
  stop.abort();
  await assert.rejects(sent, { reason: "CANCELLED", maybeApplied: true });
  await assert.rejects(client.kv.put(put("late"), { signal: stop.signal }), {
    reason: "CANCELLED",
    maybeApplied: false,
  });
});

test("a stream moves to the leader only after its writes have finished", async (t) => {
  const header = { memberId: 1n, leaderId: 2n, term: 1n };
  /** @type {(string | false)[]} */
  const atLeader = [];
  const leader = await serve(t, (router) => {
    router.service(ClusterService, { status: () => ({}) });
    router.service(PipelineService, {
      async *pipeline(requests) {
        for await (const request of requests) {
          atLeader.push(...writesOf(request).keys);
          yield { tag: request.tag, header: { ...header, memberId: 2n }, results: [{}] };
        }
      },
    });
  });
  const follower = await serve(t, (router) => {
    router.service(ClusterService, { status: () => ({ header, members: [{ id: 2n, clientAddress: leader }] }) });
    router.service(PipelineService, {
      // Responds in pairs, so that the second write is in flight at the response to the first.
      async *pipeline(requests) {
        const tags = [];
        for await (const { tag } of requests) {
          if (tags.push(tag) === 1) events.emit("first");
          else yield* tags.splice(0).map((tag) => ({ tag, header, results: [{}] }));
        }
      },
    });
  });
  const events = new EventEmitter();
  const client = new Client({ endpoints: [follower, leader] });
  t.after(() => client.close());

  let pairs = 0;
  while (!atLeader.length) {
    const first = client.kv.put(put(`first ${++pairs}`));
    await Promise.race([first, once(events, "first")]);
    await Promise.all([first, client.kv.put(put(`second ${pairs}`))]);
  }
  assert.deepEqual(atLeader, [`first ${pairs}`, `second ${pairs}`]);
});

test("an error states an unknown outcome once", () => {
  const text = "the response was dropped; the write may have been applied";
  // @ts-expect-error The constructor is internal.
  assert.equal(new KvraftError("ANSWER_TOO_LARGE", text, { maybeApplied: true }).message, `${text} [ANSWER_TOO_LARGE]`);
});
