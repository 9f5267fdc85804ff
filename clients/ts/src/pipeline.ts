import { setMaxListeners } from "node:events";

import { create, type DescMessage, type DescMethodUnary, type MessageShape } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { Batch, type Call, causedError, type Kind } from "./batch.js";
import { LimitsByTimeout } from "./batch_limits.js";
import { type Part, responseOf } from "./calls.js";
import { batchError, closed, expiredError, isUnread, KvraftError, type Reason, rpcError } from "./errors.js";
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

/** In flight, for reads and for writes: one is being persisted while the next is in transit. */
const BATCHES_MAX = 2;
const BATCH_CALLS_MAX = 1_000;
const BATCH_BYTES_MAX = 1 << 20;
/**
 * Above this number, calls are split evenly between the batches in flight. Otherwise one batch would keep nearly all
 * callers, because callers that get their responses together send their next calls together.
 */
const SHARED_CALLS_MIN = 256;
const COMMAND_BYTES_MAX = 4 << 20;
const UNREGISTER_MS = 1_000;
/** Reasons for which nothing that was sent over a stream can have reached a service. */
const NEVER_ARRIVED: Reason[] = ["CONNECT_FAILED", "UNIMPLEMENTED"];
/** Reasons that a completed request's stored response is unavailable. Another retry would get the same error. */
const RESPONSE_LOST: Reason[] = ["ANSWER_ERASED", "ANSWER_TOO_LARGE"];

/**
 * Sends a client's calls in batches over one stream, to the leader if that is an endpoint. When the stream ends,
 * batches that may have been applied are resent on the next one with the same request ID.
 */
export class Pipeline {
  readonly #waiting: Record<Kind, Call[]> = { writes: [], reads: [] };
  /** In order of creation. */
  #inFlight: Batch[] = [];
  /** The batches in flight that have not been sent on the current stream. */
  #resend: Batch[] = [];
  readonly #limits = new LimitsByTimeout();
  /** The number of late writes not yet reported to the node. */
  #dropped = 0;
  #tag = 0n;
  /** 0: not registered. */
  #clientId = 0n;
  /** The last sequence number assigned. */
  #sequence = 0n;
  #isRegistering = false;
  /** The most recent failure since the last successful response. */
  #failure: KvraftError | undefined;
  /** Since when a response has been outstanding. */
  #silentSince: number | undefined;
  /** Whether to fail over from the current node. */
  #mustFailOver = false;
  /** Whether the stream takes no new batch, because it is about to move to the leader. */
  #isDraining = false;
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
      if (signal?.aborted) throw expiredError(signal, undefined, false);
      if (sizeBytes > COMMAND_BYTES_MAX) {
        throw new KvraftError("MESSAGE_TOO_LARGE", "the request exceeds the limit of 4 MiB", {
          code: Code.ResourceExhausted,
        });
      }
      const abandon = (): void => {
        const { batch } = call;
        call.fail(expiredError(signal, this.#failure, batch?.maybeApplied ?? false));
        if (!batch) this.#dropFinished(kind);
        else if (batch.calls.every((each) => each.isFinished)) {
          if (kind === "writes" && !signal?.aborted) this.#limits.of(batch.calls[0]!).noteTimeout(batch.calls.length);
          this.#end(batch); // no node applies it after receiving the next batch
        }
      };
      const timer = setTimeout(abandon, timeoutMs);
      if (signal) setMaxListeners(0, signal); // thousands of calls may share one signal
      signal?.addEventListener("abort", abandon);
      const end = (): void => {
        call.isFinished = true;
        clearTimeout(timer);
        signal?.removeEventListener("abort", abandon);
      };
      const call: Call = {
        part,
        sizeBytes,
        timeoutMs,
        deadline: performance.now() + timeoutMs,
        batch: undefined,
        isFinished: false,
        isInDoubt: false,
        complete: (header, result) => {
          if (!call.isFinished) resolve(responseOf(method, header, result));
          end();
        },
        fail: (error) => {
          end();
          reject(call.isInDoubt ? error.withMaybeApplied(true) : error);
        },
      };
      this.#waiting[kind].push(call);
      this.#changed.notify();
      this.#running ??= this.#run();
    });
  }

  /** Removes the finished calls at the front of a queue. A search for each would take quadratic time. */
  #dropFinished(kind: Kind): void {
    const waiting = this.#waiting[kind];
    while (waiting[0]?.isFinished) waiting.shift();
  }

  /** Fails all calls, and unregisters the client ID. */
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

  /** Fails all calls, after an error that any node would return. */
  #failAll(failure: KvraftError): void {
    const inFlight = this.#inFlight.splice(0).flatMap((each) => each.calls);
    const waiting = Object.values(this.#waiting).flatMap((calls) => calls.splice(0));
    for (const call of [...inFlight, ...waiting])
      call.fail(failure.withMaybeApplied(call.batch?.maybeApplied ?? false));
  }

  /** Opens successive streams until the client is closed. */
  async #run(): Promise<void> {
    let backOff = this.nodes.newBackoff();
    while (!this.#over.signal.aborted) {
      if (!this.#inFlight.length && !this.#waiting.writes.length && !this.#waiting.reads.length) {
        await this.#changed.next();
        continue;
      }
      const at = this.nodes.current;
      if (await this.#stream(at)) backOff = this.nodes.newBackoff();
      if (!this.nodes.switchToLeader() && !this.#over.signal.aborted) {
        this.nodes.failOver(at);
        await backOff(this.#over.signal);
      }
    }
  }

  /** Sends batches to a node until the stream ends. Returns whether any batch succeeded. */
  async #stream(at: Node): Promise<boolean> {
    const stop = new AbortController();
    const signal = anyOf(stop.signal, this.#over.signal);
    const silenceMs = this.nodes.timeoutMs / 2;
    const watch = setInterval(() => {
      // Fail over, and resend with the same request IDs.
      const isSilent = this.#silentSince !== undefined && performance.now() - this.#silentSince > silenceMs;
      if (isSilent && this.nodes.endpointNodes.length > 1) stop.abort();
    }, silenceMs / 4).unref();
    this.#resend = [...this.#inFlight];
    this.#mustFailOver = this.#isDraining = false;
    let hasServed = false;
    let hasArrived = true;
    let failure: KvraftError | undefined;
    try {
      const service = createClient(PipelineService, at.transport);
      for await (const response of service.pipeline(this.#requests(signal), { signal })) {
        hasServed = this.#handleResponse(response, at) || hasServed;
        this.#isDraining ||= this.nodes.hasBetter;
        // A sharded cluster would report the messages of a resent batch as duplicates.
        const isWriting = this.#inFlight.some((each) => each.kind === "writes" && !each.isStalled);
        if (this.#mustFailOver || (this.#isDraining && !isWriting)) break;
      }
    } catch (error) {
      if (!signal.aborted) failure = this.#failure = rpcError(error, at.address);
      hasArrived = !failure || !(NEVER_ARRIVED.includes(failure.reason) || isUnread(error));
    } finally {
      clearInterval(watch);
      stop.abort();
      this.#changed.notify(); // lets this stream's request generator exit
      this.#silentSince = undefined;
    }
    this.#settle(hasArrived);
    if (failure && !failure.repeats) this.#failAll(failure);
    return hasServed;
  }

  /**
   * Handles the end of a stream. Batches that may have been applied will be resent unchanged. The calls of all other
   * batches are requeued, except abandoned ones: their callers were told that nothing was applied.
   */
  #settle(hasArrived: boolean): void {
    for (const batch of this.#inFlight.toReversed()) {
      // An attempt that never reached the node does not change the batch's outcome.
      if (hasArrived) batch.maybeAppliedBefore = batch.maybeApplied;
      else batch.maybeApplied = batch.maybeAppliedBefore;
      if (batch.maybeApplied) continue;
      this.#end(batch);
      this.#requeue(batch.kind, batch.calls);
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

  /** Returns the batch to send now, if any. */
  #next(): Batch | undefined {
    while (this.#resend.length) {
      const batch = this.#resend.shift()!;
      if (this.#inFlight.includes(batch)) return batch;
    }
    return this.#isDraining ? undefined : (this.#dequeue("reads") ?? this.#dequeue("writes"));
  }

  /** Creates the next read or write batch from its queue, if one is due. */
  #dequeue(kind: Kind): Batch | undefined {
    const waiting = this.#waiting[kind];
    const batches = this.#inFlight.filter((each) => each.kind === kind && !each.isStalled);
    if (!waiting.length || batches.length >= BATCHES_MAX) return undefined;
    if (kind === "writes" && !this.#clientId) {
      if (!this.#isRegistering) void this.#register();
      return undefined;
    }
    const callCount = batches.reduce((sum, each) => sum + each.calls.length, waiting.length);
    // Let a short queue accumulate more calls: a batch costs the nodes as much as dozens of its calls.
    if (3 * waiting.length < callCount) return undefined;
    // Calls that only the limit has split keep their order: a second batch could overtake a resent call.
    const isSplit = kind === "writes" && batches.some((each) => this.#limits.of(each.calls[0]!).callsMax < callCount);
    if (isSplit && callCount <= SHARED_CALLS_MIN) return undefined;
    const limits = this.#limits.of(waiting.find((each) => !each.isFinished) ?? waiting[0]!);
    const share = Math.min(BATCH_CALLS_MAX, Math.max(SHARED_CALLS_MIN, Math.ceil(callCount / BATCHES_MAX)));
    const sizeMax = kind === "writes" ? Math.min(share, limits.callsMax) : share;
    if (kind === "writes") this.#dropped += limits.dropLate(waiting, sizeMax);
    const taken: Call[] = [];
    let [count, sizeBytes] = [0, 0];
    for (const call of waiting) {
      if (!call.isFinished) {
        const { part } = call;
        const first = taken[0]?.part ?? part;
        sizeBytes += call.sizeBytes;
        const isAlike = "command" in part || "command" in first || part.consistency === first.consistency;
        if (taken.length && (taken.length === sizeMax || sizeBytes > BATCH_BYTES_MAX || !isAlike)) break;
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
    this.#inFlight.push(batch);
    return batch;
  }

  /** Returns the lowest sequence number in flight for a client ID. */
  #firstUnacknowledged({ clientId }: RequestId): bigint {
    return this.#inFlight.find((each) => each.requestId?.clientId === clientId)!.requestId!.sequence;
  }

  /** Removes a batch that is complete or abandoned. */
  #end(batch: Batch): void {
    this.#inFlight = this.#inFlight.filter((each) => each !== batch);
    this.#changed.notify();
  }

  /** Puts calls that are known not to have been applied at the front of their queue. */
  #requeue(kind: Kind, calls: readonly Call[]): void {
    const pending = calls.filter((each) => !each.isFinished);
    for (const call of pending) call.batch = undefined;
    this.#waiting[kind].unshift(...pending);
    this.#changed.notify();
  }

  /** Completes the calls of a batch. Returns false if the batch failed as a whole. */
  #handleResponse(response: PipelineResponse, at: Node): boolean {
    if (response.header) this.nodes.observe(response.header, at);
    const batch = this.#inFlight.find((each) => each.request.tag === response.tag);
    if (batch && response.error) {
      this.#handleError(batch, response.error);
    } else if (batch) {
      this.#failure = undefined;
      const wasStalled = batch.isStalled || response.interim;
      batch.isStalled = response.interim;
      if (response.interim) this.#changed.notify();
      else this.#end(batch);
      this.#handleResults(batch, response, wasStalled);
    }
    this.#silentSince = this.#inFlight.length ? performance.now() : undefined;
    return response.error === undefined;
  }

  #handleResults(
    { kind, calls: all, maybeAppliedBefore, sentAt }: Batch,
    response: PipelineResponse,
    wasStalled: boolean,
  ): void {
    const calls = response.interim ? response.positions.map((index) => all[index]!) : all;
    const toResend: Call[] = [];
    calls.forEach((call, index) => {
      const result = kind === "writes" ? response.results[index]! : response.values[index]!;
      const error = "result" in result && result.result.case === "error" ? result.result.value : undefined;
      if (error && maybeAppliedBefore && !error.stored) call.isInDoubt = true;
      if (("omitted" in result && result.omitted) || error?.reason === "TOO_MUCH_WORK") toResend.push(call);
      else if (error) call.fail(batchError(error));
      else call.complete(response.header!, result);
    });
    if (kind === "writes" && !wasStalled) {
      this.#limits.of(all[0]!).note(calls.length - toResend.length, toResend.length, performance.now() - sentAt);
    }
    if (toResend.length) this.#requeue(kind, toResend);
  }

  /** Handles a batch that failed as a whole. */
  #handleError(batch: Batch, reported: PipelineError): void {
    const failure = batchError(reported);
    if (failure.reason === "OVERLOADED" && batch.kind === "writes") {
      this.#limits.of(batch.calls[0]!).noteOverload(batch.calls.length);
    }
    const isUnknownClient = failure.reason === "UNKNOWN_CLIENT";
    const isResponseLost = batch.maybeAppliedBefore && RESPONSE_LOST.includes(failure.reason);
    if (!isResponseLost && (failure.repeats || (batch.maybeAppliedBefore && !isUnknownClient))) {
      // A rejection does not settle an earlier attempt; only the stored response for the request ID does.
      batch.maybeApplied = batch.maybeAppliedBefore || (batch.kind === "writes" && reported.maybeApplied);
      this.#failure = failure;
      this.#mustFailOver = true;
      return;
    }
    this.#end(batch);
    if (isUnknownClient && batch.requestId?.clientId === this.#clientId) this.#clientId = 0n;
    const unaffected = batch.calls.filter((call, index) => {
      const isAffected = isUnknownClient ? batch.maybeAppliedBefore : causedError(index, reported);
      if (isAffected) call.fail(failure.withMaybeApplied(batch.maybeAppliedBefore || failure.maybeApplied));
      return !isAffected;
    });
    if (unaffected.length) this.#requeue(batch.kind, unaffected);
  }

  /** Obtains the client ID for the request IDs of writes. */
  async #register(): Promise<void> {
    this.#isRegistering = true;
    const method = ClientService.method.registerClient;
    try {
      const response = await invoke(this.nodes, method, create(method.input), { signal: this.#over.signal });
      this.#clientId = response.clientId;
      this.#sequence = 0n;
    } catch (error) {
      // The queued writes were never sent.
      const failure = (error as KvraftError).withMaybeApplied(false);
      this.#failure = failure;
      if (!failure.repeats) for (const call of this.#waiting.writes.splice(0)) call.fail(failure);
    }
    this.#isRegistering = false;
    this.#changed.notify();
  }
}
