// Reads and writes files in pieces.
import { sha256 } from "@noble/hashes/sha2.js";
import { hex } from "../async.js";
import { utf8 } from "../wire.js";
import type { DiskFile, Entry, Modules } from "./modules.js";

export const PIECE_BYTES = 256 * 1_024;
/** Each read allocates its result. */
const READ_BYTES = 32 * 1_024;

/** Returns a file name that is safe whatever the text. */
export const digestOf = (text: string) => hex(sha256(utf8(text)).subarray(0, 16));

/** A failure is left to the next start, which deletes what no message needs. */
export function remove(entry: Entry): void {
  try {
    if (entry.exists) entry.delete();
  } catch {}
}

/** Fills a buffer with the bytes from `start` on. */
export function read(file: DiskFile, start: number, target: Uint8Array): Uint8Array<ArrayBuffer> {
  const handle = file.open("r");
  try {
    handle.offset = start;
    for (let filled = 0; filled < target.length;) {
      const length = Math.min(READ_BYTES, target.length - filled);
      const bytes = "readBytesSync" in handle ? handle.readBytesSync(length) : handle.readBytes(length);
      if (!bytes.length) throw new Error("it has become shorter");
      target.set(bytes, filled);
      filled += bytes.length;
    }
    return target as Uint8Array<ArrayBuffer>;
  } finally {
    handle.close();
  }
}

/** Creates a file from what `fill` writes. `File.write` would crash iOS if it appended to a full disk. */
export async function write(file: DiskFile, fill: (write: (bytes: Uint8Array) => void) => Promise<void>) {
  file.create();
  const handle = file.open();
  try {
    await fill((bytes) => {
      if (!bytes.length) return;
      if ("writeBytesSync" in handle) handle.writeBytesSync(bytes);
      else handle.writeBytes(bytes);
    });
  } finally {
    handle.close();
  }
}

/** A directory that is created when needed, because the system may delete it. Only names are stored, never its path. */
export class Folder {
  readonly #modules: Modules;
  readonly #directory: InstanceType<Modules["Directory"]>;

  constructor(modules: Modules, base: Entry, ...names: string[]) {
    this.#modules = modules;
    this.#directory = new modules.Directory(base.uri, "kvraft-chat", ...names);
  }

  file(name: string): DiskFile {
    return new this.#modules.File(this.#directory.uri, name);
  }

  /** Returns a file that does not exist, and can be created. */
  vacant(name: string): DiskFile {
    this.#directory.create({ intermediates: true, idempotent: true });
    const file = this.file(name);
    remove(file);
    return file;
  }

  names(): string[] {
    try {
      return this.#directory.info().files ?? [];
    } catch {
      return [];
    }
  }

  remove(): void {
    remove(this.#directory);
  }
}
