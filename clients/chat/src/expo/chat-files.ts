// One chat's files on disk: those of the outbox, and the cache. They follow the rows of their messages.
//
// A file is complete before its message is stored, and is deleted as soon as its message leaves the tables. Whatever a
// kill leaves behind has no row, and the next start deletes it.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { check, isString, uriOf } from "../arguments.js";
import { randomId } from "../async.js";
import type { EncryptionModule } from "../cipher.js";
import { runHook } from "../encryption/keyring.js";
import { ChatError } from "../errors.js";
import { closedError, storageError } from "../failures.js";
import { type Files, type LocalFiles, type Source, unreadable } from "../files.js";
import {
  type Body,
  CONVERSATIONS,
  conversationOf,
  type Draft,
  FILES,
  isPlaintexts,
  LOCAL_FILE,
  OUTBOX,
  type OutboxRow,
  type Secret,
  SYNC_CURSOR,
} from "../records.js";
import type { Store } from "../store.js";
import { bytesOf } from "../transfer.js";
import type { Attachment, FileUri } from "../types.js";
import { Cache, nameOf, strayNameOf } from "./cache.js";
import { convert } from "./ciphers.js";
import { digestOf, Folder, PIECE_BYTES, remove, write } from "./disk.js";
import type { DiskFile, Modules } from "./modules.js";
import { Strays } from "./strays.js";
import { downloadTo, sourceOf } from "./transports.js";

const UNTYPED = "application/octet-stream";

/** What `describe` returns for a URI. Its size is known once it is copied. */
type Picked = Blob & { original?: DiskFile };

/** A file on its way into the cache. */
interface Job {
  uri: string;
  controller: AbortController;
  waiters: number;
  /** Set if its message may have been removed since the request began. */
  isInDoubt?: boolean;
  done: Promise<DiskFile>;
}

const canceled = () => new ChatError("CANCELED", "The transfer was canceled.");

export class ChatFiles implements LocalFiles {
  readonly #modules: Modules;
  readonly #store: Store;
  readonly #files: Files;
  readonly #encryption: EncryptionModule | undefined;
  /** By message ID. The system does not delete these. */
  readonly #outbox: Folder;
  readonly #temporary: Folder;
  readonly #cache: Cache;
  readonly #strays: Strays;
  /** By URI, the number of rows in memory that have the file. A row is always read before it is removed. */
  readonly #references = new Map<string, number>();
  /** By name in the cache. */
  readonly #jobs = new Map<string, Job>();
  readonly #closing = new AbortController();

  constructor(
    modules: Modules,
    name: string,
    store: Store,
    files: Files,
    encryption: EncryptionModule | undefined,
    cacheBytes: number,
  ) {
    const [{ document, cache }, account] = [modules.Paths, digestOf(name)];
    this.#modules = modules;
    this.#store = store;
    this.#files = files;
    this.#encryption = encryption;
    this.#outbox = new Folder(modules, document, account);
    this.#temporary = new Folder(modules, cache, `${account}-temporary`);
    this.#cache = new Cache(new Folder(modules, cache, account), cacheBytes);
    this.#strays = new Strays(store, {
      isHeld: (uri) => this.#isHeld(uri),
      onGone: (uri) => this.#forget(uri),
      onDoubt: (uri) => this.#doubt(uri),
    });
    store.listen((table, id, row, previous) => {
      if (table === OUTBOX || conversationOf(table)) this.#onChange(table, id, row as never, previous as never);
      else if (isPlaintexts(table)) this.#onPlaintext(row as never, previous as never);
    });
  }

  start(): void {
    const store = this.#store;
    for (const id of this.#outbox.names()) if (!store.get(OUTBOX, id)?.body.media) remove(this.#outbox.file(id));
    this.#temporary.remove();
    // The messages will be reloaded, so the deletion of one would go unnoticed.
    if (!store.get(SYNC_CURSOR)) this.#cache.clear();
    this.#cache.removeStrays();
    this.#adoptStored();
  }

  describe(file: Blob | FileUri): Blob {
    const { uri, mimeType, name, fileName, type } = file as FileUri & { type?: unknown };
    if (uri === undefined) return file as Blob;
    check(isString(uri) && /^(\/|file:|content:)/.test(uri), "`file.uri` must be a `file:` or `content:` URI.");
    try {
      const path = uri[0] === "/" && `file://${uri.split("/").map(encodeURIComponent).join("/")}`;
      const original = new this.#modules.File(path || uri);
      // Android reports no type if the name has a space, for example.
      const plain = this.#temporary.file(`file${/\.\w+$/.exec(original.name) ?? ""}`);
      // A picker's `type` is only a kind, such as "image".
      const types = [mimeType, type, original.type, plain.type].filter((each) => isString(each) && each.includes("/"));
      const described = { original, type: types[0] ?? "", name: String(name || fileName || original.name) };
      return { ...described, size: 0, slice() {} } as unknown as Picked;
    } catch (cause) {
      unreadable(cause);
    }
  }

  async add(id: string, { body, file }: Draft, isEncrypted: boolean, enqueue: (draft: Draft) => Promise<void>) {
    const plaintext = randomId();
    try {
      const draft = await this.#withRoom(async () => {
        const copy = isEncrypted ? this.#temporary.vacant(plaintext) : this.#outbox.vacant(id);
        await this.#copy(file!, copy);
        const sized = { ...body, media: { ...body.media!, size: copy.size } };
        return isEncrypted ? this.#encrypt(sized, copy, this.#outbox.vacant(id)) : { body: sized };
      });
      this.#checkOpen();
      await enqueue(draft);
    } catch (error) {
      remove(this.#outbox.file(id));
      this.#checkOpen();
      throw error;
    } finally {
      if (isEncrypted) remove(this.#temporary.file(plaintext));
    }
  }

  unsent(id: string): Source | undefined {
    const file = this.#outbox.file(id);
    return file.exists ? sourceOf(file) : undefined;
  }

  async open(file: Attachment, signal?: AbortSignal): Promise<DiskFile> {
    const attachment = { ...file, uri: this.#canonical(uriOf(file)) };
    this.#checkOpen();
    check(!file.key || this.#encryption, "The file needs the option `encryption`.");
    if (signal?.aborted) throw canceled();
    const cached = this.#cache.get(nameOf(attachment)) ?? this.#cache.get(strayNameOf(attachment));
    if (cached) return cached;
    const isStray = !this.#isHeld(attachment.uri);
    if (isStray) this.#strays.add(attachment);
    const name = isStray ? strayNameOf(attachment) : nameOf(attachment);
    const running = this.#jobs.get(name);
    const job = running && !running.controller.signal.aborted ? running : this.#startJob(name, attachment);
    job.waiters++;
    return new Promise((resolve, reject) => {
      const leave = () => {
        reject(canceled());
        if (!--job.waiters) job.controller.abort();
      };
      signal?.addEventListener("abort", leave);
      job.done.then(resolve, reject).finally(() => signal?.removeEventListener("abort", leave));
    });
  }

  close(isLogout: boolean): void {
    this.#closing.abort();
    this.#strays.close();
    for (const { controller } of this.#jobs.values()) controller.abort();
    if (!isLogout) return;
    this.#outbox.remove();
    this.#temporary.remove();
    this.#cache.clear();
  }

  #checkOpen(): void {
    if (this.#closing.signal.aborted) throw closedError();
  }

  /** A file keeps its place in the cache when it is uploaded. */
  #canonical(uri: string): string {
    return uri.startsWith(LOCAL_FILE) ? this.#files.uriOf(uri.slice(LOCAL_FILE.length)) : uri;
  }

  /** Of a conversation whose entries have not been read, memory has only the last one. */
  #isHeld(uri: string): boolean {
    if (this.#references.has(uri)) return true;
    return [...this.#store.rows(CONVERSATIONS)].some(
      ([key, { preview }]) => !this.#store.isOpen(key) && preview?.last?.body?.media?.uri === uri,
    );
  }

  #onChange(table: string, id: string, row?: { body?: Body }, previous?: { body?: Body }): void {
    const [added, removed] = [row, previous].map((each) => each?.body?.media && this.#canonical(each.body.media.uri));
    if (added === removed) return;
    const references = this.#references;
    if (added) references.set(added, (references.get(added) ?? 0) + 1);
    if (!removed) return;
    const count = references.get(removed)! - 1;
    if (count) references.set(removed, count);
    else references.delete(removed);
    // The same step may add the message again, as when it moves from the outbox to its conversation.
    Promise.resolve().then(() => {
      if (this.#closing.signal.aborted && this.#store.isErased) return;
      if (!references.has(removed)) this.#forget(removed);
      if (table === OUTBOX) this.#release(id, previous as OutboxRow, removed);
    });
  }

  /** The sender of an encrypted message can name another file in its plaintext than in its row. */
  #onPlaintext(row?: Secret, previous?: Secret): void {
    const [added, removed] = [row, previous].map((each) => each?.body.media && this.#canonical(each.body.media.uri));
    if (removed && removed !== added && !this.#references.has(removed)) this.#forget(removed);
  }

  #forget(uri: string): void {
    for (const job of this.#jobs.values()) if (job.uri === uri) job.controller.abort();
    this.#cache.remove(uri);
  }

  /** The next request shows whether the file still exists. */
  #doubt(uri: string): void {
    for (const job of this.#jobs.values()) if (job.uri === uri) job.isInDoubt = true;
    this.#cache.removeStrays(uri);
  }

  /** Disposes of a file that has left the outbox. One that was sent need not be downloaded again. */
  async #release(id: string, { body, secret }: OutboxRow, uri: string): Promise<void> {
    for (const job of [...this.#jobs.values()]) if (job.uri === uri) await job.done.catch(() => {});
    const name = nameOf({ ...body.media!, uri });
    try {
      const isWanted = !secret && this.#references.has(uri) && !this.#closing.signal.aborted;
      if (isWanted && !this.#cache.get(name)) this.#cache.add(name, this.#outbox.file(id));
    } catch {}
    remove(this.#outbox.file(id));
  }

  /** Moves the files that `sqliteStorage` has kept in the database. One that does not fit is sent from there. */
  async #adoptStored(): Promise<void> {
    for (const [id, blob] of [...this.#store.rows(FILES)]) {
      try {
        this.#checkOpen();
        await this.#copy(blob, this.#outbox.vacant(id));
        this.#checkOpen();
        if (!this.#store.get(FILES, id)) remove(this.#outbox.file(id));
        this.#store.set(FILES, id, undefined);
      } catch {
        if (!this.#closing.signal.aborted) remove(this.#outbox.file(id));
      }
    }
  }

  /** Runs a task that writes files, and again without the cache if the disk refuses them. */
  async #withRoom<T>(task: () => Promise<T>, signal = this.#closing.signal): Promise<T> {
    for (let isRetry = false; ; isRetry = true) {
      this.#checkOpen();
      try {
        return await task();
      } catch (cause) {
        this.#checkOpen();
        if (signal.aborted) throw canceled();
        const error = cause instanceof ChatError ? cause : storageError(cause);
        if (isRetry || error.reason !== "STORAGE_FAILED") throw error;
        this.#cache.clear();
      }
    }
  }

  async #copy(from: Picked, to: DiskFile): Promise<void> {
    const { original } = from;
    if (original) {
      if (!original.exists) unreadable("it does not exist, or is a directory");
      await original.copy(to).catch((cause) => (original.exists ? Promise.reject(cause) : unreadable(cause)));
      // Android copies nothing, and reports no error, if a content provider streams the file through a pipe.
      if (!to.size && original.size) unreadable("its copy is empty. Let the picker copy it to the cache directory");
      return;
    }
    await write(to, async (write) => {
      for (let start = 0; start < from.size; start += PIECE_BYTES) {
        write(await bytesOf(from.slice(start, start + PIECE_BYTES)).catch(unreadable));
      }
    });
  }

  async #encrypt(content: Body, from: DiskFile, to: DiskFile): Promise<Draft> {
    const encryption = this.#encryption!;
    const key = await runHook(async () => encryption.hooks.createKey());
    await this.#convert(from, to, key, true, this.#closing.signal);
    const media = { ...content.media!, key: base64Encode(key) };
    const { body, secret } = await encryption.conceal({ ...content, media }, undefined);
    return { body: { ...body, media: { uri: media.uri, mimeType: UNTYPED, size: to.size } }, secret };
  }

  #convert(from: DiskFile, to: DiskFile, key: Uint8Array, isEncrypting: boolean, signal: AbortSignal): Promise<void> {
    return convert(from, to, {
      hooks: this.#encryption!.hooks,
      key,
      isEncrypting,
      signal,
      appState: this.#modules.AppState,
    });
  }

  #startJob(name: string, attachment: Attachment): Job {
    const controller = new AbortController();
    const done = this.#withRoom(() => this.#fetch(name, attachment, controller.signal), controller.signal).finally(
      () => {
        if (this.#jobs.get(name) === job) this.#jobs.delete(name);
      },
    );
    const job: Job = { uri: attachment.uri, controller, waiters: 0, done };
    this.#jobs.set(name, job);
    return job;
  }

  /** Puts a file into the cache, from the outbox or else from the gateway. */
  async #fetch(name: string, attachment: Attachment, signal: AbortSignal): Promise<DiskFile> {
    const { uri, key, size } = attachment;
    const id = uri.slice(uri.lastIndexOf("/") + 1);
    const isUnsent = uri === this.#files.uriOf(id) && this.#store.get(OUTBOX, id);
    const stored = isUnsent && this.#store.get(FILES, id);
    const unsent = isUnsent && !stored ? this.#outbox.file(id) : undefined;
    const names: string[] = [];
    const vacant = () => {
      names.push(randomId());
      return this.#temporary.vacant(names.at(-1)!);
    };
    try {
      let fetched = vacant();
      const decrypted = vacant();
      // A request that was aborted may still write or delete its file, so each has its own.
      const createTransport = () => {
        fetched = vacant();
        return downloadTo(this.#modules, fetched, size);
      };
      const original = unsent?.exists ? unsent : undefined;
      if (stored) await this.#copy(stored, fetched);
      else if (!original) await this.#files.download(attachment, signal, createTransport);
      else if (!key) await original.copy(fetched);
      const source = original ?? fetched;
      if (key) await this.#convert(source, decrypted, await runHook(async () => base64Decode(key)), false, signal);
      if (signal.aborted) throw canceled();
      const job = this.#jobs.get(name);
      if (job?.isInDoubt) {
        job.isInDoubt = false;
        return this.#fetch(name, attachment, signal);
      }
      this.#cache.add(name, key ? decrypted : fetched);
      return this.#cache.get(name)!;
    } finally {
      for (const each of names) remove(this.#temporary.file(each));
    }
  }
}
