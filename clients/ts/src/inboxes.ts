import { create } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";

import { closed, itemError, KvraftError, rpcError } from "./errors.js";
import {
  MessageService,
  type ReceiveCommand,
  type ReceiveEvent,
  type ReceiveMessagesRequest,
  ReceiveMessagesRequestSchema,
} from "./gen/kvraft/v1/message_pb.js";
import { type Device, Inbox } from "./inbox.js";
import type { Node } from "./node.js";
import type { Nodes } from "./nodes.js";
import { anyOf, Change } from "./waiting.js";

/** Per frame. */
const COMMANDS_MAX = 1_000;
/** A stream that was active more recently does not fail over, regardless of the probe. */
const SILENCE_MS = 1_500;

/**
 * Multiplexes all receiving devices of a client over one stream to the leader. When the stream ends, each device is
 * reattached on the next one.
 */
export class Inboxes {
  readonly #open = new Map<bigint, Inbox>();
  #lastId = 0n;
  #attach: Inbox[] = [];
  /** The inboxes that may have commands to send. */
  readonly #due = new Set<Inbox>();
  readonly #changed = new Change();
  readonly #over = new AbortController();
  #isRunning = false;

  constructor(private readonly nodes: Nodes) {}

  close(): void {
    this.#over.abort();
    this.#failAll(closed());
  }

  /** Creates an inbox for a device and schedules its attachment. */
  add(device: Device & { epoch: bigint }): Inbox {
    if (this.#over.signal.aborted) throw closed();
    const added = new Inbox(this, ++this.#lastId, device);
    this.#open.set(added.id, added);
    this.#attach.push(added);
    this.#changed.notify();
    if (!this.#isRunning) {
      this.#isRunning = true;
      void this.#run();
    }
    return added;
  }

  remove(inbox: Inbox): void {
    this.#open.delete(inbox.id);
    this.#changed.notify();
  }

  /** Schedules the sending of an inbox's commands. */
  markDue(inbox: Inbox): void {
    this.#due.add(inbox);
    this.#changed.notify();
  }

  #failAll(error: KvraftError): void {
    for (const inbox of this.#open.values()) inbox.end(error);
    this.#open.clear();
  }

  /** Maintains a stream to the leader while there are devices. */
  async #run(): Promise<void> {
    const signal = this.#over.signal;
    let backOff = this.nodes.newBackoff();
    let deadline = performance.now() + this.nodes.timeoutMs;
    while (this.#open.size) {
      let failure: KvraftError | undefined;
      try {
        const leader = await this.nodes.findLeader(signal);
        const { hasServed, cause } = await this.#stream(leader);
        failure = cause;
        if (hasServed) {
          backOff = this.nodes.newBackoff();
          deadline = performance.now() + this.nodes.timeoutMs;
        }
        if (failure) this.nodes.forget(leader);
      } catch (error) {
        failure = error as KvraftError;
      }
      if (!failure) continue;
      if (!failure.repeats || performance.now() > deadline) this.#failAll(failure);
      else await backOff(signal);
    }
    this.#isRunning = false;
  }

  /** Receives from a node until the stream fails, and returns the cause. Without devices left, it returns no cause. */
  async #stream(at: Node): Promise<{ hasServed: boolean; cause?: KvraftError }> {
    const stop = new AbortController();
    const signal = anyOf(stop.signal, this.#over.signal);
    this.#attach = [...this.#open.values()];
    this.#due.clear();
    let hasServed = false;
    let lastResponse = performance.now();
    const release = this.nodes.stalls.watch(at, () => {
      if (performance.now() - lastResponse >= SILENCE_MS) stop.abort();
    });
    const headers = this.nodes.relayHeaders(at);
    // Leaves a relay once the leader is reachable, unless that would count as a failed delivery.
    const watch = setInterval(() => {
      if (!headers || !this.nodes.isDirect(at)) return;
      if (![...this.#open.values()].some((each) => each.device.failOnDisconnect)) stop.abort();
    }, SILENCE_MS);
    try {
      const service = createClient(MessageService, at.transport);
      for await (const { events } of service.receiveMessages(this.#requests(stop, signal), { signal, headers })) {
        lastResponse = performance.now();
        for (const event of events) {
          hasServed ||= event.event.case === "attached";
          const failure = this.#handleEvent(event);
          if (failure) return { hasServed, cause: failure };
        }
      }
      return { hasServed, cause: new KvraftError("CONNECTION_LOST", `${at.address}: the stream ended`) };
    } catch (error) {
      return this.#open.size
        ? { hasServed, cause: rpcError(error, at.address).withMaybeApplied(false) }
        : { hasServed };
    } finally {
      release();
      clearInterval(watch);
      stop.abort();
      this.#changed.notify(); // lets this stream's request generator exit
    }
  }

  async *#requests(stop: AbortController, signal: AbortSignal): AsyncGenerator<ReceiveMessagesRequest> {
    while (!signal.aborted) {
      const commands = this.#commands();
      if (commands.length) yield create(ReceiveMessagesRequestSchema, { commands });
      else if (!this.#open.size) stop.abort();
      else await this.#changed.next();
    }
  }

  /** Returns the commands of the next frame. */
  #commands(): ReceiveCommand[] {
    const found: ReceiveCommand[] = [];
    while (this.#attach.length && found.length < COMMANDS_MAX) {
      const next = this.#attach.shift()!;
      if (this.#open.has(next.id)) found.push(next.attach());
    }
    for (const inbox of this.#due) {
      if (found.length >= COMMANDS_MAX) break;
      this.#due.delete(inbox);
      if (this.#open.has(inbox.id)) found.push(...inbox.commands());
    }
    return found;
  }

  /** Passes an event to its inbox. Returns an error if the stream must fail over. */
  #handleEvent(event: ReceiveEvent): KvraftError | undefined {
    const inbox = this.#open.get(event.attachmentId);
    if (!inbox) return undefined;
    if (event.event.case !== "closed") {
      inbox.handleEvent(event);
      return undefined;
    }
    const end = event.event.value;
    const failure = itemError(end);
    if (end.code && failure.repeats) return failure;
    this.#open.delete(event.attachmentId);
    inbox.end(end.code ? failure : undefined);
    return undefined;
  }
}
