import { Code } from "@connectrpc/connect";

import { failed, KvraftError } from "./errors.js";
import type { ResponseHeader } from "./gen/kvraft/v1/common_pb.js";
import { type Access, FIND_LEADER, Node } from "./node.js";
import { Stalls } from "./stalls.js";
import { anyOf, sleep } from "./waiting.js";

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 1_000;
const ASK_MS = 1_000;
const ELECTION_MS = 2_000;
/** Between attempts to reach the leader, while a follower relays. */
const RECHECK_MS = 5_000;

/** The nodes that a client was given. One is used for as long as it works: the leader, if it is among them. */
export class Nodes {
  readonly given: readonly Node[];
  readonly stalls: Stalls;
  #used = 0;
  /** A follower that relays calls, while the leader is unreachable. */
  #relay: Node | undefined;
  #recheckAt = 0;
  #leader: Node | undefined;
  /** In which it was found to lead. */
  #term = 0n;
  /** The term in which its followers were last asked where it is. */
  #heard = 0n;
  /** Leaders at addresses that were not given. */
  readonly #elsewhere = new Map<string, Node>();

  constructor(
    endpoints: readonly string[],
    private readonly access: Access,
    readonly timeoutMs: number,
  ) {
    this.given = endpoints.map((address) => new Node(address, access, timeoutMs));
    this.stalls = new Stalls(this.given, (address) => new Node(address, access, timeoutMs));
  }

  close(): void {
    this.stalls.close();
    for (const each of [...this.given, ...this.#elsewhere.values()]) each.close();
  }

  /** The node to ask. */
  get current(): Node {
    return this.given[this.#used]!;
  }

  /** Notes that a node does not work: the next one, unless another call has left it already. */
  leave(left: Node): void {
    this.forget(left);
    if (this.current === left) this.#used = (this.#used + 1) % this.given.length;
  }

  /** Notes that a node no longer leads or relays. */
  forget(leader: Node): void {
    if (this.#relay === leader) this.#relay = undefined;
    if (this.#leader === leader) {
      this.#leader = undefined;
      this.#term = 0n; // terms start again after a restore
      this.#heard = 0n;
    }
  }

  /** Takes from an answer who leads. If that is news, the node that says so is asked where it is. */
  hear(header: ResponseHeader, at: Node): void {
    at.memberId = header.memberId;
    if (!header.leaderId || header.term <= this.#heard) return;
    this.#heard = header.term;
    if (header.leaderId === header.memberId) {
      this.#leader = at;
      this.#relay = undefined;
      this.#term = header.term;
    } else if (this.given.length > 1) {
      void this.#ask(at)
        .catch(() => undefined)
        .then((found) => {
          if (found) return;
          setTimeout(() => {
            this.#heard = 0n; // so that the next response asks again
          }, ASK_MS).unref();
        });
    }
  }

  /** Whether the leader is another of the given nodes than the one in use. */
  get isElsewhere(): boolean {
    return this.#leader !== undefined && this.#leader !== this.current && this.given.includes(this.#leader);
  }

  /** Goes to the leader, if it is elsewhere. */
  move(): boolean {
    if (!this.isElsewhere) return false;
    this.#used = this.given.indexOf(this.#leader!);
    return true;
  }

  /** Returns and notes the leader that a node names. If that does not respond, the node is added to `relays`. */
  async #ask(at: Node, signal?: AbortSignal, relays: Node[] = []): Promise<Node | undefined> {
    const status = await at.cluster.status({}, { signal, timeoutMs: ASK_MS, headers: FIND_LEADER });
    const { leaderId = 0n, memberId = 0n, term = 0n } = status.header ?? {};
    if (!leaderId || term < this.#term) return undefined;
    at.memberId = memberId;
    const address = status.members.find((each) => each.id === leaderId)?.clientAddress;
    // One that was given before any other: the address in the cluster's list may be one that only nodes can reach.
    const found =
      leaderId === memberId
        ? at
        : (this.given.find((each) => each.memberId === leaderId) ??
          this.given.find((each) => each.address === address));
    if (!found && !address) return undefined;
    const leader = found ?? this.#at(address!);
    if (leader !== at && !(await leader.cluster.status({}, { signal, timeoutMs: ASK_MS }).catch(() => undefined))) {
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
      this.#ask(relay).catch(() => undefined);
    }
    return this.#leader !== undefined;
  }

  /** Returns the headers for a call to a node that `find` has returned, if that node must relay it. */
  relayHeaders(at: Node, given?: ConstructorParameters<typeof Headers>[0]): Headers | undefined {
    if (at !== this.#relay) return undefined;
    const headers = new Headers(given);
    headers.set("kvraft-relay", "1");
    return headers;
  }

  #at(address: string): Node {
    const found = this.#elsewhere.get(address) ?? new Node(address, this.access, this.timeoutMs);
    this.#elsewhere.set(address, found);
    return found;
  }

  /** Returns the leader, or a follower that relays to it. It waits for an election. Throws KvraftError. */
  async find(signal?: AbortSignal): Promise<Node> {
    if (this.#leader) return this.#leader;
    if (this.#relay && !this.isDirect(this.#relay)) return this.#relay;
    const relays: Node[] = [];
    const over = new AbortController();
    const end = anyOf(signal, over.signal);
    try {
      return await Promise.any(this.given.map((each) => this.#probe(each, end, relays)));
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
    const found = await this.#ask(at, signal, relays).catch((error) => {
      const failure = failed(error, at.address);
      // Only a gateway's policy forbids Status, and a gateway routes to the leader itself.
      if (failure.code === Code.PermissionDenied) return at;
      throw failure;
    });
    if (!found) throw new KvraftError("NO_LEADER", `${at.address} has no leader`, { code: Code.Unavailable });
    return found;
  }

  /** Returns what waits after each failure: once in each round over all nodes a while, which grows. */
  pacing(): (signal?: AbortSignal, until?: number) => Promise<void> {
    let failures = 0;
    return async (signal, until = Infinity) => {
      failures++;
      if (failures % this.given.length !== 0) return;
      const longestMs = Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * 2 ** (failures / this.given.length - 1));
      await sleep(Math.min(longestMs * (0.5 + Math.random() / 2), until - performance.now()), signal);
    };
  }
}
