// How rows are laid out in a `ChatDatabase`, and which of them a start reads.
import {
  CONVERSATIONS,
  type ConversationRow,
  conversationOf,
  FILES,
  isPlaintexts,
  LOGIN,
  LOGOUTS,
  messagesOf,
  OUTBOX,
  type OutboxRow,
  ownerOf,
  PLAINTEXT_INDEX,
  plaintextsOf,
  type Span,
  SYNC_CURSOR,
  type Table,
} from "./records.js";
import { spanOf } from "./spans.js";
import type { ChatDatabase, KeyRange } from "./types.js";

/** A row, or its deletion. */
export type Change = [table: string, id: string, row: unknown];

/** A start reads the entries of the most recent conversations, up to these numbers. */
const START_CONVERSATIONS_MAX = 100;
const START_ENTRIES_MAX = 2_000;
/** For more conversations, one range with all entries is faster than a range for each. */
const RANGES_MAX = 1_000;

/** The revisions of plaintexts are padded, so that a span is one range. */
export const addressOf = (table: string, id: string) =>
  JSON.stringify([table, isPlaintexts(table) ? id.padStart(16, "0") : id]);
export const encode = (table: string, row: unknown) =>
  table === FILES ? (row as Blob | undefined) : JSON.stringify(row);
export const encodeAll = (changes: Change[]) =>
  new Map(changes.map(([table, id, row]) => [addressOf(table, id), encode(table, row)]));

export function startingWith(start: string): KeyRange {
  return { start, end: start.slice(0, -1) + String.fromCharCode(start.charCodeAt(start.length - 1) + 1) };
}

const ALL_ENTRIES = startingWith(`["${messagesOf("")}`);
const ALL_PLAINTEXTS = startingWith(`["${plaintextsOf("")}`);
/** A database of 0.5.0 has `LOGIN` and `LOGOUTS` under these keys. */
const [OLD_LOGIN, OLD_LOGOUT] = ["userId", "logout "];
const OLD_KEYS = [OLD_LOGIN, OLD_LOGOUT].map(startingWith);
const ALL_BUT_ENTRIES = [
  { start: "", end: ALL_ENTRIES.start },
  { start: ALL_ENTRIES.end, end: ALL_PLAINTEXTS.start },
  { start: ALL_PLAINTEXTS.end, end: startingWith("[").end },
  ...OLD_KEYS,
];

/** Returns the entries that are rows, after moving those with `OLD_KEYS` to their addresses. */
async function load(database: ChatDatabase, ranges: KeyRange[]): Promise<Map<string, string | Blob>> {
  const entries = new Map(await database.load(ranges));
  const moves = new Map<string, string | Blob | undefined>();
  for (const [key, value] of entries) {
    if (key.startsWith('["')) continue;
    entries.delete(key);
    if (key !== OLD_LOGIN && !key.startsWith(OLD_LOGOUT)) continue; // the app's own
    const [address, row] =
      key === OLD_LOGIN
        ? [addressOf(LOGIN, ""), JSON.stringify(value)]
        : [addressOf(LOGOUTS, key.slice(OLD_LOGOUT.length)), value];
    entries.set(address, row);
    moves.set(key, undefined).set(address, row);
  }
  try {
    if (moves.size) await database.write(moves);
  } catch {} // the next read tries again
  return entries;
}

async function read(database: ChatDatabase, ranges: KeyRange[]): Promise<Map<string, Change>> {
  const rows = new Map<string, Change>();
  for (const [address, value] of await load(database, ranges)) {
    const [table, id] = JSON.parse(address);
    rows.set(address, [
      table,
      isPlaintexts(table) ? String(Number(id)) : id,
      typeof value === "string" ? JSON.parse(value) : value,
    ]);
  }
  return rows;
}

const rangeOf = (table: string) => startingWith(addressOf(table, "").slice(0, -2));

/** Returns the rows of a table by ID, without a `Store`. */
export async function readTable<T>(database: ChatDatabase, table: Table<T>): Promise<Map<string, T>> {
  const rows = [...(await read(database, [rangeOf(table), ...OLD_KEYS])).values()];
  return new Map(rows.flatMap(([each, id, row]) => (each === table ? [[id, row as T]] : [])));
}

/** Rows by address, possibly more than were asked for, and each conversation's spans whose plaintexts they include. */
export interface Found {
  rows: Map<string, Change>;
  spans: Map<string, Span[]>;
}

export async function readPlaintexts(database: ChatDatabase, spans: Found["spans"]): Promise<Found> {
  const ranges = [...spans].flatMap(([key, each]) => {
    const at = (revision: number) => addressOf(plaintextsOf(key), String(Math.min(revision, Number.MAX_SAFE_INTEGER)));
    return each.map(([first, last]) => ({ start: at(first), end: at(last + 1) }));
  });
  return { rows: ranges.length ? await read(database, ranges) : new Map(), spans };
}

/** Returns the entries of these or all conversations, with their plaintexts. `get` returns a row of another table. */
export async function readEntries(
  database: ChatDatabase,
  keys: string[] | undefined,
  get: (table: string, id: string) => unknown,
): Promise<Found> {
  const ranges = keys?.map((key) => rangeOf(messagesOf(key)));
  const entries = await read(database, ranges && ranges.length <= RANGES_MAX ? ranges : [ALL_ENTRIES]);
  const held = new Map<string, number[]>();
  for (const [table, id] of entries.values()) {
    const key = conversationOf(table);
    if (key && get(PLAINTEXT_INDEX, key)) (held.get(key) ?? held.set(key, []).get(key)!).push(Number(id));
  }
  const spans = new Map<string, Span[]>();
  for (const [key, revisions] of held) {
    const { from = Infinity } = (get(CONVERSATIONS, key) ?? {}) as Partial<ConversationRow>;
    const single = revisions.filter((each) => each < from).map((each): Span => [each, each]);
    spans.set(key, [...single, ...spanOf(revisions.filter((each) => each >= from))]);
  }
  const { rows } = await readPlaintexts(database, spans);
  for (const [address, row] of rows) entries.set(address, row);
  return { rows: entries, spans };
}

/**
 * Returns the rows that a tab starts with, by address, and the conversations whose entries remain unread. Those of
 * `needed` are always read. Without `spans`, it has read all plaintexts.
 */
export async function readStart(
  database: ChatDatabase,
  needed: Iterable<string>,
): Promise<{ rows: Found["rows"]; spans?: Found["spans"]; unread: string[] }> {
  const rows = await read(database, ALL_BUT_ENTRIES);
  // A database may ignore the ranges.
  if ([...rows.values()].some(([table]) => ownerOf(table))) return { rows, unread: [] };
  const get = (table: string, id: string) => rows.get(addressOf(table, id))?.[2];
  const withEntries = async (keys: string[] | undefined, unread: string[]) => {
    const found = keys?.length === 0 ? undefined : await readEntries(database, keys, get);
    for (const [address, row] of found?.rows ?? []) rows.set(address, row);
    return { rows, spans: found?.spans ?? new Map(), unread };
  };
  if (!(get(SYNC_CURSOR, "") as typeof SYNC_CURSOR.row)?.hasPreviews) return withEntries(undefined, []);

  const wanted = new Set(needed);
  const listed = new Map<string, Partial<ConversationRow>>();
  for (const [table, id, row] of rows.values()) {
    if (table === OUTBOX) wanted.add((row as OutboxRow).conversation);
    if (table === CONVERSATIONS && (row as ConversationRow).preview?.size) listed.set(id, row as never);
  }
  const conversations = [...listed];
  conversations.sort(([, a], [, b]) => (b.preview?.last?.time ?? 0) - (a.preview?.last?.time ?? 0));
  let room = START_ENTRIES_MAX;
  for (const [rank, [key, { preview, expireTime = Infinity }]] of conversations.entries()) {
    const size = preview!.size * (get(PLAINTEXT_INDEX, key) ? 2 : 1);
    const fits = rank < START_CONVERSATIONS_MAX && size <= room;
    if (fits) room -= size;
    if (fits || expireTime <= Date.now()) wanted.add(key);
  }
  return withEntries(
    [...wanted],
    [...listed.keys()].filter((key) => !wanted.has(key)),
  );
}
