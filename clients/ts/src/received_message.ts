import type { KvraftError } from "./errors.js";
import type { Delivery, Message } from "./gen/kvraft/v1/message_pb.js";

/** What the application has said of a message. */
export type Verdict = { is: "open" } | { is: "acknowledged" } | { is: "refused"; delayMs: number; reason: string };

/** A message that was handed out. It stays in the queue until it is acknowledged. */
export class ReceivedMessage {
  readonly #confirmed: Promise<void>;
  /** @internal */
  verdict: Verdict = { is: "open" };
  /** @internal Whether the node has to be told of the verdict. */
  isNew = false;
  /** @internal Ends the acknowledgement. */
  settle!: (error?: KvraftError) => void;

  /** @internal */
  constructor(
    /** What the node has said with it. */
    readonly delivery: Delivery,
    private readonly inbox: { judge(message: ReceivedMessage, verdict: Verdict): void },
  ) {
    this.#confirmed = new Promise((resolve, reject) => {
      this.settle = (error) => (error ? reject(error) : resolve());
    });
    this.#confirmed.catch(() => undefined); // perhaps nobody waits
  }

  /** Its number in the queue; 0: it is ephemeral, and there is nothing to acknowledge. */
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
   * Acknowledges the message, and waits until it is deleted from the queue. If that fails with `maybeApplied` and was not
   * applied, the message comes again.
   */
  ack(): Promise<void> {
    this.ackSoon();
    return this.#confirmed;
  }

  /** Acknowledges the message without waiting. The end of receiving waits for it. */
  ackSoon(): void {
    this.inbox.judge(this, { is: "acknowledged" });
  }

  /**
   * Says that the message could not be handled: it is handed out again, at once or after a delay of at most an hour. The
   * 20th time it becomes a dead letter, with the reason, which has at most 256 bytes.
   */
  nack({ delayMs = 0, reason = "" } = {}): void {
    this.inbox.judge(this, { is: "refused", delayMs, reason });
  }
}
