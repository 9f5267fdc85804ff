import { create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";

import { itemError, KvraftError } from "./errors.js";
import {
  type Delivery,
  NackSchema,
  type ReceiveCommand,
  ReceiveCommand_AcknowledgeSchema,
  ReceiveCommandSchema,
  type ReceiveEvent,
} from "./gen/kvraft/v1/message_pb.js";
import { ReceivedMessage, type Verdict } from "./received_message.js";
import { Change, sleep } from "./waiting.js";

/** Ephemeral messages are dropped while this many messages are buffered. */
const EPHEMERAL_MAX = 1_000;
const DETACH_MS = 5_000;

/** Selects the queue to receive from. */
export interface Device {
  userId: string;
  deviceId: string;
  /**
   * The epoch of an existing session, such as one held by a gateway. If omitted, `receive` opens and closes its
   * own session.
   */
  epoch?: bigint | undefined;
  /** The maximum number of unacknowledged messages, from 1 to 256. The default is 100. */
  windowMessages?: number | undefined;
  /**
   * Counts the end of the receiver as a failed delivery of the oldest unanswered message, so that a message on
   * which a worker keeps crashing becomes a dead letter.
   */
  failOnDisconnect?: boolean | undefined;
}

/** The stream that an inbox is attached to. */
interface InboxStream {
  markDue(inbox: Inbox): void;
  remove(inbox: Inbox): void;
}

/**
 * Tracks the messages of one attached device. The node redelivers a message to every new attachment until its
 * acknowledgement is applied. The inbox skips those that the application has already received.
 */
export class Inbox {
  /** Notified when `next` may have a new result. */
  readonly changed = new Change();
  readonly #waiting: ReceivedMessage[] = [];
  /** The delivered messages that may still be in the queue, by sequence number. */
  readonly #messages = new Map<bigint, ReceivedMessage>();
  /** The highest sequence number of this attachment. Later ones cannot be acknowledged. */
  #delivered = 0n;
  /** The revision of the device's registration, at which its sequence numbers started. */
  #revision = 0n;
  #isDetaching = false;
  /** Aborted when the attachment ends. */
  readonly #ended = new AbortController();
  #error: KvraftError | undefined;

  constructor(
    private readonly all: InboxStream,
    readonly id: bigint,
    readonly device: Device & { epoch: bigint },
  ) {}

  /** Returns the next buffered message, if any. Once the buffer is empty, throws the error that ended the inbox. */
  next(): ReceivedMessage | undefined {
    const message = this.#waiting.shift();
    if (!message && this.#error) throw this.#error;
    return message;
  }

  /** Records the application's ack or nack. Only the first one for a message counts. */
  setVerdict(message: ReceivedMessage, verdict: Verdict): void {
    if (message.verdict.is !== "open" || !message.seq) return;
    message.verdict = verdict;
    message.needsSend = true;
    if (this.#error) message.settle(this.#error);
    else if (this.#messages.get(message.seq) !== message)
      message.settle(); // no longer in the queue
    else this.all.markDue(this);
  }

  /**
   * Returns the command that starts a new attachment. Commands in flight are lost, and every unacknowledged message
   * will be redelivered.
   */
  attach(): ReceiveCommand {
    for (const [seq, message] of this.#messages) {
      message.needsSend = message.verdict.is === "acknowledged";
      if (message.verdict.is === "refused") this.#messages.delete(seq);
    }
    this.#delivered = 0n; // nothing can be acknowledged until the node reports the ack floor
    if (this.#isDetaching) this.all.markDue(this);
    const { userId, deviceId, epoch, windowMessages = 0, failOnDisconnect = false } = this.device;
    const silentMessages = true; // for nodes of 0.9.0
    const value = { attachmentId: this.id, userId, deviceId, epoch, windowMessages, failOnDisconnect, silentMessages };
    return create(ReceiveCommandSchema, { command: { case: "attach", value } });
  }

  /** Returns the commands that are ready to send. */
  commands(): ReceiveCommand[] {
    const ack = create(ReceiveCommand_AcknowledgeSchema, { attachmentId: this.id });
    let hasGap = false; // whether an earlier message is unacknowledged
    let hasMore = false; // whether an ack or nack must wait for its message to be redelivered
    for (const [seq, message] of [...this.#messages].sort(([a], [b]) => (a < b ? -1 : 1))) {
      const { verdict } = message;
      hasGap ||= verdict.is !== "acknowledged";
      if (!message.needsSend) continue;
      if (seq > this.#delivered) {
        hasMore = true;
        continue;
      }
      message.needsSend = false;
      if (verdict.is === "refused") {
        const nack = { seq, delay: durationFromMs(verdict.delayMs), reason: verdict.reason };
        ack.nacks.push(create(NackSchema, { ...nack, alwaysCount: true })); // for feature level 8
      } else if (hasGap) {
        ack.seqs.push(seq);
      } else {
        ack.throughSeq = seq;
      }
    }
    const commands: ReceiveCommand[] = [];
    if (ack.throughSeq || ack.seqs.length || ack.nacks.length) {
      commands.push(create(ReceiveCommandSchema, { command: { case: "acknowledge", value: ack } }));
    }
    if (this.#isDetaching && !hasMore) {
      commands.push(create(ReceiveCommandSchema, { command: { case: "detach", value: { attachmentId: this.id } } }));
    }
    return commands;
  }

  /** Handles every event of the attachment except Closed. */
  handleEvent({ event }: ReceiveEvent): void {
    if (this.#isDetaching) this.all.markDue(this); // the event may allow the Detach to be sent
    if (event.case === "attached") {
      const { deviceRevision, ackFloor } = event.value;
      // If the device was registered again, its sequence numbers restarted and its old queue is gone.
      if (deviceRevision !== this.#revision) this.#confirm(() => true);
      this.#revision = deviceRevision;
      this.#delivered = ackFloor;
      this.#confirm((seq) => seq <= ackFloor);
    } else if (event.case === "delivery") {
      this.#deliver(event.value);
    } else if (event.case === "ackConfirmed") {
      const { ackFloor, seqs } = event.value;
      this.#confirm((seq) => seq <= ackFloor || seqs.includes(seq));
    } else if (event.case === "commandRefused") {
      this.end(itemError(event.value));
    }
  }

  /** Removes the messages that are no longer in the queue, and completes their acknowledgements. */
  #confirm(isGone: (seq: bigint, message: ReceivedMessage) => boolean): void {
    for (const [seq, message] of this.#messages) {
      if (!isGone(seq, message)) continue;
      if (message.verdict.is === "acknowledged") message.settle();
      this.#messages.delete(seq);
    }
  }

  #deliver(delivery: Delivery): void {
    const { seq } = delivery;
    if (seq) {
      // An acknowledged message that was not redelivered before this one has left the queue.
      this.#confirm((each, { verdict }) => this.#delivered < each && each < seq && verdict.is === "acknowledged");
      if (seq > this.#delivered) this.#delivered = seq;
      const known = this.#messages.get(seq);
      if (known && known.verdict.is !== "refused") {
        this.all.markDue(this); // its acknowledgement may have been lost, and can be resent now
        return;
      }
    } else if (this.#waiting.length >= EPHEMERAL_MAX) {
      return;
    }
    const message = new ReceivedMessage(delivery, this);
    if (seq) this.#messages.set(seq, message);
    else message.settle();
    this.#waiting.push(message);
    this.changed.notify();
  }

  /** Closes the attachment. There is no error after a clean detach. */
  end(error?: KvraftError): void {
    if (this.#error) return;
    this.#error = error ?? new KvraftError("SESSION_CLOSED", "the receiver is closed; the message will be redelivered");
    // The outcome of unconfirmed acknowledgements remains unknown.
    const inDoubt = { code: Code.Unavailable, maybeApplied: true, cause: error };
    for (const { verdict, settle } of this.#messages.values()) {
      if (verdict.is === "acknowledged")
        settle(
          new KvraftError("OUTCOME_UNKNOWN", "the receiver closed before the acknowledgement was confirmed", inDoubt),
        );
    }
    this.#ended.abort();
    this.changed.notify();
  }

  /** Flushes pending acknowledgements, and waits for the node to close the attachment. */
  async detach(): Promise<void> {
    this.#isDetaching = true;
    this.all.markDue(this);
    await sleep(DETACH_MS, this.#ended.signal);
    this.end();
    this.all.remove(this);
  }
}
