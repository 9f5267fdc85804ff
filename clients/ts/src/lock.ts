import type { Client as Stub } from "@connectrpc/connect";
import { KvraftError } from "./errors.js";
import type { KvService } from "./gen/kvraft/v1/kv_pb.js";
import { EventKind, type KeyValue } from "./gen/kvraft/v1/kv_pb.js";
import type { Limits } from "./invoke.js";
import type { Lease } from "./lease.js";
import { anyOf } from "./waiting.js";
import type { Revision, WatchKeys } from "./watch.js";

/** The part of a client that this module uses. */
interface LockClient {
  readonly kv: Stub<typeof KvService>;
  hold(ttlMs: number, options: Limits): Promise<Lease>;
  watch(keys: WatchKeys, options: { signal: AbortSignal }): AsyncIterable<Revision>;
}

const WAITERS_PER_PAGE = 1_000;

/**
 * A distributed lock, held for the lifetime of its lease.
 *
 * A lock alone does not guarantee mutual exclusion: a holder paused beyond the TTL may continue after another
 * acquires it. Send `fencingToken` to the protected resource, and reject tokens lower than the highest seen.
 */
export class Lock {
  private constructor(
    /** The lock's lease, which reports loss of the lock. */
    readonly lease: Lease,
    /** Exists while the lock is held. Compare it in a transaction to guard writes. */
    readonly key: Uint8Array,
    /** Greater than the token of every previous holder. */
    readonly fencingToken: bigint,
  ) {}

  /** @internal */
  static async take(client: LockClient, name: string, ttlMs: number, signal?: AbortSignal): Promise<Lock> {
    const encoded = Buffer.from(name);
    if (!encoded.length || encoded.length > 400 || encoded.includes(0)) {
      throw new TypeError("a lock name must be 1 to 400 bytes without a zero byte");
    }
    const lease = await client.hold(ttlMs, { signal });
    const prefix = Buffer.from(`kvraft/lock/${name}\0`);
    const key = Buffer.concat([prefix, Buffer.from(lease.id.toString(16).padStart(16, "0"))]);
    const end = anyOf(lease.lost, signal);
    try {
      const update = { case: "value", value: new Uint8Array() } as const;
      const { header } = await client.kv.compareAndSet({ key, leaseId: lease.id, update }, { signal: end });
      await awaitTurn(client, prefix, header!.revision, end);
      return new Lock(lease, key, header!.revision);
    } catch (error) {
      if (lease.isLost) throw lease.lost.reason;
      await lease.release().catch(() => undefined); // leave the queue
      throw error;
    }
  }

  /** Releases the lock. Throws `LEASE_LOST` if it was already lost. */
  release(): Promise<void> {
    return this.lease.release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}

/** Waits until the waiter with this fencing token is first in the queue. */
async function awaitTurn(client: LockClient, prefix: Uint8Array, token: bigint, signal: AbortSignal): Promise<void> {
  for (;;) {
    const { predecessor, revision } = await findPredecessor(client, prefix, token, signal);
    if (!predecessor) return;
    const range = { start: predecessor.key, end: Buffer.concat([predecessor.key, new Uint8Array(1)]) };
    try {
      for await (const _ of client.watch({ range, startRevision: revision + 1n, exclude: [EventKind.PUT] }, { signal }))
        break;
    } catch (error) {
      // After a compaction, read the queue again.
      if (!(error instanceof KvraftError && error.reason === "COMPACTED")) throw error;
    }
  }
}

/** Returns the waiter just ahead of the one with this fencing token, if any, and the revision of the read. */
async function findPredecessor(
  client: LockClient,
  prefix: Uint8Array,
  token: bigint,
  signal: AbortSignal,
): Promise<{ predecessor: KeyValue | undefined; revision: bigint }> {
  let predecessor: KeyValue | undefined;
  let [revision, isQueued, pageToken] = [0n, false, ""];
  do {
    const page = await client.kv.range(
      { range: { prefix }, pageSize: WAITERS_PER_PAGE, pageToken, keysOnly: true },
      { signal },
    );
    for (const waiter of page.kvs) {
      isQueued ||= waiter.createRevision === token;
      if (waiter.createRevision < token && waiter.createRevision > (predecessor?.createRevision ?? 0n))
        predecessor = waiter;
    }
    revision ||= page.header!.revision;
    pageToken = page.nextPageToken;
  } while (pageToken);
  if (!isQueued) throw new KvraftError("LEASE_LOST", "the lease was lost before the lock was acquired");
  return { predecessor, revision };
}
