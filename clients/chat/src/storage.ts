// The built-in storages.
import { openDB } from "idb";
import type { ChatStorage } from "./types.js";

const STORE = "records";

/** Returns a storage in IndexedDB, which the tabs of a browser share. */
export function indexedDbStorage(): ChatStorage {
  return {
    shared: true,
    async open(name) {
      const open = () => openDB(name, 1, { upgrade: (created) => created.createObjectStore(STORE) });
      let database = await open();
      return {
        async load() {
          const { store } = database.transaction(STORE);
          const [keys, values] = await Promise.all([store.getAllKeys(), store.getAll()]);
          return keys.map((key, index) => [key as string, values[index]]);
        },
        async write(entries) {
          try {
            const { store, done } = database.transaction(STORE, "readwrite", { durability: "strict" });
            const requests = Array.from(entries, ([key, value]) =>
              value === undefined ? store.delete(key) : store.put(value, key),
            );
            await Promise.all([...requests, done]);
          } catch (error) {
            // Browsers close the connections of a suspended page. The retry needs a new one.
            database.close();
            database = await open();
            throw error;
          }
        },
        clear: () => database.clear(STORE),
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
