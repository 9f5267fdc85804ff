// Lists, removes and logs out devices over HTTP, which also works while the gateway refuses the connection.
import { BinaryReader, base64Decode } from "@bufbuild/protobuf/wire";
import { startTimer } from "./async.js";
import { ChatError } from "./errors.js";
import { asChatError } from "./failures.js";
import type { Tokens } from "./tokens.js";
import type { Device } from "./types.js";

const TIMEOUT_MS = 30_000;
const TRANSIENT_STATUSES = [408, 429, 499, 502, 503, 504];

type Time = string | null | undefined;
interface DeviceList {
  devices?: { deviceId: string; label?: string; connected?: boolean; createTime: Time; lastSeenTime: Time }[];
}

export const callSessions = <T>(url: string, token: string, method: string, request: object) =>
  callHttp<T>(url, token, `SessionService/${method}`, request);

/** Calls a method once, in the Connect protocol. */
export async function callHttp<T>(url: string, token: string | undefined, method: string, request: object): Promise<T> {
  const call = new AbortController();
  const timer = startTimer(() => call.abort(), TIMEOUT_MS);
  try {
    const response = await fetch(`${url}/kvraft.v1.${method}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) },
      body: JSON.stringify(request),
      signal: call.signal,
    });
    if (response.status === 200) return await response.json();
    const { message = `The gateway responded with status ${response.status}.`, details } = await response
      .json()
      .catch(() => ({}));
    const retryAfterMs = Number(response.headers.get("Retry-After")) * 1_000 || 1;
    throw new ChatError(
      reasonOf(details),
      message,
      TRANSIENT_STATUSES.includes(response.status) ? { retryAfterMs } : {},
    );
  } catch (cause) {
    if (cause instanceof ChatError) throw cause;
    throw new ChatError("OFFLINE", "The gateway cannot be reached.", { cause, retryAfterMs: 1 });
  } finally {
    clearTimeout(timer);
  }
}

function reasonOf(details: { type: string; value: string }[] = []): string {
  const info = details.find(({ type }) => type === "google.rpc.ErrorInfo");
  if (!info) return "UNKNOWN";
  const reader = new BinaryReader(base64Decode(info.value));
  reader.tag(); // the reason is its first field
  return reader.string();
}

export class Devices {
  readonly #url: string;
  readonly #userId: string;
  readonly #tokens: Tokens;

  constructor(url: string, userId: string, tokens: Tokens) {
    this.#url = url;
    this.#userId = userId;
    this.#tokens = tokens;
  }

  async list(): Promise<Device[]> {
    const { devices = [] } = await this.#call<DeviceList>("ListDevices", {});
    return devices.map(({ deviceId, label = "", connected = false, createTime, lastSeenTime }) => ({
      deviceId,
      label,
      connected,
      createTime: Date.parse(createTime!),
      lastSeenTime: lastSeenTime ? Date.parse(lastSeenTime) : undefined,
    }));
  }

  async remove(deviceId: string): Promise<void> {
    await this.#call("RemoveDevice", { deviceId });
  }

  async #call<T>(method: string, fields: object): Promise<T> {
    for (let refusals = 0; ; refusals++) {
      try {
        return await callSessions<T>(this.#url, await this.#tokens.get(), method, { userId: this.#userId, ...fields });
      } catch (error) {
        if (asChatError(error).reason !== "CREDENTIALS_INVALID" || refusals === 2) throw error;
        this.#tokens.invalidate();
        // After a removal, the token must be newer than it, and `iat` counts whole seconds.
        if (refusals) await new Promise<void>((resolve) => startTimer(resolve, 1_000));
      }
    }
  }
}
