// Keeps a device connected: the hello, reconnection with backoff, and token refresh.
import { Alarm, backoff, randomId } from "./async.js";
import type { ChatError } from "./errors.js";
import { asChatError, closedError } from "./failures.js";
import type { ConnectDeviceResponse } from "./gen/kvraft/v1/device_pb.js";
import { DEVICE_ID, QUEUE_CURSOR } from "./records.js";
import { Socket } from "./socket.js";
import type { Store } from "./store.js";
import { claimsOf, type Tokens } from "./tokens.js";
import type { WebSocketClass } from "./types.js";

/** After these, only the user can decide to connect again. */
const FINAL_REASONS = [
  "SESSION_REVOKED",
  "SESSION_SUPERSEDED",
  "DEVICE_NOT_FOUND",
  "TOO_MANY_DEVICES",
  "FORBIDDEN",
  "INVALID_ARGUMENT",
];
/** A connection that has lasted this long resets the backoff. */
const STABLE_MS = 5_000;
const PATIENCE_MAX = 8;

export interface ConnectionOptions {
  url: string;
  userId: string;
  deviceId?: string;
  deviceLabel?: string;
  WebSocket: WebSocketClass;
  tokens: Tokens;
}

export interface ConnectionHost {
  onFrame(socket: Socket, frame: ConnectDeviceResponse): void;
  /** An attempt has failed, or the connection has ended. With `isFinal`, there is no retry until `reconnect`. */
  onDisconnect(error: ChatError, isFinal: boolean): void;
}

export class Connection {
  readonly #options: ConnectionOptions;
  readonly #store: Store;
  readonly #host: ConnectionHost;
  readonly #alarm = new Alarm();
  #socket: Socket | undefined;
  #isClosed = false;
  #isStopped = false;
  #failures = 0;
  #patience = 1;
  /** The cursor that is durable. The hello acknowledges everything up to it. */
  cursor: { deviceRevision: number; seq: number };

  constructor(options: ConnectionOptions, store: Store, host: ConnectionHost) {
    this.#options = options;
    this.#store = store;
    this.#host = host;
    this.cursor = store.get(QUEUE_CURSOR) ?? { deviceRevision: 0, seq: 0 };
  }

  /** Connects until `close`. */
  async run(isStopped: boolean): Promise<void> {
    this.#isStopped = isStopped;
    if (isStopped) await this.#waitWhileStopped();
    while (!this.#isClosed) {
      const error = await this.#connect().catch(asChatError);
      if (this.#isClosed) break;
      this.#isStopped = FINAL_REASONS.includes(error.reason) && !error.retryAfterMs;
      if (this.#isStopped || error.reason.startsWith("CREDENTIALS_")) this.#options.tokens.invalidate();
      this.#host.onDisconnect(error, this.#isStopped);
      if (this.#isStopped) await this.#waitWhileStopped();
      else await this.#alarm.wait(backoff(++this.#failures, error.retryAfterMs));
    }
  }

  /** Ends the backoff, because the network is back. */
  retryNow(): void {
    this.#failures = 0;
    this.#alarm.ring();
  }

  reconnect(): void {
    this.#isStopped = false;
    this.retryNow();
  }

  /** The device has caught up, so responses are small again. */
  resetPatience(): void {
    this.#patience = 1;
    if (this.#socket) this.#socket.patience = 1;
  }

  close(): void {
    this.#isClosed = true;
    this.#socket?.close(closedError());
    this.#alarm.ring();
  }

  async #waitWhileStopped(): Promise<void> {
    while (this.#isStopped && !this.#isClosed) await this.#alarm.wait();
  }

  /** Connects once, and returns why the connection has ended. */
  async #connect(): Promise<ChatError> {
    const { url, userId, deviceLabel: label, WebSocket, tokens } = this.#options;
    const token = await tokens.get();
    const deviceId = this.#options.deviceId ?? claimsOf(token).dev ?? (await this.#storedDeviceId());
    if (this.#isClosed) return closedError();
    const { deviceRevision, seq } = this.cursor;
    const cursor = { deviceRevision: BigInt(deviceRevision), processedThroughSeq: BigInt(seq) };
    let readyTime = Infinity;
    const socket: Socket = new Socket(
      WebSocket,
      url,
      { hello: { token, userId, deviceId, label, ...cursor, ephemeralReadReceipts: true } },
      (frame) => {
        if (frame.ready) {
          readyTime = Date.now();
          socket.patience = this.#patience;
          // On a slow network, catching up can take longer than the pong timeout. The next attempt then gets more time.
          this.#patience = Math.min(this.#patience * 2, PATIENCE_MAX);
          this.#refreshTokens(socket, token);
        }
        this.#host.onFrame(socket, frame);
      },
    );
    this.#socket = socket;
    const error = await socket.closed;
    if (Date.now() - readyTime >= STABLE_MS) this.#failures = 0;
    return error;
  }

  async #storedDeviceId(): Promise<string> {
    const deviceId = this.#store.get(DEVICE_ID) ?? randomId();
    this.#store.set(DEVICE_ID, "", deviceId);
    await this.#store.flush();
    return deviceId;
  }

  async #refreshTokens(socket: Socket, token: string): Promise<void> {
    const { tokens } = this.#options;
    for (let sent = token, failures = 0; ; ) {
      await socket.sleep(failures ? backoff(failures) : tokens.refreshTime - Date.now());
      if (!socket.isOpen) return;
      const current = await tokens.get().catch(() => sent);
      failures = current === sent ? failures + 1 : 0;
      if (current !== sent) socket.send({ refreshToken: current });
      sent = current;
    }
  }
}
