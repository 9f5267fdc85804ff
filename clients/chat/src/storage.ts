// The built-in storages.
import { type IDBPDatabase, openDB } from "idb";
import type { ChatStorage } from "./types.js";

const STORE = "records";

/** Returns a storage in IndexedDB, which the tabs of a browser share. */
export function indexedDbStorage(): ChatStorage {
  return {
    shared: true,
    async open(name) {
      const open = () => openDB(name, 1, { upgrade: (created) => created.createObjectStore(STORE) });
      let database = await open();
      /** Browsers close the connections of a suspended page, so a failure is retried once on a new one. */
      async function use<T>(operation: (connection: IDBPDatabase) => Promise<T>): Promise<T> {
        try {
          return await operation(database);
        } catch {
          database.close();
          database = await open();
          return operation(database);
        }
      }
      return {
        load: () =>
          use(async (connection) => {
            const { store, done } = connection.transaction(STORE);
            const [keys, values] = await Promise.all([store.getAllKeys(), store.getAll(), done]);
            return keys.map((key, index) => [key as string, values[index]] as const);
          }),
        write: (entries) =>
          use(async (connection) => {
            const { store, done } = connection.transaction(STORE, "readwrite", { durability: "strict" });
            const requests = Array.from(entries, ([key, value]) =>
              value === undefined ? store.delete(key) : store.put(value, key),
            );
            await Promise.all([...requests, done]);
          }),
        clear: () => use((connection) => connection.clear(STORE)),
        close: () => database.close(),
      };
    },
  };
}

/** Returns a storage that lasts as long as the returned object. */
export function memoryStorage(): ChatStorage {
  const databases = new Map<string, Map<string, string | Blob>>();
  return {
    async open(name) {
      const stored = databases.get(name) ?? new Map<string, string | Blob>();
      databases.set(name, stored);
      return {
        load: async () => [...stored],
        async write(entries) {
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
}
