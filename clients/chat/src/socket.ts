// One WebSocket connection in the device protocol: frames, calls and the detection of a silent loss.
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Alarm, backoff, startTimer, type Timer } from "./async.js";
import { ChatError } from "./errors.js";
import {
  ConnectDeviceRequestSchema,
  type ConnectDeviceResponse,
  ConnectDeviceResponseSchema,
  type DeviceError,
} from "./gen/kvraft/v1/device_pb.js";
import { METHODS, type Method, type RequestOf, type ResponseOf } from "./methods.js";
import type { WebSocketClass } from "./types.js";

const IDLE_MS = 3_000;
const PONG_TIMEOUT_MS = 5_000;
const CLOSING_MS = 1_000;
/** The gateway stops reading frames, including pings, while 16 calls run. */
const CALLS_MAX = 12;
/** The gateway closes the connection after a frame of 1 MiB. */
const REQUEST_BYTES_MAX = 1_000_000;

export type Frame = MessageInitShape<typeof ConnectDeviceRequestSchema>;

/** Reasons that pass, even if the error has no retry delay. */
const TRANSIENT =
  /^(OVERLOADED|RATE_LIMITED|OUTBOX_FULL|TOO_MUCH_WORK|NOT_LEADER|DEADLINE_EXCEEDED|CREDENTIALS_INVALID)$/;

function errorOf({ reason, message, retryAfterMs, applied }: DeviceError): ChatError {
  // An unknown outcome is not a refusal: only a retry can settle it.
  const isTransient = applied === "unknown" || TRANSIENT.test(reason);
  return new ChatError(reason, message, { retryAfterMs: Number(retryAfterMs) || Number(isTransient) });
}

export class Socket {
  readonly #socket: WebSocket;
  readonly #calls = new Map<bigint, { resolve(response: Uint8Array): void; reject(error: ChatError): void }>();
  readonly #callEnded = new Alarm();
  readonly #closing = new Alarm();
  #lastId = 0n;
  #timer: Timer | undefined;
  #error: ChatError | undefined;
  /** Resolves with the cause when the connection has ended. */
  readonly closed: Promise<ChatError> = this.#closing.wait().then(() => this.#error!);
  /** Multiplies the time that the gateway has to respond. */
  patience = 1;

  constructor(WebSocket: WebSocketClass, url: string, first: Frame, onFrame: (frame: ConnectDeviceResponse) => void) {
    const address = `${url.replace(/^http/, "ws")}/v1/device`;
    const { origin } = globalThis.location ?? {};
    const hint = origin && !`${url}/`.startsWith(`${origin}/`) ? ` Check that its --allow-origin names ${origin}.` : "";
    const socket = new WebSocket(address, ["kvraft.v1.proto"]) as WebSocket;
    this.#socket = socket;
    socket.binaryType = "arraybuffer";
    socket.onopen = () => this.send(first);
    socket.onerror = socket.onclose = () =>
      this.close(new ChatError("OFFLINE", `The gateway cannot be reached at ${address}.${hint}`));
    socket.onmessage = ({ data }) => {
      if (this.#error) return;
      this.noteActivity();
      try {
        const frame = fromBinary(ConnectDeviceResponseSchema, new Uint8Array(data));
        this.#settle(frame);
        onFrame(frame);
        if (frame.close) {
          const { reason, message, retryAfterMs } = frame.close;
          this.close(new ChatError(reason, message, { retryAfterMs: Number(retryAfterMs) }));
        }
      } catch (cause) {
        this.close(new ChatError("OFFLINE", `A frame could not be processed: ${cause}`, { cause }));
      }
    };
    this.noteActivity();
  }

  get isOpen(): boolean {
    return !this.#error;
  }

  send(frame: Frame): void {
    if (this.#error || this.#socket.readyState !== 1) return;
    this.#socket.send(toBinary(ConnectDeviceRequestSchema, create(ConnectDeviceRequestSchema, frame)));
  }

  /** Calls an RPC once. If the connection ends first, it fails with `OFFLINE`. */
  async call<M extends Method>(method: M, fields: RequestOf<M>): Promise<ResponseOf<M>> {
    const { input, output } = METHODS.get(method) ?? {};
    if (!input || !output) throw new ChatError("UNIMPLEMENTED", `There is no unary RPC ${method}.`);
    const request = toBinary(input, create(input, fields as never));
    if (request.length > REQUEST_BYTES_MAX) throw new ChatError("MESSAGE_TOO_LARGE", "The request is too large.");
    while (this.#calls.size >= CALLS_MAX) await this.#callEnded.wait();
    const response = await new Promise<Uint8Array>((resolve, reject) => {
      if (this.#error) return reject(this.#lost());
      const id = ++this.#lastId;
      this.#calls.set(id, { resolve, reject });
      this.send({ calls: [{ id, method, request }] });
    });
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
    // On a dead network, the closing handshake of `ws` would keep a Node process alive for 30 s.
    const socket = this.#socket as WebSocket & { terminate?(): void };
    if (socket.terminate && socket.readyState !== 3) {
      const timer = startTimer(() => socket.terminate?.(), error.reason === "OFFLINE" ? 0 : CLOSING_MS);
      socket.onclose = () => clearTimeout(timer);
    }
    socket.close();
    for (const { reject } of this.#calls.values()) reject(this.#lost());
    this.#calls.clear();
    this.#callEnded.ring();
    this.#closing.ring();
  }

  #lost(): ChatError {
    return new ChatError("OFFLINE", "The connection was lost.", { cause: this.#error });
  }

  #settle({ results }: ConnectDeviceResponse): void {
    for (const { id, outcome } of results) {
      const call = this.#calls.get(id);
      this.#calls.delete(id);
      if (outcome.case === "error") call?.reject(errorOf(outcome.value));
      else call?.resolve(outcome.value ?? new Uint8Array());
    }
    if (results.length) this.#callEnded.ring();
  }

  /** Restarts the wait before the next ping, because the network has just been seen to work. */
  noteActivity(): void {
    if (this.#error) return;
    // The timeout starts with the ping, so the delayed timers of a background tab do not end a healthy connection.
    clearTimeout(this.#timer);
    this.#timer = startTimer(() => {
      this.#timer = startTimer(() => {
        this.close(new ChatError("OFFLINE", "The gateway does not respond."));
      }, PONG_TIMEOUT_MS * this.patience);
      this.send({ ping: 1n });
    }, IDLE_MS);
  }
}

/** Returns the global WebSocket class or, in a Node without one, that of the `ws` package. */
export function findWebSocket(): WebSocketClass {
  if (globalThis.WebSocket) return globalThis.WebSocket;
  // Bundlers for browsers and React Native must not see an import of `ws`.
  const { process } = globalThis as { process?: NodeProcess };
  for (const origin of [process?.argv?.[1], `${process?.cwd?.()}/`]) {
    try {
      return process!.getBuiltinModule("node:module").createRequire(origin!)("ws");
    } catch {
      // It is not installed there.
    }
  }
  throw new ChatError("INVALID_ARGUMENT", "There is no WebSocket class. Install `ws`, or pass the option `WebSocket`.");
}

interface NodeProcess {
  argv: string[];
  cwd(): string;
  getBuiltinModule(name: string): { createRequire(path: string): (name: string) => WebSocketClass };
}
