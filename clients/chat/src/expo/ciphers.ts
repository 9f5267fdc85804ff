// Encrypts and decrypts files on disk.
import { blobOf, bytesOf } from "../blobs.js";
import type { EncryptionHooks, FileCipher } from "../encryption/hooks.js";
import { runHook } from "../encryption/keyring.js";
import type { AppState } from "../types.js";
import { read, write } from "./disk.js";
import type { DiskFile } from "./modules.js";

/** How long the work may keep the app from rendering. */
const BUSY_MS = 30;
const PIECE_BYTES = 32 * 1_024;

let lastTurn: Promise<unknown> = Promise.resolve();
let pauseTime = 0;

export interface Conversion {
  hooks: EncryptionHooks;
  key: Uint8Array;
  isEncrypting: boolean;
  appState: AppState;
  signal: AbortSignal;
}

export async function convert(from: DiskFile, to: DiskFile, conversion: Conversion): Promise<void> {
  const { hooks, key, isEncrypting, appState, signal } = conversion;
  const { size } = from;
  const cipher = await runHook(async () =>
    isEncrypting ? hooks.createFileEncryptor?.(key) : hooks.createFileDecryptor?.(key),
  );
  await write(to, async (write) => {
    if (cipher) return inPieces(cipher, write);
    const whole = await blobOf(read(from, 0, new Uint8Array(size)));
    write(await bytesOf(await runHook(() => hooks[isEncrypting ? "encryptFile" : "decryptFile"](whole, key))));
  });

  async function inPieces(cipher: FileCipher, write: (bytes: Uint8Array) => void): Promise<void> {
    for (let start = 0; start < size; start += PIECE_BYTES) {
      await inTurn(appState, async () => {
        if (signal.aborted) throw new Error("it was canceled");
        const piece = read(from, start, new Uint8Array(Math.min(PIECE_BYTES, size - start)));
        write(await runHook(async () => cipher.update(piece)));
      });
    }
    write(await runHook(async () => cipher.final()));
  }
}

/** All files take turns, so that only one piece is in memory. */
function inTurn(appState: AppState, task: () => Promise<void>): Promise<void> {
  const turn = lastTurn.then(async () => {
    await task();
    if (Math.abs(Date.now() - pauseTime) < BUSY_MS) return;
    await pause(appState);
    pauseTime = Date.now();
  });
  lastTurn = turn.catch(() => {});
  return turn;
}

/** Lets the app render. Android stops timers in the background, where there is nothing to render. */
async function pause(appState: AppState): Promise<void> {
  if (appState.currentState !== "active") return;
  let subscription: { remove(): void } | undefined;
  await new Promise((resolve) => {
    subscription = appState.addEventListener("change", resolve);
    setTimeout(resolve);
  });
  subscription?.remove();
}
