// Reads what notifications show over HTTP. It opens neither a connection nor the storage.
import { within } from "./async.js";
import { baseUrl } from "./chat.js";
import { callHttp } from "./devices.js";
import { asChatError } from "./failures.js";
import { ContentType } from "./gen/kvraft/v1/message_pb.js";
import { ENCRYPTED } from "./records.js";
import { payloadOf } from "./snapshots.js";
import { Tokens } from "./tokens.js";
import type { ConnectOptions, Message } from "./types.js";

/** Android gives a handler about 10 s. */
const TIMEOUT_MS = 8_000;

export interface JsonEntry {
  revision: string;
  deleted?: boolean;
  message: { senderId: string; contentType: string; payload?: string; media?: never; disappearTime?: string };
}

export type Lookup = <T>(method: string, request: object) => Promise<T>;

/** Returns a function for calls that share a token and a deadline. It replaces a refused token. */
export function lookups({ url, getToken }: Pick<ConnectOptions, "url" | "getToken">): Lookup {
  const [base, tokens, deadline] = [baseUrl(url), new Tokens(getToken), Date.now() + TIMEOUT_MS];
  let first: Promise<string> | undefined;
  let renewed: Promise<string> | undefined;
  async function call<T>(method: string, request: object): Promise<T> {
    first ??= tokens.get();
    return callHttp<T>(base, await (renewed ?? first), method, request).catch(async (error) => {
      if (asChatError(error).reason !== "CREDENTIALS_INVALID") throw error;
      renewed ??= tokens.refresh();
      return callHttp<T>(base, await renewed, method, request);
    });
  }
  return (method, request) => within(Math.max(0, deadline - Date.now()), call(method, request));
}

/** Whether a read of a user's history has failed because that user is not logged in on this device. */
export const isOtherAccount = (error: unknown) =>
  ["FORBIDDEN", "SESSION_REVOKED", "CREDENTIALS_MISSING"].includes(asChatError(error).reason);

/** The history keeps such a message until its timer has run. */
export const hasDisappeared = ({ message }: JsonEntry) => Date.parse(message.disappearTime ?? "") <= Date.now();

export function previewOf(entry: JsonEntry): { senderId: string; type?: Message["type"]; text: string } {
  const { senderId, contentType, payload = "", media } = entry.message;
  if (payload.startsWith(ENCRYPTED) || hasDisappeared(entry)) return { senderId, text: "" };
  const name = contentType.replace("CONTENT_TYPE_", "") as keyof typeof ContentType;
  const { type, text } = payloadOf({ contentType: ContentType[name], payload, media });
  return { senderId, type, text };
}
