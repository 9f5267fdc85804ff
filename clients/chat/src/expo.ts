/**
 * The chat SDK for Expo 57 or later. It sets up the storage, files, the app's state and the network signal, and needs
 * expo-file-system, expo-network and expo-sqlite.
 *
 * @module
 */
import "./platform.js";
import { Directory, File, Paths } from "expo-file-system";
import { addNetworkStateListener } from "expo-network";
import { openDatabaseAsync } from "expo-sqlite";
import { AppState } from "react-native";
import { App, type ExpoOptions, type OutboxReport } from "./expo/app.js";
import type { Chat } from "./types.js";

export type { ExpoOptions, OutboxReport };

// Only this entry point can read a URI, so the files of other programs remain blobs.
declare module "./types.js" {
  interface FileSources {
    /** A file on the phone. */
    uri: FileUri;
  }
}

const app = new App({ AppState, Directory, File, Paths, addNetworkStateListener, openDatabaseAsync });

/**
 * Like `connect` of `kvraft-chat`. Calls for the same user share one chat, with the first call's options and the latest
 * `getToken`. A call with `encryption` is refused if that chat has none. It stays open until each call has closed it.
 */
export function connect(options: ExpoOptions): Promise<Chat> {
  return app.connect(options);
}

/**
 * Sends the outbox from a background task, with the open chat or else a temporary one. It resolves when nothing is
 * pending, when the chat has stopped, or after `timeoutMs` (default: 25 s, because iOS grants about 30).
 */
export function sendOutbox(options: ExpoOptions & { timeoutMs?: number }): Promise<OutboxReport> {
  return app.sendOutbox(options);
}

/** Like `resumeLogouts` of `kvraft-chat`. */
export function resumeLogouts(options: Pick<ExpoOptions, "url" | "databaseName">): Promise<void> {
  return app.resumeLogouts(options);
}
