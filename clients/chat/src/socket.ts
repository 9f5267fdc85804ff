// One WebSocket connection in the device protocol: frames, calls and the detection of a silent loss.
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Alarm, backoff, startTimer, type Timer } from "./async.js";
import { ChatError } from "./errors.js";
import { inDoubt } from "./failures.js";
import {
  ConnectDeviceRequestSchema,
  type ConnectDeviceResponse,
  ConnectDeviceResponseSchema,
  type DeviceError,
} from "./gen/kvraft/v1/device_pb.js";
import { isWrite, METHODS, type Method, type RequestOf, type ResponseOf } from "./methods.js";
import type { Retries } from "./retries.js";
import type { WebSocketClass } from "./types.js";
import { millisOf } from "./wire.js";

/** A handshake shows no progress. */
const HANDSHAKE_MS = 12_000;
const IDLE_MS = 3_000;
const PONG_TIMEOUT_MS = 5_000;
const ROUND_TRIP_MAX_MS = 10_000;
/** A ping waits behind a request, whose upload shows no progress. This is 32 kbit/s. */
const UPLOAD_BYTES_PER_MS = 4;
const CLOSING_MS = 1_000;
/** The gateway runs 16 calls at a time, and refuses further ones that wait too long. */
const CALLS_MAX = 12;
/** Calls also wait there while the device has this much to download. */
const BACKLOG_BYTES = 512 << 10;
/** The gateway closes the connection after a frame of 1 MiB. */
const REQUEST_BYTES_MAX = 1_000_000;

export type Frame = MessageInitShape<typeof ConnectDeviceRequestSchema>;

/** Reasons that pass, even if the error has no retry delay. */
const TRANSIENT =
  /^(OVERLOADED|RATE_LIMITED|OUTBOX_FULL|TOO_MUCH_WORK|NOT_LEADER|DEADLINE_EXCEEDED|CREDENTIALS_INVALID)$/;

export function errorOf({ reason, message, retryAfterMs, applied, metadata }: DeviceError): ChatError {
  // An unknown outcome is not a refusal: only a retry can settle it.
  const isTransient = applied === "unknown" || TRANSIENT.test(reason);
  const error = new ChatError(reason, message, { retryAfterMs: Number(retryAfterMs) || Number(isTransient), metadata });
  return applied === "unknown" ? inDoubt(error) : error;
}

export interface SocketHost {
  readonly retries: Retries;
  /** The handshake has completed, after this time. */
  onOpen(handshakeMs: number): void;
  /** Returns the first frame. */
  hello(): Frame;
  onFrame(frame: ConnectDeviceResponse): void;
  /** The server has read this time during the last `roundTripMs`. */
  onTime(time: number, roundTripMs: number): void;
}

interface Call {
  size: number;
  isWrite: boolean;
  resolve(response: Uint8Array): void;
  reject(error: ChatError): void;
}

export class Socket {
  readonly retries: Retries;
  readonly #socket: WebSocket;
  readonly #calls = new Map<bigint, Call>();
  readonly #callEnded = new Alarm();
  readonly #closing = new Alarm();
  #lastId = 0n;
  #receivedBytes = 0;
  #parts: Uint8Array[] = [];
  #helloTime = 0;
  #roundTripMs = 0;
  #timer: Timer | undefined;
  #error: ChatError | undefined;
  /** Resolves with the cause when the connection has ended. */
  readonly closed: Promise<ChatError> = this.#closing.wait().then(() => this.#error!);
  /** Multiplies the time that the gateway has to respond. */
  patience: number;
  /** Whether the connection has ended because nothing arrived. */
  hasTimedOut = false;
  /** Set when a write has failed that may have been applied. */
  isInDoubt = false;

  constructor(WebSocket: WebSocketClass, url: string, patience: number, host: SocketHost) {
    this.patience = patience;
    this.retries = host.retries;
    const startTime = Date.now();
    const address = `${url.replace(/^http/, "ws")}/v1/device`;
    const { origin } = globalThis.location ?? {};
    const hint = origin && !`${url}/`.startsWith(`${origin}/`) ? ` Check that its --allow-origin names ${origin}.` : "";
    const socket = new WebSocket(address, ["kvraft.v1.proto"]) as WebSocket;
    this.#socket = socket;
    socket.binaryType = "arraybuffer";
    socket.onopen = () => {
      this.#helloTime = Date.now();
      this.#roundTripMs = (this.#helloTime - startTime) / 2;
      host.onOpen(this.#helloTime - startTime);
      this.noteActivity();
      this.send(host.hello());
    };
    socket.onerror = socket.onclose = () =>
      this.close(new ChatError("OFFLINE", `The gateway cannot be reached at ${address}.${hint}`));
    socket.onmessage = ({ data }) => {
      if (this.#error) return;
      this.noteActivity();
      this.#receivedBytes += data.byteLength;
      try {
        const frame = this.#assemble(new Uint8Array(data));
        if (!frame) return;
        if (frame.pong) this.#roundTripMs = Date.now() - Number(frame.pong);
        const time = millisOf(frame.serverTime);
        if (time) host.onTime(time, frame.ready ? Date.now() - this.#helloTime : this.#roundTripMs);
        this.#settle(frame);
        host.onFrame(frame);
        if (frame.close) {
          const { reason, message, retryAfterMs } = frame.close;
          this.close(new ChatError(reason, message, { retryAfterMs: Number(retryAfterMs) }));
        }
      } catch (cause) {
        this.close(new ChatError("OFFLINE", `A frame could not be processed: ${cause}`, { cause }));
      }
    };
    this.#timeOutIn(HANDSHAKE_MS);
  }

  get isHandshaking(): boolean {
    return !this.#error && !this.#helloTime;
  }

  get isOpen(): boolean {
    return !this.#error;
  }

  get isWriting(): boolean {
    return [...this.#calls.values()].some(({ isWrite }) => isWrite);
  }

  send(frame: Frame): void {
    if (this.#error || this.#socket.readyState !== 1) return;
    this.#socket.send(toBinary(ConnectDeviceRequestSchema, create(ConnectDeviceRequestSchema, frame)));
  }

  /**
   * Calls an RPC once. If the connection ends first, it fails with `OFFLINE`.
   * Only a read that has expired behind a slow download is sent again.
   */
  async call<M extends Method>(method: M, fields: RequestOf<M>): Promise<ResponseOf<M>> {
    const { input, output } = METHODS.get(method) ?? {};
    if (!input || !output) throw new ChatError("UNIMPLEMENTED", `There is no unary RPC ${method}.`);
    const request = toBinary(input, create(input, fields as never));
    if (request.length > REQUEST_BYTES_MAX) throw new ChatError("MESSAGE_TOO_LARGE", "The request is too large.");
    while (this.#calls.size >= CALLS_MAX) await this.#callEnded.wait();
    const receivedBytes = this.#receivedBytes;
    const response = await new Promise<Uint8Array>((resolve, reject) => {
      if (this.#error) return reject(this.#lost());
      const id = ++this.#lastId;
      this.#calls.set(id, { size: request.length, isWrite: isWrite(method), resolve, reject });
      this.send({ calls: [{ id, method, request }] });
    }).catch((error: ChatError) => {
      const wasBehind = this.#receivedBytes - receivedBytes > BACKLOG_BYTES;
      if (wasBehind && error.reason === "OVERLOADED" && !isWrite(method)) return undefined;
      if (error.retryAfterMs) this.retries.failed(method, error);
      else this.retries.ended(method);
      throw error;
    });
    if (!response) return this.call(method, fields);
    this.retries.ended(method);
    return fromBinary(output, response) as ResponseOf<M>;
  }

  /** Calls an RPC that is safe to repeat, and retries transient errors on this connection until the deadline. */
  async retry<M extends Method>(method: M, fields: RequestOf<M>, deadline = Infinity): Promise<ResponseOf<M>> {
    for (let failures = 1; ; failures++) {
      try {
        return await this.call(method, fields);
      } catch (error) {
        if (!(error instanceof ChatError && error.retryAfterMs)) throw error;
        const delay = backoff(failures, error.retryAfterMs);
        if (Date.now() + delay > deadline) throw error;
        await this.sleep(delay);
      }
    }
  }

  /** Waits for a time, or until the connection ends. */
  async sleep(delayMs: number): Promise<void> {
    if (!this.#error) await this.#closing.wait(delayMs);
  }

  close(error: ChatError): void {
    if (this.#error) return;
    this.#error = error;
    clearTimeout(this.#timer);
    this.retries.close();
    // On a dead network, the closing handshake of `ws` would keep a Node process alive for 30 s.
    const socket = this.#socket as WebSocket & { terminate?(): void };
    if (socket.terminate && socket.readyState !== 3) {
      const timer = startTimer(() => socket.terminate?.(), error.reason === "OFFLINE" ? 0 : CLOSING_MS);
      socket.onclose = () => clearTimeout(timer);
    }
    socket.close();
    for (const { isWrite, reject } of this.#calls.values()) reject(isWrite ? inDoubt(this.#lost()) : this.#lost());
    this.#calls.clear();
    this.#callEnded.ring();
    this.#closing.ring();
  }

  #lost(): ChatError {
    return new ChatError("OFFLINE", "The connection was lost.", { cause: this.#error });
  }

  /** Returns the frame that a message completes. */
  #assemble(data: Uint8Array): ConnectDeviceResponse | undefined {
    const frame = fromBinary(ConnectDeviceResponseSchema, data);
    if (!frame.part.length) return frame;
    this.#parts.push(frame.part);
    if (!frame.isLastPart) return undefined;
    const whole = new Uint8Array(this.#parts.reduce((size, { length }) => size + length, 0));
    let offset = 0;
    for (const part of this.#parts.splice(0)) {
      whole.set(part, offset);
      offset += part.length;
    }
    return fromBinary(ConnectDeviceResponseSchema, whole);
  }

  #settle({ results }: ConnectDeviceResponse): void {
    for (const { id, outcome } of results) {
      const call = this.#calls.get(id);
      this.#calls.delete(id);
      if (outcome.case === "error" && call?.isWrite && outcome.value.applied !== "no") this.isInDoubt = true;
      if (outcome.case === "error") call?.reject(errorOf(outcome.value));
      else call?.resolve(outcome.value ?? new Uint8Array());
    }
    if (results.length) this.#callEnded.ring();
  }

  /** Restarts the wait before the next ping, because the network has just been seen to work. */
  noteActivity(idleMs = IDLE_MS): void {
    if (this.#error || !this.#helloTime) return;
    // The timeout starts with the ping, so the delayed timers of a background tab do not end a healthy connection.
    clearTimeout(this.#timer);
    this.#timer = startTimer(() => {
      const uploadMs = Math.max(0, ...Array.from(this.#calls.values(), ({ size }) => size)) / UPLOAD_BYTES_PER_MS;
      const roundTripMs = Math.min(Math.max(this.#roundTripMs, 0), ROUND_TRIP_MAX_MS);
      this.#timeOutIn(PONG_TIMEOUT_MS + 2 * roundTripMs + uploadMs);
      this.send({ ping: BigInt(Date.now()) });
    }, idleMs);
  }

  #timeOutIn(delayMs: number): void {
    this.#timer = startTimer(() => {
      this.hasTimedOut = true;
      this.close(new ChatError("OFFLINE", "The gateway does not respond."));
    }, delayMs * this.patience);
  }
}

export function findWebSocket(): WebSocketClass {
  if (globalThis.WebSocket) return globalThis.WebSocket;
  throw new ChatError("INVALID_ARGUMENT", "There is no global WebSocket class. Pass the option `WebSocket`.");
}
