import { create } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";

import { closed, failed, KvraftError, told } from "./errors.js";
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

/** Of a frame. */
const COMMANDS_MAX = 1_000;
/** A stream that has received something more recently stays at its node, whatever a probe says. */
const SILENCE_MS = 1_500;

/** Those of all devices for which a client receives, over one stream to the leader. When that ends, each is attached anew. */
export class Inboxes {
  readonly #open = new Map<bigint, Inbox>();
  #lastId = 0n;
  #attach: Inbox[] = [];
  /** Have something to say. */
  readonly #due = new Set<Inbox>();
  readonly #changed = new Change();
  readonly #over = new AbortController();
  #isRunning = false;

  constructor(private readonly nodes: Nodes) {}

  close(): void {
    this.#over.abort();
    this.#failAll(closed());
  }

  /** Attaches a device from now on. */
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

  /** Notes that a device has something to say. */
  say(inbox: Inbox): void {
    this.#due.add(inbox);
    this.#changed.notify();
  }

  #failAll(error: KvraftError): void {
    for (const inbox of this.#open.values()) inbox.end(error);
    this.#open.clear();
  }

  /** Keeps a stream to the leader while there are devices. */
  async #run(): Promise<void> {
    const signal = this.#over.signal;
    let pause = this.nodes.pacing();
    let until = performance.now() + this.nodes.timeoutMs;
    while (this.#open.size) {
      let failure: KvraftError | undefined;
      try {
        const leader = await this.nodes.find(signal);
        const { hasServed, why } = await this.#stream(leader);
        failure = why;
        if (hasServed) {
          pause = this.nodes.pacing();
          until = performance.now() + this.nodes.timeoutMs;
        }
        if (failure) this.nodes.forget(leader);
      } catch (error) {
        failure = error as KvraftError;
      }
      if (!failure) continue;
      if (!failure.repeats || performance.now() > until) this.#failAll(failure);
      else await pause(signal);
    }
    this.#isRunning = false;
  }

  /** Receives from a node until it does not serve any more, and says why; or until there are no devices. */
  async #stream(at: Node): Promise<{ hasServed: boolean; why?: KvraftError }> {
    const left = new AbortController();
    const signal = anyOf(left.signal, this.#over.signal);
    this.#attach = [...this.#open.values()];
    this.#due.clear();
    let hasServed = false;
    let heard = performance.now();
    const release = this.nodes.stalls.watch(at, () => {
      if (performance.now() - heard >= SILENCE_MS) left.abort();
    });
    const headers = this.nodes.relayHeaders(at);
    // Leaves a relay once the leader is reachable, unless that would count as a failed delivery.
    const watch = setInterval(() => {
      if (!headers || !this.nodes.isDirect(at)) return;
      if (![...this.#open.values()].some((each) => each.device.failOnDisconnect)) left.abort();
    }, SILENCE_MS);
    try {
      const service = createClient(MessageService, at.transport);
      for await (const { events } of service.receiveMessages(this.#requests(left, signal), { signal, headers })) {
        heard = performance.now();
        for (const event of events) {
          hasServed ||= event.event.case === "attached";
          const moved = this.#take(event);
          if (moved) return { hasServed, why: moved };
        }
      }
      return { hasServed, why: new KvraftError("CONNECTION_LOST", `${at.address}: the stream ended`) };
    } catch (error) {
      return this.#open.size ? { hasServed, why: failed(error, at.address).having(false) } : { hasServed };
    } finally {
      release();
      clearInterval(watch);
      left.abort();
      this.#changed.notify(); // whoever waits for a request of this stream
    }
  }

  async *#requests(left: AbortController, signal: AbortSignal): AsyncGenerator<ReceiveMessagesRequest> {
    while (!signal.aborted) {
      const commands = this.#commands();
      if (commands.length) yield create(ReceiveMessagesRequestSchema, { commands });
      else if (!this.#open.size) left.abort();
      else await this.#changed.next();
    }
  }

  /** Returns what is to be said next. */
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

  /** Gives an event to its device. Returns an error if this node does not serve any more. */
  #take(event: ReceiveEvent): KvraftError | undefined {
    const to = this.#open.get(event.attachmentId);
    if (!to) return undefined;
    if (event.event.case !== "closed") {
      to.take(event);
      return undefined;
    }
    const end = event.event.value;
    const failure = told(end);
    if (end.code && failure.repeats) return failure;
    this.#open.delete(event.attachmentId);
    to.end(end.code ? failure : undefined);
    return undefined;
  }
}
