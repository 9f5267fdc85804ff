import type { KvraftError } from "./errors.js";
import type { Delivery, Message } from "./gen/kvraft/v1/message_pb.js";

/** Whether the application has acknowledged or nacked a message. */
export type Verdict = { is: "open" } | { is: "acknowledged" } | { is: "refused"; delayMs: number; reason: string };

/** A delivered message. It stays queued until it is acknowledged. */
export class ReceivedMessage {
  readonly #confirmed: Promise<void>;
  /** @internal */
  verdict: Verdict = { is: "open" };
  /** @internal Whether the verdict has yet to be sent to the node. */
  needsSend = false;
  /** @internal Resolves or rejects the promise of `ack`. */
  settle!: (error?: KvraftError) => void;

  /** @internal */
  constructor(
    /** The message with its delivery metadata. */
    readonly delivery: Delivery,
    private readonly inbox: { setVerdict(message: ReceivedMessage, verdict: Verdict): void },
  ) {
    this.#confirmed = new Promise((resolve, reject) => {
      this.settle = (error) => (error ? reject(error) : resolve());
    });
    this.#confirmed.catch(() => undefined); // the application may never await it
  }

  /** The sequence number, or 0 for an ephemeral message, which needs no acknowledgement. */
  get seq(): bigint {
    return this.delivery.seq;
  }

  get message(): Message {
    return this.delivery.message!;
  }

  /** The payload as text. */
  get text(): string {
    return new TextDecoder().decode(this.message.payload);
  }

  /**
   * Acknowledges the message and waits for confirmation. After a failure with `maybeApplied`, the message may
   * be redelivered.
   */
  ack(): Promise<void> {
    this.ackSoon();
    return this.#confirmed;
  }

  /** Acknowledges without waiting. Pending acknowledgements are flushed when the receive loop ends. */
  ackSoon(): void {
    this.inbox.setVerdict(this, { is: "acknowledged" });
  }

  /**
   * Requests redelivery after `delayMs` (at most 1 hour). On its 20th failure the message becomes a dead
   * letter with the given reason (at most 256 bytes).
   */
  nack({ delayMs = 0, reason = "" } = {}): void {
    this.inbox.setVerdict(this, { is: "refused", delayMs, reason });
  }
}
