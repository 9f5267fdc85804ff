import { isIPv4 } from "node:net";

import { create } from "@bufbuild/protobuf";
import { createClient, type Client as Stub, type Transport } from "@connectrpc/connect";

import { partOf } from "./calls.js";
import { failed } from "./errors.js";
import { AdminService } from "./gen/kvraft/v1/admin_pb.js";
import { AuthService } from "./gen/kvraft/v1/auth_pb.js";
import { ClusterService } from "./gen/kvraft/v1/cluster_pb.js";
import { ContactService } from "./gen/kvraft/v1/contact_pb.js";
import { GroupService } from "./gen/kvraft/v1/group_pb.js";
import { KvService } from "./gen/kvraft/v1/kv_pb.js";
import { LeaseService } from "./gen/kvraft/v1/lease_pb.js";
import { MessageService } from "./gen/kvraft/v1/message_pb.js";
import { PrekeyService } from "./gen/kvraft/v1/prekey_pb.js";
import { SessionService } from "./gen/kvraft/v1/session_pb.js";
import type { Device } from "./inbox.js";
import { Inboxes } from "./inboxes.js";
import { invoke, type Limits, withOwnKey } from "./invoke.js";
import { Lease } from "./lease.js";
import { Lock } from "./lock.js";
import type { Access } from "./node.js";
import { Nodes } from "./nodes.js";
import { Pipeline } from "./pipeline.js";
import { receive } from "./receive.js";
import type { ReceivedMessage } from "./received_message.js";
import { type Revision, type WatchKeys, watch } from "./watch.js";

/** Which cluster, and how. */
export interface Config extends Access {
  /** The addresses of the nodes, `host:port` or `unix:/path`. Give all of them: the leader is fastest. */
  endpoints: readonly string[];
  /** What a call may take that says nothing else; 5,000. */
  timeoutMs?: number | undefined;
}

/**
 * Calls a kvraft cluster. Make one for each process, and close it at the end.
 *
 * Every call of the contract is there, and the client sees to it that it reaches a node: it goes on at another one when one
 * dies or hangs. Writes are numbered, and applied once however often they have to be sent. Calls that are made at the same
 * time travel together, so do not batch them yourself. What fails throws a {@link KvraftError}.
 */
export class Client {
  readonly #nodes: Nodes;
  readonly #pipeline: Pipeline;
  readonly #inboxes: Inboxes;
  readonly #transport: Transport = {
    unary: async (method, signal, timeoutMs, headers, input) => {
      const request = withOwnKey(create(method.input, input));
      const part = headers ? undefined : partOf(method.input, request);
      const message = await (part
        ? this.#pipeline.do(method, part, { signal, timeoutMs })
        : invoke(this.#nodes, method, request, { signal, timeoutMs }, headers));
      return { stream: false, service: method.parent, method, header: new Headers(), trailer: new Headers(), message };
    },
    // At the node in use, with which it ends.
    stream: async (method, signal, timeoutMs, headers, input) => {
      const at = this.#nodes.current;
      const response = await at.transport.stream(method, signal, timeoutMs, headers, input).catch((error: unknown) => {
        throw failed(error, at.address);
      });
      return { ...response, message: explained(response.message, at.address) };
    },
  };

  readonly admin: Stub<typeof AdminService> = createClient(AdminService, this.#transport);
  readonly auth: Stub<typeof AuthService> = createClient(AuthService, this.#transport);
  readonly cluster: Stub<typeof ClusterService> = createClient(ClusterService, this.#transport);
  readonly contacts: Stub<typeof ContactService> = createClient(ContactService, this.#transport);
  readonly groups: Stub<typeof GroupService> = createClient(GroupService, this.#transport);
  readonly kv: Stub<typeof KvService> = createClient(KvService, this.#transport);
  readonly leases: Stub<typeof LeaseService> = createClient(LeaseService, this.#transport);
  readonly messages: Stub<typeof MessageService> = createClient(MessageService, this.#transport);
  readonly prekeys: Stub<typeof PrekeyService> = createClient(PrekeyService, this.#transport);
  readonly sessions: Stub<typeof SessionService> = createClient(SessionService, this.#transport);

  /** It connects with the first call. Throws TypeError if this can be no client. */
  constructor({ endpoints: given, timeoutMs = 5_000, ...access }: Config) {
    const endpoints = given.map((each) => each.trim()).filter(Boolean);
    if (!endpoints.length) throw new TypeError("endpoints is empty");
    const wrong = endpoints.find((each) => !/^(unix:\/.+|(\[[\da-f:.]+\]|[^:/]+):\d+)$/i.test(each));
    if (wrong !== undefined) throw new TypeError(`${wrong} is not an endpoint: write host:port, or unix:/path`);
    if (access.token !== undefined && !access.tls && !endpoints.every(isLocal)) {
      throw new TypeError("a token goes over encrypted links only: say whom you trust (tls)");
    }
    this.#nodes = new Nodes(endpoints, access, timeoutMs);
    this.#pipeline = new Pipeline(this.#nodes);
    this.#inboxes = new Inboxes(this.#nodes);
  }

  /**
   * Hands out the messages of a device in the order of its queue, each once in one iteration, whatever becomes of nodes and
   * connections. What is not acknowledged comes again in the next one.
   *
   * ```ts
   * for await (const message of client.receive({ userId: "bob", deviceId: "phone" })) {
   *   console.log(message.text);
   *   message.ackSoon();
   * }
   * ```
   *
   * It throws when the device's session ends (`SESSION_SUPERSEDED` and others), when the signal is aborted, and when no
   * leader is found for so long as a call may take.
   */
  receive(device: Device, options: { signal?: AbortSignal | undefined } = {}): AsyncGenerator<ReceivedMessage, never> {
    return receive(this, this.#inboxes, device, options.signal);
  }

  /**
   * Follows the changes of a range of keys: each revision once, in order, whichever nodes it comes from.
   *
   * ```ts
   * for await (const { events } of client.watch({ range: { prefix: Buffer.from("users/") } })) { ... }
   * ```
   *
   * Without a `startRevision` it begins with the next change. It throws when the signal is aborted, with `COMPACTED` if no
   * node has changes from so long ago, and when no node can be watched for so long as a call may take.
   */
  watch(keys: WatchKeys, options: { signal?: AbortSignal | undefined } = {}): AsyncGenerator<Revision, never> {
    return watch(this.#nodes, keys, options.signal);
  }

  /** Grants a lease that lives for `ttlMs` (1,000 or more) after each renewal, and renews it until it is released or lost. */
  hold(ttlMs: number, options: Limits = {}): Promise<Lease> {
    return Lease.hold(this, this.#nodes, ttlMs, options);
  }

  /**
   * Waits for its turn among all clients that want the lock of this name: 1 to 400 bytes without a zero byte. It is unlocked
   * by its `release`.
   */
  lock(name: string, ttlMs: number, options: { signal?: AbortSignal | undefined } = {}): Promise<Lock> {
    return Lock.take(this, name, ttlMs, options.signal);
  }

  /** Ends the calls under way, and disconnects. Release leases and locks before. */
  async close(): Promise<void> {
    this.#inboxes.close();
    await this.#pipeline.close();
    this.#nodes.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function isLocal(endpoint: string): boolean {
  const host = endpoint.replace(/:\d+$/, "");
  return (
    endpoint.startsWith("unix:") ||
    host === "localhost" ||
    host === "[::1]" ||
    (isIPv4(host) && host.startsWith("127."))
  );
}

/** Passes on what a stream brings, and says how it failed. */
async function* explained<T>(messages: AsyncIterable<T>, address: string): AsyncGenerator<T> {
  try {
    yield* messages;
  } catch (error) {
    throw failed(error, address);
  }
}
