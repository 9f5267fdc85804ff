// One HTTP request that may carry a file. It has no deadline, and fails only when it stops making progress.
import { startTimer, type Timer } from "./async.js";
import { textOf } from "./wire.js";

const CHUNK_BYTES = 64 * 1_024;

export interface Transfer {
  method: string;
  url: string;
  headers?: Record<string, string>;
  body?: Blob;
  signal?: AbortSignal;
  /** How long the request may make no progress. */
  stallMs: number;
  /** Asked after that time, because data can leave the device's buffers without an event. */
  isAdvancing?(): Promise<boolean>;
  onSent?(bytes: number): void;
  transport?: Transport;
}

export type Reply = Pick<Response, "status" | "text" | "blob"> & { headers: Pick<Headers, "get"> };

/** Resolves with the whole response. */
export async function transfer(request: Transfer): Promise<Reply> {
  const { signal, stallMs, isAdvancing, onSent } = request;
  const transport = request.transport ?? (globalThis.XMLHttpRequest ? withXhr : withFetch);
  const controller = new AbortController();
  const abort = () => controller.abort();
  let timer: Timer | undefined;
  let isOver = false;
  function onProgress(sent?: number): void {
    clearTimeout(timer);
    if (isOver) return;
    const own = startTimer(async () => {
      if (await isAdvancing?.().catch(() => false)) onProgress();
      else if (timer === own) abort();
    }, stallMs);
    timer = own;
    if (sent !== undefined) onSent?.(sent);
  }
  if (signal?.aborted) throw signal.reason;
  signal?.addEventListener("abort", abort);
  onProgress();
  try {
    return await transport(request, controller.signal, onProgress);
  } finally {
    isOver = true;
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}

async function* chunksOf(file: Blob): AsyncGenerator<Uint8Array> {
  for (let start = 0; start < file.size; start += CHUNK_BYTES) {
    yield await bytesOf(file.slice(start, start + CHUNK_BYTES));
  }
}

/** Returns a file's content. */
export async function bytesOf(blob: Blob): Promise<Uint8Array> {
  return new Uint8Array(await (blob.arrayBuffer?.() ?? readWithFileReader(blob)));
}

/** React Native's blobs have no `arrayBuffer`. Its reader fails on a type with a comma, which a slice does not have. */
function readWithFileReader(blob: Blob): Promise<ArrayBuffer> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result as ArrayBuffer);
    reader.onerror = () => reject(reader.error);
    reader.readAsArrayBuffer(blob.slice());
  });
}

export type Transport = (request: Transfer, signal: AbortSignal, onProgress: (sent?: number) => void) => Promise<Reply>;

/** `fetch` does not report the progress of an upload in browsers, nor that of a download in React Native. */
const withXhr: Transport = ({ method, url, headers = {}, body }, signal, onProgress) =>
  new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    const isDownload = method === "GET";
    request.open(method, url);
    if (isDownload) request.responseType = "blob";
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    if (body) request.upload.onprogress = ({ loaded }) => onProgress(Math.min(loaded, body.size));
    request.onprogress = () => onProgress();
    request.onerror = request.onabort = request.ontimeout = reject;
    request.onload = () =>
      resolve({
        status: request.status,
        headers: { get: (name) => request.getResponseHeader(name) },
        blob: async () => request.response,
        text: async () => (isDownload ? textOf(await bytesOf(request.response)) : request.responseText),
      });
    signal.addEventListener("abort", () => request.abort());
    request.send((body as { content?: BufferSource } | undefined)?.content ?? body); // see `blobOf`
  });

const withFetch: Transport = async ({ method, url, headers, body }, signal, onProgress) => {
  async function* stream(file: Blob) {
    let sent = 0;
    for await (const chunk of chunksOf(file)) {
      yield chunk;
      sent += chunk.length;
      onProgress(sent);
    }
  }
  // Only Node accepts a generator.
  const content = body && "process" in globalThis ? stream(body) : body;
  const response = await fetch(url, { method, headers, signal, body: content, duplex: "half" } as RequestInit);
  const [reader, parts] = [response.body?.getReader(), [] as BlobPart[]];
  for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
    parts.push(part.value);
    onProgress();
  }
  const blob = new Blob(parts, { type: response.headers.get("Content-Type") ?? "" });
  return { status: response.status, headers: response.headers, blob: async () => blob, text: () => blob.text() };
};
