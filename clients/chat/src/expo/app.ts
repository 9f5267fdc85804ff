// The chats of one Expo app. Its screens and background tasks share a JavaScript runtime, and so must share each chat.
import { check, isString } from "../arguments.js";
import { Alarm } from "../async.js";
import { assemble, baseUrl, resumeLogouts } from "../chat.js";
import type { EncryptionModule } from "../cipher.js";
import { databasesOf } from "../databases.js";
import type { ChatError } from "../errors.js";
import { storageError } from "../failures.js";
import { identify } from "../identity.js";
import { STATUS } from "../records.js";
import { sqliteStorage } from "../sqlite.js";
import type { Store } from "../store.js";
import { Tokens } from "../tokens.js";
import type { Chat, ChatStorage, ConnectOptions } from "../types.js";
import { countUnsent } from "../unsent.js";
import { ChatFiles } from "./chat-files.js";
import type { Modules, NetworkState } from "./modules.js";

const CACHE_BYTES = 256 * 2 ** 20;
const BACKGROUND_MS = 25_000;

/** Options of `connect` in `kvraft-chat/expo`. */
export interface ExpoOptions extends Omit<ConnectOptions, "storage" | "appState"> {
  /** The expo-sqlite database. It may be one that the app has passed to `sqliteStorage` before. Default: `chat`. */
  databaseName?: string;
  /** The size of each account's file cache. The most recently used file stays even if it is larger. Default: 256 MiB. */
  cacheBytes?: number;
}

/** What `sendOutbox` has left in the outbox. */
export interface OutboxReport {
  /** The messages, changes, reactions and read markers that are waiting, including messages whose `send` has not resolved. */
  readonly pending: number;
  /** The messages and changes that have failed. */
  readonly failed: number;
  /** The chat's `status.error`. */
  readonly error?: ChatError;
}

interface Shared {
  chat: Chat;
  store: Store;
  getToken: ConnectOptions["getToken"];
  hasEncryption: boolean;
  users: number;
  /** Set once a close or logout has begun. */
  ended?: Promise<void>;
}

export class App {
  readonly #modules: Modules;
  readonly #storages = new Map<string, Promise<ChatStorage>>();
  /** By account, the result of the latest call. Each call waits for the one before. */
  readonly #chats = new Map<string, Promise<Shared | undefined>>();

  constructor(modules: Modules) {
    this.#modules = modules;
  }

  async connect(options: ExpoOptions): Promise<Chat> {
    const shared = await this.#acquire(options);
    const { chat } = shared;
    shared.getToken = options.getToken;
    // As when a browser opens a tab, this is the user's request to connect, for example after a new login.
    if (shared.users > 1 && chat.status.get().state === "stopped") chat.reconnect();
    let released: Promise<void> | undefined;
    return {
      ...chat,
      close: () => (released ??= release(shared)),
      logout() {
        const loggedOut = chat.logout();
        shared.ended ??= loggedOut;
        return loggedOut;
      },
    };
  }

  async sendOutbox({ timeoutMs = BACKGROUND_MS, ...options }: ExpoOptions & { timeoutMs?: number }) {
    check(timeoutMs >= 0, "`timeoutMs` must be a number of milliseconds.");
    const deadline = Date.now() + timeoutMs;
    const shared = await this.#acquire(options);
    const { chat, store } = shared;
    const changed = new Alarm();
    const unlisten = [store.listen(() => changed.ring()), chat.status.subscribe(() => changed.ring())];
    try {
      // A connection that was suspended with the app may be dead.
      const isSuspect = shared.users > 1 && this.#modules.AppState.currentState === "background";
      if (countUnsent(store).pending) chat.retryNow({ newNetwork: isSuspect });
      const isOver = () => shared.ended || store.get(STATUS)?.state === "stopped" || Date.now() >= deadline;
      while (countUnsent(store).pending && !isOver()) await changed.wait(deadline - Date.now());
      await store.flush();
      return { ...countUnsent(store), error: chat.status.get().error } satisfies OutboxReport;
    } finally {
      for (const each of unlisten) each();
      await release(shared);
    }
  }

  async resumeLogouts({ url, databaseName }: Pick<ExpoOptions, "url" | "databaseName">): Promise<void> {
    await resumeLogouts({ url, storage: await this.#storage(databaseName) });
  }

  async #acquire(options: ExpoOptions): Promise<Shared> {
    const url = baseUrl(options?.url);
    const { databaseName = "chat", cacheBytes = CACHE_BYTES, getToken } = options;
    check(!("storage" in options), "Pass `databaseName` instead of `storage`.");
    check(!getToken || typeof getToken === "function", "`getToken` must be a function.");
    check(typeof cacheBytes === "number" && cacheBytes >= 0, "`cacheBytes` must be a number of bytes.");
    const storage = await this.#storage(databaseName);
    const userId = options.userId || (await identify(url, new Tokens(getToken), databasesOf(storage))).userId;
    const key = JSON.stringify([databaseName, url, userId, options.deviceId || undefined]);
    const previous = this.#chats.get(key);
    const acquired = Promise.resolve(previous).then(async (open) => {
      if (open?.ended) await open.ended.catch(() => {});
      const shared = open && !open.ended ? open : await this.#open({ ...options, databaseName, cacheBytes }, storage);
      check(shared.hasEncryption || !options.encryption, "The user's chat is already open without `encryption`.");
      shared.users++;
      return shared;
    });
    this.#chats.set(
      key,
      acquired.catch(() => previous),
    );
    return acquired;
  }

  async #open(options: ExpoOptions & { cacheBytes: number }, storage: ChatStorage): Promise<Shared> {
    const modules = this.#modules;
    const shared = { getToken: options.getToken, hasEncryption: Boolean(options.encryption), users: 0 } as Shared;
    const own = {
      storage,
      appState: modules.AppState,
      getToken: (...request: []) => shared.getToken?.(...request),
    };
    shared.chat = await assemble({ ...options, ...own }, (name, store, files) => {
      shared.store = store;
      const encryption = options.encryption as EncryptionModule | undefined;
      return new ChatFiles(modules, `${options.databaseName} ${name}`, store, files, encryption, options.cacheBytes);
    });
    watchNetwork(modules, shared.chat);
    return shared;
  }

  /** The database stays open, because a pending logout outlasts its chat. */
  #storage(name = "chat"): Promise<ChatStorage> {
    check(isString(name) && name, "`databaseName` must be a name.");
    const storage =
      this.#storages.get(name) ??
      this.#modules.openDatabaseAsync(name).then(sqliteStorage, (cause) => {
        this.#storages.delete(name);
        throw storageError(cause);
      });
    this.#storages.set(name, storage);
    return storage;
  }
}

async function release(shared: Shared): Promise<void> {
  if (--shared.users) return;
  const closed = shared.chat.close();
  shared.ended ??= closed;
  await closed;
}

function watchNetwork(modules: Modules, chat: Chat): void {
  let last: NetworkState | undefined;
  const subscription = modules.addNetworkStateListener((state) => {
    const previous = last;
    last = state;
    const newNetwork = previous && (!previous.isConnected || previous.type !== state.type);
    // Android also reports each change of the signal's strength.
    const isSame = previous && !newNetwork && previous.isInternetReachable === state.isInternetReachable;
    if (state.isConnected && !isSame) chat.retryNow({ newNetwork });
  });
  chat.status.subscribe(({ state }) => state === "closed" && subscription.remove());
}
