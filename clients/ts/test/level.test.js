import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http2";
import { test } from "node:test";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Client } from "kvraft";
import { ClusterService } from "kvraft/v1/cluster";
import { KvService } from "kvraft/v1/kv";

/**
 * Returns a client of a node that reports a feature level, and returns the owner of a read as its value.
 *
 * @param {import("node:test").TestContext} context
 * @param {number} featureLevel
 */
async function clientAtLevel(context, featureLevel) {
  const node = createServer(
    connectNodeAdapter({
      routes: (router) => {
        router.rpc(ClusterService.method.status, () => ({ featureLevel }));
        router.service(KvService, {
          get: ({ owner }) => ({ kv: { value: Buffer.from(owner ?? "") } }),
          async *streamRange({ owner }) {
            yield { kvs: [{ value: Buffer.from(owner ?? "") }] };
          },
        });
      },
    }),
  );
  await once(node.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (node.address());
  const client = new Client({ endpoints: [`127.0.0.1:${port}`] });
  context.after(async () => {
    await client.close();
    node.close();
  });
  return client;
}

test("a read keeps its owner", async (context) => {
  const { kv } = await clientAtLevel(context, 9);
  const found = [];
  for await (const page of kv.streamRange({ owner: "ann" })) found.push(...page.kvs);
  found.push((await kv.get({ owner: "ann" })).kv);
  assert.deepEqual(
    found.map((each) => Buffer.from(each?.value ?? []).toString()),
    ["ann", "ann"],
  );
});

test("an older node gets no field that it would ignore", async (context) => {
  const { kv, groups, messages, admin } = await clientAtLevel(context, 8);
  const refusal = { reason: "FEATURE_LEVEL", maybeApplied: false };
  await assert.rejects(kv.deleteRange({ owner: "ann" }), refusal);
  await assert.rejects(kv.streamRange({ owner: "ann" })[Symbol.asyncIterator]().next(), refusal);
  await assert.rejects(kv.txn({ failure: [{ operation: { case: "put", value: { ttl: { seconds: 1n } } } }] }), refusal);
  await assert.rejects(groups.createGroup({ group: { broadcast: true } }), refusal);
  await assert.rejects(messages.purgeQueue({ beforeSeq: 1n, throughRevision: 1n }), refusal);
  await assert.rejects(admin.updateQuotas({ evictHistory: false }), refusal);
});
