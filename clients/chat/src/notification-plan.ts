// Compares a device's notifications with the user's unread conversations.
import { check } from "./arguments.js";
import { ignoring } from "./failures.js";
import { hasDisappeared, isOtherAccount, type JsonEntry, type Lookup, lookups, previewOf } from "./lookups.js";
import type { ConnectOptions, Message } from "./types.js";

const PAGE_SIZE = 50;
const PLACEHOLDER = "kvraft-placeholder";

/** The notification of a conversation. It is plain data: store it with the platform's notification. */
export interface ChatNotification {
  /** Identifies the conversation. A notification replaces the one with the same tag. */
  readonly tag: string;
  /** The recipient. */
  readonly userId?: string;
  /** The other user of a direct conversation. */
  readonly peerId?: string;
  /** The group. A test notification and a placeholder have neither this nor `peerId`. */
  readonly groupId?: string;
  /** The contact's name or the group's title, or else the ID. Empty without a conversation. */
  readonly title: string;
  /** The unread messages. 0 in the placeholder of `mustShow`, for which you show a text such as "No new messages". */
  readonly count: number;
  /** The revision of the newest unread message, which the next fields describe. */
  readonly revision?: number;
  /** Its sender. */
  readonly senderId?: string;
  /** The sender's name in the contacts, or else the ID. */
  readonly senderName?: string;
  /** The kind of content. Unset if the message is encrypted, is not in the history, or could not be fetched. */
  readonly type?: Message["type"];
  /** The text or caption, or empty. Like the names, it is untrusted: never render it as HTML. */
  readonly text: string;
  /** When the message disappears. Have the platform remove the notification then, if it can. */
  readonly disappearTime?: number;
  /** Whether the message has no history or was scheduled. Only a call without a push closes its notification. */
  readonly unlisted?: boolean;
  /** Whether to show it without sound or vibration, because it announces nothing new. */
  readonly silent: boolean;
}

/** Options of {@link planNotifications}. */
export interface NotificationOptions extends Pick<ConnectOptions, "url" | "getToken"> {
  /** The notifications on the screen, from earlier plans. Other values are ignored. */
  shown?: readonly ChatNotification[];
  /** The user who is logged in. With it, a push for another account reveals no sender even while the gateway is unreachable. */
  userId?: string;
  /** Whether to show every unread conversation, including dismissed ones. Set it after pushes were lost. */
  all?: boolean;
  /** The most notifications to keep, newest first. Some Android devices refuse more than 24. Default: no limit. */
  limit?: number;
  /** Whether `show` must not be empty. Default: true for a push in a service worker, as browsers require. */
  mustShow?: boolean;
}

/** The changes to a device's notifications. */
export interface NotificationPlan {
  /** The notifications to show or replace. */
  readonly show: readonly ChatNotification[];
  /** The tags of those to close. */
  readonly close: readonly string[];
  /** The push's badge count. Unset if it has none, or is for another account. */
  readonly badge?: number;
  /** Why something could not be fetched. The notifications concerned have no text. */
  readonly error?: unknown;
}

type Target = Pick<ChatNotification, "peerId" | "groupId">;
interface Summary extends Target {
  lastEntry?: JsonEntry;
  unreadCount?: string;
  readRevision?: string;
  unavailable?: boolean;
  settings?: { muteUntil?: string };
}

const targetOf = ({ peerId, groupId }: Target): Target => (groupId ? { groupId } : { peerId });
const hasTarget = ({ peerId, groupId }: Target) => Boolean(peerId || groupId);
const looksOf = (each?: ChatNotification) =>
  JSON.stringify([each?.title, each?.count, each?.revision, each?.senderName, each?.type, each?.text]);

/**
 * Returns the notifications to show and to close, so that each unread, unmuted conversation has one. Call it with the
 * data of every push from `kvraft push`, one at a time, and with `undefined` after the user has read messages in the app.
 * A dismissed notification returns only with a new message.
 *
 * It works in a service worker or a background handler, renews a refused token as `connect` does, and takes at most 8 s.
 */
export async function planNotifications(
  data: Readonly<Record<string, unknown>> | undefined,
  options: NotificationOptions = {},
): Promise<NotificationPlan> {
  const push = (data ?? {}) as Record<string, string | undefined>;
  const { limit = Infinity, mustShow = data && "ServiceWorkerGlobalScope" in globalThis } = options;
  check(limit >= 1, "`limit` must be at least 1.");
  const shown = (options.shown ?? []).filter((each) => each?.tag);
  const userId = push.userId ?? options.userId ?? shown.find((each) => each.userId)?.userId;
  check(userId || !options.all, "`all` needs a push or `userId`.");
  const own = shown.filter((each) => each.userId === userId || each.tag === PLACEHOLDER);
  const reader = new Reader(lookups(options), userId);
  let isOwn = userId === (options.userId ?? userId);
  const current = isOwn ? await reader.notifications(push, own.filter(hasTarget), options.all) : [];
  isOwn &&= !reader.isRefused;

  const wanted = (isOwn ? current : [])
    .sort((a, b) => Number(a.silent) - Number(b.silent) || (b.revision ?? 0) - (a.revision ?? 0))
    .slice(0, limit);
  const show = wanted.filter((each) => looksOf(each) !== looksOf(own.find(({ tag }) => tag === each.tag)));
  const isTest = Boolean(isOwn && push.messageId && !push.revision);
  const placeholder = { tag: PLACEHOLDER, title: "", text: "", count: Number(isTest), silent: !isTest };
  if (isTest) show.push(placeholder);
  if (mustShow && !show.length) show.push({ ...(wanted[0] ?? placeholder), silent: true });
  const kept = new Set([...wanted, ...show].map(({ tag }) => tag));
  return {
    show,
    close: own.map(({ tag }) => tag).filter((tag) => !kept.has(tag)),
    badge: isOwn && push.unreadCount ? Number(push.unreadCount) : undefined,
    error: reader.error,
  };
}

/** Reads the current notifications of one user. */
class Reader {
  readonly #call: Lookup;
  readonly #userId: string | undefined;
  readonly #summaries = new Map<string, Summary>();
  #hasAllSummaries = false;
  error: unknown;
  isRefused = false;

  constructor(call: Lookup, userId: string | undefined) {
    this.#call = call;
    this.#userId = userId;
  }

  async notifications(
    push: Record<string, string | undefined>,
    shown: ChatNotification[],
    all = false,
  ): Promise<ChatNotification[]> {
    const known = new Map<string, ChatNotification>();
    for (const each of shown)
      known.set(each.tag, { ...each, silent: true, unlisted: each.unlisted && Boolean(push.userId) });
    if (push.revision) {
      const { senderId, groupId } = push;
      const pushed = this.#blank({ peerId: senderId, groupId });
      const [old, revision, unlisted] = [known.get(pushed.tag), Number(push.revision), Boolean(push.unlisted)];
      const isNew = unlisted ? revision !== old?.revision : revision > (old?.revision ?? 0);
      const senderName = senderId === old?.senderId ? old?.senderName : undefined;
      if (isNew) known.set(pushed.tag, { ...pushed, ...old, senderId, senderName, revision, unlisted, silent: false });
    }
    if (all || known.size > 1) await this.#list(all).catch((error) => this.#fail(error));
    for (const [tag, summary] of all ? this.#summaries : []) if (!known.has(tag)) known.set(tag, this.#blank(summary));
    const refresh = async (old: ChatNotification) => {
      // The old text may have been deleted, so it does not survive a failure.
      const bare = { ...old, type: undefined, text: "", disappearTime: undefined };
      const found = await this.#refresh(bare, Boolean(push.revision)).catch((error) => this.#fail(error) ?? bare);
      return found && !this.isRefused ? [await this.#named(found, old)] : [];
    };
    return (await Promise.all([...known.values()].map(refresh))).flat();
  }

  #fail(error: unknown): undefined {
    this.error ??= error;
    this.isRefused ||= isOtherAccount(error);
  }

  #blank(target: Target): ChatNotification {
    const [userId, { peerId, groupId }] = [this.#userId, target];
    const tag = JSON.stringify([userId, groupId ? `g${groupId}` : `u${peerId}`]);
    return { tag, userId, ...targetOf(target), title: "", count: 1, text: "", silent: true };
  }

  #history<T>(method: string, fields: object): Promise<T & { nextPageToken?: string }> {
    return this.#call(`HistoryService/${method}`, { userId: this.#userId, ...fields });
  }

  /** Reads the most recent conversations with one call, or all. */
  async #list(all: boolean): Promise<void> {
    let pageToken: string | undefined;
    do {
      const page = await this.#history<{ conversations?: Summary[] }>("ListConversations", {
        pageSize: PAGE_SIZE,
        pageToken,
      });
      for (const each of page.conversations ?? []) this.#summaries.set(this.#blank(each).tag, each);
      pageToken = page.nextPageToken;
    } while (all && pageToken);
    this.#hasAllSummaries = !pageToken;
  }

  async #summary(old: ChatNotification): Promise<Summary | undefined> {
    if (this.#hasAllSummaries || this.#summaries.has(old.tag)) return this.#summaries.get(old.tag);
    const request = { ...targetOf(old), omitReadMarkers: true };
    const response = this.#history<{ conversation: Summary }>("GetConversation", request);
    return (await response.catch(ignoring("CONVERSATION_NOT_FOUND")))?.conversation;
  }

  /** Returns nothing if the conversation is read or muted. */
  async #refresh(old: ChatNotification, isAlert: boolean): Promise<ChatNotification | undefined> {
    const summary = (await this.#summary(old)) ?? {};
    if (Date.parse(summary.settings?.muteUntil ?? "") > Date.now()) return undefined;
    let count = Number(summary.unreadCount ?? 0);
    if (old.unlisted || (count && summary.unavailable)) return { ...old, count: count || 1 };
    const isMessage = ({ deleted, message }: JsonEntry) => !deleted && message.contentType !== "CONTENT_TYPE_EVENT";
    let entries = summary.lastEntry ? [summary.lastEntry] : [];
    while (count && entries.length) {
      for (const entry of entries.filter(isMessage)) {
        const revision = Number(entry.revision);
        if (!count || revision <= Number(summary.readRevision ?? 0)) return undefined;
        const disappearTime = Date.parse(entry.message.disappearTime ?? "") || undefined;
        // A message that has overtaken its own push is announced now.
        const silent = old.silent && revision <= (old.revision ?? Infinity);
        if (!hasDisappeared(entry)) return { ...old, ...previewOf(entry), count, revision, disappearTime, silent };
        // This device's clock may be ahead. Otherwise an update follows.
        if (isAlert) return { ...old, ...previewOf(entry), count, revision, silent };
        count--;
      }
      const request = { ...targetOf(old), fromRevision: entries.at(-1)!.revision, pageSize: PAGE_SIZE };
      entries = (await this.#history<{ entries?: JsonEntry[] }>("ListHistory", request)).entries ?? [];
    }
    return undefined;
  }

  /** Reads the names again only for another message, so that a push costs few calls. */
  async #named(found: ChatNotification, old: ChatNotification): Promise<ChatNotification> {
    if (found.silent && found.title && found.senderId === old.senderId) return found;
    const { userId, peerId, groupId, senderId } = found;
    const contactId = peerId ?? senderId;
    type Names = { contact?: { displayName?: string }; group?: { title?: string } };
    const read = (method: string, request: object) => this.#call<Names>(method, request).catch((): Names => ({}));
    const [person, team] = await Promise.all([
      contactId ? read("ContactService/GetContact", { userId, contactId }) : undefined,
      groupId ? read("GroupService/GetGroup", { groupId }) : undefined,
    ]);
    const name = person?.contact?.displayName;
    const title = (groupId ? team?.group?.title : name) || found.title || (groupId ?? peerId ?? "");
    return { ...found, title, senderName: name || senderId };
  }
}
