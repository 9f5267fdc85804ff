// Runs the hooks as transactions on the protocol's state, and exchanges keys with the server for one connection.
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { randomId, within } from "../async.js";
import { ChatError } from "../errors.js";
import { asChatError, errorRow, storageError } from "../failures.js";
import { FAULTS, idOf, type Sealed, type Table } from "../records.js";
import { committed, readDirectory, type Session } from "../session.js";
import type { Store } from "../store.js";
import type { DeviceIdentity, Directory } from "../types.js";
import { silentTo } from "../wire.js";
import { fieldsOf, KEYS, mark } from "./envelope.js";
import type { EncryptionHooks, MessageContext, RepairHooks } from "./hooks.js";

/** The hooks' state, in base64. */
const STATE: Table<string> = "keys";
/** The last identity key that each device was seen with. */
const IDENTITIES: Table<string> = "identities";
/** Key messages by ID. One for some devices of a group has those of one member. */
const UNSENT_KEYS: Table<KeyMessage> = "unsentKeys";

/** It may include an encrypted file. */
const HOOK_MS = 300_000;
const TRUST_MS = 30_000;
export const DAY_MS = 86_400_000;
/** A key message that is refused for these reasons will never be accepted, or already has been. */
const HOPELESS = ["INVALID_ARGUMENT", "MESSAGE_TOO_LARGE", "MESSAGE_ID_REUSED"];
/** These concern only the recipient of a key message for one member. */
const UNREACHABLE = ["QUEUE_FULL", "USER_NOT_FOUND", "NOT_MEMBER"];

type KeyMessage = Omit<Sealed, "directoryVersion"> & { conversation: string; order: number; memberId?: string };

/** Gives a hook's own errors a reason. */
export async function runHook<T>(hook: () => Promise<T>, limitMs = HOOK_MS): Promise<T> {
  try {
    return await within(limitMs, Promise.resolve(hook()));
  } catch (cause) {
    if (cause instanceof ChatError) throw cause;
    throw new ChatError("ENCRYPTION_FAILED", `An encryption hook failed: ${cause}`, { cause });
  }
}

/** A hook that fails has not said yes. */
export const isTrusted = (hooks: RepairHooks, device: DeviceIdentity): Promise<boolean> =>
  runHook(async () => Boolean(await hooks.isTrusted(device)), TRUST_MS).catch(() => false);

export class Keyring {
  /** This device's public key, once it is `published`. */
  identityKey: Uint8Array = new Uint8Array();
  readonly #session: Session;
  readonly #store: Store;
  readonly #hooks: EncryptionHooks;
  readonly #directories = new Map<string, Promise<Directory>>();
  /** The last attempt to send each conversation's key messages. */
  readonly #sending = new Map<string, Promise<unknown>>();
  #lastTransaction: Promise<unknown> = Promise.resolve();
  #publication: Promise<void> = Promise.resolve();
  #order = 0;

  constructor(session: Session, hooks: EncryptionHooks) {
    this.#session = session;
    this.#store = session.model.store;
    this.#hooks = hooks;
    const unsent = [...this.#store.rows(UNSENT_KEYS).values()];
    for (const { order } of unsent) this.#order = Math.max(this.#order, order);
    for (const key of new Set(unsent.map(({ conversation }) => conversation))) this.sendKeys(key).catch(() => {});
  }

  /**
   * Runs a hook after the earlier ones. Its changes and those of `commit` are made in one step, which the database gets
   * atomically. Nothing is changed if it throws, or if the connection has ended, because another tab may lead by then.
   */
  transact<T>(
    key: string,
    hook: (context: MessageContext) => Promise<T>,
    commit: (result: T) => void = () => {},
    limitMs?: number,
  ): Promise<T> {
    const store = this.#store;
    const { socket, userId, deviceId } = this.#session;
    const changes = new Map<string, string | undefined>();
    const keyMessages: ReturnType<typeof mark>[] = [];
    const context: MessageContext = {
      self: { userId, deviceId },
      conversation: idOf(key),
      state: {
        get(name) {
          const value = changes.has(name) ? changes.get(name) : store.get(STATE, name);
          return value === undefined ? undefined : base64Decode(value);
        },
        set: (name, value) => void changes.set(name, value && base64Encode(value)),
      },
      sendKeys: (payloads) => void keyMessages.push(mark(KEYS, payloads)),
    };
    const checkConnected = () => {
      if (!socket.isOpen) throw new ChatError("OFFLINE", "The connection was lost.");
    };
    const transaction = this.#lastTransaction.then(async () => {
      checkConnected();
      const result = await runHook(() => hook(context), limitMs);
      checkConnected();
      for (const [name, value] of changes) store.set(STATE, name, value);
      for (const message of keyMessages) this.#enqueue(key, message);
      commit(result);
      if (keyMessages.length) this.sendKeys(key).catch(() => {}); // the next message tries again
      return result;
    });
    this.#lastTransaction = transaction.catch(() => {});
    return transaction;
  }

  /** Nothing leaves the device before the state that produced it is stored. A restart would otherwise reuse keys. */
  async stored(): Promise<void> {
    if (await committed(this.#session)) return;
    throw storageError("the connection has ended before a write");
  }

  /** Resolves when the keys are published. If the last attempt has failed, it makes another. */
  published(): Promise<void> {
    return this.#publication.catch(() => this.publish());
  }

  /** Lets the hook replenish the keys on the server. The status shows a failure. */
  publish(): Promise<void> {
    const report = (error?: unknown) => {
      if (this.#session.socket.isOpen) this.#store.set(FAULTS, "keys", error ? errorRow(error) : undefined);
    };
    this.#publication = this.#publication.catch(() => {}).then(() => this.#publish());
    this.#publication.then(report, report);
    return this.#publication;
  }

  /** Keys expire, also on a connection that lasts. */
  async renewDaily(): Promise<void> {
    const { socket } = this.#session;
    while (socket.isOpen) {
      await socket.sleep(DAY_MS);
      if (socket.isOpen) this.publish();
    }
  }

  /** Returns a conversation's directory. It is kept until `forget`, because the server refuses a stale one. */
  directory(key: string): Promise<Directory> {
    const directory = this.#directories.get(key) ?? this.#readDirectory(key);
    this.#directories.set(key, directory);
    directory.catch(() => this.#directories.get(key) === directory && this.forget(key));
    return directory;
  }

  forget(key: string): void {
    this.#directories.delete(key);
  }

  /** Reads a directory again after a send for `version` has failed. It throws unless the directory has changed. */
  async replace(key: string, version: string, cause: unknown): Promise<void> {
    this.forget(key);
    if ((await this.directory(key)).version !== version) return;
    // With `extra_devices`, a hook has named a device that is not in the conversation. Otherwise a cell is behind.
    const { reason, message, metadata } = asChatError(cause);
    throw reason === "DEVICE_LIST_STALE" && !metadata.extra_devices
      ? new ChatError(reason, message, { retryAfterMs: 1 })
      : cause;
  }

  /**
   * Sends a conversation's key messages in order. One that is refused stays, because later messages depend on it. One
   * that a single member cannot get is lost instead, as it is when the server skips them in a message to all.
   */
  sendKeys(key: string): Promise<void> {
    const attempt = Promise.resolve(this.#sending.get(key)).then(async () => {
      const unsent = [...this.#store.rows(UNSENT_KEYS)].filter(([, { conversation }]) => conversation === key);
      if (unsent.length) await this.stored();
      for (const [id, message] of unsent.sort(([, a], [, b]) => a.order - b.order)) {
        await this.#sendKey(id, message).catch((error) => {
          const { reason } = asChatError(error);
          if (message.memberId && UNREACHABLE.includes(reason)) return;
          if (!HOPELESS.includes(reason)) throw error;
          this.#session.socket.retries.refused(error);
        });
        this.#store.set(UNSENT_KEYS, id, undefined);
      }
    });
    this.#sending.set(
      key,
      attempt.catch(() => {}),
    );
    return attempt;
  }

  #enqueue(conversation: string, { payload, devicePayloads: all }: ReturnType<typeof mark>): void {
    const isSplit = all && conversation[0] === "g";
    for (const memberId of isSplit ? new Set(all.map(({ userId }) => userId)) : [undefined]) {
      const devicePayloads = all?.filter(({ userId }) => !isSplit || userId === memberId);
      this.#store.set(UNSENT_KEYS, randomId(), {
        conversation,
        order: ++this.#order,
        payload,
        devicePayloads,
        memberId,
      });
    }
  }

  async #sendKey(messageId: string, { conversation: key, memberId, payload, devicePayloads: all }: KeyMessage) {
    const { socket, userId: senderId, deviceId: senderDeviceId } = this.#session;
    const send = (sealed: Sealed) => {
      const { payload, ...fields } = fieldsOf(sealed);
      const message = { messageId, senderId, senderDeviceId, payload, ...silentTo(key, memberId) };
      return socket.retry("SendMessage", { message, ...fields, copyToSender: key[0] === "u" });
    };
    if (!all) return send({ payload, directoryVersion: "" });
    // The bytes stay the same when the directory changes. Only the devices that have left it are omitted.
    for (;;) {
      const { devices, version } = await this.directory(key);
      const devicePayloads = all.filter((to) =>
        devices.some((each) => each.userId === to.userId && each.deviceId === to.deviceId),
      );
      try {
        return devicePayloads.length ? await send({ payload, devicePayloads, directoryVersion: version }) : undefined;
      } catch (error) {
        await this.replace(key, version, error);
      }
    }
  }

  async #publish(): Promise<void> {
    const { socket, userId, deviceId } = this.#session;
    const { devices } = await socket.retry("CountPrekeys", { userId });
    const published = devices.find((each) => each.deviceId === deviceId);
    const upload = await this.transact("", (context) => this.#hooks.publishKeys(published, context));
    this.identityKey = [upload, published].find((each) => each?.identityKey?.length)?.identityKey ?? this.identityKey;
    if (!upload) return;
    await this.stored();
    const { identityKey, signedPrekey, sets, lowPrekeyThreshold } = upload;
    await socket.retry("UploadPrekeys", { userId, deviceId, identityKey, signedPrekey, sets, lowPrekeyThreshold });
  }

  async #readDirectory(key: string): Promise<Directory> {
    const directory = await readDirectory(this.#session, key, true);
    for (const device of directory.devices) {
      const [id, current] = [JSON.stringify([device.userId, device.deviceId]), base64Encode(device.identityKey)];
      const remember = () => this.#store.set(IDENTITIES, id, current);
      const report = async (context: MessageContext) => {
        const known = this.#store.get(IDENTITIES, id)!; // another read may have reported it meanwhile
        if (known !== current) await this.#hooks.identityChanged?.(device, base64Decode(known), context);
      };
      if ((this.#store.get(IDENTITIES, id) ?? current) === current) remember();
      else await this.transact(key, report, remember);
    }
    return directory;
  }
}
