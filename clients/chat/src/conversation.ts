// The application's handle on one conversation.

import { check, isBytes, isString, refOf, retained, userIdsOf } from "./arguments.js";
import { randomId } from "./async.js";
import type { EncryptionModule } from "./cipher.js";
import { serverNow } from "./clock.js";
import { changeOptions } from "./commands.js";
import { closedError } from "./failures.js";
import type { LocalFiles } from "./files.js";
import { type Draft, idOf, type OutboxRow, PREPARING } from "./records.js";
import { nextOrder } from "./snapshots.js";
import type { Store } from "./store.js";
import type { Tabs } from "./tabs.js";
import type { Content, Conversation, FileUri } from "./types.js";
import type { Unsent } from "./unsent.js";
import type { Views } from "./views.js";
import { bodyOf, checkPayload, utf8 } from "./wire.js";

const TYPING_INTERVAL_MS = 2_000;
const REACTION_BYTES_MAX = 128;
/** The end of the year 9999, which is the latest protobuf timestamp. */
const INDEFINITELY = 253_402_300_799_000;

export interface SendOptions {
  encryption: EncryptionModule | undefined;
  local: LocalFiles | undefined;
  sendFileNames: boolean;
  /** Set if the chat has no storage, so that only the server can keep a message. */
  unsent: Unsent | undefined;
}

export function createConversation(
  key: string,
  userId: string,
  store: Store,
  views: Views,
  tabs: Tabs,
  { encryption, local, sendFileNames, unsent }: SendOptions,
): Conversation {
  const id = idOf(key);
  const encrypts = () => Boolean(encryption?.encrypts(idOf(key)));
  const mustBeSent = Boolean(unsent);
  let typingTime = -Infinity;
  /** Keeps a message behind an earlier one whose file is still being copied or encrypted. */
  let lastEnqueued: Promise<unknown> = Promise.resolve();

  function rowOf(id: string, content: Omit<Draft, "file">): OutboxRow {
    const { replyTo } = content.body;
    const quoted = typeof replyTo === "string" && store.entries(key).find(replyTo, userId);
    const body = quoted ? { ...content.body, replyTo: quoted.revision } : content.body;
    return { id, conversation: key, time: serverNow(store), order: nextOrder(store), ...content, body };
  }

  async function enqueue(id: string, { file, ...content }: Draft): Promise<void> {
    if (views.status.get().state === "closed") throw closedError();
    await store.insert(() => rowOf(id, content), file);
  }

  /** Puts a new message into the outbox, and returns its ID. */
  async function add(content: string | Content<Blob | FileUri>): Promise<string> {
    const id = randomId();
    const parts = typeof content === "string" ? { text: content } : (content ?? {});
    const given = parts.file ? (local?.describe(parts.file) ?? (parts.file as Blob)) : undefined;
    const body = bodyOf(id, { ...parts, file: given }, sendFileNames);
    typingTime = -Infinity;
    const cipher = encrypts() ? encryption : undefined;
    // Only the hook reads a file that is to be encrypted. It may do so by the file's URI, which a slice lacks.
    const isForHook = cipher && given && !("close" in given);
    const file = isForHook ? given : given && retained(given);
    const prepare = async () => {
      if (local && file) await local.add(id, { body, file }, Boolean(cipher), (draft) => enqueue(id, draft));
      else await enqueue(id, cipher ? await cipher.conceal(body, file) : { body, file });
    };
    const enqueued = cipher || local ? lastEnqueued.then(prepare) : prepare();
    store.set(PREPARING, id, true);
    lastEnqueued = enqueued.catch(() => {}).then(() => store.set(PREPARING, id, undefined));
    await enqueued;
    return id;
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
    send(content: string | Content<Blob | FileUri>) {
      const added = add(content);
      if (!unsent) return added;
      const delivered = added.then((id) => unsent.deliverOne(id).then(() => id));
      // A caller that does not wait learns of a failed delivery from the message's status.
      added.then(
        () => delivered.catch(() => {}),
        () => {},
      );
      return delivered;
    },
    quote: (message) => views.quote(key, refOf(message)),
    async react(message, value = "") {
      const isValid = isString(value) && utf8(value).length <= REACTION_BYTES_MAX;
      check(isValid, `A reaction is a string of at most ${REACTION_BYTES_MAX} bytes.`);
      await tabs.run("react", key, refOf(message), value);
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
      checkPayload(utf8(text));
      await tabs.run("edit", key, messageId, text, encrypts(), changeOptions(mustBeSent));
    },
    delete: (messageId, senderId = userId) => tabs.run("delete", key, messageId, senderId, changeOptions(mustBeSent)),
    loadOlder: () => tabs.run("loadOlder", key),
    async mute(until = INDEFINITELY) {
      check(Number(until) > Date.now(), "`until` must be a time in the future, not a duration.");
      await tabs.run("mute", key, Math.min(Number(until), INDEFINITELY), changeOptions(mustBeSent));
    },
    unmute: () => tabs.run("mute", key, undefined, changeOptions(mustBeSent)),
    setDisappearAfter: (milliseconds) => tabs.run("setDisappearAfter", key, milliseconds || undefined),
    updateGroup: async ({ title, adminsOnly, open }) => tabs.run("updateGroup", groupId(), { title, adminsOnly, open }),
    addMembers: async (userIds) => tabs.run("addMembers", groupId(), userIdsOf(userIds)),
    removeMembers: async (userIds) => tabs.run("removeMembers", groupId(), userIdsOf(userIds)),
    setRole: async (memberId, role) => tabs.run("setRole", groupId(), memberId, role),
    leave: async () => tabs.run("leave", groupId()),
    deleteGroup: async () => tabs.run("deleteGroup", groupId()),
  };
}
