// Moves files between the disk and the gateway. React Native's XMLHttpRequest would convert their bytes to base64.
import { startTimer, type Timer } from "../async.js";
import { storageError } from "../failures.js";
import { type Source, unreadable } from "../files.js";
import type { Reply, Transport } from "../transfer.js";
import { PIECE_BYTES, read, remove } from "./disk.js";
import type { DiskFile, Modules } from "./modules.js";

const PIECE_BYTES_MIN = 32 * 1_024;
/** The server's block. It writes a block again for each request that ends inside it. */
const PIECE_BYTES_MAX = 4 * 2 ** 20;
/** Only the end of a request shows progress, so a piece should take about this long. */
const PIECE_MS = 5_000;
const SPARE_MS = 10_000;

/** The buffers of finished requests. New ones would pile up as garbage, because they outlive minor collections. */
const spareBuffers: Uint8Array[] = [];
let spareTimer: Timer | undefined;

function spare(buffer: Uint8Array): void {
  spareBuffers.push(buffer);
  clearTimeout(spareTimer);
  spareTimer = startTimer(() => spareBuffers.splice(0), SPARE_MS);
}

/** Returns a file whose slices are read when they are needed. */
export function sourceOf(file: DiskFile): Source {
  const { size, uri } = file;
  const readAt = (start: number, target: Uint8Array) => {
    try {
      return read(file, start, target);
    } catch (cause) {
      unreadable(cause);
    }
  };
  const slice = (start: number, end: number) => {
    const length = Math.min(end, size) - start;
    return { start, size: length, arrayBuffer: async () => readAt(start, new Uint8Array(length)).buffer };
  };
  const transport: Transport = async ({ method, url, headers, body }, signal, onProgress) => {
    const piece = body as unknown as ReturnType<typeof slice>;
    const [used, startTime] = [spareBuffers.pop(), Date.now()];
    const buffer = used && used.length >= piece.size ? used : new Uint8Array(Math.min(size, PIECE_BYTES_MAX));
    const bytes = readAt(piece.start, buffer.subarray(0, piece.size));
    const response = await fetch(url, { method, headers, signal, body: bytes });
    const text = await response.text();
    const fitting = Math.round((piece.size * PIECE_MS) / Math.max(1, Date.now() - startTime));
    const restOfBlock = PIECE_BYTES_MAX - ((piece.start + piece.size) % PIECE_BYTES_MAX);
    source.pieceBytes = Math.min(restOfBlock, Math.max(PIECE_BYTES_MIN, fitting));
    if (response.ok) {
      spare(buffer);
      onProgress(piece.size);
    }
    return { status: response.status, headers: response.headers as Reply["headers"], text: async () => text } as Reply;
  };
  // `content` is for a cluster without resumable uploads; see `transfer`.
  const source = { size, content: { uri }, pieceBytes: PIECE_BYTES, slice, transport };
  return source as unknown as Source;
}

/** Returns a transport that downloads `size` bytes to a file. */
export function downloadTo({ File, Paths }: Modules, file: DiskFile, size: number): Transport {
  return async ({ url, headers }, signal, onProgress) => {
    try {
      remove(file);
      // The module ignores a cancellation that precedes its request.
      await new Promise((resolve, reject) => {
        signal.addEventListener("abort", reject);
        File.downloadFileAsync(url, file, { headers, signal, onProgress: () => onProgress() })
          .then(resolve, reject)
          .then(() => signal.aborted && remove(file));
      });
      return { status: 200, blob: async () => file as Blob } as Reply;
    } catch (cause) {
      remove(file);
      if (signal.aborted) throw cause;
      // The module's error has neither the gateway's reason nor a code for a full disk.
      const response = await fetch(url, { headers: { ...headers, Range: "bytes=0-0" }, signal });
      if (!response.ok) return response;
      throw Paths.availableDiskSpace < size ? storageError(cause) : cause;
    }
  };
}
