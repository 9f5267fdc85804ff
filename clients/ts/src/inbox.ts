import { create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { Code } from "@connectrpc/connect";

import { KvraftError, told } from "./errors.js";
import {
  type Delivery,
  type ReceiveCommand,
  ReceiveCommand_AcknowledgeSchema,
  ReceiveCommandSchema,
  type ReceiveEvent,
} from "./gen/kvraft/v1/message_pb.js";
import { ReceivedMessage, type Verdict } from "./received_message.js";
import { Change, sleep } from "./waiting.js";

/** With so many waiting, messages that are stored nowhere are dropped. */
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
  say(inbox: Inbox): void;
  remove(inbox: Inbox): void;
}

/**
 * What is known of the messages of one device that is attached. The node delivers a message again to every new attachment
 * until its acknowledgement is applied; what was handed out and comes again is passed over here.
 */
export class Inbox {
  /** What `next` returns has changed. */
  readonly changed = new Change();
  readonly #waiting: ReceivedMessage[] = [];
  /** Those that are in the queue, as far as is known. */
  readonly #messages = new Map<bigint, ReceivedMessage>();
  /** The highest number of this attachment: no later one can be acknowledged. */
  #delivered = 0n;
  /** Of the device's registration, with which its numbers began. */
  #revision = 0n;
  #isLeaving = false;
  /** Aborted at the end. */
  readonly #left = new AbortController();
  #error: KvraftError | undefined;

  constructor(
    private readonly all: InboxStream,
    readonly id: bigint,
    readonly device: Device & { epoch: bigint },
  ) {}

  /** Returns the next message that is there. Throws why there will be none any more. */
  next(): ReceivedMessage | undefined {
    const message = this.#waiting.shift();
    if (!message && this.#error) throw this.#error;
    return message;
  }

  /** Notes what the application says of a message, once. */
  judge(message: ReceivedMessage, verdict: Verdict): void {
    if (message.verdict.is !== "open" || !message.seq) return;
    message.verdict = verdict;
    message.isNew = true;
    if (this.#error) message.settle(this.#error);
    else if (this.#messages.get(message.seq) !== message)
      message.settle(); // it is gone
    else this.all.say(this);
  }

  /** Returns the command that begins anew: what was on its way is lost, and everything that is open comes again. */
  attach(): ReceiveCommand {
    for (const [seq, message] of this.#messages) {
      message.isNew = message.verdict.is === "acknowledged";
      if (message.verdict.is === "refused") this.#messages.delete(seq);
    }
    this.#delivered = 0n; // until the node says where it begins, nothing can be acknowledged
    if (this.#isLeaving) this.all.say(this);
    const { userId, deviceId, epoch, windowMessages = 0, failOnDisconnect = false } = this.device;
    const value = { attachmentId: this.id, userId, deviceId, epoch, windowMessages, failOnDisconnect };
    return create(ReceiveCommandSchema, { command: { case: "attach", value } });
  }

  /** Returns what is to be said now. */
  commands(): ReceiveCommand[] {
    const said = create(ReceiveCommand_AcknowledgeSchema, { attachmentId: this.id });
    let isOpen = false; // a message before this one was not acknowledged
    let isMore = false; // one cannot be acknowledged yet
    for (const [seq, message] of [...this.#messages].sort(([a], [b]) => (a < b ? -1 : 1))) {
      const { verdict } = message;
      isOpen ||= verdict.is !== "acknowledged";
      if (!message.isNew) continue;
      if (seq > this.#delivered) {
        isMore = true;
        continue;
      }
      message.isNew = false;
      if (verdict.is === "refused") {
        said.nacks.push({
          $typeName: "kvraft.v1.Nack",
          seq,
          delay: durationFromMs(verdict.delayMs),
          reason: verdict.reason,
        });
      } else if (isOpen) {
        said.seqs.push(seq);
      } else {
        said.throughSeq = seq;
      }
    }
    const commands: ReceiveCommand[] = [];
    if (said.throughSeq || said.seqs.length || said.nacks.length) {
      commands.push(create(ReceiveCommandSchema, { command: { case: "acknowledge", value: said } }));
    }
    if (this.#isLeaving && !isMore) {
      commands.push(create(ReceiveCommandSchema, { command: { case: "detach", value: { attachmentId: this.id } } }));
    }
    return commands;
  }

  /** Deals with what the node says of the device, but for its end. */
  take({ event }: ReceiveEvent): void {
    if (this.#isLeaving) this.all.say(this); // afterwards there may be nothing left to say
    if (event.case === "attached") {
      const { deviceRevision, ackFloor } = event.value;
      // Another life of the device: its numbers began anew, and what was there before is gone.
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
      this.end(told(event.value));
    }
  }

  /** Lets go of messages that are not in the queue any more. */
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
      // What was acknowledged and did not come again before this one is gone.
      this.#confirm((each, { verdict }) => this.#delivered < each && each < seq && verdict.is === "acknowledged");
      if (seq > this.#delivered) this.#delivered = seq;
      const known = this.#messages.get(seq);
      if (known && known.verdict.is !== "refused") {
        this.all.say(this); // what was lost can be said again now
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

  /** Notes that the attachment is over; without an error in good order. */
  end(error?: KvraftError): void {
    if (this.#error) return;
    this.#error = error ?? new KvraftError("SESSION_CLOSED", "the receiver is closed; the message will be redelivered");
    // Which acknowledgements reached the log nobody says any more.
    const open = { code: Code.Unavailable, maybeApplied: true, cause: error };
    for (const { verdict, settle } of this.#messages.values()) {
      if (verdict.is === "acknowledged")
        settle(
          new KvraftError("OUTCOME_UNKNOWN", "the receiver closed before the acknowledgement was confirmed", open),
        );
    }
    this.#left.abort();
    this.changed.notify();
  }

  /** Says what is still to be said, and waits for the node's word. */
  async leave(): Promise<void> {
    this.#isLeaving = true;
    this.all.say(this);
    await sleep(DETACH_MS, this.#left.signal);
    this.end();
    this.all.remove(this);
  }
}
