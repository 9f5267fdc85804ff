import { isIPv4 } from "node:net";

import { clone, create, type DescMessage, type MessageInitShape } from "@bufbuild/protobuf";
import { createClient, type Client as Stub, type Transport } from "@connectrpc/connect";
import { createAsyncIterable } from "@connectrpc/connect/protocol";

import { partOf } from "./calls.js";
import { rpcError } from "./errors.js";
import { AdminService } from "./gen/kvraft/v1/admin_pb.js";
import { AuthService } from "./gen/kvraft/v1/auth_pb.js";
import { CellService } from "./gen/kvraft/v1/cell_pb.js";
import { ChangeService } from "./gen/kvraft/v1/change_pb.js";
import { ClusterService } from "./gen/kvraft/v1/cluster_pb.js";
import { ContactService } from "./gen/kvraft/v1/contact_pb.js";
import { GroupService } from "./gen/kvraft/v1/group_pb.js";
import { HistoryService } from "./gen/kvraft/v1/history_pb.js";
import { KvService } from "./gen/kvraft/v1/kv_pb.js";
import { LeaseService } from "./gen/kvraft/v1/lease_pb.js";
import { MediaService } from "./gen/kvraft/v1/media_pb.js";
import { MessageService } from "./gen/kvraft/v1/message_pb.js";
import { PrekeyService } from "./gen/kvraft/v1/prekey_pb.js";
import { PushService } from "./gen/kvraft/v1/push_pb.js";
import { SessionService } from "./gen/kvraft/v1/session_pb.js";
import { SettingsService } from "./gen/kvraft/v1/settings_pb.js";
import type { Device } from "./inbox.js";
import { Inboxes } from "./inboxes.js";
import { invoke, type Limits, withOwnKey } from "./invoke.js";
import { Lease } from "./lease.js";
import { LevelCheck } from "./level.js";
import { Lock } from "./lock.js";
import type { Access } from "./node.js";
import { Nodes } from "./nodes.js";
import { Pipeline } from "./pipeline.js";
import { receive } from "./receive.js";
import type { ReceivedMessage } from "./received_message.js";
import { type Revision, type WatchKeys, watch } from "./watch.js";

/** The connection settings of a {@link Client}. */
export interface Config extends Access {
  /**
   * Node addresses, as `host:port` or `unix:/path`. List all nodes, so that the client can fail over and
   * reach the leader directly.
   */
  endpoints: readonly string[];
  /** Timeout per call in milliseconds, including retries. The default is 5,000. A long poll adds its wait. */
  timeoutMs?: number | undefined;
}

/**
 * A client for a kvraft cluster. Share one per process, and close it when done.
 *
 * Calls are retried, with failover between nodes, until the timeout. Writes carry request IDs and are applied
 * exactly once. Concurrent calls are batched automatically. A failed call throws a {@link KvraftError}.
 */
export class Client {
  readonly #nodes: Nodes;
  readonly #pipeline: Pipeline;
  readonly #inboxes: Inboxes;
  readonly #level = new LevelCheck();
  readonly #transport: Transport = {
    unary: async (method, signal, timeoutMs, headers, input) => {
      let request = withOwnKey(create(method.input, input));
      if (this.#level.concerns(request)) {
        request = clone(method.input, request); // the caller may change it meanwhile
        await this.#level.require(this.#nodes, { signal, timeoutMs });
      }
      const part = headers ? undefined : partOf(method.input, request);
      const message = await (part
        ? this.#pipeline.do(method, part, { signal, timeoutMs })
        : invoke(this.#nodes, method, request, { signal, timeoutMs }, headers));
      return { stream: false, service: method.parent, method, header: new Headers(), trailer: new Headers(), message };
    },
    // Streams use the current node, and do not fail over.
    stream: async (method, signal, timeoutMs, headers, input) => {
      if (method.name === "StreamRange") input = await this.#checked(method.input, input, { signal, timeoutMs });
      const at = this.#nodes.current;
      const response = await at.transport.stream(method, signal, timeoutMs, headers, input).catch((error: unknown) => {
        throw rpcError(error, at.address);
      });
      return { ...response, message: withConvertedErrors(response.message, at.address) };
    },
  };

  readonly admin: Stub<typeof AdminService> = createClient(AdminService, this.#transport);
  readonly auth: Stub<typeof AuthService> = createClient(AuthService, this.#transport);
  readonly cells: Stub<typeof CellService> = createClient(CellService, this.#transport);
  readonly changes: Stub<typeof ChangeService> = createClient(ChangeService, this.#transport);
  readonly cluster: Stub<typeof ClusterService> = createClient(ClusterService, this.#transport);
  readonly contacts: Stub<typeof ContactService> = createClient(ContactService, this.#transport);
  readonly groups: Stub<typeof GroupService> = createClient(GroupService, this.#transport);
  readonly history: Stub<typeof HistoryService> = createClient(HistoryService, this.#transport);
  readonly kv: Stub<typeof KvService> = createClient(KvService, this.#transport);
  readonly leases: Stub<typeof LeaseService> = createClient(LeaseService, this.#transport);
  readonly media: Stub<typeof MediaService> = createClient(MediaService, this.#transport);
  readonly messages: Stub<typeof MessageService> = createClient(MessageService, this.#transport);
  readonly prekeys: Stub<typeof PrekeyService> = createClient(PrekeyService, this.#transport);
  readonly push: Stub<typeof PushService> = createClient(PushService, this.#transport);
  readonly sessions: Stub<typeof SessionService> = createClient(SessionService, this.#transport);
  readonly settings: Stub<typeof SettingsService> = createClient(SettingsService, this.#transport);

  /** Creates a client, which connects on first use. Throws TypeError for invalid settings. */
  constructor({ endpoints: configured, timeoutMs = 5_000, ...access }: Config) {
    const endpoints = configured.map((each) => each.trim()).filter(Boolean);
    if (!endpoints.length) throw new TypeError("endpoints is empty");
    const invalid = endpoints.find((each) => !/^(unix:\/.+|(\[[\da-f:.]+\]|[^:/]+):\d+)$/i.test(each));
    if (invalid !== undefined) throw new TypeError(`${invalid} is not an endpoint: write host:port, or unix:/path`);
    if (access.token !== undefined && !access.tls && !endpoints.every(isLocal)) {
      throw new TypeError("a token requires TLS: set the tls option");
    }
    this.#nodes = new Nodes(endpoints, access, timeoutMs);
    this.#pipeline = new Pipeline(this.#nodes);
    this.#inboxes = new Inboxes(this.#nodes);
  }

  /**
   * Yields a device's messages in order, without duplicates across failover. Unacknowledged messages are
   * redelivered to the next receiver.
   *
   * ```ts
   * for await (const message of client.receive({ userId: "bob", deviceId: "phone" })) {
   *   console.log(message.text);
   *   message.ackSoon();
   * }
   * ```
   *
   * Throws when the session ends (for example with `SESSION_SUPERSEDED`), the signal is aborted, or no leader
   * is found within the timeout.
   */
  receive(device: Device, options: { signal?: AbortSignal | undefined } = {}): AsyncGenerator<ReceivedMessage, never> {
    return receive(this, this.#inboxes, device, options.signal);
  }

  /**
   * Yields each revision that changes the given keys once, in order, across failover.
   *
   * ```ts
   * for await (const { events } of client.watch({ range: { prefix: Buffer.from("users/") } })) { ... }
   * ```
   *
   * Without `startRevision`, it starts at the next change. Throws when the signal is aborted, no node has the
   * required history (`COMPACTED`), or no node is available within the timeout.
   */
  watch(keys: WatchKeys, options: { signal?: AbortSignal | undefined } = {}): AsyncGenerator<Revision, never> {
    return watch(this.#nodes, keys, options.signal);
  }

  /** Grants a lease with a TTL of `ttlMs` (at least 1,000) and renews it until it is released or lost. */
  hold(ttlMs: number, options: Limits = {}): Promise<Lease> {
    return Lease.hold(this, this.#nodes, ttlMs, options);
  }

  /**
   * Acquires the named lock, in request order. The name is 1 to 400 bytes without NUL. Call `release` to
   * unlock.
   */
  lock(name: string, ttlMs: number, options: { signal?: AbortSignal | undefined } = {}): Promise<Lock> {
    return Lock.take(this, name, ttlMs, options.signal);
  }

  /** Returns the only request of a server stream, once the level check has passed. */
  async #checked<I extends DescMessage>(
    schema: I,
    input: AsyncIterable<MessageInitShape<I>>,
    limits: Limits,
  ): Promise<AsyncIterable<MessageInitShape<I>>> {
    const requests: MessageInitShape<I>[] = [];
    for await (const each of input) {
      if (this.#level.concerns(create(schema, each))) await this.#level.require(this.#nodes, limits);
      requests.push(each);
    }
    return createAsyncIterable(requests);
  }

  /** Cancels in-flight calls and disconnects. Release leases and locks first. */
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

/** Yields a stream's messages, and converts its error to a KvraftError. */
async function* withConvertedErrors<T>(messages: AsyncIterable<T>, address: string): AsyncGenerator<T> {
  try {
    yield* messages;
  } catch (error) {
    throw rpcError(error, address);
  }
}
