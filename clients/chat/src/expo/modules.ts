// The parts of Expo and React Native that the SDK uses.
import type { SqliteConnection } from "../sqlite.js";
import type { AppState } from "../types.js";

/** Expo 58 made `readBytes` and `writeBytes` asynchronous, and gave the synchronous methods new names. */
export type Handle = { offset: number | null; close(): void } & (
  | { readBytesSync(length: number): Uint8Array; writeBytesSync(bytes: Uint8Array): void }
  | { readBytes(length: number): Uint8Array; writeBytes(bytes: Uint8Array): void }
);

export interface Entry {
  readonly uri: string;
  readonly exists: boolean;
  /** It throws if the entry does not exist. */
  delete(): void;
}

/** Despite its type, its `slice` throws. `size` and `type` can also be null. */
export interface DiskFile extends Entry, Blob {
  readonly name: string;
  readonly modificationTime: number | null;
  create(): void;
  /** The default mode, "rw", fails for the copy of a read-only file. */
  open(mode?: string): Handle;
  copy(destination: Entry): Promise<void>;
  /** It also changes this object's `uri`. */
  moveSync(destination: Entry): void;
}

export interface DiskDirectory extends Entry {
  create(options: { intermediates: boolean; idempotent: boolean }): void;
  info(): { files?: string[] };
}

export interface DownloadOptions {
  headers?: Record<string, string>;
  signal: AbortSignal;
  onProgress(): void;
}

export interface NetworkState {
  type?: string;
  isConnected?: boolean;
  isInternetReachable?: boolean;
}

export interface Modules {
  AppState: AppState;
  Directory: new (...parts: string[]) => DiskDirectory;
  File: {
    new (...parts: string[]): DiskFile;
    downloadFileAsync(url: string, destination: Entry, options: DownloadOptions): Promise<unknown>;
  };
  Paths: { readonly cache: Entry; readonly document: Entry; readonly availableDiskSpace: number };
  addNetworkStateListener(listener: (state: NetworkState) => void): { remove(): void };
  openDatabaseAsync(name: string): Promise<SqliteConnection>;
}
