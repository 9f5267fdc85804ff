// Discards all conversations, and finds the sent messages that a restore has lost.

import { serverNow } from "./clock.js";
import { ignoring } from "./failures.js";
import type { SynchronizeResponse } from "./gen/kvraft/v1/history_pb.js";
import { plaintextOf } from "./plaintexts.js";
import { CONTACTS_CURSOR, CONVERSATIONS, type MessageRow, OUTBOX } from "./records.js";
import { NOT_A_MEMBER, pages, type Session } from "./session.js";
import { targetOf } from "./wire.js";

const CLOCK_MARGIN_MS = 3_600_000;
const LOST = { reason: "MESSAGE_LOST", message: "The server was restored from a backup that lacks this message." };

/**
 * Prepares a reload, and returns the function that applies it. `isRenumbered`: the device's revision has changed, because
 * of a restore or because the device was registered again.
 */
export async function reload(
  session: Session,
  response: SynchronizeResponse,
  isRenumbered: boolean,
): Promise<() => void> {
  const { model } = session;
  const { store } = model;
  await store.open();
  const lost = new Map<string, MessageRow[]>();
  if (isRenumbered)
    for (const key of [...store.rows(CONVERSATIONS).keys()]) lost.set(key, await findLost(session, key));
  return () => {
    model.discardAll(Number(response.header?.revision ?? Infinity));
    for (const [conversation, rows] of lost) {
      // They precede whatever else is in the outbox.
      for (const [order, row] of rows.entries()) {
        const { id, time, body } = row;
        const plaintext = plaintextOf(store, conversation, row);
        const secret = plaintext && { body: plaintext.body, reactionKey: plaintext.reactionKey };
        if (body) store.set(OUTBOX, id, { id, conversation, time, order, body, secret, error: LOST });
      }
      for (const { id, revision, body } of rows) if (body) model.redirectReplies(conversation, revision, id);
    }
    store.set(CONTACTS_CURSOR, "", undefined);
  };
}

/** Returns the messages that this device sent and that the restored history lacks, oldest first. */
async function findLost(
  { socket, model, userId, deviceId, deviceRevision }: Session,
  key: string,
): Promise<MessageRow[]> {
  const rows = [...model.messages(key)];
  // A restore sets the revision to its time in microseconds. That tells it from an erasure, which loses nothing.
  const restoreTime = deviceRevision / 1_000 + CLOCK_MARGIN_MS;
  const sent = rows.filter(
    (row) => row.senderId === userId && row.deviceId === deviceId && row.body && row.time < restoreTime,
  );
  if (!sent[0]) return [];
  const found = new Set<number>();
  let oldest = Infinity;
  try {
    for await (const { entries } of pages(socket, "ListHistory", { userId, conversation: targetOf(key) }, true)) {
      for (const { revision } of entries) found.add(Number(revision));
      oldest = Number(entries.at(-1)?.revision ?? oldest);
      if (oldest <= sent[0].revision) break;
    }
  } catch (error) {
    ignoring(...NOT_A_MEMBER)(error); // the restore has lost the group, or the membership
  }
  // A restore removes the end of a history. Clearing and retention remove its start.
  const start = oldest < deviceRevision && rows.some(({ revision }) => revision === oldest) ? oldest : 0;
  const exists = ({ disappearTime = Infinity }: MessageRow) => disappearTime > serverNow(model.store);
  return sent.filter((row) => row.revision > start && !found.has(row.revision) && exists(row));
}
