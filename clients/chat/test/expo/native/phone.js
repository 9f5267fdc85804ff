// A phone's disk, and one run of its app. The imitations of native modules share them.
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

const never = () => new Promise(() => {});

export class Phone {
  #root = mkdtempSync(join(tmpdir(), "kvraft-phone-"));
  #updates = 0;
  /** The free space. Only writes change it. */
  freeBytes = Infinity;
  /** SQLite's databases by name. A kill leaves each statement complete or undone, so memory will do. */
  databases = new Map();
  /** The files of Android's content providers, by URI. */
  provided = new Map();
  isOffline = false;
  /** What the system keeps for the app: its notifications by identifier, their channels, and its tasks. */
  notifications = new Map();
  channels = new Set();
  tasks = new Set();
  pushToken = randomBytes(32).toString("hex");

  /** `os` is "android" or "ios". */
  constructor(os) {
    this.os = os;
    for (const name of ["documents", "cache"]) mkdirSync(this.path(name), { recursive: true });
  }

  /** Returns a path in the app's container. */
  path(...names) {
    return join(this.#root, `Application ${this.#updates}`, ...names);
  }

  /** Gives the container another path, as iOS does when the app is updated. */
  update() {
    const old = this.path();
    this.#updates++;
    renameSync(old, this.path());
  }

  /** Writes a file where a picker would, and returns its URI. */
  pick(name, content) {
    mkdirSync(this.path("cache", "picker"), { recursive: true });
    writeFileSync(this.path("cache", "picker", name), content);
    return pathToFileURL(this.path("cache", "picker", name)).href;
  }

  purgeCache() {
    rmSync(this.path("cache"), { recursive: true });
    mkdirSync(this.path("cache"));
  }

  /** Returns the paths of the SDK's files in "documents" or "cache". */
  files(area) {
    const paths = readdirSync(this.path(area), { recursive: true }).filter((each) => each.startsWith("kvraft-chat"));
    return paths.map((each) => this.path(area, each)).filter((each) => statSync(each).isFile());
  }

  destroy() {
    for (const database of this.databases.values()) database.close();
    rmSync(this.#root, { recursive: true });
  }
}

export class Run {
  isKilled = false;
  /** The number of writes to files and databases so far. */
  writes = 0;
  /** The write at which the app is killed, and whether that write still takes effect. */
  killAt = { write: Infinity, isApplied: false };
  /** Each is called at a kill. */
  onKill = new Set();
  /** The number of turns of the event loop that an asynchronous call takes. */
  turns = () => 1;
  /** The app's own class, if it has another realm. */
  Uint8Array = Uint8Array;
  /** The size of the largest piece of a file or request that has passed through the app's memory. */
  largestBytes = 0;

  constructor(phone) {
    this.phone = phone;
  }

  kill() {
    this.isKilled = true;
    for (const each of this.onKill) each();
  }

  checkAlive() {
    if (this.isKilled) throw new Error("the app was killed");
  }

  /** Performs a write that needs `bytes` of free space. */
  write(bytes, action) {
    this.checkAlive();
    const isLast = ++this.writes === this.killAt.write;
    try {
      if (isLast && !this.killAt.isApplied) throw new Error("the app was killed");
      if (bytes > this.phone.freeBytes) throw new Error("ENOSPC (No space left on device)");
      this.phone.freeBytes -= bytes;
      return action();
    } finally {
      if (isLast) this.kill();
    }
  }

  /** Performs an asynchronous call. After a kill, it never returns. */
  async later(action) {
    for (let turns = this.turns(); turns > 0; turns--) await new Promise(setImmediate);
    if (this.isKilled) return never();
    try {
      return await action();
    } finally {
      if (this.isKilled) await never();
    }
  }
}
