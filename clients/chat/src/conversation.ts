// The application's handle on one conversation.

import { check, isBytes, isString, refOf, retained, userIdsOf } from "./arguments.js";
import { randomId } from "./async.js";
import type { EncryptionModule } from "./cipher.js";
import { serverNow } from "./clock.js";
import { closedError } from "./failures.js";
import type { LocalFiles } from "./files.js";
import { type Draft, FILES, idOf, OUTBOX, PREPARING } from "./records.js";
import { nextOrder } from "./snapshots.js";
import type { Store } from "./store.js";
import type { Tabs } from "./tabs.js";
import type { Content, Conversation, FileUri } from "./types.js";
import type { Views } from "./views.js";
import { bodyOf, utf8 } from "./wire.js";

const TYPING_INTERVAL_MS = 2_000;
const REACTION_BYTES_MAX = 128;
/** The end of the year 9999, which is the latest protobuf timestamp. */
const INDEFINITELY = 253_402_300_799_000;

export interface SendOptions {
  encryption: EncryptionModule | undefined;
  local: LocalFiles | undefined;
  sendFileNames: boolean;
  sendUnstored: boolean;
}

export function createConversation(
  key: string,
  userId: string,
  store: Store,
  views: Views,
  tabs: Tabs,
  { encryption, local, sendFileNames, sendUnstored }: SendOptions,
): Conversation {
  const id = idOf(key);
  const encrypts = () => Boolean(encryption?.encrypts(idOf(key)));
  let typingTime = -Infinity;
  /** Keeps a message behind an earlier one whose file is still being copied, encrypted or stored. */
  let lastEnqueued: Promise<unknown> = Promise.resolve();

  async function enqueue(id: string, { file, ...content }: Draft): Promise<void> {
    if (views.status.get().state === "closed") throw closedError();
    const { replyTo } = content.body;
    const quoted = typeof replyTo === "string" && store.entries(key).find(replyTo, userId);
    const body = quoted ? { ...content.body, replyTo: quoted.revision } : content.body;
    const row = { id, conversation: key, time: serverNow(store), order: nextOrder(store), ...content, body };
    if (!sendUnstored) return store.insert(row, file);
    store.set(FILES, id, file);
    store.set(OUTBOX, id, row);
  }

  function groupId(): string {
    check(id.groupId, "This conversation is not a group.");
    return id.groupId;
  }

  return {
    id,
    state: views.state(key),
    timeline: views.timeline(key),
    members: views.members(key),
    async send(content: string | Content<Blob | FileUri>) {
      const id = randomId();
      const parts = typeof content === "string" ? { text: content } : (content ?? {});
      const given = parts.file ? (local?.describe(parts.file) ?? (parts.file as Blob)) : undefined;
      const body = bodyOf(id, { ...parts, file: given }, sendFileNames);
      typingTime = -Infinity;
      const cipher = encrypts() ? encryption : undefined;
      // Only the hook reads a file that is to be encrypted. It may do so by the file's URI, which a slice lacks.
      const isForHook = cipher && given && !("close" in given);
      const file = isForHook ? given : given && retained(given);
      if (cipher || local || !sendUnstored) {
        if (local) store.set(PREPARING, id, true);
        const enqueued = lastEnqueued.then(async () => {
          if (local && file) await local.add(id, { body, file }, Boolean(cipher), (draft) => enqueue(id, draft));
          else await enqueue(id, cipher ? await cipher.conceal(body, file) : { body, file });
        });
        lastEnqueued = enqueued.catch(() => {}).then(() => store.set(PREPARING, id, undefined));
        await enqueued;
        if (sendUnstored) await store.flush();
      } else await Promise.all([enqueue(id, { body, file }), store.flush()]);
      return id;
    },
    quote: (message) => views.quote(key, refOf(message)),
    async react(message, value = "") {
      const isValid = isString(value) && utf8(value).length <= REACTION_BYTES_MAX;
      check(isValid, `A reaction is a string of at most ${REACTION_BYTES_MAX} bytes.`);
      await tabs.run("react", key, refOf(message), value);
      await store.flush();
    },
    listReactions: async (message, { pageToken = "" } = {}) =>
      tabs.run("listReactions", key, refOf(message), pageToken),
    async sendSilent(data, { memberId } = {}) {
      check(isBytes(data), "`data` must be a Uint8Array.");
      if (memberId !== undefined) check(groupId() && memberId, "`memberId` must be a user ID.");
      await tabs.run("sendSilent", key, randomId(), data, memberId, encrypts());
    },
    directory: () => tabs.run("directory", key),
    markRead() {
      const revision = views.snapshots.unmarked(key);
      if (revision) tabs.run("markRead", key, revision).catch(() => {});
    },
    typing() {
      if (Math.abs(Date.now() - typingTime) < TYPING_INTERVAL_MS) return;
      typingTime = Date.now();
      tabs.run("typing", key).catch(() => {});
    },
    async clear() {
      // A message that arrives meanwhile is kept.
      const newest = views
        .timeline(key)
        .get()
        .messages.filter(({ revision }) => revision)
        .at(-1);
      if (newest?.revision) await tabs.run("clear", key, newest.revision);
    },
    retry: (messageId) => tabs.run("retry", messageId),
    discard: (messageId) => tabs.run("discard", messageId),
    async edit(messageId, text) {
      check(isString(text), "`text` must be a string.");
      await tabs.run(encrypts() ? "editEncrypted" : "edit", key, messageId, text);
    },
    delete: (messageId, senderId = userId) => tabs.run("delete", key, messageId, senderId),
    loadOlder: () => tabs.run("loadOlder", key),
    async mute(until = INDEFINITELY) {
      check(Number(until) > Date.now(), "`until` must be a time in the future, not a duration.");
      await tabs.run("mute", key, Math.min(Number(until), INDEFINITELY));
    },
    unmute: () => tabs.run("mute", key, undefined),
    setDisappearAfter: (milliseconds) => tabs.run("setDisappearAfter", key, milliseconds || undefined),
    updateGroup: async ({ title, adminsOnly }) => tabs.run("updateGroup", groupId(), { title, adminsOnly }),
    addMembers: async (userIds) => tabs.run("addMembers", groupId(), userIdsOf(userIds)),
    removeMembers: async (userIds) => tabs.run("removeMembers", groupId(), userIdsOf(userIds)),
    setRole: async (memberId, role) => tabs.run("setRole", groupId(), memberId, role),
    leave: async () => tabs.run("leave", groupId()),
    deleteGroup: async () => tabs.run("deleteGroup", groupId()),
  };
}
