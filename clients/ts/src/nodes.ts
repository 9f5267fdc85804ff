import { Code } from "@connectrpc/connect";

import { KvraftError, rpcError } from "./errors.js";
import type { ResponseHeader } from "./gen/kvraft/v1/common_pb.js";
import { type Access, FIND_LEADER, Node } from "./node.js";
import { Stalls } from "./stalls.js";
import { anyOf, sleep } from "./waiting.js";

const BACKOFF_MIN_MS = 50;
const BACKOFF_MAX_MS = 1_000;
const STATUS_TIMEOUT_MS = 1_000;
const ELECTION_MS = 2_000;
/** Between attempts to reach the leader, while a follower relays. */
const RECHECK_MS = 5_000;

/**
 * The connections to the cluster. The client uses one endpoint until it fails, and prefers the leader if that is an
 * endpoint.
 */
export class Nodes {
  readonly endpointNodes: readonly Node[];
  readonly stalls: Stalls;
  #used = 0;
  /** A follower that relays calls, while the leader is unreachable. */
  #relay: Node | undefined;
  #recheckAt = 0;
  #leader: Node | undefined;
  /** The leader's term. */
  #term = 0n;
  /** The last term in which a response header named a leader, so that its address is requested only once. */
  #observedTerm = 0n;
  /** Leaders that are not endpoints, by address. */
  readonly #otherLeaders = new Map<string, Node>();

  constructor(
    endpoints: readonly string[],
    private readonly access: Access,
    readonly timeoutMs: number,
  ) {
    this.endpointNodes = endpoints.map((address) => new Node(address, access, timeoutMs));
    this.stalls = new Stalls(this.endpointNodes, (address) => new Node(address, access, timeoutMs));
  }

  close(): void {
    this.stalls.close();
    for (const each of [...this.endpointNodes, ...this.#otherLeaders.values()]) each.close();
  }

  /** The endpoint in use. */
  get current(): Node {
    return this.endpointNodes[this.#used]!;
  }

  /** Moves from a failed node to the next endpoint, unless another call has already done so. */
  failOver(node: Node): void {
    this.forget(node);
    if (this.current === node) this.#used = (this.#used + 1) % this.endpointNodes.length;
  }

  /** Notes that a node no longer leads or relays. */
  forget(leader: Node): void {
    if (this.#relay === leader) this.#relay = undefined;
    if (this.#leader === leader) {
      this.#leader = undefined;
      this.#term = 0n; // terms start again after a restore
      this.#observedTerm = 0n;
    }
  }

  /** Learns the leader from a response header. If a follower names a new one, it is asked for the address. */
  observe(header: ResponseHeader, at: Node): void {
    at.memberId = header.memberId;
    if (!header.leaderId || header.term <= this.#observedTerm) return;
    this.#observedTerm = header.term;
    if (header.leaderId === header.memberId) {
      this.#leader = at;
      this.#relay = undefined;
      this.#term = header.term;
    } else if (this.endpointNodes.length > 1) {
      void this.#discover(at)
        .catch(() => undefined)
        .then((found) => {
          if (found) return;
          setTimeout(() => {
            this.#observedTerm = 0n; // so that the next response asks again
          }, STATUS_TIMEOUT_MS).unref();
        });
    }
  }

  /** Whether the leader is an endpoint other than the one in use. */
  get hasBetter(): boolean {
    return this.#leader !== undefined && this.#leader !== this.current && this.endpointNodes.includes(this.#leader);
  }

  /** Selects the leader if it is an endpoint, and returns whether the selection changed. */
  switchToLeader(): boolean {
    if (!this.hasBetter) return false;
    this.#used = this.endpointNodes.indexOf(this.#leader!);
    return true;
  }

  /**
   * Returns and records the leader that a node names. If the leader does not respond, the node is added to `relays`.
   */
  async #discover(at: Node, signal?: AbortSignal, relays: Node[] = []): Promise<Node | undefined> {
    const status = await at.cluster.status({}, { signal, timeoutMs: STATUS_TIMEOUT_MS, headers: FIND_LEADER });
    const { leaderId = 0n, memberId = 0n, term = 0n } = status.header ?? {};
    if (!leaderId || term < this.#term) return undefined;
    at.memberId = memberId;
    const address = status.members.find((each) => each.id === leaderId)?.clientAddress;
    // Prefer an endpoint: the address in the member list may be reachable only by other nodes.
    const found =
      leaderId === memberId
        ? at
        : (this.endpointNodes.find((each) => each.memberId === leaderId) ??
          this.endpointNodes.find((each) => each.address === address));
    if (!found && !address) return undefined;
    const leader = found ?? this.#at(address!);
    if (
      leader !== at &&
      !(await leader.cluster.status({}, { signal, timeoutMs: STATUS_TIMEOUT_MS }).catch(() => undefined))
    ) {
      relays.push(at);
      return undefined;
    }
    if (term >= this.#term) [this.#leader, this.#term, this.#relay] = [leader, term, undefined];
    return this.#leader;
  }

  /** Whether the leader itself has been reached. If not, it is tried again when that is due. */
  isDirect(relay: Node): boolean {
    if (!this.#leader && performance.now() >= this.#recheckAt) {
      this.#recheckAt = performance.now() + RECHECK_MS;
      this.#discover(relay).catch(() => undefined);
    }
    return this.#leader !== undefined;
  }

  /** Returns the headers for a call to a node that `findLeader` has returned, if that node must relay it. */
  relayHeaders(at: Node, base?: ConstructorParameters<typeof Headers>[0]): Headers | undefined {
    if (at !== this.#relay) return undefined;
    const headers = new Headers(base);
    headers.set("kvraft-relay", "1");
    return headers;
  }

  #at(address: string): Node {
    const found = this.#otherLeaders.get(address) ?? new Node(address, this.access, this.timeoutMs);
    this.#otherLeaders.set(address, found);
    return found;
  }

  /** Returns the leader, or a follower that relays to it. It waits for an election. Throws KvraftError. */
  async findLeader(signal?: AbortSignal): Promise<Node> {
    if (this.#leader) return this.#leader;
    if (this.#relay && !this.isDirect(this.#relay)) return this.#relay;
    const relays: Node[] = [];
    const over = new AbortController();
    const end = anyOf(signal, over.signal);
    try {
      return await Promise.any(this.endpointNodes.map((each) => this.#probe(each, end, relays)));
    } catch (error) {
      // A random one spreads the load, and gets past a follower that cannot relay.
      this.#relay ??= relays[Math.floor(Math.random() * relays.length)];
      if (this.#relay) return this.#relay;
      const failures: KvraftError[] = (error as AggregateError).errors;
      throw (
        failures.find(({ code }) => code === Code.Unauthenticated || code === Code.ResourceExhausted) ??
        new KvraftError("NO_LEADER", "no endpoint reported a leader", { code: Code.Unavailable })
      );
    } finally {
      over.abort();
    }
  }

  /** Returns the leader according to one node, once an election in progress is over. Throws KvraftError. */
  async #probe(at: Node, signal: AbortSignal, relays: Node[]): Promise<Node> {
    // A node holds a linearizable read until a leader is elected.
    await at.read(Math.min(ELECTION_MS, this.timeoutMs), signal);
    const found = await this.#discover(at, signal, relays).catch((error) => {
      const failure = rpcError(error, at.address);
      // Only a gateway's policy forbids Status, and a gateway routes to the leader itself.
      if (failure.code === Code.PermissionDenied) return at;
      throw failure;
    });
    if (!found) throw new KvraftError("NO_LEADER", `${at.address} has no leader`, { code: Code.Unavailable });
    return found;
  }

  /**
   * Returns a function to call after each failure. It sleeps once per round over the endpoints, with exponential
   * backoff and jitter.
   */
  newBackoff(): (signal?: AbortSignal, deadline?: number) => Promise<void> {
    let failures = 0;
    return async (signal, deadline = Infinity) => {
      failures++;
      if (failures % this.endpointNodes.length !== 0) return;
      const longestMs = Math.min(BACKOFF_MAX_MS, BACKOFF_MIN_MS * 2 ** (failures / this.endpointNodes.length - 1));
      await sleep(Math.min(longestMs * (0.5 + Math.random() / 2), deadline - performance.now()), signal);
    };
  }
}
