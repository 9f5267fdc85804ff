// The built-in storages.
import { type IDBPDatabase, openDB } from "idb";
import { startTimer } from "./async.js";
import type { ChatDatabase, ChatStorage } from "./types.js";

const STORE = "records";
const OPEN_TIMEOUT_MS = 15_000;

const memoryStorages = new WeakSet<ChatStorage>();

/** Whether a storage ends with the process. */
export const isInMemory = (storage: ChatStorage) => memoryStorages.has(storage);

export const defaultStorage = (): ChatStorage => (globalThis.indexedDB ? indexedDbStorage() : memoryStorage());

/** Opening waits for a deletion of the database, which waits for every connection that does not close. */
function openIndexedDb(name: string): Promise<IDBPDatabase> {
  return new Promise((resolve, reject) => {
    const opened = openDB(name, 1, {
      upgrade: (created) => created.createObjectStore(STORE),
      blocking: (_, __, { target }) => (target as IDBDatabase).close(),
    });
    const timer = startTimer(() => {
      reject(new Error("another tab blocks the database"));
      opened.then((late) => late.close(), reject);
    }, OPEN_TIMEOUT_MS);
    opened.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

type Entries = Parameters<ChatDatabase["write"]>[0];

/** The form of a file in a browser that cannot store a `Blob`, such as Safari in a private window. */
interface FileBytes {
  bytes: ArrayBuffer;
  type: string;
}

/** The errors with which WebKit refuses a `Blob`, and that of the other requests in its transaction. */
const BLOB_REFUSALS = ["UnknownError", "DataCloneError", "AbortError"];

async function filesAsBytes(entries: Entries): Promise<Map<string, FileBytes>> {
  const files = new Map<string, FileBytes>();
  for (const [key, value] of entries) {
    if (typeof value === "object") files.set(key, { bytes: await value.arrayBuffer(), type: value.type });
  }
  return files;
}

function loaded(value: string | Blob | FileBytes): string | Blob {
  return typeof value === "string" || "size" in value ? value : new Blob([value.bytes], { type: value.type });
}

/** Returns a storage in IndexedDB, which the tabs of a browser share. */
export function indexedDbStorage(): ChatStorage {
  return {
    shared: true,
    async open(name) {
      let database = await openIndexedDb(name);
      /** A suspension or a deletion closes the connection, so a failure is retried once on a new one. */
      async function use<T>(operation: (connection: IDBPDatabase) => Promise<T>): Promise<T> {
        try {
          return await operation(database);
        } catch {
          database.close();
          database = await openIndexedDb(name);
          return operation(database);
        }
      }
      /** Writes the entries in one transaction, with `files` in the place of their blobs. */
      function commit(entries: Entries, files?: Map<string, FileBytes>): Promise<void> {
        return use(async (connection) => {
          const { store, done } = connection.transaction(STORE, "readwrite", { durability: "strict" });
          const write = async () => {
            const { guard } = entries;
            guard?.check(await Promise.all(guard.keys.map((key) => store.get(key))));
            await Promise.all(
              Array.from(entries, ([key, value]) =>
                value === undefined ? store.delete(key) : store.put(files?.get(key) ?? value, key),
              ),
            );
          };
          await Promise.all([write(), done]);
        });
      }
      return {
        load: (ranges) =>
          use(async (connection) => {
            const { store, done } = connection.transaction(STORE);
            const read = async (range?: IDBKeyRange) => {
              const [keys, values] = await Promise.all([store.getAllKeys(range), store.getAll(range)]);
              return keys.map((key, index) => [key as string, loaded(values[index])] as const);
            };
            const reads = ranges?.map(({ start, end }) => read(IDBKeyRange.bound(start, end, false, true)));
            const [parts] = await Promise.all([Promise.all(reads ?? [read()]), done]);
            return parts.flat();
          }),
        write: (entries) =>
          commit(entries).catch(async (error) => {
            const files = BLOB_REFUSALS.includes(error?.name) ? await filesAsBytes(entries) : undefined;
            if (!files?.size) throw error;
            await commit(entries, files);
          }),
        clear: () => use((connection) => connection.clear(STORE)),
        close: () => database.close(),
      };
    },
  };
}

/** Returns a storage that lasts as long as the returned object. `Chat.close` therefore first sends the outbox. */
export function memoryStorage(): ChatStorage {
  const databases = new Map<string, Map<string, string | Blob>>();
  const storage: ChatStorage = {
    async open(name) {
      const stored = databases.get(name) ?? new Map<string, string | Blob>();
      databases.set(name, stored);
      return {
        load: async () => [...stored],
        async write(entries) {
          entries.guard?.check(entries.guard.keys.map((key) => stored.get(key)));
          for (const [key, value] of entries) {
            if (value === undefined) stored.delete(key);
            else stored.set(key, value);
          }
        },
        clear: async () => stored.clear(),
        close() {},
      };
    },
  };
  memoryStorages.add(storage);
  return storage;
}
