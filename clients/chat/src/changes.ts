// The edits, deletions, mutes and blocks in the outbox: how they show while they wait, and how each is sent.
import { base64Encode } from "@bufbuild/protobuf/wire";
import { ChatError } from "./errors.js";
import { errorOfRow } from "./failures.js";
import { BlockScope } from "./gen/kvraft/v1/contact_pb.js";
import {
  type Body,
  type ChangeRow,
  DEFAULT_PRIVACY,
  idOf,
  PRIVACY,
  type Privacy,
  plaintextsOf,
  UNSENT_CHANGES,
  UNSENT_REQUESTS,
} from "./records.js";
import type { Session } from "./session.js";
import type { Store } from "./store.js";
import type { UnsentChange } from "./types.js";
import { destinationOf, millisOf, targetOf, timeOf, utf8 } from "./wire.js";

/** The reads that show the full effect of a change. */
type Synchronizer = { catchUp(): Promise<void>; loadAccount(): Promise<void> };
type Of<Type> = Extract<ChangeRow, { type: Type }>;

const inOrder = (store: Store) => [...store.rows(UNSENT_CHANGES).values()].sort((a, b) => a.order - b.order);

/** Returns the changes that have not failed, oldest first. */
export const pendingChanges = (store: Store) => inOrder(store).filter(({ error }) => !error);

/** Returns the last pending change of a message. */
export function changeOfMessage(store: Store, key: string, messageId: string, senderId: string) {
  if (!store.rows(UNSENT_CHANGES).size) return undefined;
  return pendingChanges(store).findLast(
    (each): each is Of<"edit" | "delete"> =>
      each.conversation === key && "messageId" in each && each.messageId === messageId && each.senderId === senderId,
  );
}

/** Returns a conversation's last pending mute, or its end. */
export const changeOfMute = (store: Store, key: string) =>
  pendingChanges(store).findLast((each): each is Of<"mute"> => each.conversation === key && each.type === "mute");

export const withText = (body: Body, text: string): Body => ({ ...body, payload: base64Encode(utf8(text)) });

/** Returns the privacy settings as they are once the pending blocks are sent. */
export function shownPrivacy(store: Store): Privacy {
  const blocks = pendingChanges(store).filter((each) => each.type === "block");
  return blocks.reduce(withBlock, store.get(PRIVACY) ?? DEFAULT_PRIVACY);
}

function withBlock(privacy: Privacy, { conversation, isBlocked, coversGroups }: Of<"block">): Privacy {
  const userId = conversation.slice(1);
  const listed = (ids: readonly string[] = [], isListed: boolean) =>
    [...ids.filter((id) => id !== userId), ...(isListed ? [userId] : [])].sort();
  const blockedInGroups = listed(privacy.blockedInGroups, isBlocked && coversGroups);
  return {
    blocked: listed(privacy.blocked, isBlocked),
    ...(blockedInGroups.length && { blockedInGroups }),
    presenceVisibility: privacy.presenceVisibility,
  };
}

export function listChanges(store: Store): UnsentChange[] {
  return inOrder(store).map((row) => ({
    key: row.id,
    type: typeOf(row),
    conversation: idOf(row.conversation),
    ...("messageId" in row && { messageId: row.messageId }),
    ...(row.type === "edit" && { text: row.text }),
    error: row.error && errorOfRow(row.error),
  }));
}

function typeOf(row: ChangeRow): UnsentChange["type"] {
  if (row.type === "mute") return row.until ? "mute" : "unmute";
  if (row.type === "block") return row.isBlocked ? "block" : "unblock";
  return row.type;
}

/** Makes one attempt at a change that is not encrypted, and applies its result to the tables. */
export async function sendChange(session: Session, synchronizer: Synchronizer, change: ChangeRow): Promise<void> {
  const { socket, model, userId, deviceId } = session;
  const key = change.conversation;
  if (change.type === "mute") {
    const update = { settings: { muteUntil: timeOf(change.until) }, updateMask: { paths: ["mute_until"] } };
    await socket.call("UpdateConversationSettings", { userId, deviceId, conversation: targetOf(key), ...update });
    model.live(() => model.update(key, { mutedUntil: change.until }));
    return synchronizer.catchUp();
  }
  if (change.type === "block") {
    const scope = change.coversGroups ? BlockScope.DIRECT_AND_GROUPS : undefined;
    await socket.call(change.isBlocked ? "BlockUser" : "UnblockUser", { userId, blockedId: key.slice(1), scope });
    model.store.set(PRIVACY, "", withBlock(model.store.get(PRIVACY) ?? DEFAULT_PRIVACY, change));
    return synchronizer.loadAccount().catch(() => {}); // the write has succeeded, and the next connection reads it
  }
  const { messageId, senderId } = change;
  const revision = revisionOf(change);
  const message = { messageId, senderId, destination: destinationOf(key), revision: BigInt(revision) };
  if (change.type === "edit") {
    const payload = utf8(change.text);
    const { editTime } = await socket.call("EditMessage", { ...message, deviceId, payload });
    model.live(() => model.edit(key, revision, payload, millisOf(editTime) ?? 0));
  } else {
    await socket.call("DeleteMessage", { ...message, actorId: userId, deviceId: senderId === userId ? deviceId : "" });
    model.live(() => model.delete(key, revision));
  }
}

/** Adds the request that encrypts and sends an edit. It has the change's ID. */
export async function requestEncryptedEdit(store: Store, change: Of<"edit">): Promise<void> {
  const { id, messageId, conversation, text } = change;
  const revision = revisionOf(change);
  await store.readPlaintexts(conversation, [[revision, revision]]);
  const plaintext = store.get(plaintextsOf(conversation), String(revision));
  if (plaintext?.id !== messageId) throw messageGone();
  const secret = { body: withText(plaintext.body, text), reactionKey: plaintext.reactionKey };
  const order = nextPosition(store.rows(UNSENT_REQUESTS));
  store.set(UNSENT_REQUESTS, id, { id: messageId, conversation, revision, secret, order });
}

/** Returns the `order` of a new last row. */
export const nextPosition = (rows: ReadonlyMap<string, { order: number }>) =>
  Math.max(0, ...Array.from(rows.values(), ({ order }) => order)) + 1;

export const messageGone = () => new ChatError("MESSAGE_NOT_FOUND", "The message is deleted.");

function revisionOf({ revision }: Of<"edit" | "delete">): number {
  if (!revision) throw messageGone();
  return revision;
}
