// Finds the user ID of a token. It differs from `sub` if the issuer has a prefix or another subject claim.
import { within } from "./async.js";
import type { Databases } from "./databases.js";
import { ChatError } from "./errors.js";
import { storageError } from "./failures.js";
import { readTable } from "./layout.js";
import { ISSUER, LOGIN } from "./records.js";
import { LOAD_MS } from "./store.js";
import { claimsOf, type Tokens } from "./tokens.js";
import type { ChatDatabase } from "./types.js";

const TIMEOUT_MS = 10_000;

export interface Identity {
  userId: string | undefined;
  issuer?: string;
  /** Whether the gateway has not confirmed `userId`. */
  isGuess?: boolean;
  /** Deletes the stored answer. */
  forget?(): Promise<unknown>;
}

/** Asks the gateway at the first login, and stores the answer so that later starts need no network. */
export async function identify(
  url: string,
  tokens: Tokens,
  databases: Databases,
  mayRefresh = true,
): Promise<Identity> {
  const token = await tokens.get();
  const { iss, sub } = claimsOf(token);
  if (!iss) return { userId: sub }; // no node accepts it, so auth is off

  // A failure of this database only costs a request at the next start.
  const name = `kvraft-chat-login ${JSON.stringify([url, iss, sub])}`;
  const store = async (userId?: string) => sub && databases.write(name, LOGIN, "", userId);
  const stored = sub && (await databases.read(name, LOGIN))?.get("");
  const { userId, isRefused }: Answer = stored ? { userId: stored } : await ask(url, token);
  if (isRefused && mayRefresh) {
    tokens.invalidate();
    if (await tokens.get().catch(() => "")) return identify(url, tokens, databases, false);
  }
  if (userId && !stored) await store(userId);
  // Without an answer the chat still opens. If the guess is wrong, it stops with FORBIDDEN.
  return { userId: userId ?? sub, issuer: iss, isGuess: !userId, forget: () => store(undefined) };
}

/** Throws if a guess has led to the database of another issuer's user. */
export async function checkGuess(database: ChatDatabase, issuer: string | undefined): Promise<void> {
  const rows = await within(LOAD_MS, readTable(database, ISSUER)).catch((cause) => Promise.reject(storageError(cause)));
  const owner = rows.get("");
  if (!owner || owner === issuer) return;
  throw new ChatError("OFFLINE", "This login needs the gateway, which has not named the user.", { retryAfterMs: 1 });
}

interface Answer {
  userId?: string;
  isRefused?: boolean;
}

async function ask(url: string, token: string): Promise<Answer> {
  const request = new AbortController();
  const timer = setTimeout(() => request.abort(), TIMEOUT_MS);
  try {
    const response = await fetch(`${url}/v1/me`, {
      headers: { Authorization: `Bearer ${token}` },
      signal: request.signal,
    });
    if (response.status === 401) return { isRefused: true };
    const { userId } = await response.json();
    return { userId: userId || undefined };
  } catch {
    return {};
  } finally {
    clearTimeout(timer);
  }
}
