// Counts the messages that the device's queue has dropped and that history may lack, until the application dismisses them.
import type { Message } from "./gen/kvraft/v1/message_pb.js";
import { idOf, LOSSES } from "./records.js";
import type { Store } from "./store.js";
import type { LostMessages } from "./types.js";
import { keyOfTarget } from "./wire.js";

/** The key of the losses whose conversation the server does not name. */
const ANY = "*";

/** Records what a `synchronize` event reports. The queue has one event per conversation, which it may deliver again. */
export function recordLosses(store: Store, { messageId: eventId, event }: Message): void {
  if (event?.event.case !== "synchronize" || !event.event.value.lostMessages) return;
  const { conversation, lostMessages } = event.event.value;
  const key = conversation.case ? keyOfTarget(conversation) : ANY;
  const known = store.get(LOSSES, key);
  if (known?.eventId !== eventId)
    store.set(LOSSES, key, { eventId, count: (known?.count ?? 0) + Number(lostMessages) });
}

/** Keeps a count that has grown since the application has shown it. */
export function dismissLosses(store: Store, key: string, shownCount: number): void {
  if (store.get(LOSSES, key)?.count === shownCount) store.set(LOSSES, key, undefined);
}

export function listLosses(store: Store): LostMessages[] {
  const losses = Array.from(store.rows(LOSSES), ([key, { count }]) => ({
    key,
    conversation: key === ANY ? undefined : idOf(key),
    count,
  }));
  return losses.sort((a, b) => (a.key < b.key ? -1 : 1));
}
