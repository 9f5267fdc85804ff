import { readFileSync } from "node:fs";
import * as http2 from "node:http2";
import * as net from "node:net";
import type { Duplex } from "node:stream";
import * as tls from "node:tls";

import { ConnectFailure } from "./errors.js";

const PING_INTERVAL_MS = 10_000;
const PING_TIMEOUT_MS = 5_000;
const WINDOW_BYTES = 4 << 20;

/** Paths of the PEM files for TLS, which are reloaded for each connection. */
export interface TlsFiles {
  /** The CA certificate that verifies the nodes. */
  caFile: string;
  /** The client certificate for mTLS. */
  certFile?: string | undefined;
  /** The private key of the client certificate. */
  keyFile?: string | undefined;
}

/**
 * The connection to a node, which is established on demand and again after it is lost. It does not keep the process
 * running; a pending call does.
 */
export class Link {
  readonly authority: string;
  #session: Promise<http2.ClientHttp2Session> | undefined;
  #isClosed = false;

  constructor(
    private readonly address: string,
    private readonly files: TlsFiles | undefined,
    private readonly connectTimeoutMs: number,
  ) {
    const isLocal = address.startsWith("unix:");
    this.authority = new URL(`${files && !isLocal ? "https" : "http"}://${isLocal ? "localhost" : address}`).origin;
  }

  /** Opens a stream. It is rejected with a ConnectFailure if no connection could be made. */
  async request(
    method: string,
    path: string,
    headers: http2.OutgoingHttpHeaders,
    options: http2.ClientSessionRequestOptions,
  ): Promise<http2.ClientHttp2Stream> {
    for (;;) {
      this.#session ??= this.#connect();
      const session = await this.#session;
      if (!session.closed && !session.destroyed)
        return session.request({ ...headers, ":method": method, ":path": path }, options);
      this.#session = undefined;
    }
  }

  notifyResponseByteRead(): void {
    // Pings are sent regardless of traffic.
  }

  close(): void {
    this.#isClosed = true;
    this.#session?.then(
      (session) => session.destroy(),
      () => undefined,
    );
  }

  #connect(): Promise<http2.ClientHttp2Session> {
    const connecting = this.#open();
    const forget = (): void => {
      if (this.#session === connecting) this.#session = undefined;
    };
    connecting.then((session) => session.once("close", forget).once("goaway", forget), forget);
    return connecting;
  }

  async #open(): Promise<http2.ClientHttp2Session> {
    try {
      if (this.#isClosed) throw new Error("the client is closed");
      const session = http2.connect(this.authority, {
        createConnection: () => this.#socket(),
        settings: { initialWindowSize: WINDOW_BYTES, enablePush: false },
      });
      await new Promise((resolve, reject) => {
        const timer = setTimeout(() => session.destroy(new Error("the connection timed out")), this.connectTimeoutMs);
        session.on("error", reject).once("close", () => {
          clearTimeout(timer);
          reject(new Error("the node closed the connection immediately; it may require TLS"));
        });
        // Wait for the settings: a server that requires TLS or does not speak HTTP/2 also accepts the connection.
        session.once("remoteSettings", () => {
          clearTimeout(timer);
          resolve(undefined);
        });
      });
      session.setLocalWindowSize(WINDOW_BYTES);
      session.unref();
      this.#ping(session);
      return session;
    } catch (error) {
      throw new ConnectFailure((error as Error).message, { cause: error });
    }
  }

  #socket(): Duplex {
    if (this.address.startsWith("unix:")) return net.connect(this.address.slice("unix:".length));
    const colon = this.address.lastIndexOf(":");
    const host = this.address.slice(0, colon).replace(/^\[|\]$/g, "");
    const target = { host, port: Number(this.address.slice(colon + 1)), noDelay: true };
    if (!this.files) return net.connect(target);
    const { caFile, certFile, keyFile } = this.files;
    return tls.connect({
      ...target,
      ca: readFileSync(caFile),
      ALPNProtocols: ["h2"],
      ...(net.isIP(host) ? {} : { servername: host }),
      ...(certFile && keyFile ? { cert: readFileSync(certFile), key: readFileSync(keyFile) } : {}),
    });
  }

  /** Detects a half-open connection. */
  #ping(session: http2.ClientHttp2Session): void {
    const timer = setInterval(() => {
      const deadline = setTimeout(
        () => session.destroy(new Error("the node is not responding to pings")),
        PING_TIMEOUT_MS,
      ).unref();
      if (!session.destroyed) session.ping(() => clearTimeout(deadline));
    }, PING_INTERVAL_MS).unref();
    session.once("close", () => clearInterval(timer));
  }
}
