import type { Client as Stub } from "@connectrpc/connect";
import { expiredError, KvraftError } from "./errors.js";
import type { SessionService } from "./gen/kvraft/v1/session_pb.js";
import type { Device } from "./inbox.js";
import type { Inboxes } from "./inboxes.js";
import type { Limits } from "./invoke.js";
import type { Lease } from "./lease.js";
import type { ReceivedMessage } from "./received_message.js";

/** The part of a client that this module uses. */
interface SessionClient {
  readonly sessions: Stub<typeof SessionService>;
  hold(ttlMs: number, options: Limits): Promise<Lease>;
}

const SESSION_TTL_MS = 10_000;

export async function* receive(
  client: SessionClient,
  inboxes: Inboxes,
  device: Device,
  signal?: AbortSignal,
): AsyncGenerator<ReceivedMessage, never> {
  const { lease, epoch } = device.epoch
    ? { lease: undefined, epoch: device.epoch }
    : await openSession(client, device, signal);
  const inbox = inboxes.add({ ...device, epoch });
  const wake = (): void => inbox.changed.notify();
  for (const each of [signal, lease?.lost]) each?.addEventListener("abort", wake);
  try {
    for (;;) {
      if (lease?.isLost) throw new KvraftError("SESSION_EXPIRED", "the lease of the session was lost");
      if (signal?.aborted) throw expiredError(signal, undefined, false);
      const message = inbox.next();
      if (message) yield message;
      else await inbox.changed.next();
    }
  } finally {
    signal?.removeEventListener("abort", wake);
    // Flush acknowledgements and close the session.
    await inbox.detach();
    await lease?.release().catch(() => undefined);
  }
}

/** Opens a session that is bound to a new lease. */
async function openSession(
  client: SessionClient,
  { userId, deviceId }: Device,
  signal?: AbortSignal,
): Promise<{ lease: Lease; epoch: bigint }> {
  const lease = await client.hold(SESSION_TTL_MS, { signal });
  try {
    const { session } = await client.sessions.openSession({ userId, deviceId, leaseId: lease.id }, { signal });
    return { lease, epoch: session!.epoch };
  } catch (error) {
    await lease.release().catch(() => undefined);
    throw error;
  }
}
