import { createClient, type Client as Stub, type Transport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";

import { rpcError } from "./errors.js";
import { ClusterService } from "./gen/kvraft/v1/cluster_pb.js";
import { KvService } from "./gen/kvraft/v1/kv_pb.js";
import { LeaseService } from "./gen/kvraft/v1/lease_pb.js";
import { Link, type TlsFiles } from "./link.js";

const MESSAGE_BYTES_MAX = (4 << 20) + (64 << 10);
/** Without this header, nodes do not disclose the leader's address to end users. */
export const FIND_LEADER = { "kvraft-find-leader": "1" };

/** TLS and authentication settings. */
export interface Access {
  /** The TLS certificate files. If omitted, connections use plaintext. */
  tls?: TlsFiles | undefined;
  /** The bearer token, or a function that returns it. Requires TLS unless all endpoints are local. */
  token?: string | (() => string | Promise<string>) | undefined;
}

/** One address of the cluster, and the connection to it. */
export class Node {
  readonly #link: Link;
  readonly transport: Transport;
  readonly kv: Stub<typeof KvService>;
  readonly cluster: Stub<typeof ClusterService>;
  /** The member that responds at this address; 0 until one has. */
  memberId = 0n;

  constructor(
    readonly address: string,
    { tls, token }: Access,
    timeoutMs: number,
  ) {
    // Half of a call's timeout, which leaves time to try another node.
    this.#link = new Link(address, tls, timeoutMs / 2);
    this.transport = createGrpcTransport({
      baseUrl: this.#link.authority,
      sessionManager: this.#link,
      acceptCompression: [],
      readMaxBytes: MESSAGE_BYTES_MAX,
      writeMaxBytes: MESSAGE_BYTES_MAX,
      interceptors:
        token === undefined
          ? []
          : [
              (next) => async (request) => {
                request.header.set(
                  "authorization",
                  `Bearer ${(typeof token === "string" ? token : await token()).trim()}`,
                );
                return next(request);
              },
            ],
    });
    this.kv = createClient(KvService, this.transport);
    this.cluster = createClient(ClusterService, this.transport);
  }

  /** Throws KvraftError unless the node serves a linearizable read. GetLease is the one that needs no permission. */
  async read(timeoutMs: number, signal: AbortSignal): Promise<void> {
    try {
      await createClient(LeaseService, this.transport).getLease(
        { leaseId: 1n },
        { signal, timeoutMs, headers: FIND_LEADER },
      );
    } catch (error) {
      const failure = rpcError(error, this.address);
      if (failure.repeats) throw failure;
    }
  }

  close(): void {
    this.#link.close();
  }
}
