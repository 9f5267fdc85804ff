// What the SDK asks of `kvraft-chat/encryption`. Apps that do not encrypt do not load its implementation.
import type { EncryptionHooks } from "./encryption/hooks.js";
import type { Body, Draft } from "./records.js";
import type { Cipher, Session } from "./session.js";
import type { Attachment, Encryption } from "./types.js";

/** Everything but `connect` works in every tab, and offline. */
export interface EncryptionModule extends Encryption {
  readonly hooks: EncryptionHooks;
  readonly isRequired: boolean;
  /** What repair needs of the other devices' receipts: their time when a report was sent, or each as it comes. */
  readonly receipts: "none" | "times" | "all";
  /** Splits a new message into what the server sees and what is to be encrypted, and encrypts its file. */
  conceal(body: Body, file: Blob | undefined): Promise<Draft>;
  decryptFile(ciphertext: Blob, file: Attachment): Promise<Blob>;
  /** Returns nothing for a value that cannot be decrypted. */
  decryptReaction(value: Uint8Array, key: string): Promise<string | undefined>;
  /** With `isRenumbered`, the numbers of the device's queue have started again. */
  connect(session: Session, isRenumbered: boolean): Cipher;
}
