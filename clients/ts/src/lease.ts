import { createClient, type Client as Stub } from "@connectrpc/connect";
import { failed, KvraftError } from "./errors.js";
import { LeaseService } from "./gen/kvraft/v1/lease_pb.js";
import type { Limits } from "./invoke.js";
import type { Nodes } from "./nodes.js";

/** The part of a client that this module uses. */
interface LeaseClient {
  readonly leases: Stub<typeof LeaseService>;
}

const TIMER_MS_MAX = 2 ** 31 - 1;

/** A moment by both clocks: one goes on while the machine sleeps, and the other is never set. */
interface Moment {
  steady: number;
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
    /** When the last renewal that was answered left. */
    private renewed: Moment,
  ) {
    this.#renewAt = renewed.steady + ttlMs / 3;
    this.#look();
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
    if (!this.#over.signal.aborted && this.#leftMs <= 0) this.#lose("it was not renewed in time");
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

  /** How long it is certain to live: less a thousandth, by which clocks may differ. */
  get #leftMs(): number {
    const { steady, wall } = now();
    return this.ttlMs * 0.999 - Math.max(steady - this.renewed.steady, wall - this.renewed.wall);
  }

  #lose(why: string): void {
    this.#end();
    this.#lost.abort(new KvraftError("LEASE_LOST", `lease ${this.id} was lost: ${why}`));
  }

  #end(): void {
    clearTimeout(this.#timer);
    this.#over.abort();
  }

  /** Does what is due, and comes again when the next thing is. */
  #look(): void {
    clearTimeout(this.#timer);
    if (this.isLost || this.#over.signal.aborted) return;
    const { steady } = now();
    if (steady >= this.#renewAt) {
      // If it is not answered by then another attempt begins beside it, at the next node.
      this.#renewAt = steady + this.ttlMs / 6;
      void this.#renew();
    }
    this.#timer = setTimeout(() => this.#look(), Math.min(this.#leftMs, this.#renewAt - steady, TIMER_MS_MAX));
  }

  /** Makes one attempt, which may take as long as the lease lives. */
  async #renew(): Promise<void> {
    const sent = now();
    const at = this.nodes.current;
    const leaving = setTimeout(() => this.nodes.leave(at), Math.min(this.ttlMs / 6, TIMER_MS_MAX));
    try {
      const leases = createClient(LeaseService, at.transport);
      await leases.keepAliveLease(
        { leaseId: this.id },
        {
          signal: this.#over.signal,
          timeoutMs: Math.min(this.ttlMs, TIMER_MS_MAX),
        },
      );
      if (sent.steady > this.renewed.steady) this.renewed = sent;
      this.#renewAt = Math.max(this.#renewAt, sent.steady + this.ttlMs / 3);
    } catch (error) {
      if (this.#over.signal.aborted) return;
      const failure = failed(error, at.address);
      if (failure.reason === "LEASE_NOT_FOUND") return this.#lose("it has expired or was revoked");
      if (failure.repeats) this.nodes.leave(at);
      this.#renewAt = Math.min(this.#renewAt, now().steady + Math.min(200, this.ttlMs / 30));
    } finally {
      clearTimeout(leaving);
    }
    this.#look();
  }
}

function now(): Moment {
  return { steady: performance.now(), wall: Date.now() };
}
