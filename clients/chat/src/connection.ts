// Keeps a device connected: the hello, reconnection with backoff, and token refresh.
import { Alarm, backoff, randomId } from "./async.js";
import type { EncryptionModule } from "./cipher.js";
import { setServerTime } from "./clock.js";
import { ChatError } from "./errors.js";
import { asChatError, closedError } from "./failures.js";
import type { ConnectDeviceResponse } from "./gen/kvraft/v1/device_pb.js";
import { Handshakes } from "./handshakes.js";
import { DEVICE_ID, EPOCH, ISSUER, QUEUE_CURSOR, REGISTRATION } from "./records.js";
import { Retries } from "./retries.js";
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
/** Where a slow network shows no progress, it looks like a dead one. Every third attempt therefore waits longer. */
const PATIENCES = [1, 1, 4];
/** A hello that names an outdated epoch is repeated at once, this often in a row. */
const FENCED_MAX = 3;
const REFRESH_RETRY_MIN_MS = 500;
const RESTART = new ChatError("OFFLINE", "The attempt was replaced.");
const OVERDUE = new ChatError("OFFLINE", "The handshake was overdue.");
const NEW_NETWORK = new ChatError("OFFLINE", "The network has changed.");
const HELLO_OPTIONS = {
  ephemeralReadReceipts: true,
  splitFrames: true,
  advanceCursor: true,
  // A cluster that is rolled back to 0.9.0 needs these.
  silentMessages: true,
  stayRemoved: true,
};

/** Without locks, the chats of one process take turns to choose a device ID, so that one database gets only one. */
const choosing = new Set<Promise<unknown>>();

export interface ConnectionOptions {
  url: string;
  userId: string;
  deviceId?: string;
  deviceLabel?: string;
  replaceIdleDevice: boolean;
  pushWhenUnreachable: boolean;
  WebSocket: WebSocketClass;
  /** Whether `fetch` takes the same route. The application's own WebSocket class may use a proxy or a tunnel. */
  isSameRoute: boolean;
  tokens: Tokens;
  encryption: EncryptionModule | undefined;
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
  readonly #closed = new Alarm();
  readonly #handshakes: Handshakes;
  #socket: Socket | undefined;
  #isClosed = false;
  #isStopped = false;
  #failures = 0;
  #timeouts = 0;
  #isBackground = false;
  /** Whether `retryNow` has started this attempt in place of another. It does so only once, so a slow one can complete. */
  #isRestarted = false;
  /** The cursor that is durable. The hello acknowledges everything up to it. */
  cursor: { deviceRevision: number; seq: number };
  /** The sequence number in the last hello. */
  helloSeq = 0;

  constructor(options: ConnectionOptions, store: Store, host: ConnectionHost) {
    this.#options = options;
    this.#store = store;
    this.#host = host;
    this.#handshakes = new Handshakes(options.isSameRoute ? `${options.url}/livez` : undefined);
    this.cursor = store.get(QUEUE_CURSOR) ?? { deviceRevision: 0, seq: 0 };
  }

  /** Connects until `close`. */
  async run(isStopped: boolean): Promise<void> {
    this.#isStopped = isStopped;
    if (isStopped) await this.#waitWhileStopped();
    for (let fenced = 0; !this.#isClosed;) {
      const error = await this.#connect().catch(asChatError);
      if (this.#isClosed) break;
      fenced = error.reason === "SESSION_OPEN" ? fenced + 1 : 0;
      this.#isRestarted = error === RESTART;
      if (this.#isRestarted || error === OVERDUE || (fenced && fenced <= FENCED_MAX)) continue;
      this.#isStopped = FINAL_REASONS.includes(error.reason) && !error.retryAfterMs;
      if (this.#isStopped || error.reason.startsWith("CREDENTIALS_")) this.#options.tokens.invalidate();
      this.#host.onDisconnect(error, this.#isStopped);
      if (this.#isStopped) await this.#waitWhileStopped();
      else if (error !== NEW_NETWORK) await this.#alarm.wait(backoff(++this.#failures, error.retryAfterMs));
    }
  }

  /** Ends the backoff, or a handshake that may have begun without a network, because the network is back. */
  retryNow(isNewNetwork = false): void {
    this.#failures = 0;
    if (isNewNetwork) {
      this.#handshakes.noteNewNetwork();
      this.#socket?.close(NEW_NETWORK);
    } else if (this.#socket?.isHandshaking && !this.#isRestarted) this.#socket.close(RESTART);
    this.#alarm.ring();
  }

  reconnect(): void {
    this.#isStopped = false;
    this.retryNow();
  }

  setBackground(isBackground: boolean): void {
    if (isBackground === this.#isBackground) return;
    this.#isBackground = isBackground;
    if (this.#options.pushWhenUnreachable) this.#socket?.send({ background: isBackground });
    if (isBackground) return;
    // The connection may have died while the app was suspended.
    this.#socket?.noteActivity(0);
    this.retryNow();
  }

  /** An upload has advanced, so another connection is worthwhile even if it is as short as the last. */
  resetBackoff(): void {
    this.#failures = 0;
  }

  /** The device has caught up, so the network works. */
  resetPatience(): void {
    this.#timeouts = 0;
    if (this.#socket) this.#socket.patience = 1;
  }

  close(): void {
    this.#isClosed = true;
    this.#socket?.close(closedError());
    this.#closed.ring();
    this.#alarm.ring();
  }

  async #waitWhileStopped(): Promise<void> {
    while (this.#isStopped && !this.#isClosed) await this.#alarm.wait();
  }

  /** Connects once, and returns why the connection has ended. */
  async #connect(): Promise<ChatError> {
    const {
      url,
      userId,
      deviceLabel: label,
      WebSocket,
      tokens,
      replaceIdleDevice,
      pushWhenUnreachable,
      encryption,
    } = this.#options;
    const token = await tokens.get();
    const deviceId = this.#options.deviceId ?? claimsOf(token).dev ?? (await this.#storedDeviceId());
    await this.#store.checkLead(); // the hello would end the session of a tab that has taken over
    if (this.#isClosed) return closedError();
    const { deviceRevision, seq } = this.cursor;
    this.helloSeq = seq;
    const store = this.#store;
    const registrationId = BigInt(store.get(REGISTRATION) ?? 0);
    const earlierSeqs = store.get(QUEUE_CURSOR)?.earlier?.map(BigInt) ?? [];
    const cursor = {
      deviceRevision: BigInt(deviceRevision),
      processedThroughSeq: BigInt(seq),
      registrationId,
      earlierSeqs,
    };
    const previousEpoch = BigInt(store.get(EPOCH) ?? 0);
    const hello = { token, userId, deviceId, label, previousEpoch, replaceIdleDevice, pushWhenUnreachable, ...cursor };
    const receipts = { receiptMarkers: encryption?.receipts !== "all", receiptTimes: encryption?.receipts === "times" };
    let readyTime = Infinity;
    const socket: Socket = new Socket(WebSocket, url, PATIENCES[this.#timeouts % PATIENCES.length]!, {
      retries: new Retries(store),
      onOpen: (handshakeMs) => this.#handshakes.noteCompleted(handshakeMs),
      hello: () => ({
        hello: { ...hello, ...HELLO_OPTIONS, ...receipts, background: pushWhenUnreachable && this.#isBackground },
      }),
      onTime: (time, roundTripMs) => setServerTime(store, time, roundTripMs),
      onFrame: (frame) => {
        const epoch = frame.ready?.epoch ?? frame.close?.metadata.epoch;
        if (epoch) store.set(EPOCH, "", String(epoch));
        if (frame.ready) {
          readyTime = Date.now();
          store.set(REGISTRATION, "", String(frame.ready.registrationId));
          store.set(ISSUER, "", claimsOf(token).iss);
          this.#refreshTokens(socket, token);
        }
        this.#host.onFrame(socket, frame);
      },
    });
    this.#socket = socket;
    this.#handshakes.watch(() => socket.close(OVERDUE));
    const error = await socket.closed;
    this.#handshakes.noteEnded();
    if (socket.hasTimedOut) this.#timeouts++;
    if (Date.now() - readyTime >= STABLE_MS) this.#failures = 0;
    return error;
  }

  async #storedDeviceId(): Promise<string> {
    const store = this.#store;
    const choose = async (earlier: Promise<unknown>[]) => {
      await Promise.all(earlier);
      const deviceId = store.get(DEVICE_ID) ?? (await store.reread(DEVICE_ID)) ?? randomId();
      store.set(DEVICE_ID, "", deviceId);
      await store.flush();
      return deviceId;
    };
    if (store.get(DEVICE_ID)) return choose([]);
    const chosen = choose([...choosing]);
    const turn = Promise.race([chosen, this.#closed.wait()]);
    choosing.add(turn);
    turn.then(() => choosing.delete(turn));
    return chosen;
  }

  async #refreshTokens(socket: Socket, token: string): Promise<void> {
    const { tokens } = this.#options;
    for (let sent = token, failures = 0; ;) {
      // Retries become more frequent as the token nears its end.
      const retryMs = Math.min(backoff(failures), Math.max(REFRESH_RETRY_MIN_MS, (tokens.expireTime - Date.now()) / 2));
      await socket.sleep(failures || tokens.valid !== sent ? retryMs : tokens.refreshTime - Date.now());
      if (!socket.isOpen) return;
      try {
        const { valid } = tokens;
        const current = valid && valid !== sent ? valid : await tokens.refresh();
        if (current !== sent) socket.send({ refreshToken: current });
        [sent, failures] = [current, 0];
        socket.retries.ended("token");
      } catch (error) {
        failures++;
        socket.retries.failed("token", error);
      }
    }
  }
}
