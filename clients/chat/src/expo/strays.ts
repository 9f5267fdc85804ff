// Follows the strays: files that the app opens although the device has no row of their message, as after a trim.
//
// Only memory knows which message a stray belongs to, so none outlasts a start.
import { startTimer, type Timer } from "../async.js";
import { serverNow } from "../clock.js";
import {
  CLOCK_OFFSET,
  CONVERSATIONS,
  type ConversationRow,
  conversationOf,
  entryId,
  GONE,
  type MessageRow,
} from "../records.js";
import type { Store } from "../store.js";
import type { Attachment } from "../types.js";

const ORIGINS_MAX = 10_000;

/** A message whose row has left the tables. */
interface Origin {
  key: string;
  revision: number;
}

export interface StraysHost {
  /** Whether a row has the file, and so decides when it is removed. */
  isHeld(uri: string): boolean;
  /** The file's message is gone. */
  onGone(uri: string): void;
  /** The file's message may be gone. */
  onDoubt(uri: string): void;
}

export class Strays {
  readonly #store: Store;
  readonly #host: StraysHost;
  /** By URI, when each disappears. */
  readonly #strays = new Map<string, number>();
  /** By URI, oldest first. */
  readonly #origins = new Map<string, Origin>();
  #timer: Timer | undefined;
  #isScheduled = false;

  constructor(store: Store, host: StraysHost) {
    this.#store = store;
    this.#host = host;
    store.listen((table, id, row, previous) => {
      const key = conversationOf(table);
      if (key) this.#remember(key, row as never, previous as never);
      if (!this.#strays.size) return;
      if (table === CONVERSATIONS) this.#onConversation(id, row as never, previous as never);
      if (table === GONE) this.#doubt((origin) => !origin);
      if (table === CONVERSATIONS || table === GONE || table === CLOCK_OFFSET) this.#schedule();
    });
  }

  add({ uri, disappearTime = Infinity }: Attachment): void {
    this.#strays.set(uri, Math.min(disappearTime, this.#strays.get(uri) ?? Infinity));
    this.#startTimer();
  }

  close(): void {
    this.#strays.clear();
    clearTimeout(this.#timer);
  }

  #remember(key: string, row?: MessageRow, previous?: MessageRow): void {
    if (row?.body || !previous?.body?.media) return;
    const { uri } = previous.body.media;
    const origins = this.#origins;
    origins.delete(uri);
    origins.set(uri, { key, revision: previous.revision });
    if (origins.size > ORIGINS_MAX) origins.delete(origins.keys().next().value!);
  }

  #onConversation(key: string, row?: ConversationRow, previous?: ConversationRow): void {
    if (!previous) return;
    // A reset or reload does not say which of the earlier messages remain.
    if (previous.from !== undefined && row?.from === undefined) this.#doubt((origin) => !origin || origin.key === key);
    else if (row?.removedThrough !== previous.removedThrough) this.#doubt((origin) => !origin);
  }

  #doubt(isAffected: (origin: Origin | undefined) => boolean): void {
    for (const uri of this.#strays.keys()) if (isAffected(this.#origins.get(uri))) this.#host.onDoubt(uri);
  }

  /** Waits for the end of the step, which may bring a row back. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    Promise.resolve().then(() => {
      this.#isScheduled = false;
      this.#sweep();
    });
  }

  #sweep(): void {
    for (const [uri, disappearTime] of this.#strays) {
      const origin = this.#origins.get(uri);
      const isGone = disappearTime <= serverNow(this.#store) || (origin && this.#isRemoved(origin));
      if (!isGone) continue;
      this.#strays.delete(uri);
      if (!this.#host.isHeld(uri)) this.#host.onGone(uri);
    }
    this.#startTimer();
  }

  /** It applies to a message without a row. The device has a row for each one from `from` on. */
  #isRemoved({ key, revision }: Origin): boolean {
    const store = this.#store;
    const { from = Infinity, removedThrough = 0 } = store.get(CONVERSATIONS, key) ?? {};
    return revision >= from || revision <= removedThrough || Boolean(store.get(GONE, entryId(key, revision)));
  }

  #startTimer(): void {
    clearTimeout(this.#timer);
    const next = Math.min(...this.#strays.values());
    if (next < Infinity) this.#timer = startTimer(() => this.#sweep(), next - serverNow(this.#store));
  }
}
