import { Code, createClient } from "@connectrpc/connect";

import { failed, KvraftError } from "./errors.js";
import type { ResponseHeader } from "./gen/kvraft/v1/common_pb.js";
import { LeaseService } from "./gen/kvraft/v1/lease_pb.js";
import { type Access, Node } from "./node.js";
import { anyOf, sleep } from "./waiting.js";

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 1_000;
const ASK_MS = 1_000;
const ELECTION_MS = 2_000;
/** Without this header, nodes do not disclose the leader's address to end users. */
const FIND_LEADER = { "kvraft-find-leader": "1" };

/** The nodes that a client was given. One is used for as long as it works: the leader, if it is among them. */
export class Nodes {
  readonly given: readonly Node[];
  #used = 0;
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
  }

  close(): void {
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

  /** Notes that a node does not lead any more. */
  forget(leader: Node): void {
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
      this.#term = header.term;
    } else if (this.given.length > 1) {
      void this.#ask(at)
        .catch(() => undefined)
        .then((found) => {
          if (!found) this.#heard = 0n; // so that the next answer asks again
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

  /** Has a node say who leads, and notes it. */
  async #ask(at: Node, signal?: AbortSignal): Promise<Node | undefined> {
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
    this.#leader = found ?? this.#at(address!);
    this.#term = term;
    return this.#leader;
  }

  #at(address: string): Node {
    const found = this.#elsewhere.get(address) ?? new Node(address, this.access, this.timeoutMs);
    this.#elsewhere.set(address, found);
    return found;
  }

  /** Returns the leader, for what only it does. While there is none it waits for an election. Throws KvraftError. */
  async find(signal?: AbortSignal): Promise<Node> {
    if (this.#leader) return this.#leader;
    const over = new AbortController();
    const end = anyOf(signal, over.signal);
    try {
      return await Promise.any(this.given.map((each) => this.#probe(each, end)));
    } catch (error) {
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
  async #probe(at: Node, signal: AbortSignal): Promise<Node> {
    // A node holds a linearizable read until a leader is elected. GetLease is the one that needs no permission.
    await createClient(LeaseService, at.transport)
      .getLease({ leaseId: 1n }, { signal, timeoutMs: Math.min(ELECTION_MS, this.timeoutMs) })
      .catch((error) => {
        const failure = failed(error, at.address);
        if (failure.repeats) throw failure;
      });
    const found = await this.#ask(at, signal).catch((error) => {
      const failure = failed(error, at.address);
      // Only a gateway's policy forbids Status, and a gateway routes to the leader itself.
      if (failure.code === Code.PermissionDenied) return at;
      throw failure;
    });
    if (!found) throw new KvraftError("NO_LEADER", `${at.address} has no leader`, { code: Code.Unavailable });
    return found;
  }

  /** Whether another node follows the leader of a later term than the one that was found, which may hang. */
  async isSuperseded(leader: Node): Promise<boolean> {
    const term = this.#term;
    const answers = this.given
      .filter((each) => each !== leader)
      .map(async (each) => {
        const { header } = await each.cluster.status({}, { timeoutMs: ASK_MS });
        if (!header?.leaderId || header.term <= term) throw new Error("no newer leader");
      });
    return Promise.any(answers).then(
      () => true,
      () => false,
    );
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
