import { setMaxListeners } from "node:events";

import { create, type DescMessage, type DescMethodUnary, type MessageShape } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { Batch, type Call, isNamed, type Kind } from "./batch.js";
import { LimitsByTimeout } from "./batch_limits.js";
import { type Part, responseOf } from "./calls.js";
import { closed, failed, isStored, isUnread, KvraftError, late, ofBatch, type Reason } from "./errors.js";
import { ClientService } from "./gen/kvraft/v1/client_pb.js";
import { type RequestId, RequestIdSchema } from "./gen/kvraft/v1/common_pb.js";
import {
  type PipelineError,
  type PipelineRequest,
  type PipelineResponse,
  PipelineService,
} from "./gen/kvraft/v1/pipeline_pb.js";
import { invoke, type Limits } from "./invoke.js";
import type { Node } from "./node.js";
import type { Nodes } from "./nodes.js";
import { anyOf, Change } from "./waiting.js";

/** Of a kind, under way: one is on the disks while the next one travels. */
const BATCHES_MAX = 2;
const BATCH_CALLS_MAX = 1_000;
const BATCH_BYTES_MAX = 1 << 20;
/**
 * Of more calls each batch has its share. Otherwise one would have nearly all of a crowd for ever, since those who are
 * answered together call again together.
 */
const SHARED_CALLS_MIN = 256;
const COMMAND_BYTES_MAX = 4 << 20;
const UNREGISTER_MS = 1_000;
/** Reasons for which nothing that was sent over a stream can have reached a service. */
const NEVER_ARRIVED: Reason[] = ["CONNECT_FAILED", "UNIMPLEMENTED"];
/** What a number is answered that was done with before: asked again, it is the same. */
const ANSWER_GONE: Reason[] = ["ANSWER_ERASED", "ANSWER_TOO_LARGE"];

/**
 * Carries the calls of a client: all that wait together, over one stream, to the leader if that is among the nodes. What
 * may have been applied when a stream ends goes out again over the next one, under its number.
 */
export class Pipeline {
  readonly #waiting: Record<Kind, Call[]> = { writes: [], reads: [] };
  /** In the order in which they were made. */
  #underWay: Batch[] = [];
  /** Of these: those that this stream has not seen. */
  #resend: Batch[] = [];
  readonly #limits = new LimitsByTimeout();
  /** The late writes that the node has not been told of. */
  #dropped = 0;
  #tag = 0n;
  /** 0: not registered. */
  #clientId = 0n;
  /** The latest number. */
  #sequence = 0n;
  #isRegistering = false;
  /** What went wrong since the last answer. */
  #failure: KvraftError | undefined;
  /** Since when something is under way and nothing comes. */
  #silentSince: number | undefined;
  /** Whether the node in use is to be left. */
  #leaves = false;
  #running: Promise<void> | undefined;
  readonly #changed = new Change();
  readonly #over = new AbortController();

  constructor(private readonly nodes: Nodes) {}

  /** Returns the response to a call. Throws KvraftError. */
  do<O extends DescMessage>(
    method: DescMethodUnary<DescMessage, O>,
    part: Part,
    { signal, timeoutMs = this.nodes.timeoutMs }: Limits,
  ): Promise<MessageShape<O>> {
    return new Promise((resolve, reject) => {
      const kind = "command" in part ? "writes" : "reads";
      const sizeBytes = "command" in part ? part.command.length : part.key.length;
      if (this.#over.signal.aborted) throw closed();
      if (signal?.aborted) throw late(signal, undefined, false);
      if (sizeBytes > COMMAND_BYTES_MAX) {
        throw new KvraftError("MESSAGE_TOO_LARGE", "the request exceeds the limit of 4 MiB", {
          code: Code.ResourceExhausted,
        });
      }
      const giveUp = (): void => {
        const { batch } = call;
        call.fail(late(signal, this.#failure, batch?.maybeApplied ?? false));
        if (!batch) this.#dropGone(kind);
        else if (batch.calls.every((each) => each.isGone)) {
          if (kind === "writes" && !signal?.aborted) this.#limits.of(batch.calls[0]!).noteTimeout(batch.calls.length);
          this.#end(batch); // no node will apply it from the next batch on
        }
      };
      const timer = setTimeout(giveUp, timeoutMs);
      if (signal) setMaxListeners(0, signal); // one for thousands of calls is no leak
      signal?.addEventListener("abort", giveUp);
      const end = (): void => {
        call.isGone = true;
        clearTimeout(timer);
        signal?.removeEventListener("abort", giveUp);
      };
      const call: Call = {
        part,
        sizeBytes,
        timeoutMs,
        deadline: performance.now() + timeoutMs,
        batch: undefined,
        isGone: false,
        isInDoubt: false,
        answer: (header, result) => {
          if (!call.isGone) resolve(responseOf(method, header, result));
          end();
        },
        fail: (error) => {
          end();
          reject(call.isInDoubt ? error.having(true) : error);
        },
      };
      this.#waiting[kind].push(call);
      this.#changed.notify();
      this.#running ??= this.#run();
    });
  }

  /** Removes the first calls of a queue that have ended. A search for each would take quadratic time. */
  #dropGone(kind: Kind): void {
    const waiting = this.#waiting[kind];
    while (waiting[0]?.isGone) waiting.shift();
  }

  /** Ends all calls, and gives the client's id back. */
  async close(): Promise<void> {
    this.#over.abort();
    this.#failAll(closed());
    this.#changed.notify();
    await this.#running;
    if (this.#clientId) {
      const client = createClient(ClientService, this.nodes.current.transport);
      await client.unregisterClient({ clientId: this.#clientId }, { timeoutMs: UNREGISTER_MS }).catch(() => undefined);
    }
  }

  /** Ends all calls because of what no other node would do better. */
  #failAll(failure: KvraftError): void {
    const underWay = this.#underWay.splice(0).flatMap((each) => each.calls);
    const waiting = Object.values(this.#waiting).flatMap((calls) => calls.splice(0));
    for (const call of [...underWay, ...waiting]) call.fail(failure.having(call.batch?.maybeApplied ?? false));
  }

  /** Uses one stream after the other for as long as the client is open. */
  async #run(): Promise<void> {
    let pause = this.nodes.pacing();
    while (!this.#over.signal.aborted) {
      if (!this.#underWay.length && !this.#waiting.writes.length && !this.#waiting.reads.length) {
        await this.#changed.next();
        continue;
      }
      const at = this.nodes.current;
      if (await this.#stream(at)) pause = this.nodes.pacing();
      if (!this.nodes.move() && !this.#over.signal.aborted) {
        this.nodes.leave(at);
        await pause(this.#over.signal);
      }
    }
  }

  /** Sends batches to a node until the stream ends or is left. Returns whether any was answered. */
  async #stream(at: Node): Promise<boolean> {
    const left = new AbortController();
    const signal = anyOf(left.signal, this.#over.signal);
    const patienceMs = this.nodes.timeoutMs / 2;
    const watch = setInterval(() => {
      // To another node, under the same numbers.
      const isSilent = this.#silentSince !== undefined && performance.now() - this.#silentSince > patienceMs;
      if (isSilent && this.nodes.given.length > 1) left.abort();
    }, patienceMs / 4).unref();
    this.#resend = [...this.#underWay];
    this.#leaves = false;
    let hasServed = false;
    let hasArrived = true;
    let failure: KvraftError | undefined;
    try {
      const service = createClient(PipelineService, at.transport);
      for await (const response of service.pipeline(this.#requests(signal), { signal })) {
        hasServed = this.#take(response, at) || hasServed;
        if (this.#leaves || this.nodes.isElsewhere) break;
      }
    } catch (error) {
      if (!signal.aborted) failure = this.#failure = failed(error, at.address);
      hasArrived = !failure || !(NEVER_ARRIVED.includes(failure.reason) || isUnread(error));
    } finally {
      clearInterval(watch);
      left.abort();
      this.#changed.notify(); // whoever waits for a request of this stream
      this.#silentSince = undefined;
    }
    this.#settle(hasArrived);
    if (failure && !failure.repeats) this.#failAll(failure);
    return hasServed;
  }

  /**
   * Notes that a stream has ended. What may have been applied goes out again over the next one, as it is. All else is
   * dissolved, and its calls wait again: but not those whose callers gave up, and were told that nothing was applied.
   */
  #settle(hasArrived: boolean): void {
    for (const batch of this.#underWay.toReversed()) {
      // What never reached the node is as it was before.
      if (hasArrived) batch.maybeAppliedBefore = batch.maybeApplied;
      else batch.maybeApplied = batch.maybeAppliedBefore;
      if (batch.maybeApplied) continue;
      this.#end(batch);
      this.#again(batch.kind, batch.calls);
    }
  }

  async *#requests(signal: AbortSignal): AsyncGenerator<PipelineRequest> {
    while (!signal.aborted) {
      const batch = this.#next();
      if (batch) {
        this.#silentSince ??= performance.now();
        if (batch.requestId) {
          batch.send(this.#dropped);
          this.#dropped = 0;
          batch.requestId.firstUnacknowledged = this.#firstUnacknowledged(batch.requestId);
        }
        yield batch.request;
      } else {
        await this.#changed.next();
      }
    }
  }

  /** Returns what is to be sent now. */
  #next(): Batch | undefined {
    while (this.#resend.length) {
      const again = this.#resend.shift()!;
      if (this.#underWay.includes(again)) return again;
    }
    return this.#gather("reads") ?? this.#gather("writes");
  }

  /** Makes the next batch of a kind of those that wait. */
  #gather(kind: Kind): Batch | undefined {
    const waiting = this.#waiting[kind];
    const batches = this.#underWay.filter((each) => each.kind === kind && !each.isStalled);
    if (!waiting.length || batches.length >= BATCHES_MAX) return undefined;
    if (kind === "writes" && !this.#clientId) {
      if (!this.#isRegistering) void this.#register();
      return undefined;
    }
    const callCount = batches.reduce((sum, each) => sum + each.calls.length, waiting.length);
    // A few let many pass: a batch costs the nodes as much as dozens of its calls.
    if (3 * waiting.length < callCount) return undefined;
    // Calls that only the limit has split keep their order: a second batch could overtake a resent call.
    const isSplit = kind === "writes" && batches.some((each) => this.#limits.of(each.calls[0]!).callsMax < callCount);
    if (isSplit && callCount <= SHARED_CALLS_MIN) return undefined;
    const limits = this.#limits.of(waiting.find((each) => !each.isGone) ?? waiting[0]!);
    const share = Math.min(BATCH_CALLS_MAX, Math.max(SHARED_CALLS_MIN, Math.ceil(callCount / BATCHES_MAX)));
    const most = kind === "writes" ? Math.min(share, limits.callsMax) : share;
    if (kind === "writes") this.#dropped += limits.dropLate(waiting, most);
    const taken: Call[] = [];
    let [count, sizeBytes] = [0, 0];
    for (const call of waiting) {
      if (!call.isGone) {
        const { part } = call;
        const first = taken[0]?.part ?? part;
        sizeBytes += call.sizeBytes;
        const isAlike = "command" in part || "command" in first || part.consistency === first.consistency;
        if (taken.length && (taken.length === most || sizeBytes > BATCH_BYTES_MAX || !isAlike)) break;
        taken.push(call);
      }
      count++;
    }
    waiting.splice(0, count);
    return taken.length ? this.#begin(kind, taken) : undefined;
  }

  #begin(kind: Kind, calls: Call[]): Batch {
    const requestId =
      kind === "writes" ? create(RequestIdSchema, { clientId: this.#clientId, sequence: ++this.#sequence }) : undefined;
    const batch = new Batch(++this.#tag, calls, requestId);
    this.#underWay.push(batch);
    return batch;
  }

  /** The lowest number for which somebody waits, of those under this id. */
  #firstUnacknowledged({ clientId }: RequestId): bigint {
    return this.#underWay.find((each) => each.requestId?.clientId === clientId)!.requestId!.sequence;
  }

  /** Forgets a batch: it is answered, or nobody waits for it. */
  #end(batch: Batch): void {
    this.#underWay = this.#underWay.filter((each) => each !== batch);
    this.#changed.notify();
  }

  /** Puts calls that were certainly not applied before all others. */
  #again(kind: Kind, calls: readonly Call[]): void {
    const wanted = calls.filter((each) => !each.isGone);
    for (const call of wanted) call.batch = undefined;
    this.#waiting[kind].unshift(...wanted);
    this.#changed.notify();
  }

  /** Gives an answer to those who wait for it. Returns whether it is one. */
  #take(response: PipelineResponse, at: Node): boolean {
    if (response.header) this.nodes.hear(response.header, at);
    const batch = this.#underWay.find((each) => each.request.tag === response.tag);
    if (batch && response.error) {
      this.#refused(batch, response.error);
    } else if (batch) {
      this.#failure = undefined;
      const wasStalled = batch.isStalled || response.interim;
      batch.isStalled = response.interim;
      if (response.interim) this.#changed.notify();
      else this.#end(batch);
      this.#answered(batch, response, wasStalled);
    }
    this.#silentSince = this.#underWay.length ? performance.now() : undefined;
    return response.error === undefined;
  }

  #answered(
    { kind, calls: all, maybeAppliedBefore, sentAt }: Batch,
    response: PipelineResponse,
    wasStalled: boolean,
  ): void {
    const calls = response.interim ? response.positions.map((place) => all[place]!) : all;
    const left: Call[] = [];
    calls.forEach((call, place) => {
      const result = kind === "writes" ? response.results[place]! : response.values[place]!;
      const error = "result" in result && result.result.case === "error" ? result.result.value : undefined;
      if (error && maybeAppliedBefore && !isStored(error)) call.isInDoubt = true;
      if (("omitted" in result && result.omitted) || error?.reason === "TOO_MUCH_WORK") left.push(call);
      else if (error) call.fail(ofBatch(error));
      else call.answer(response.header!, result);
    });
    if (kind === "writes" && !wasStalled) {
      this.#limits.of(all[0]!).note(calls.length - left.length, left.length, performance.now() - sentAt);
    }
    if (left.length) this.#again(kind, left);
  }

  /** Deals with a batch that failed as a whole. */
  #refused(batch: Batch, said: PipelineError): void {
    const failure = ofBatch(said);
    if (failure.reason === "OVERLOADED" && batch.kind === "writes") {
      this.#limits.of(batch.calls[0]!).noteOverload(batch.calls.length);
    }
    const isForgotten = failure.reason === "UNKNOWN_CLIENT";
    const isGone = batch.maybeAppliedBefore && ANSWER_GONE.includes(failure.reason);
    if (!isGone && (failure.repeats || (batch.maybeAppliedBefore && !isForgotten))) {
      // A refusal says nothing of an earlier attempt; only an answer to the number does.
      batch.maybeApplied = batch.maybeAppliedBefore || (batch.kind === "writes" && said.maybeApplied);
      this.#failure = failure;
      this.#leaves = true;
      return;
    }
    this.#end(batch);
    if (isForgotten && batch.requestId?.clientId === this.#clientId) this.#clientId = 0n;
    const others = batch.calls.filter((call, place) => {
      const isGuilty = isForgotten ? batch.maybeAppliedBefore : isNamed(place, said);
      if (isGuilty) call.fail(failure.having(batch.maybeAppliedBefore || failure.maybeApplied));
      return !isGuilty;
    });
    if (others.length) this.#again(batch.kind, others);
  }

  /** Asks for the id under which writes are numbered. */
  async #register(): Promise<void> {
    this.#isRegistering = true;
    const method = ClientService.method.registerClient;
    try {
      const response = await invoke(this.nodes, method, create(method.input), { signal: this.#over.signal });
      this.#clientId = response.clientId;
      this.#sequence = 0n;
    } catch (error) {
      // Of the writes that wait nothing was sent.
      const failure = (error as KvraftError).having(false);
      this.#failure = failure;
      if (!failure.repeats) for (const call of this.#waiting.writes.splice(0)) call.fail(failure);
    }
    this.#isRegistering = false;
    this.#changed.notify();
  }
}
