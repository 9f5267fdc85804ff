// Encrypts the outbox's messages, edits and silent messages when it is their turn, and sends them after their keys.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { randomId } from "../async.js";
import { ChatError } from "../errors.js";
import { asChatError } from "../failures.js";
import {
  ENCRYPTED,
  OUTBOX,
  type OutboxRow,
  plaintextsOf,
  type Sealed,
  type Secret,
  type Table,
  UNSENT_REQUESTS,
} from "../records.js";
import type { SealedFields, Session } from "../session.js";
import type { Directory } from "../types.js";
import { destinationOf, millisOf, silentTo, utf8 } from "../wire.js";
import type { Audiences } from "./audiences.js";
import { type Address, CONTENT, fieldsOf, mark, pack } from "./envelope.js";
import type { DeviceAddress, EncryptionHooks, MessageContext } from "./hooks.js";
import type { Keyring } from "./keyring.js";
import { Prekeys } from "./prekeys.js";

export class Sender {
  readonly #session: Session;
  readonly #hooks: EncryptionHooks;
  readonly #keyring: Keyring;
  readonly #audiences: Audiences;

  constructor(session: Session, hooks: EncryptionHooks, keyring: Keyring, audiences: Audiences) {
    this.#audiences = audiences;
    this.#session = session;
    this.#hooks = hooks;
    this.#keyring = keyring;
  }

  sendMessage(row: OutboxRow, send: (fields: SealedFields) => Promise<void>): Promise<void> {
    const { model, userId } = this.#session;
    const { id, conversation, body } = row;
    // The file has been uploaded by now, and the quoted message has a revision.
    const { media, ...content } = row.secret!.body;
    const final = { ...content, replyTo: body.replyTo, media: media && { ...media, uri: body.media!.uri } };
    model.store.set(OUTBOX, id, { ...row, secret: { ...row.secret!, body: final } });
    return this.#transmit(OUTBOX, id, { id, senderId: userId, to: conversation }, send);
  }

  sendRequest(requestId: string): Promise<void> {
    const { socket, model, userId: senderId, deviceId } = this.#session;
    const { id: messageId, conversation: key, revision, memberId } = model.store.get(UNSENT_REQUESTS, requestId)!;
    const address = { id: messageId, senderId, to: key, memberId, silent: revision ? undefined : (true as const) };

    const signal = async ({ payload, devicePayloads: all, directoryVersion }: SealedFields) => {
      const message = { messageId, senderId, senderDeviceId: deviceId, payload, ...silentTo(key, memberId) };
      const devicePayloads = all?.filter(({ userId }) => !memberId || userId === memberId);
      await socket.call("SendMessage", { message, devicePayloads, directoryVersion, copyToSender: key[0] === "u" });
    };
    const edit = async (fields: SealedFields, revision: number) => {
      const { secret, sealed } = model.store.get(UNSENT_REQUESTS, requestId)!;
      // A retry must not deliver the ciphertext a second time.
      const idempotencyKey = utf8(sealed!.id!);
      await model.store.open([key]);
      await model.store.readPlaintexts(key, [[revision, revision]]);
      const target = { messageId, senderId, deviceId, destination: destinationOf(key), revision: BigInt(revision) };
      const response = await socket.call("EditMessage", { ...target, ...fields, requestId: { idempotencyKey } });
      const editTime = millisOf(response.editTime) ?? 0;
      const old = model.store.get(plaintextsOf(key), String(revision));
      if (old && editTime >= (old.editTime ?? 0)) model.plaintexts.set(key, revision, { ...old, ...secret, editTime });
      model.live(() => model.edit(key, revision, base64Decode(ENCRYPTED), editTime));
    };
    return this.#transmit(UNSENT_REQUESTS, requestId, address, async (fields) => {
      await (revision ? edit(fields, revision) : signal(fields));
      model.store.set(UNSENT_REQUESTS, requestId, undefined);
    });
  }

  async #transmit<Row extends { secret?: Secret; sealed?: Sealed }>(
    table: Table<Row>,
    id: string,
    address: Address,
    send: (fields: SealedFields) => Promise<void>,
  ): Promise<void> {
    const { store } = this.#session.model;
    const keyring = this.#keyring;
    const key = address.to;
    // At each step, the row may have been discarded or confirmed meanwhile.
    const update = (sealed: Sealed | undefined, audience?: Partial<Secret>) => {
      const row = store.get(table, id);
      if (row?.secret) store.set(table, id, { ...row, secret: { ...row.secret, ...audience }, sealed });
    };
    if (!store.get(table, id)?.sealed) {
      await keyring.published();
      const directory = await this.#directory(address);
      const { devices, version } = directory;
      const digest = this.#hooks.repair && !address.silent ? this.#audiences.record(key, directory) : undefined;
      const { userId, deviceId } = this.#session;
      const author = digest ? { deviceId, identityKey: base64Encode(keyring.identityKey) } : undefined;
      const localTime = author && Date.now();
      const audience = { author, localTime, [table === OUTBOX ? "audience" : "editAudience"]: digest };
      const others = devices.filter((each) => each.userId !== userId || each.deviceId !== deviceId);
      const prekeys = new Prekeys(this.#session);
      await prekeys.repeat(async () => {
        const secret = store.get(table, id)?.secret;
        if (!secret) return;
        const encrypt = (context: MessageContext) =>
          prekeys.lend((takePrekeys) =>
            this.#hooks.encrypt(pack(address, { ...secret, ...audience }), {
              ...context,
              devices: others,
              takePrekeys,
            }),
          );
        await keyring.transact(
          key,
          async (context) => {
            const payloads = mark(CONTENT, await encrypt(context));
            const isReadable = hasRecipient(address, payloads.devicePayloads ?? devices);
            if (hasRecipient(address, devices) && !isReadable) throw noKeys();
            return payloads;
          },
          (payloads) => update({ ...payloads, directoryVersion: version, id: randomId() }, audience),
        );
      });
    }
    await keyring.stored();
    await keyring.sendKeys(key);
    const sealed = store.get(table, id)?.sealed;
    if (!sealed) return;
    try {
      await send(fieldsOf(sealed));
    } catch (error) {
      if (asChatError(error).reason !== "DEVICE_LIST_STALE") throw error;
      await keyring.replace(key, sealed.directoryVersion, error);
      update(undefined);
    }
  }

  /** Returns the directory, unless the message has recipients and none of them could read it. */
  async #directory(address: Address): Promise<Directory> {
    const { to: key, senderId, memberId } = address;
    const isUsable = ({ devices }: Directory) =>
      hasRecipient(address, devices) || (memberId ?? key) === (memberId ? senderId : `u${senderId}`);
    const cached = await this.#keyring.directory(key);
    if (isUsable(cached)) return cached;
    if (key[0] === "g" && !memberId) {
      const { members } = await this.#session.socket.call("ListGroupMembers", { groupId: key.slice(1), pageSize: 2 });
      if (members.every(({ userId }) => userId === senderId)) return cached;
    }
    this.#keyring.forget(key);
    const current = await this.#keyring.directory(key);
    if (isUsable(current)) return current;
    throw noKeys();
  }
}

const hasRecipient = ({ senderId, memberId }: Address, devices: readonly DeviceAddress[]) =>
  devices.some(({ userId }) => userId !== senderId && userId === (memberId ?? userId));
const noKeys = () => new ChatError("NO_RECIPIENT_KEYS", "No recipient has published a key that can be used.");
