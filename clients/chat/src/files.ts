// Uploads and downloads files over HTTP.
import { sha256 } from "@noble/hashes/sha2";
import { hex, startTimer, type Timer } from "./async.js";
import { ChatError } from "./errors.js";
import { TICKET } from "./records.js";
import type { Store } from "./store.js";
import type { Tokens } from "./tokens.js";
import type { Attachment } from "./types.js";

const MEDIA_URI = /^kvraft:\/\/media\/((?:[\w.~-]|%[0-9A-Fa-f]{2})+)\/([\w-]+)$/;
const CHUNK_BYTES = 256 * 1_024;
const RENEWAL_CHECK_MS = 10_000;
const RETRIED_STATUSES = [408, 502, 503, 504];
const RETRIED_REASONS = ["OVERLOADED", "RATE_LIMITED", "CREDENTIALS_INVALID", "MEDIA_UPLOAD_ABORTED"];

type Reply = Pick<Response, "status" | "text"> & { headers: Pick<Headers, "get"> };

export class Files {
  readonly #url: string;
  readonly #userId: string;
  readonly #tokens: Tokens;
  readonly #store: Store;
  readonly #refusal: () => ChatError | undefined;
  readonly #blobUrls = new Map<Blob, string>();
  #renewalTimer: Timer | undefined;
  #ticket: { token: string; name: Promise<string> } | undefined;

  /** `refusal` returns why no token may be fetched, as after a logout. */
  constructor(url: string, userId: string, tokens: Tokens, store: Store, refusal: () => ChatError | undefined) {
    this.#refusal = refusal;
    this.#url = url;
    this.#userId = userId;
    this.#tokens = tokens;
    this.#store = store;
  }

  /** Uploads a file once. `mediaId` deduplicates another attempt. */
  async upload(mediaId: string, file: Blob, onProgress: (fraction: number) => void, signal: AbortSignal) {
    const hash = sha256.create();
    try {
      for await (const chunk of chunksOf(file)) if (!signal.aborted) hash.update(chunk);
    } catch (cause) {
      throw new ChatError("FILE_UNAVAILABLE", `The file cannot be read: ${cause}`, { cause });
    }
    // The gateway refuses a name with these characters, or of more than 255 bytes.
    const name = [...((file as File).name ?? "").replace(/[^ -~\xa0-\uffff]|[/\\]/g, "_")].slice(-63).join("");
    const query = { mediaId, sha256: hex(hash.digest()), sizeBytes: file.size, fileName: name };
    const url = this.#mediaUrl(encodeURIComponent(this.#userId), "", query);
    const post = globalThis.XMLHttpRequest ? postWithXhr : postWithFetch;
    const reply = await this.#request(signal, (headers) =>
      post(url, { ...headers, "Content-Type": file.type || "application/octet-stream" }, file, onProgress, signal),
    );
    const { uri, mimeType } = JSON.parse(await reply.text().catch(failedTransfer(signal))).media.ref;
    return { uri, mimeType, size: file.size } satisfies Attachment;
  }

  async download({ uri }: Attachment, signal?: AbortSignal): Promise<Blob> {
    const url = this.#contentUrl(uri);
    const response = await this.#request(signal, (headers) => fetch(url, { headers, signal }));
    return response.blob().catch(failedTransfer(signal));
  }

  /** Returns the URL of a blob, or one of a stored file that a cookie authenticates. */
  async url(file: Attachment | Blob): Promise<string> {
    if ("uri" in file) return this.#contentUrl(file.uri, { ticket: await this.#currentTicket() });
    if (!this.#blobUrls.has(file)) this.#blobUrls.set(file, URL.createObjectURL(file));
    return this.#blobUrls.get(file)!;
  }

  releaseUrl(blob: Blob): void {
    const url = this.#blobUrls.get(blob);
    if (url) URL.revokeObjectURL(url);
    this.#blobUrls.delete(blob);
  }

  close(isLogout: boolean): void {
    clearTimeout(this.#renewalTimer);
    for (const blob of this.#blobUrls.keys()) this.releaseUrl(blob);
    if (!isLogout) return;
    const request = { method: "DELETE", credentials: "include", keepalive: true } as const;
    Promise.resolve(this.#store.get(TICKET) ?? this.#ticket?.name)
      .then((name) => (name ? fetch(`${this.#url}/v1/tickets?ticket=${name}`, request) : undefined))
      .catch(() => {});
  }

  async #currentTicket(): Promise<string> {
    const token = await this.#token();
    if (!token) return "";
    if (this.#ticket?.token !== token) {
      const post = (headers: HeadersInit) =>
        fetch(`${this.#url}/v1/tickets`, { method: "POST", credentials: "include", headers });
      const name = this.#request(undefined, post).then(async (response) => (await response.json()).ticket);
      const ticket = { token, name };
      this.#ticket = ticket;
      name.then(
        (issued) => this.#store.set(TICKET, "", issued),
        () => {
          ticket.token = "";
        },
      );
      this.#renewTicketIn(this.#tokens.refreshTime - Date.now());
    }
    return this.#ticket.name;
  }

  /** The cookie holds the token. Renewing it keeps the URLs valid, for example for a video that is playing. */
  #renewTicketIn(delayMs: number): void {
    clearTimeout(this.#renewalTimer);
    if (this.#refusal()?.reason === "CLOSED") return;
    this.#renewalTimer = startTimer(
      () => {
        this.#renewTicketIn(RENEWAL_CHECK_MS);
        this.#currentTicket().catch(() => {});
      },
      Math.min(delayMs, RENEWAL_CHECK_MS),
    );
  }

  async #token(): Promise<string> {
    const refusal = this.#refusal();
    if (refusal) throw refusal;
    return this.#tokens.get();
  }

  #contentUrl(uri: string, query = {}): string {
    const [, owner, mediaId] = MEDIA_URI.exec(uri) ?? [];
    if (!owner) throw new ChatError("MEDIA_NOT_FOUND", "The file is not in the media store.");
    return this.#mediaUrl(owner, `/${mediaId}/content`, query);
  }

  #mediaUrl(encodedUserId: string, path: string, query: Record<string, string | number>): string {
    // URL parsers resolve "." and ".." in a path, so the gateway accepts them in the query.
    const dots = encodedUserId.replace(/%2e/gi, ".");
    const userId = dots === "." || dots === ".." ? dots : "";
    const fields = Object.entries({ ...query, userId }).filter(([, value]) => value !== "");
    const search = fields.map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&");
    return `${this.#url}/v1/users/${userId ? "-" : encodedUserId}/media${path}${search && `?${search}`}`;
  }

  /** Makes a request with the token, and once more with a new one if the gateway refuses it. */
  async #request<R extends Reply>(
    signal: AbortSignal | undefined,
    send: (headers: Record<string, string>) => Promise<R>,
    isRetry = false,
  ): Promise<R> {
    const token = await this.#token();
    const reply = await send(token ? { Authorization: `Bearer ${token}` } : {}).catch(failedTransfer(signal));
    if (reply.status < 300) return reply;
    const problem = await reply
      .text()
      .then(JSON.parse)
      .catch(() => undefined);
    const { reason = "UNKNOWN", detail = `The gateway responded with status ${reply.status}.` } = problem ?? {};
    if (reason === "CREDENTIALS_INVALID" && !isRetry) {
      this.#tokens.invalidate();
      return this.#request(signal, send, true);
    }
    const isTransient = RETRIED_STATUSES.includes(reply.status) || RETRIED_REASONS.includes(reason);
    const retryAfterMs = isTransient ? Number(reply.headers.get("Retry-After")) * 1_000 || 1 : 0;
    throw new ChatError(reason, detail, { retryAfterMs });
  }
}

function failedTransfer(signal: AbortSignal | undefined): (cause: unknown) => never {
  return (cause) => {
    if (signal?.aborted) throw new ChatError("CANCELED", "The transfer was canceled.", { cause });
    throw new ChatError("OFFLINE", "The gateway cannot be reached.", { cause, retryAfterMs: 1 });
  };
}

async function* chunksOf(file: Blob): AsyncGenerator<Uint8Array> {
  for (let start = 0; start < file.size; start += CHUNK_BYTES) {
    const chunk = file.slice(start, start + CHUNK_BYTES);
    yield new Uint8Array(await (chunk.arrayBuffer?.() ?? readWithFileReader(chunk)));
  }
}

/** React Native's blobs have no `arrayBuffer`. */
function readWithFileReader(blob: Blob): Promise<ArrayBuffer> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result as ArrayBuffer);
    reader.onerror = () => reject(reader.error);
    reader.readAsArrayBuffer(blob);
  });
}

type Post = (
  url: string,
  headers: Record<string, string>,
  file: Blob,
  onProgress: (fraction: number) => void,
  signal: AbortSignal,
) => Promise<Reply>;

/** In browsers and React Native, `fetch` does not report the progress of an upload. */
const postWithXhr: Post = (url, headers, file, onProgress, signal) =>
  new Promise((resolve, reject) => {
    if (signal.aborted) return reject(signal.reason);
    const request = new XMLHttpRequest();
    request.open("POST", url);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = ({ loaded }) => onProgress(Math.min(1, loaded / file.size));
    request.onerror = request.onabort = request.ontimeout = reject;
    request.onload = () => {
      const get = (name: string) => request.getResponseHeader(name);
      resolve({ status: request.status, text: async () => request.responseText, headers: { get } });
    };
    signal.addEventListener("abort", () => request.abort());
    request.send(file);
  });

const postWithFetch: Post = (url, headers, file, onProgress, signal) => {
  async function* body() {
    let sent = 0;
    for await (const chunk of chunksOf(file)) {
      yield chunk;
      sent += chunk.length;
      onProgress(sent / file.size);
    }
  }
  return fetch(url, { method: "POST", headers, signal, body: body(), duplex: "half" } as unknown as RequestInit);
};
