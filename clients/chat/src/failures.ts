// Converts errors to and from plain data, for the storage and for other tabs.
import { ChatError } from "./errors.js";
import type { ErrorRow } from "./records.js";

export const asChatError = (cause: unknown): ChatError =>
  cause instanceof ChatError ? cause : new ChatError("INTERNAL", String(cause), { cause });

export function errorRow(error: unknown): ErrorRow {
  const { reason, message, metadata } = asChatError(error);
  return { reason, message, metadata };
}

export const errorOfRow = (row: ErrorRow) => new ChatError(row.reason, row.message, row);

/** The reasons with which the server asks for less load. */
export const THROTTLED = ["RATE_LIMITED", "OVERLOADED"];

export const closedError = () => new ChatError("CLOSED", "The chat is closed.");

export const storageError = (cause: unknown) =>
  new ChatError("STORAGE_FAILED", `The storage failed: ${cause}`, { cause });

/** Returns a rejection handler that turns errors with these reasons into `undefined`. */
export function ignoring(...reasons: string[]): (error: unknown) => undefined {
  return (error) => {
    if (!reasons.includes(asChatError(error).reason)) throw error;
  };
}

export const mayBeApplied = (error: unknown) => asChatError(error).metadata.applied === "unknown";

/** Returns the error of a write of which an attempt may have been applied. No later refusal changes that. */
export function inDoubt(error: unknown): ChatError {
  const { reason, message, retryAfterMs, metadata, cause } = asChatError(error);
  const text = message.replace(/; nothing was applied| It was not applied\./g, "");
  return new ChatError(reason, text, { retryAfterMs, metadata: { ...metadata, applied: "unknown" }, cause });
}
