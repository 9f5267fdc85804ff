// What the application can ask of the leading tab. Arguments and results are structured-cloneable.
//
// Every command except `call` is safe to repeat, as happens after a reconnect or when another tab takes over.
// A tab can stay open across an upgrade, so a command keeps its name, and new arguments are last and optional.
import { base64Encode } from "@bufbuild/protobuf/wire";
import { check } from "./arguments.js";
import { backoff, randomId } from "./async.js";
import { changeOfMessage, messageGone, nextPosition, withText } from "./changes.js";
import { checkNoChannel, postRefusal } from "./channels.js";
import type { Engine, Link } from "./engine.js";
import { ChatError } from "./errors.js";
import { asChatError, errorOfRow, ignoring, inDoubt, mayBeApplied, storageError } from "./failures.js";
import { BlockScope } from "./gen/kvraft/v1/contact_pb.js";
import type { Group } from "./gen/kvraft/v1/group_pb.js";
import { ContentType } from "./gen/kvraft/v1/message_pb.js";
import { isLoggedOut, revocationOf } from "./logout.js";
import { dismissLosses } from "./losses.js";
import { isWrite, type Method, type RequestOf } from "./methods.js";
import { plaintextOf } from "./plaintexts.js";
import {
  entryId,
  idOf,
  isEncrypted,
  LOCAL_FILE,
  type MessageRow,
  type NewChange,
  OUTBOX,
  type OutboxRow,
  type Plaintext,
  PUSH,
  plaintextsOf,
  type Ref,
  type RequestRow,
  STALE,
  STATUS,
  UNSENT_CHANGES,
  UNSENT_REACTIONS,
  UNSENT_READS,
  UNSENT_REQUESTS,
} from "./records.js";
import { listMembers, readDirectory } from "./session.js";
import { nextOrder } from "./snapshots.js";
import type { Directory, PresenceVisibility, PushToken, ReactionPage, Role } from "./types.js";
import {
  destinationOf,
  ROLES,
  silentTo,
  TYPING_PAYLOAD,
  targetOf,
  textOf,
  timeOf,
  utf8,
  VISIBILITIES,
} from "./wire.js";

const TIMEOUT_MS = 10_000;

/** Returns the options of a new change. `mustBeSent`: the chat has no storage, so only the server can keep it. */
export const changeOptions = (mustBeSent = false) => ({ id: randomId(), mustBeSent });

/** Whether the server may have a message of the outbox, or is about to. */
const mayHaveArrived = ({ isInDoubt, attemptTime, error }: OutboxRow) => Boolean(isInDoubt || (attemptTime && !error));

export class Commands {
  readonly #engine: Engine;

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  reconnect(): void {
    this.#engine.reconnect();
  }

  retryNow(isNewNetwork: boolean): void {
    this.#engine.retryNow(isNewNetwork);
  }

  retry(id: string): void {
    const { store } = this.#engine.model;
    const row = store.get(OUTBOX, id);
    if (!row?.error) return;
    const { reason } = row.error;
    // The server deletes a file that no message has referenced for a day.
    const mustUpload = reason === "MEDIA_NOT_FOUND" && row.body.media && this.#engine.files.unsent(id);
    const body = mustUpload ? { ...row.body, media: { ...row.body.media!, uri: LOCAL_FILE + id } } : row.body;
    store.set(OUTBOX, id, { ...row, body, order: nextOrder(store), attemptTime: undefined, error: undefined });
  }

  discard(id: string): void {
    const { model } = this.#engine;
    const row = model.store.get(OUTBOX, id);
    model.dequeue(id);
    for (const change of row ? model.store.rows(UNSENT_CHANGES).values() : []) {
      if (change.type === "edit" && change.messageId === id) model.store.set(UNSENT_CHANGES, change.id, undefined);
    }
    if (!row?.attemptTime && !row?.isInDoubt) return;
    model.store.set(OUTBOX, id, {
      ...row,
      body: { contentType: 0, payload: "" },
      discarded: true,
      error: undefined,
      secret: undefined,
      sealed: undefined,
    });
  }

  markRead(key: string, revision: number): void {
    const { model } = this.#engine;
    if (revision <= model.conversation(key).readThrough) return;
    model.update(key, { readThrough: revision, unread: 0 });
    model.store.set(UNSENT_READS, key, revision);
  }

  dismissLosses(key: string, shownCount: number): void {
    dismissLosses(this.#engine.model.store, key, shownCount);
  }

  async react(key: string, ref: Ref, value: string): Promise<void> {
    const { store, userId } = this.#engine.model;
    checkNoChannel(this.#engine.model.conversation(key), "reactions");
    if (!store.isOpen(key)) await store.open([key]);
    const queued = store.get(OUTBOX, String(ref));
    if (queued?.conversation === key) store.set(OUTBOX, queued.id, { ...queued, reaction: value });
    else {
      const row = store.entries(key).find(ref, userId);
      if (!row?.body) throw new ChatError("MESSAGE_NOT_FOUND", "The timeline has no such message.");
      const reactionKey = this.#plaintext(key, row)?.reactionKey;
      store.set(UNSENT_REACTIONS, entryId(key, row.revision), { value, reactionKey });
    }
    // The outbox may already be sending it.
    if (!(await store.flush())) throw inDoubt(storageError("the reaction is only in memory"));
  }

  async listReactions(key: string, ref: Ref, pageToken: string): Promise<ReactionPage> {
    const { store, userId } = this.#engine.model;
    checkNoChannel(this.#engine.model.conversation(key), "reactions");
    await store.open([key]);
    const revision = typeof ref === "number" ? ref : store.entries(key).find(ref, userId)?.revision;
    if (!revision) return { reactions: [] };
    const request = { userId, conversation: targetOf(key), revision: BigInt(revision), pageToken };
    const page = await this.#online(({ socket }) => socket.call("ListReactions", request));
    await store.readPlaintexts(key, [[revision, revision]]);
    const row = store.entries(key).find(revision, userId);
    const { reactionKey } = (row ? this.#plaintext(key, row) : store.get(plaintextsOf(key), String(revision))) ?? {};
    const reactions = [];
    for (const { userId, value: bytes } of page.reactions) {
      const value = reactionKey ? await this.#engine.encryption?.decryptReaction(bytes, reactionKey) : textOf(bytes);
      if (value) reactions.push({ userId, value });
    }
    return { reactions, nextPageToken: page.nextPageToken || undefined };
  }

  /** `mustEncrypt` is the calling tab's choice, whose options may differ. */
  async sendSilent(
    key: string,
    messageId: string,
    payload: Uint8Array,
    memberId: string | undefined,
    mustEncrypt: boolean,
  ): Promise<void> {
    const conversation = this.#engine.model.conversation(key);
    const encrypts = mustEncrypt || Boolean(this.#engine.encryption?.encrypts(idOf(key)));
    if (memberId) checkNoChannel(conversation, "messages between its members");
    const refusal = postRefusal(conversation, encrypts);
    if (refusal) throw refusal;
    if (encrypts) {
      const body = { contentType: ContentType.OPAQUE, payload: base64Encode(payload) };
      return this.#request(messageId, {
        id: messageId,
        conversation: key,
        memberId,
        secret: { body, reactionKey: "" },
      });
    }
    await this.#online(({ socket, userId: senderId, deviceId: senderDeviceId }) => {
      const message = { messageId, senderId, senderDeviceId, payload, ...silentTo(key, memberId) };
      return socket.call("SendMessage", { message, copyToSender: key[0] === "u" });
    });
  }

  async directory(key: string): Promise<Directory> {
    checkNoChannel(this.#engine.model.conversation(key), "device directory");
    return this.#online((link) => readDirectory(link, key));
  }

  setPushToken(token: PushToken | undefined, isShared?: boolean): void {
    this.#engine.model.store.set(PUSH, "", { token, isShared });
  }

  async typing(key: string): Promise<void> {
    if (this.#engine.model.conversation(key).channel) return;
    const content = { contentType: ContentType.OPAQUE, payload: utf8(TYPING_PAYLOAD) };
    const message = { messageId: randomId(), destination: destinationOf(key), ...content };
    await this.#engine.link?.socket.call("SendMessage", { message, ephemeral: true });
  }

  async call(method: Method, request: RequestOf<Method>): Promise<unknown> {
    const { socket, synchronizer } = await this.#engine.connected(Date.now() + TIMEOUT_MS);
    // The server sends no event for a write of this connection.
    return socket.call(method, request).finally(() => isWrite(method) && synchronizer.schedulePaced());
  }

  loadOlder(key: string): Promise<void> {
    return this.#online(({ synchronizer }) => synchronizer.loadOlder(key));
  }

  refreshAccount(): Promise<void> {
    return this.#online(({ synchronizer }) => synchronizer.loadAccount());
  }

  /** `mustEncrypt` is the calling tab's choice, whose options may differ. */
  async edit(
    key: string,
    messageId: string,
    text: string,
    mustEncrypt: boolean,
    options = changeOptions(),
  ): Promise<void> {
    const { store, userId: senderId } = this.#engine.model;
    if (!store.isOpen(key)) await store.open([key]);
    const queued = store.get(OUTBOX, messageId);
    const unsent = queued?.conversation === key && !queued.discarded ? queued : undefined;
    const row = unsent ? undefined : this.#find(key, messageId, senderId);
    const secret = row ? this.#plaintext(key, row) : unsent?.secret;
    const body = (secret ?? row ?? unsent)?.body;
    const pending = changeOfMessage(store, key, messageId, senderId);
    if (!body || pending?.type === "delete") throw messageGone();
    check(text || body.media, "Only a caption can be empty.");
    if (!secret && (mustEncrypt || this.#engine.encryption?.encrypts(idOf(key))))
      throw new ChatError("ENCRYPTION_FAILED", "The message is not encrypted, so its new text would not be either.");
    const edited = withText(body, text);
    // With encryption, the same text again reaches the devices that could not read it.
    if (!secret && !pending && edited.payload === body.payload) return;
    if (unsent && !pending && !mayHaveArrived(unsent)) {
      store.set(OUTBOX, messageId, {
        ...unsent,
        ...(secret ? { secret: { ...secret, body: edited } } : { body: edited }),
      });
      if (!(await store.flush())) throw inDoubt(storageError("the edit is only in memory"));
      return;
    }
    const target = { conversation: key, messageId, senderId, revision: row?.revision };
    await this.#change({ ...target, type: "edit", text, isEncrypted: Boolean(secret) }, options);
  }

  async delete(key: string, messageId: string, senderId: string, options = changeOptions()): Promise<void> {
    const { store } = this.#engine.model;
    if (!store.isOpen(key)) await store.open([key]);
    if (store.get(OUTBOX, messageId)) return this.discard(messageId);
    const { revision } = this.#find(key, messageId, senderId);
    await this.#change({ conversation: key, type: "delete", messageId, senderId, revision }, options);
  }

  mute(key: string, until: number | undefined, options = changeOptions()): Promise<void> {
    return this.#change({ conversation: key, type: "mute", until }, options);
  }

  setBlocked(peerId: string, isBlocked: boolean, scope?: BlockScope, options = changeOptions()): Promise<void> {
    const coversGroups = scope === BlockScope.DIRECT_AND_GROUPS;
    return this.#change({ conversation: `u${peerId}`, type: "block", isBlocked, coversGroups }, options);
  }

  /** Puts a change into the outbox. Unless the chat is offline, it then waits for the outcome until the timeout. */
  async #change(change: NewChange, { id, mustBeSent }: ReturnType<typeof changeOptions>): Promise<void> {
    const { store } = this.#engine.model;
    const { state, error } = store.get(STATUS) ?? {};
    if (state === "stopped" && error) throw errorOfRow(error);
    const order = nextPosition(store.rows(UNSENT_CHANGES));
    store.set(UNSENT_CHANGES, id, store.get(UNSENT_CHANGES, id) ?? { ...change, id, order });
    const deadline = Date.now() + (state === "offline" && !mustBeSent ? 0 : TIMEOUT_MS);
    const refusal = await this.#engine.settled(UNSENT_CHANGES, id, deadline).catch(ignoring("OFFLINE"));
    if (refusal) {
      this.dismissChange(id);
      throw errorOfRow(refusal);
    }
    const waiting = store.get(UNSENT_CHANGES, id);
    if (!waiting) return;
    store.set(UNSENT_CHANGES, id, { ...waiting, isDetached: true });
    if (mustBeSent) throw inDoubt(new ChatError("OFFLINE", "The change is not sent yet."));
    if (!(await store.flush())) throw inDoubt(storageError("the change is only in memory"));
  }

  dismissChange(id: string): void {
    const { store } = this.#engine.model;
    if (store.get(UNSENT_CHANGES, id)?.error) store.set(UNSENT_CHANGES, id, undefined);
  }

  clear(key: string, revision: number): Promise<void> {
    return this.#write(async ({ socket, model, userId, deviceId }) => {
      const conversation = targetOf(key);
      await model.store.open([key]);
      await socket.call("ClearConversation", { userId, deviceId, conversation, throughRevision: BigInt(revision) });
      model.live(() => model.removeThrough(key, revision));
    });
  }

  setDisappearAfter(key: string, milliseconds: number | undefined): Promise<void> {
    const fields = { disappearAfter: timeOf(milliseconds) };
    const paths = ["disappear_after"];
    if (key[0] === "g") return this.#updateGroup(key.slice(1), paths, fields);
    const update = { conversation: targetOf(key), settings: fields, updateMask: { paths } };
    return this.#write(({ socket, userId, deviceId }) =>
      socket.call("UpdateConversationSettings", { userId, deviceId, ...update }),
    );
  }

  createGroup(groupId: string, title: string, memberIds: string[], idempotencyKey: string): Promise<void> {
    return this.#create({ groupId, title, membershipEvents: true }, memberIds, idempotencyKey);
  }

  createChannel(groupId: string, title: string, open: boolean, idempotencyKey: string): Promise<void> {
    return this.#create({ groupId, title, broadcast: true, open }, [], idempotencyKey).catch((error) => {
      // Only 0.9.0 says so of a channel.
      if (!asChatError(error).message.includes("must not contain the owner")) throw error;
      throw new ChatError("FEATURE_LEVEL", "The cluster must be upgraded before it can have channels.");
    });
  }

  joinChannel(groupId: string): Promise<void> {
    return this.#write(async ({ socket, userId }) => {
      const { group } = await socket.call("AddGroupMembers", { groupId, userIds: [userId], actorId: userId });
      this.#noteJoin(group, "member");
    });
  }

  updateGroup(groupId: string, fields: { title?: string; adminsOnly?: boolean; open?: boolean }): Promise<void> {
    const byPath = { title: fields.title, admins_only: fields.adminsOnly, open: fields.open };
    const paths = Object.entries(byPath).flatMap(([path, value]) => (value === undefined ? [] : path));
    return paths.length ? this.#updateGroup(groupId, paths, fields) : Promise.resolve();
  }

  addMembers(groupId: string, userIds: string[]): Promise<void> {
    return this.#changeMembers("AddGroupMembers", groupId, userIds);
  }

  removeMembers(groupId: string, userIds: string[]): Promise<void> {
    return this.#changeMembers("RemoveGroupMembers", groupId, userIds);
  }

  setRole(groupId: string, userId: string, role: Role): Promise<void> {
    const fields = { groupId, userId, role: ROLES.indexOf(role) + 1 };
    check(fields.role, `${role} is not a role.`);
    return this.#write((link) => link.socket.call("SetGroupMemberRole", { ...fields, actorId: link.userId }));
  }

  async leave(groupId: string): Promise<void> {
    const { userId } = this.#engine.model;
    try {
      await this.removeMembers(groupId, [userId]);
    } catch (error) {
      if (asChatError(error).reason !== "LAST_OWNER") throw error;
      // A channel must not pass to a subscriber, who would see the others. The device may not know that it is one.
      const { group } = await this.#online(({ socket }) => socket.call("GetGroup", { groupId }));
      if (group?.broadcast) throw error;
      const members = await this.#online(({ socket }) => listMembers(socket, groupId));
      const [successor] = members
        .filter((member) => member.userId !== userId)
        .sort((a, b) => ROLES.indexOf(b.role) - ROLES.indexOf(a.role) || Number(a.joined - b.joined));
      if (successor) await this.setRole(groupId, successor.userId, "owner");
      await this.removeMembers(groupId, [userId]);
    }
  }

  deleteGroup(groupId: string): Promise<void> {
    return this.#write(({ socket, userId }) => socket.call("DeleteGroup", { groupId, actorId: userId }));
  }

  setContact(contactId: string, displayName: string): Promise<void> {
    const update = { contact: { contactId, displayName }, updateMask: { paths: ["display_name"] } };
    return this.#writeAccount(({ socket, userId }) => socket.call("UpdateContact", { userId, update }));
  }

  removeContact(contactId: string): Promise<void> {
    return this.#writeAccount(({ socket, userId }) => socket.call("DeleteContact", { userId, contactId }));
  }

  setPresenceVisibility(visibility: PresenceVisibility): Promise<void> {
    const settings = { presenceVisibility: VISIBILITIES.indexOf(visibility) + 1 };
    check(settings.presenceVisibility, `${visibility} is not a visibility.`);
    const fields = { settings, updateMask: { paths: ["presence_visibility"] } };
    return this.#writeAccount(({ socket, userId }) => socket.call("UpdateUserSettings", { userId, ...fields }));
  }

  /** Erases the database, and ends the device's session on the server if it is connected. */
  async logout(): Promise<{ isConfirmed: boolean; token: string | undefined }> {
    // The user may close the page before the server responds. Closing the store erases it again, and reports a failure.
    this.#engine.model.store.erase().catch(() => {});
    const deadline = Date.now() + TIMEOUT_MS;
    const { socket, userId = "", deviceId } = (await this.#engine.attempted(deadline)) ?? {};
    const { token } = this.#engine;
    await socket?.retry("DeletePushToken", { userId, deviceId }, deadline).catch(() => {});
    const isConfirmed = await socket?.retry("RevokeSessions", revocationOf(userId, deviceId), deadline).then(
      () => true,
      (error) => isLoggedOut(error.cause), // the revocation ends the connection
    );
    return { isConfirmed: Boolean(isConfirmed), token };
  }

  /** Returns a message of an open conversation. */
  #find(key: string, id: string, senderId: string): MessageRow {
    const row = this.#engine.model.messages(key).findLast((each) => each.id === id && each.senderId === senderId);
    if (!row) throw new ChatError("MESSAGE_NOT_FOUND", `The timeline has no sent message ${id} from ${senderId}.`);
    return row;
  }

  /** Returns nothing for a message that is not encrypted. */
  #plaintext(key: string, row: MessageRow): Plaintext | undefined {
    const plaintext = plaintextOf(this.#engine.model.store, key, row);
    if (plaintext || !isEncrypted(row.body)) return plaintext;
    throw new ChatError("ENCRYPTION_FAILED", "This device cannot decrypt the message.");
  }

  /** Sends an encrypted silent message through the outbox. Once it is encrypted, a timeout does not stop it. */
  async #request(id: string, fields: Omit<RequestRow, "order">): Promise<void> {
    const { store } = this.#engine.model;
    const deadline = Date.now() + TIMEOUT_MS;
    await this.#engine.connected(deadline);
    const order = nextPosition(store.rows(UNSENT_REQUESTS));
    store.set(UNSENT_REQUESTS, id, store.get(UNSENT_REQUESTS, id) ?? { ...fields, order });
    try {
      const error = await this.#engine.settled(UNSENT_REQUESTS, id, deadline);
      if (error) throw errorOfRow(error);
    } finally {
      if (!store.get(UNSENT_REQUESTS, id)?.sealed) store.set(UNSENT_REQUESTS, id, undefined);
    }
  }

  #create(fields: RequestOf<"CreateGroup">["group"], memberIds: string[], idempotencyKey: string): Promise<void> {
    return this.#write(async ({ socket, userId }) => {
      const { group } = await socket.call("CreateGroup", {
        group: fields,
        ownerId: userId,
        memberIds: fields?.broadcast ? [userId] : memberIds.filter((id) => id !== userId),
        requestId: { idempotencyKey: utf8(idempotencyKey) },
      });
      this.#noteJoin(group, "owner");
    });
  }

  /** Shows a new membership at once, because the user's cell may learn of it only after the response. */
  #noteJoin(group: Group | undefined, role: Role): void {
    const { model } = this.#engine;
    if (group && !model.conversation(`g${group.groupId}`).group) model.setGroup(`g${group.groupId}`, group, role);
  }

  async #changeMembers(method: "AddGroupMembers" | "RemoveGroupMembers", groupId: string, userIds: string[]) {
    const { model } = this.#engine;
    await this.#write(({ socket, userId }) => socket.call(method, { groupId, userIds, actorId: userId }));
    // Synchronize does not report a channel's new count.
    const { channel, group } = model.conversation(`g${groupId}`);
    if (channel && group) model.store.set(STALE, `g${groupId}`, "all");
  }

  #updateGroup(groupId: string, paths: string[], fields: object): Promise<void> {
    const request = { group: { groupId, ...fields }, updateMask: { paths } };
    return this.#write(({ socket, userId }) => socket.call("UpdateGroup", { ...request, actorId: userId }));
  }

  /** Runs a write, and then waits for the state to show it. */
  async #write(action: (link: Link) => Promise<unknown>): Promise<void> {
    await this.#online(action);
    await this.#engine.link?.synchronizer.catchUp();
  }

  async #writeAccount(action: (link: Link) => Promise<unknown>): Promise<void> {
    await this.#online(action);
    await this.refreshAccount().catch(() => {}); // the write has succeeded, and the next connection reads it
  }

  /** Runs an action on a ready connection, and repeats it after transient errors until the timeout. */
  async #online<T>(action: (link: Link) => Promise<T>): Promise<T> {
    const deadline = Date.now() + TIMEOUT_MS;
    let isInDoubt = false;
    const fail = (error: unknown): never => {
      throw isInDoubt ? inDoubt(error) : error;
    };
    for (let failures = 1; ; failures++) {
      const link = await this.#engine.connected(deadline).catch(fail);
      try {
        return await action(link);
      } catch (error) {
        const { retryAfterMs, reason } = asChatError(error);
        const delay = backoff(failures, retryAfterMs);
        if (!(retryAfterMs || reason === "OFFLINE") || Date.now() + delay > deadline) fail(error);
        isInDoubt ||= mayBeApplied(error);
        await link.socket.sleep(delay);
      }
    }
  }
}
