import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http2";
import { test } from "node:test";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Client } from "kvraft";
import { LeaseService } from "kvraft/v1/lease";
import { MessageService } from "kvraft/v1/message";

test("each attempt of a long poll outlasts its wait", async (context) => {
  /** @type {{ waitMs: number, leftMs: number }[]} */
  const attempts = [];
  const handler = connectNodeAdapter({
    routes: (router) =>
      router.rpc(MessageService.method.pullMessages, ({ wait }, call) => {
        attempts.push({ waitMs: wait ? durationMs(wait) : 0, leftMs: call.timeoutMs() ?? 0 });
        if (attempts.length === 1) throw new ConnectError("stopping", Code.Unavailable);
        return {};
      }),
  });
  const nodes = [createServer(handler), createServer(handler)];
  await Promise.all(nodes.map((node) => once(node.listen(0, "127.0.0.1"), "listening")));
  const ports = nodes.map((node) => /** @type {import("node:net").AddressInfo} */ (node.address()).port);
  const client = new Client({ endpoints: ports.map((port) => `127.0.0.1:${port}`) });
  context.after(async () => {
    await client.close();
    for (const node of nodes) node.close();
  });
  await client.messages.pullMessages({ wait: { seconds: 20n } });
  const [first, retry] = attempts;
  assert.equal(first?.waitMs, 20_000);
  assert.ok(retry && retry.waitMs > 10_000 && retry.waitMs < 20_000);
  for (const { waitMs, leftMs } of attempts) assert.ok(leftMs > waitMs, `${leftMs} ms for a wait of ${waitMs}`);
});

test("a long poll fails over from a hung node", async (context) => {
  /** @returns {Promise<never>} */
  const hang = () => new Promise(() => undefined);
  let isHung = false;
  const pull = () => {
    isHung = true;
    return hang();
  };
  const hung = connectNodeAdapter({
    routes: (router) =>
      router
        .rpc(MessageService.method.pullMessages, pull)
        .rpc(LeaseService.method.getLease, () => (isHung ? hang() : {})),
  });
  const healthy = connectNodeAdapter({
    routes: (router) =>
      router.rpc(MessageService.method.pullMessages, () => ({})).rpc(LeaseService.method.getLease, () => ({})),
  });
  const nodes = [createServer(hung), createServer(healthy)];
  await Promise.all(nodes.map((node) => once(node.listen(0, "127.0.0.1"), "listening")));
  const ports = nodes.map((node) => /** @type {import("node:net").AddressInfo} */ (node.address()).port);
  const client = new Client({ endpoints: ports.map((port) => `127.0.0.1:${port}`) });
  for (const node of nodes) node.on("session", (session) => context.after(() => session.destroy()));
  context.after(async () => {
    await client.close();
    for (const node of nodes) node.close();
  });
  await client.messages.pullMessages({ wait: { seconds: 60n } }, { timeoutMs: 25_000 });
});
