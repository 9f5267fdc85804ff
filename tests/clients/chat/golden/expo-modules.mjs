// The parts of Expo and React Native that the SDK needs for its outbox, on the files in DIRECTORY/expo.
import * as fs from "node:fs";
import { basename, join } from "node:path";
import { Database, directory } from "./apps.mjs";

class Entry {
  constructor(...parts) {
    this.uri = join(...parts);
  }

  get exists() {
    return fs.existsSync(this.uri);
  }

  delete() {
    fs.rmSync(this.uri, { recursive: true });
  }
}

export class Directory extends Entry {
  create() {
    fs.mkdirSync(this.uri, { recursive: true });
  }

  info() {
    return { files: fs.readdirSync(this.uri) };
  }
}

export class File extends Entry {
  get name() {
    return basename(this.uri);
  }

  get size() {
    return fs.statSync(this.uri).size;
  }

  create() {
    fs.writeFileSync(this.uri, "");
  }

  open() {
    const descriptor = fs.openSync(this.uri, "r+");
    return {
      offset: 0,
      readBytes(length) {
        const bytes = new Uint8Array(length);
        const count = fs.readSync(descriptor, bytes, 0, length, this.offset);
        this.offset += count;
        return bytes.subarray(0, count);
      },
      writeBytes(bytes) {
        this.offset += fs.writeSync(descriptor, bytes, 0, bytes.length, this.offset);
      },
      close: () => fs.closeSync(descriptor),
    };
  }
}

export const Paths = {
  cache: new Directory(directory, "expo", "cache"),
  document: new Directory(directory, "expo", "document"),
};

/** The databases that the SDK has opened. It never closes them. */
export const databases = [];

export async function openDatabaseAsync(name) {
  const folder = new Directory(Paths.document.uri, "SQLite");
  folder.create();
  const database = new Database(join(folder.uri, name));
  database.exec("PRAGMA synchronous = OFF");
  databases.push(database);
  return { getAllAsync: async (statement, values) => database.all(statement, values) };
}

export const addNetworkStateListener = () => ({ remove() {} });
export const AppState = { currentState: "active", addEventListener: () => ({ remove() {} }) };
