// Discards all conversations, and finds the sent messages that a restore has lost.

import { serverNow } from "./clock.js";
import { ignoring } from "./failures.js";
import type { Conversation, SynchronizeResponse } from "./gen/kvraft/v1/history_pb.js";
import { plaintextOf } from "./plaintexts.js";
import { CONTACTS_CURSOR, CONVERSATIONS, type ConversationRow, type MessageRow, OUTBOX, STALE } from "./records.js";
import { NOT_A_MEMBER, pages, type Session } from "./session.js";
import { keyOfTarget, roleOf, settingsOf, targetOf } from "./wire.js";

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
  const applyLists = response.snapshot ? undefined : await readLists(session);
  return () => {
    model.discardAll(Number(response.header?.revision ?? Infinity));
    applyLists?.();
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

/** Reads the conversations from a node of 0.4.0, which has no snapshots. Returns the function that adds them. */
async function readLists({ socket, model, userId }: Session): Promise<() => void> {
  const listed = new Map<string, Conversation>();
  const fields = new Map<string, Partial<ConversationRow>>();
  const stale = new Map<string, "group" | "all">();
  const add = (key: string, more: Partial<ConversationRow>) => fields.set(key, { ...fields.get(key), ...more });
  for await (const page of pages(socket, "ListConversationSettings", { userId }, true)) {
    for (const { conversation, settings } of page.conversations) add(keyOfTarget(conversation), settingsOf(settings));
  }
  for await (const page of pages(socket, "ListConversations", { userId }, true)) {
    for (const each of page.conversations) {
      listed.set(keyOfTarget(each.conversation), each);
      add(keyOfTarget(each.conversation), settingsOf(each.settings));
    }
  }
  for await (const page of pages(socket, "ListUserGroups", { userId }, true)) {
    for (const { groupId, role, unavailable } of page.groups) {
      add(`g${groupId}`, { group: { role: roleOf(role), adminsOnly: false, revision: 0 } });
      stale.set(`g${groupId}`, unavailable ? "all" : "group");
    }
  }

  return () => {
    for (const [key, row] of fields) {
      model.update(key, { ...row, title: model.conversation(key).title ?? (key[0] === "g" ? "" : undefined) });
      model.store.set(STALE, key, stale.get(key));
      const conversation = listed.get(key);
      if (conversation) model.summarize(key, conversation);
    }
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
