import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http2";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Client } from "kvraft";
import { ContactService } from "kvraft/v1/contact";

test("an upload of contacts is retried with its idempotency key", async (context) => {
  /** @type {(Uint8Array | undefined)[]} */
  const keys = [];
  const handler = connectNodeAdapter({
    routes: (router) =>
      router.rpc(ContactService.method.uploadContacts, ({ requestId }) => {
        if (keys.push(requestId?.idempotencyKey) === 1) throw new ConnectError("lost", Code.Unavailable);
        return {};
      }),
  });
  const node = createServer(handler);
  await once(node.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (node.address());
  const client = new Client({ endpoints: [`127.0.0.1:${port}`] });
  context.after(async () => {
    await client.close();
    node.close();
  });
  await client.contacts.uploadContacts({ userId: "ann" });
  assert.equal(keys[0]?.length, 16);
  assert.deepEqual(keys[1], keys[0]);
});
