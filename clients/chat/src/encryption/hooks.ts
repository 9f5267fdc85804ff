// The public API of `kvraft-chat/encryption`.
import type { RequestOf, ResponseOf } from "../methods.js";
import type { ConversationId, DeviceIdentity } from "../types.js";

/**
 * A cryptographic protocol. The hooks with a context run one at a time, in the connected tab. Their changes to `state`
 * and their key messages take effect together with their result, and not at all if they throw or the connection ends.
 */
export interface EncryptionHooks {
  /** Whether to encrypt what this device sends to a conversation (default: yes). Do not let the server decide it. */
  encrypts?(conversation: ConversationId): boolean;
  /**
   * Returns the public keys to upload, if any. It is called on each connection, before anything is encrypted, daily, and
   * when fewer prekeys remain than the `lowPrekeyThreshold` that it has set. `published` is what the server has.
   */
  publishKeys(published: PublishedKeys | undefined, context: HookContext): Promise<KeyUpload | undefined>;
  /**
   * Encrypts a message, an edit or a silent message when it is its turn. It is called again if the devices have changed
   * meanwhile, if `takePrekeys` was slow, or for a `retry`. If it throws, the message fails with `ENCRYPTION_FAILED`.
   */
  encrypt(plaintext: Uint8Array, context: SendContext): Promise<Payloads>;
  /**
   * Decrypts what `encrypt` has returned, once and in the order of the device's queue. It must authenticate the sender.
   * If it returns `undefined`, throws or takes 30 s, the message is `undecryptable`.
   */
  decrypt(ciphertext: Uint8Array, context: ReceiveContext): Promise<Uint8Array | undefined>;
  /** Processes what another device has passed to `sendKeys`, in the same order. If it throws, the message is dropped. */
  receiveKeys?(payload: Uint8Array, context: ReceiveContext): Promise<void>;
  /** Reports that a known device has another identity key. While it throws, nothing is encrypted for its conversations. */
  identityChanged?(device: DeviceIdentity, previousKey: Uint8Array, context: HookContext): Promise<void>;
  /** Lets devices ask for messages that they could not decrypt. Without it, this device neither asks nor repairs. */
  repair?: RepairHooks;
  /** Returns a random key for one file, or for the reactions to one message. It travels inside that message. */
  createKey(): Uint8Array;
  /** Encrypts a file, before it enters the outbox. In React Native, use `bytesOf` and `blobOf` of `kvraft-chat/blobs`. */
  encryptFile(file: Blob, key: Uint8Array): Promise<Blob>;
  /** Decrypts and authenticates a file. */
  decryptFile(ciphertext: Blob, key: Uint8Array): Promise<Blob>;
  /**
   * Like `encryptFile` and with the same format, but in pieces. `kvraft-chat/expo` uses it instead, and without it holds
   * the whole file in memory.
   */
  createFileEncryptor?(key: Uint8Array): FileCipher;
  /** Like `decryptFile`, in pieces. The output is discarded unless `final` succeeds, so that may authenticate it. */
  createFileDecryptor?(key: Uint8Array): FileCipher;
  /** Encrypts a reaction to at most 128 bytes. The server can count only those that give the same bytes. */
  encryptReaction(value: Uint8Array, key: Uint8Array): Promise<Uint8Array>;
  /** Decrypts a reaction. If it throws, the reaction is not shown. */
  decryptReaction(ciphertext: Uint8Array, key: Uint8Array): Promise<Uint8Array>;
}

/** Encrypts or decrypts one file. The result is the concatenation of all outputs. */
export interface FileCipher {
  /** Takes the next piece, which can have any length. */
  update(piece: Uint8Array): Uint8Array | Promise<Uint8Array>;
  /** Follows the last piece. */
  final(): Uint8Array | Promise<Uint8Array>;
}

/**
 * Encryption from one device to another that needs no session, because that may be what is broken. The SDK decides
 * which messages a device is entitled to.
 */
export interface RepairHooks {
  /**
   * Whether a recipient's new, trusted device gets the unread messages that none of their devices has received. Set it on
   * all devices, unless they keep their `deviceId` when the app is reinstalled. Default: false.
   */
  readonly newDevices?: boolean;
  /** Whether a device's key may be used. Nothing is repaired to or from another. It is polled while a repair waits. */
  isTrusted(device: DeviceIdentity): boolean | Promise<boolean>;
  /** Returns a signed public key of at most 4 KiB, for a request. It must work for several answers, and for 30 days. */
  offer(context: HookContext): Promise<Uint8Array>;
  /** Encrypts for `device` alone. It must throw unless `offer` is signed with that device's identity key. */
  encrypt(plaintext: Uint8Array, context: RepairContext & { readonly offer: Uint8Array }): Promise<Uint8Array>;
  /** Decrypts an answer. It must throw unless that is authenticated by the identity key of `device`. */
  decrypt(ciphertext: Uint8Array, context: RepairContext): Promise<Uint8Array>;
}

/** What the hooks of a repair receive. */
export interface RepairContext extends HookContext {
  /** The other device. */
  readonly device: DeviceIdentity;
}

/** What a device has uploaded: its identity key, and the number and last ID of its prekeys. */
export type PublishedKeys = ResponseOf<"CountPrekeys">["devices"][number];
/** The keys of an `UploadPrekeys` request. */
export type KeyUpload = Pick<
  RequestOf<"UploadPrekeys">,
  "identityKey" | "signedPrekey" | "sets" | "lowPrekeyThreshold"
>;
/** A device's identity key and prekeys. */
export type PrekeyBundle = ResponseOf<"TakePrekeys">["bundles"][number];

/** One payload for all devices, or one for each of some. A group's message needs the former, unlike its keys. */
export type Payloads = Uint8Array | readonly (DeviceAddress & { readonly payload: Uint8Array })[];

/** Names a device. */
export interface DeviceAddress {
  /** The user. */
  readonly userId: string;
  /** The device. */
  readonly deviceId: string;
}

/** What every hook with state receives. */
export interface HookContext {
  /** This device. */
  readonly self: DeviceAddress;
  /** The protocol's keys and sessions. They are kept in the chat's storage until `logout`. */
  readonly state: {
    get(name: string): Uint8Array | undefined;
    set(name: string, value: Uint8Array | undefined): void;
  };
}

/** What a hook receives for a message. */
export interface MessageContext extends HookContext {
  /** The conversation. */
  readonly conversation: ConversationId;
  /**
   * Sends a key message to the conversation's devices, or to some. It precedes the message that is being encrypted, which
   * fails with `MESSAGE_TOO_LARGE` if a payload exceeds 65,529 bytes.
   */
  readonly sendKeys: (payloads: Payloads) => void;
}

/** What `encrypt` receives. */
export interface SendContext extends MessageContext {
  /** The conversation's other devices, including the user's own. The server refuses the message if they change. */
  readonly devices: readonly DeviceIdentity[];
  /**
   * Consumes a prekey of each of these devices of a user. After 1 s it throws, so that other hooks can run. `encrypt` is
   * then called again when the response has arrived, and gets the same prekeys for the same calls.
   */
  takePrekeys(userId: string, deviceIds: readonly string[]): Promise<PrekeyBundle[]>;
}

/** What `decrypt` and `receiveKeys` receive. */
export interface ReceiveContext extends MessageContext {
  /** The sending device, according to the server. */
  readonly sender: DeviceAddress;
}
