// Checks the application's arguments, because JavaScript callers have no type checker.
import { ChatError } from "./errors.js";
import type { Ref } from "./records.js";
import type { Attachment, Coordinates, MessageRef } from "./types.js";

/** Throws `INVALID_ARGUMENT` unless a condition holds. */
export function check(condition: unknown, message: string): asserts condition {
  if (!condition) throw new ChatError("INVALID_ARGUMENT", message);
}

export const isString = (value: unknown) => typeof value === "string";

export const isBytes = (value: Uint8Array) => ArrayBuffer.isView(value) && value.BYTES_PER_ELEMENT === 1;

/** Also accepts the blobs of polyfills and of other realms. */
export const isBlob = (value: Blob) => isString(value.type) && typeof value.slice === "function";

/** Returns a file that stays readable if the caller closes its own, as React Native allows. */
export function retained(file: Blob): Blob {
  if (!("close" in file || "uri" in file)) return file;
  try {
    return file.slice(0, file.size, file.type);
  } catch (cause) {
    const advice = "uri" in file ? " To send a file by its URI, use `connect` of kvraft-chat/expo." : "";
    throw new ChatError("FILE_UNAVAILABLE", `The file cannot be read: ${cause}.${advice}`, { cause });
  }
}

export function isCoordinates({ latitude, longitude }: Coordinates): boolean {
  const isWithin = (value: unknown, limit: number) => typeof value === "number" && Math.abs(value) <= limit;
  return isWithin(latitude, 90) && isWithin(longitude, 180);
}

/** Returns user IDs without duplicates. */
export function userIdsOf(userIds: readonly string[]): string[] {
  check(Array.isArray(userIds) && userIds.every(isString), "Pass an array of user IDs.");
  return [...new Set(userIds)];
}

export function refOf(message: MessageRef): Ref {
  const { revision, id } = message ?? {};
  const isValid = revision === undefined ? isString(id) : Number.isSafeInteger(revision) && revision > 0;
  check(isValid, "Pass a message of the timeline.");
  return revision ?? id!;
}

export function uriOf(file: Attachment): string {
  check(isString(file?.uri), "Pass the `file` of a message.");
  return file.uri;
}
