// The files that the app shows. The least recently used ones make room.
import type { Attachment } from "../types.js";
import { digestOf, type Folder, remove } from "./disk.js";
import type { DiskFile } from "./modules.js";

/** The types whose subtype is not their extension. */
const EXTENSIONS = new Map([
  ["audio/mp4", "m4a"],
  ["audio/mpeg", "mp3"],
  ["video/3gpp", "3gp"],
  ["video/quicktime", "mov"],
]);

const STRAY = ".stray.";

/** iOS chooses a decoder by the extension. The sender chooses all of these fields, so none is used as it is. */
export function nameOf({ uri, key = "", mimeType = "", name = "" }: Attachment): string {
  const type = mimeType.split(";")[0]!.trim().toLowerCase();
  const extension =
    EXTENSIONS.get(type) ??
    /^(?:image|audio|video)\/(?:x-)?([a-z0-9]{1,8})$/.exec(type)?.[1] ??
    /\.([a-z0-9]{1,8})$/.exec(name.toLowerCase())?.[1] ??
    "bin";
  return `${digestOf(uri)}${key && `-${digestOf(key)}`}.${extension}`;
}

/** Returns the name of a file whose message has no row. */
export const strayNameOf = (attachment: Attachment) => nameOf(attachment).replace(".", STRAY);

export class Cache {
  readonly #folder: Folder;
  readonly #bytesMax: number;
  #loaded: Map<string, number> | undefined;

  constructor(folder: Folder, bytesMax: number) {
    this.#folder = folder;
    this.#bytesMax = bytesMax;
  }

  /** The sizes by name, least recently used first. A start does not read them. */
  get #sizes(): Map<string, number> {
    this.#loaded ??= new Map(
      this.#folder
        .names()
        .map((name) => {
          const { size, modificationTime } = this.#folder.file(name);
          return { name, size: size ?? 0, time: modificationTime ?? 0 };
        })
        .sort((a, b) => a.time - b.time)
        .map(({ name, size }) => [name, size]),
    );
    return this.#loaded;
  }

  get(name: string): DiskFile | undefined {
    const file = this.#folder.file(name);
    this.#sizes.delete(name);
    if (!file.exists) return undefined;
    this.#sizes.set(name, file.size);
    return file;
  }

  /** Moves a complete file into the cache. */
  add(name: string, file: DiskFile): void {
    const sizes = this.#sizes;
    sizes.delete(name);
    let total = [...sizes.values()].reduce((sum, size) => sum + size, file.size);
    for (const [oldest, size] of sizes) {
      if (total <= this.#bytesMax) break;
      this.#delete(oldest);
      total -= size;
    }
    file.moveSync(this.#folder.vacant(name));
    sizes.set(name, file.size);
  }

  /** Deletes every copy of an attachment. */
  remove(uri: string): void {
    const prefix = digestOf(uri);
    for (const name of this.#sizes.keys()) if (name.startsWith(prefix)) this.#delete(name);
  }

  /** Deletes the copies with a `strayNameOf`, of one attachment or of all. */
  removeStrays(uri?: string): void {
    const [prefix, names] = [uri ? digestOf(uri) : "", this.#loaded?.keys() ?? this.#folder.names()];
    for (const name of names) if (name.startsWith(prefix) && name.includes(STRAY)) this.#delete(name);
  }

  clear(): void {
    this.#folder.remove();
    this.#loaded = undefined;
  }

  #delete(name: string): void {
    remove(this.#folder.file(name));
    this.#loaded?.delete(name);
  }
}
