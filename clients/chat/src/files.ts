// Uploads and downloads files over HTTP.
import { base64Encode } from "@bufbuild/protobuf/wire";
import { startTimer, type Timer } from "./async.js";
import { ChatError } from "./errors.js";
import { ignoring } from "./failures.js";
import { type Draft, FILES, TICKET } from "./records.js";
import type { Store } from "./store.js";
import type { Tokens } from "./tokens.js";
import { bytesOf, type Reply, type Transfer, type Transport, transfer } from "./transfer.js";
import type { Attachment, FileUri } from "./types.js";

const MEDIA_URI = /^kvraft:\/\/media\/((?:[\w.~-]|%[0-9A-Fa-f]{2})+)\/([\w-]+)$/;
const TUS = { "Tus-Resumable": "1.0.0" };
const TUS_CONTENT = "application/offset+octet-stream";
const STALL_MS = 30_000;
/** A node records its progress every 10 s. */
const APPEND_STALL_MS = 20_000;
/** It reads the whole file before it confirms the last byte. */
const VERIFIED_BYTES_PER_MS = 20_000;
const RENEWAL_CHECK_MS = 10_000;
/** For a response without a body, as to HEAD, or with that of a proxy. */
const REASONS: Record<number, string> = { 401: "CREDENTIALS_INVALID", 413: "MEDIA_TOO_LARGE", 429: "RATE_LIMITED" };
const RETRIED_STATUSES = [408, 429, 502, 503, 504];
const RETRIED_REASONS = ["OVERLOADED", "RATE_LIMITED", "CREDENTIALS_INVALID", "MEDIA_UPLOAD_ABORTED"];

export interface UploadObserver {
  readonly signal: AbortSignal;
  /** Reports how much of the file has left the device. */
  onSent(bytes: number): void;
  /** Reports how much of it the server has kept. */
  onStored(bytes: number): void;
}

/** A file to upload. One on disk limits how much of it a request carries, and has its own way to send that. */
export type Source = Blob & { readonly pieceBytes?: number; readonly transport?: Transport };

/** Keeps a chat's files on disk, instead of in its storage and in memory. Only `kvraft-chat/expo` implements it. */
export interface LocalFiles {
  /** Called once the tables are loaded. */
  start(): void;
  /** Returns what `add` takes for the application's file. */
  describe(file: Blob | FileUri): Blob;
  /** Stores a new message's file, and calls `enqueue`. If either fails, it leaves nothing. */
  add(id: string, draft: Draft, isEncrypted: boolean, enqueue: (draft: Draft) => Promise<void>): Promise<void>;
  unsent(id: string): Source | undefined;
  /** Returns the file's plaintext in the cache. */
  open(file: Attachment, signal?: AbortSignal): Promise<Blob & { uri: string }>;
  close(isLogout: boolean): void;
}

const offsetOf = ({ headers }: Reply) => Number(headers.get("Upload-Offset"));

export class Files {
  local: LocalFiles | undefined;
  readonly #url: string;
  readonly #userId: string;
  readonly #tokens: Tokens;
  readonly #store: Store;
  readonly #refusal: () => ChatError | undefined;
  readonly #blobUrls = new Map<Blob, string>();
  /** Each ends the request of a download, which then makes another. */
  readonly #downloads = new Set<AbortController>();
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

  /** Returns the file of a message in the outbox. */
  unsent(id: string): Source | undefined {
    return this.#store.get(FILES, id) ?? this.local?.unsent(id);
  }

  /** Makes one attempt at an upload by tus. It continues where the last one with this `mediaId` ended. */
  async upload(mediaId: string, file: Source, attachment: Attachment, observer: UploadObserver): Promise<Attachment> {
    const { signal } = observer;
    const { mimeType, size, name = "" } = attachment;
    const uri = this.uriOf(mediaId);
    await (async () => bytesOf(file.slice(0, 1)))().catch(unreadable); // a request would report it as a network error
    const headers = { ...TUS, "Upload-Length": String(size) };
    const url = this.#mediaUrl(encodeURIComponent(this.#userId), "", { mediaId, mimeType, fileName: name });
    const upload = { url: this.#contentUrl(uri), signal, headers: TUS, stallMs: STALL_MS };
    // The ID is random, so the content that it already has is this file's.
    const created = await this.#transfer({ ...upload, method: "POST", url, headers }).catch((error) =>
      error.reason === "MEDIA_ID_REUSED" ? this.#transfer({ ...upload, method: "HEAD" }) : Promise.reject(error),
    );
    if (!created.headers.get("Upload-Offset"))
      throw new ChatError("UPLOAD_FAILED", "The response lacks the header Upload-Offset. A proxy may remove it.");
    let stored = offsetOf(created);
    observer.onStored(stored);
    for (let offset = stored; offset !== size;) {
      const end = Math.min(size, offset + (file.pieceBytes ?? size));
      const reply = await this.#transfer({
        ...upload,
        method: "PATCH",
        headers: { ...TUS, "Upload-Offset": String(offset), "Content-Type": TUS_CONTENT },
        body: file.slice(offset, end, TUS_CONTENT), // React Native sends a blob's type, whatever the header
        transport: file.transport,
        stallMs: APPEND_STALL_MS + size / VERIFIED_BYTES_PER_MS,
        onSent: (bytes) => observer.onSent(offset + bytes),
        isAdvancing: async () => {
          const before = stored;
          stored = offsetOf(await this.#transfer({ ...upload, method: "HEAD", stallMs: APPEND_STALL_MS }));
          observer.onStored(stored);
          return stored > before;
        },
      }).catch(ignoring("MEDIA_NOT_FOUND")); // as after a restore; the next attempt creates it again
      if (!reply || offsetOf(reply) !== end)
        throw new ChatError("MEDIA_UPLOAD_ABORTED", "Only a part of the file has arrived.", { retryAfterMs: 1 });
      [offset, stored] = [end, end];
      observer.onStored(end);
    }
    return { ...attachment, uri };
  }

  /** Frees the quota of an unfinished upload, which would otherwise expire. */
  cancelUpload(mediaId: string): void {
    const url = this.#contentUrl(this.uriOf(mediaId));
    this.#transfer({ method: "DELETE", url, headers: TUS, stallMs: STALL_MS }).catch(() => {});
  }

  /** It calls `createTransport` again after each `restartDownloads`. */
  async download({ uri }: Attachment, signal?: AbortSignal, createTransport?: () => Transport): Promise<Blob> {
    const request = { method: "GET", url: this.#contentUrl(uri), stallMs: STALL_MS };
    for (;;) {
      const attempt = new AbortController();
      const cancel = () => attempt.abort(signal?.reason);
      if (signal?.aborted) cancel();
      signal?.addEventListener("abort", cancel);
      this.#downloads.add(attempt);
      try {
        const reply = await this.#transfer({ ...request, signal: attempt.signal, transport: createTransport?.() });
        return await reply.blob();
      } catch (error) {
        if (signal?.aborted || !attempt.signal.aborted) throw error;
      } finally {
        this.#downloads.delete(attempt);
        signal?.removeEventListener("abort", cancel);
      }
    }
  }

  /** A request on a network that has gone would only end after `STALL_MS`. */
  restartDownloads(): void {
    for (const attempt of this.#downloads) attempt.abort();
  }

  /** Returns the URL of a blob, or one of a stored file that a cookie authenticates. */
  async url(file: Attachment | Blob): Promise<string> {
    if ("uri" in file) return this.#contentUrl(file.uri, { ticket: await this.#currentTicket() });
    try {
      if (!this.#blobUrls.has(file)) this.#blobUrls.set(file, URL.createObjectURL(file));
      return this.#blobUrls.get(file)!;
    } catch {
      // React Native on Android has no URLs for blobs, unless the app declares a content provider.
      return `data:${file.type.split(";")[0]};base64,${base64Encode(await bytesOf(file))}`;
    }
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

  uriOf(mediaId: string): string {
    const percentEncoded = (character: string) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`;
    return `kvraft://media/${encodeURIComponent(this.#userId).replace(/[!'()*]/g, percentEncoded)}/${mediaId}`;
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

  #transfer(request: Transfer): Promise<Reply> {
    const send = (headers: object) => transfer({ ...request, headers: { ...request.headers, ...headers } });
    return this.#request(request.signal, send, request.method !== "PATCH"); // its offset may be outdated
  }

  /** Makes a request with the token, and once more with a new one if the gateway refuses it. */
  async #request<R extends Reply>(
    signal: AbortSignal | undefined,
    send: (headers: Record<string, string>) => Promise<R>,
    mayRepeat = true,
  ): Promise<R> {
    const token = await this.#token();
    const reply = await send(token ? { Authorization: `Bearer ${token}` } : {}).catch(failedTransfer(signal));
    if (reply.status < 300) return reply;
    const problem = await reply
      .text()
      .then(JSON.parse)
      .catch(() => undefined);
    const fallback = REASONS[reply.status] ?? "UNKNOWN";
    const { reason = fallback, detail = `The gateway responded with status ${reply.status}.` } = problem ?? {};
    if (reason === "CREDENTIALS_INVALID") {
      this.#tokens.invalidate();
      if (mayRepeat) return this.#request(signal, send, false);
    }
    const isTransient =
      (RETRIED_STATUSES.includes(reply.status) && reason !== "MEDIA_QUOTA_EXCEEDED") ||
      RETRIED_REASONS.includes(reason);
    const retryAfterMs = isTransient ? Number(reply.headers.get("Retry-After")) * 1_000 || 1 : 0;
    throw new ChatError(reason, detail, { retryAfterMs });
  }
}

export function unreadable(cause: unknown): never {
  throw new ChatError("FILE_UNAVAILABLE", `The file cannot be read: ${cause}`, { cause });
}

function failedTransfer(signal: AbortSignal | undefined): (cause: unknown) => never {
  return (cause) => {
    if (signal?.aborted) throw new ChatError("CANCELED", "The transfer was canceled.", { cause });
    if (cause instanceof ChatError) throw cause;
    throw new ChatError("OFFLINE", "The gateway cannot be reached.", { cause, retryAfterMs: 1 });
  };
}
