import { once } from "node:events";
import { createServer } from "node:http2";
import { create } from "@bufbuild/protobuf";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Client } from "kvraft";
import { ClientService } from "kvraft/v1/client";
import { ResponseHeaderSchema } from "kvraft/v1/common";
import { PipelineResponseSchema, PipelineService } from "kvraft/v1/pipeline";

/** @import { MessageInitShape } from "@bufbuild/protobuf" */
/** @import { TestContext } from "node:test" */
/** @import { PipelineRequest } from "kvraft/v1/pipeline" */

/**
 * Returns a client of a fake node that responds to each batch with `respond`. It produces responses that a real node
 * sends only under faults.
 *
 * @param {TestContext} test
 * @param {(request: PipelineRequest) => MessageInitShape<typeof PipelineResponseSchema>} respond
 */
export async function clientOf(test, respond) {
  const address = await serve(test, (router) => {
    router.service(PipelineService, {
      async *pipeline(requests) {
        for await (const request of requests) {
          yield create(PipelineResponseSchema, {
            tag: request.tag,
            header: create(ResponseHeaderSchema),
            ...respond(request),
          });
        }
      },
    });
  });
  const client = new Client({ endpoints: [address], timeoutMs: 2_000 });
  test.after(() => client.close());
  return client;
}

/**
 * Starts a fake node that registers clients and has further routes. Returns its address.
 *
 * @param {TestContext} test
 * @param {(router: import("@connectrpc/connect").ConnectRouter) => void} addRoutes
 */
export async function serve(test, addRoutes) {
  let clientId = 0n;
  const node = createServer(
    connectNodeAdapter({
      routes: (router) => {
        router.service(ClientService, {
          registerClient: () => ({ clientId: ++clientId }),
          unregisterClient: () => ({}),
        });
        addRoutes(router);
      },
    }),
  );
  await once(node.listen(0, "127.0.0.1"), "listening");
  test.after(() => void node.close());
  const { port } = /** @type {import("node:net").AddressInfo} */ (node.address());
  return `127.0.0.1:${port}`;
}
