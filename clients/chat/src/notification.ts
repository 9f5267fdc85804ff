// Fetches the message that a push announces.
import { isOtherAccount, type JsonEntry, lookups, previewOf } from "./lookups.js";
import type { ConnectOptions, Message } from "./types.js";

/** What to show for a push notification. */
export interface NotificationContent {
  /** The same for every repetition of the notification, so that it can replace the first. */
  readonly tag: string;
  /** The sender. Unset in a test notification, and for an account that is not logged in. */
  readonly senderId?: string;
  /** The group, for a group message. */
  readonly groupId?: string;
  /** The kind of content. Unset if the message is encrypted, is not in the history, or could not be fetched. */
  readonly type?: Message["type"];
  /** The text or caption, or empty. It is untrusted: never render it as HTML. */
  readonly text: string;
  /** Why the message could not be fetched. */
  readonly error?: unknown;
}

/**
 * Returns what to show for the data of a notification from `kvraft push`, or `undefined` for a deleted message or a
 * badge update. Call it in a service worker or a background handler: it leaves the app's connection alone,
 * acknowledges nothing and uses no encryption state. After a failure or 8 s, it returns the sender without the text.
 * {@link planNotifications} also groups and closes notifications.
 */
export async function fetchNotification(
  data: Readonly<Record<string, unknown>>,
  options: Pick<ConnectOptions, "url" | "getToken"> = {},
): Promise<NotificationContent | undefined> {
  const { userId, senderId, groupId, messageId, revision } = data as Record<string, string | undefined>;
  const known = {
    tag: JSON.stringify([userId, groupId ?? senderId, revision ?? messageId]),
    senderId,
    groupId,
    text: "",
  };
  if (!revision) return messageId ? known : undefined;
  const call = lookups(options);
  const conversation = groupId ? { groupId } : { peerId: senderId };
  const request = { userId, ...conversation, fromRevision: Number(revision) + 1, pageSize: 1 };
  try {
    const entry = (await call<{ entries?: JsonEntry[] }>("HistoryService/ListHistory", request)).entries?.[0];
    if (entry?.revision !== revision) return known;
    return entry.deleted ? undefined : { ...known, ...previewOf(entry) };
  } catch (error) {
    // An app without `getToken` is always refused.
    return options.getToken && isOtherAccount(error) ? { tag: known.tag, text: "", error } : { ...known, error };
  }
}
