// The reads that complete one conversation or the account. Each applies its response, and then calls `replay`.
import { ChatError } from "./errors.js";
import { ignoring } from "./failures.js";
import { BlockScope } from "./gen/kvraft/v1/contact_pb.js";
import type { ConversationChange, HistoryEntry } from "./gen/kvraft/v1/history_pb.js";
import { CONTACTS, CONTACTS_CURSOR, MEMBERS, messagesOf, PRIVACY, STALE } from "./records.js";
import { listMembers, NOT_A_MEMBER, pages, type Session } from "./session.js";
import { spanOf } from "./spans.js";
import { keyOfTarget, targetOf, VISIBILITIES } from "./wire.js";

const HISTORY_PAGE_SIZE = 50;
/** A timeline that lacks more entries than this starts again at the newest ones. */
const MISSED_ENTRIES_MAX = 1_000;

/** Reads the plaintexts of consecutive entries and of `single` ones, before they are applied. */
export async function readPlaintexts(
  { socket, model }: Session,
  key: string,
  entries: HistoryEntry[],
  single: HistoryEntry[] = [],
): Promise<void> {
  const runs = [entries, ...single.map((entry) => [entry])];
  await model.store.readPlaintexts(
    key,
    runs.flatMap((run) => spanOf(run.map(({ revision }) => Number(revision)))),
  );
  if (!socket.isOpen) throw await socket.closed;
}

/** Turns a reset that is only due to the number of changes into a change that keeps the timeline. */
export async function withoutReset(session: Session, change: ConversationChange): Promise<ConversationChange> {
  const { socket, model, userId } = session;
  const key = keyOfTarget(change.target);
  const { from } = model.conversation(key);
  const fromRevision = change.entries[0]?.revision;
  if (change.unchangedThroughRevision === undefined || from === undefined || !fromRevision) return change;
  const known = Math.max(Number(change.unchangedThroughRevision), from - 1);
  const older: HistoryEntry[] = [];
  let missed = 0;
  for await (const { entries } of pages(socket, "ListHistory", { userId, conversation: targetOf(key), fromRevision })) {
    const unknown = entries.filter(({ revision }) => revision > known);
    older.push(...unknown);
    if (unknown.length < entries.length) break;
    missed += unknown.filter(({ revision }) => !model.store.get(messagesOf(key), String(revision))).length;
    if (missed > MISSED_ENTRIES_MAX) return change;
  }
  return { ...change, resetTimeline: false, entries: older.reverse().concat(change.entries) };
}

/** Loads the page before the entries that the device has. */
export async function loadPage(session: Session, key: string, replay: () => void): Promise<void> {
  const { socket, model, userId } = session;
  await model.store.open([key]);
  const { from } = model.conversation(key);
  if (from === 0) return;
  const request = { userId, conversation: targetOf(key), fromRevision: BigInt(from ?? 0), pageSize: HISTORY_PAGE_SIZE };
  for await (const { entries, nextPageToken } of pages(socket, "ListHistory", request)) {
    await readPlaintexts(session, key, entries);
    model.addOlder(key, entries, !nextPageToken);
    replay();
    if (entries.length) break;
  }
}

/** Reads one entry before those that the device has, for a reply that quotes it. */
export async function loadQuoted(session: Session, key: string, revision: number, replay: () => void): Promise<void> {
  const { socket, model, userId } = session;
  await model.store.open([key]);
  const request = { userId, conversation: targetOf(key), fromRevision: BigInt(revision + 1), pageSize: 1 };
  let found: HistoryEntry | undefined;
  try {
    for await (const { entries } of pages(socket, "ListHistory", request)) {
      found = entries[0];
      if (found) break;
    }
  } catch (error) {
    ignoring(...NOT_A_MEMBER)(error);
  }
  if (found) await readPlaintexts(session, key, [found]);
  model.addQuoted(key, revision, Number(found?.revision) === revision ? found : undefined);
  replay();
}

/** Loads what a timeline needs when it is first shown: a page, and the read markers. */
export async function open(session: Session, key: string, replay: () => void): Promise<void> {
  const { socket, model, userId } = session;
  await model.store.open([key]);
  // An ID that cannot exist has an empty conversation. A message to it fails with the reason.
  const found = await socket
    .call("GetConversation", { userId, conversation: targetOf(key) })
    .catch(ignoring("CONVERSATION_NOT_FOUND", "INVALID_ARGUMENT", ...NOT_A_MEMBER));
  if (found) await loadPage(session, key, replay);
  else {
    model.addOlder(key, [], true);
    replay();
  }
  model.addMarkers(key, found?.readMarkers ?? []);
  model.update(key, { loaded: true, lacksMarkers: found?.readMarkersIncomplete || undefined });
}

/** Loads the read markers that may be missing. It fails while some are still unavailable. */
export async function loadMarkers({ socket, model, userId }: Session, key: string): Promise<void> {
  const found = await socket
    .call("GetConversation", { userId, conversation: targetOf(key) })
    .catch(ignoring("CONVERSATION_NOT_FOUND", ...NOT_A_MEMBER));
  model.addMarkers(key, found?.readMarkers ?? []);
  if (found?.readMarkersIncomplete) throw new ChatError("NO_LEADER", "A cell is unavailable.", { retryAfterMs: 1 });
  model.update(key, { lacksMarkers: undefined });
}

/** Reads a group's fields and the user's role. Only Synchronize reports the role in a channel. */
export async function loadGroup({ socket, model, userId }: Session, key: string): Promise<void> {
  if (!model.conversation(key).group) return;
  const groupId = key.slice(1);
  const { group } = (await socket.call("GetGroup", { groupId }).catch(ignoring(...NOT_A_MEMBER))) ?? {};
  if (!group) return;
  const members = group.broadcast ? [] : await listMembers(socket, groupId).catch(ignoring(...NOT_A_MEMBER));
  const membership = members?.find((member) => member.userId === userId) ?? model.conversation(key).group;
  if (membership) model.setGroup(key, group, membership.role);
}

/** Reads a `STALE` conversation again. */
export async function refresh(session: Session, key: string, replay: () => void): Promise<void> {
  const { socket, model, userId } = session;
  await loadGroup(session, key);
  await model.store.open([key]);
  const found = await socket
    .call("GetConversation", { userId, conversation: targetOf(key), omitReadMarkers: true })
    .catch(ignoring("CONVERSATION_NOT_FOUND", ...NOT_A_MEMBER));
  if (found?.conversation?.lastEntry) await readPlaintexts(session, key, [found.conversation.lastEntry]);
  if (found?.conversation) model.summarize(key, found.conversation);
  else {
    model.addOlder(key, [], true);
    model.update(key, { unread: 0 });
  }
  replay();
  const { from = 0 } = model.conversation(key);
  if (!model.messages(key).some(({ revision }) => revision >= from)) await loadPage(session, key, replay);
  model.store.set(STALE, key, undefined);
}

export async function loadMembers({ socket, model }: Session, key: string): Promise<void> {
  const { revision = 0 } = model.conversation(key).group ?? {};
  const members = (await listMembers(socket, key.slice(1)).catch(ignoring(...NOT_A_MEMBER))) ?? [];
  model.store.set(MEMBERS, key, { revision, members: members.map(({ userId, role }) => ({ userId, role })) });
}

/** Reads the changes to the contacts, or all contacts if the server no longer has those. */
export async function loadContacts(session: Session): Promise<void> {
  const { socket, userId } = session;
  const { store } = session.model;
  const since = store.get(CONTACTS_CURSOR);
  const changes = new Map<string, string | undefined>();
  if (since === undefined) for (const contactId of store.rows(CONTACTS).keys()) changes.set(contactId, undefined);
  let cursor = 0;
  try {
    const sinceRevision = since === undefined ? undefined : BigInt(since);
    for await (const page of pages(socket, "ListContacts", { userId, sinceRevision })) {
      for (const contactId of page.deletedIds) changes.set(contactId, undefined);
      for (const { contactId, displayName } of page.contacts) changes.set(contactId, displayName);
      cursor = Number(page.syncRevision);
    }
  } catch (error) {
    if (since === undefined) throw error;
    ignoring("RESYNC_REQUIRED")(error);
    store.set(CONTACTS_CURSOR, "", undefined);
    return loadContacts(session);
  }
  for (const [contactId, name] of changes) store.set(CONTACTS, contactId, name);
  store.set(CONTACTS_CURSOR, "", cursor);
}

export async function loadPrivacy({ socket, model, userId }: Session): Promise<void> {
  const [blocked, blockedInGroups]: [string[], string[]] = [[], []];
  for await (const page of pages(socket, "ListBlockedUsers", { userId })) {
    for (const { userId, scope } of page.blockedUsers) {
      blocked.push(userId);
      if (scope === BlockScope.DIRECT_AND_GROUPS) blockedInGroups.push(userId);
    }
  }
  const { settings } = await socket.call("GetUserSettings", { userId });
  const presenceVisibility = VISIBILITIES[(settings?.presenceVisibility ?? 0) - 1] ?? "everyone";
  model.store.set(PRIVACY, "", { blocked, ...(blockedInGroups.length && { blockedInGroups }), presenceVisibility });
}
