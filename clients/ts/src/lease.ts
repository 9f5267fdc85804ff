import { createClient, type Client as Stub } from "@connectrpc/connect";
import { KvraftError, rpcError } from "./errors.js";
import { LeaseService } from "./gen/kvraft/v1/lease_pb.js";
import type { Limits } from "./invoke.js";
import type { Nodes } from "./nodes.js";

/** The part of a client that this module uses. */
interface LeaseClient {
  readonly leases: Stub<typeof LeaseService>;
}

const TIMER_MS_MAX = 2 ** 31 - 1;

/** A reading of two clocks: the wall clock advances during suspend, and the monotonic clock is never reset. */
interface Timestamp {
  monotonic: number;
  wall: number;
}

/** A lease that is renewed in the background until it is released or lost. */
export class Lease {
  readonly #lost = new AbortController();
  readonly #over = new AbortController();
  #renewAt = 0;
  #timer: NodeJS.Timeout | undefined;

  private constructor(
    /** The value for the `leaseId` field of requests. */
    readonly id: bigint,
    private readonly client: LeaseClient,
    private readonly nodes: Nodes,
    private readonly ttlMs: number,
    /** When the last successful renewal was sent. */
    private renewed: Timestamp,
  ) {
    this.#renewAt = renewed.monotonic + ttlMs / 3;
    this.#keepAlive();
  }

  /** @internal */
  static async hold(client: LeaseClient, nodes: Nodes, ttlMs: number, { signal, timeoutMs }: Limits): Promise<Lease> {
    const sent = now();
    const { lease } = await client.leases.grantLease({ ttlMs: BigInt(ttlMs) }, { signal, timeoutMs });
    return new Lease(lease!.leaseId, client, nodes, ttlMs, sent);
  }

  /**
   * Aborted once the lease may have expired; pass it to work that must then stop. A process pause can delay
   * this signal, but not `isLost`.
   */
  get lost(): AbortSignal {
    return this.#lost.signal;
  }

  /** Whether the lease may have expired while held, according to the current time. */
  get isLost(): boolean {
    if (!this.#over.signal.aborted && this.#remainingMs <= 0) this.#lose("it was not renewed in time");
    return this.lost.aborted;
  }

  /** Revokes the lease and deletes its keys and sessions. Throws `LEASE_LOST` if it was already lost. */
  async release(): Promise<void> {
    if (this.isLost) throw this.lost.reason;
    if (this.#over.signal.aborted) return;
    this.#end();
    try {
      await this.client.leases.revokeLease({ leaseId: this.id });
    } catch (error) {
      if (!(error instanceof KvraftError && error.reason === "LEASE_NOT_FOUND")) throw error;
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** How long the lease is guaranteed to last, allowing 0.1% for clock drift. */
  get #remainingMs(): number {
    const { monotonic, wall } = now();
    return this.ttlMs * 0.999 - Math.max(monotonic - this.renewed.monotonic, wall - this.renewed.wall);
  }

  #lose(why: string): void {
    this.#end();
    this.#lost.abort(new KvraftError("LEASE_LOST", `lease ${this.id} was lost: ${why}`));
  }

  #end(): void {
    clearTimeout(this.#timer);
    this.#over.abort();
  }

  /** Renews the lease or marks it lost, whichever is due, and schedules the next check. */
  #keepAlive(): void {
    clearTimeout(this.#timer);
    if (this.isLost || this.#over.signal.aborted) return;
    const { monotonic } = now();
    if (monotonic >= this.#renewAt) {
      // Without a response by then, a concurrent attempt starts at the next node.
      this.#renewAt = monotonic + this.ttlMs / 6;
      void this.#renew();
    }
    this.#timer = setTimeout(
      () => this.#keepAlive(),
      Math.min(this.#remainingMs, this.#renewAt - monotonic, TIMER_MS_MAX),
    );
  }

  /** Makes one renewal attempt, with the TTL as its timeout. */
  async #renew(): Promise<void> {
    const sent = now();
    const at = this.nodes.current;
    const failover = setTimeout(() => this.nodes.failOver(at), Math.min(this.ttlMs / 6, TIMER_MS_MAX));
    try {
      const leases = createClient(LeaseService, at.transport);
      await leases.keepAliveLease(
        { leaseId: this.id },
        {
          signal: this.#over.signal,
          timeoutMs: Math.min(this.ttlMs, TIMER_MS_MAX),
        },
      );
      if (sent.monotonic > this.renewed.monotonic) this.renewed = sent;
      this.#renewAt = Math.max(this.#renewAt, sent.monotonic + this.ttlMs / 3);
    } catch (error) {
      if (this.#over.signal.aborted) return;
      const failure = rpcError(error, at.address);
      if (failure.reason === "LEASE_NOT_FOUND") return this.#lose("it has expired or was revoked");
      if (failure.repeats) this.nodes.failOver(at);
      this.#renewAt = Math.min(this.#renewAt, now().monotonic + Math.min(200, this.ttlMs / 30));
    } finally {
      clearTimeout(failover);
    }
    this.#keepAlive();
  }
}

function now(): Timestamp {
  return { monotonic: performance.now(), wall: Date.now() };
}
