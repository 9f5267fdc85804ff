// Files and reactions. Each message carries its own keys for them, so they need no session.
import { ghash } from "@noble/ciphers/_polyval.js";
import { ctr, gcmsiv } from "@noble/ciphers/aes.js";
import { concatBytes, equalBytes } from "@noble/ciphers/utils.js";
import type { FileCipher } from "kvraft-chat/encryption";

/** A file's key encrypts nothing else. For reactions, AES-GCM-SIV with one nonce reveals only which are equal. */
const iv = new Uint8Array(12);
const BLOCK_BYTES = 16;
/** Reactions are padded with zeros to a multiple of this, because their length would tell many emojis apart. */
const PADDING_BYTES = 56;
/** With the tag of 16 bytes, this is the server's limit. */
const REACTION_BYTES_MAX = 112;

const fileKey = (key: Uint8Array) =>
  crypto.subtle.importKey("raw", key.slice(), "AES-GCM", false, ["encrypt", "decrypt"]);

/** AES-256-GCM in pieces (NIST SP 800-38D), which WebCrypto lacks. A native cipher is much faster on a phone. */
function fileCipher(key: Uint8Array, isEncrypting: boolean): FileCipher {
  const blockOf = (number: number) => {
    const block = new Uint8Array(BLOCK_BYTES);
    new DataView(block.buffer).setBigUint64(8, BigInt(number));
    return block;
  };
  const xor = (counter: number, bytes: Uint8Array) => ctr(key, blockOf(counter)).encrypt(bytes);
  const hash = ghash.create(xor(0, blockOf(0)), 2 ** 20);
  const tagBytes = isEncrypting ? 0 : BLOCK_BYTES;
  let held: Uint8Array = new Uint8Array();
  let length = 0;
  const take = (count: number) => {
    const input = held.subarray(0, Math.max(0, count));
    const output = xor(2 + length / BLOCK_BYTES, input);
    hash.update(isEncrypting ? output : input);
    held = held.slice(input.length);
    length += input.length;
    return output;
  };
  return {
    update(piece) {
      held = concatBytes(held, piece);
      return take(held.length - tagBytes - (held.length % BLOCK_BYTES));
    },
    final() {
      const output = take(held.length - tagBytes);
      const tag = xor(1, hash.update(blockOf(length * 8)).digest());
      if (isEncrypting) return concatBytes(output, tag);
      if (!equalBytes(held, tag)) throw new Error("the file is not authentic");
      return output;
    },
  };
}

export const attachmentHooks = {
  createKey: () => crypto.getRandomValues(new Uint8Array(32)),

  async encryptFile(file: Blob, key: Uint8Array): Promise<Blob> {
    return new Blob([
      await crypto.subtle.encrypt({ name: "AES-GCM", iv }, await fileKey(key), await file.arrayBuffer()),
    ]);
  },

  async decryptFile(file: Blob, key: Uint8Array): Promise<Blob> {
    return new Blob([
      await crypto.subtle.decrypt({ name: "AES-GCM", iv }, await fileKey(key), await file.arrayBuffer()),
    ]);
  },

  createFileEncryptor: (key: Uint8Array) => fileCipher(key, true),
  createFileDecryptor: (key: Uint8Array) => fileCipher(key, false),

  async encryptReaction(value: Uint8Array, key: Uint8Array): Promise<Uint8Array> {
    if (value.length > REACTION_BYTES_MAX) throw new Error(`a reaction has at most ${REACTION_BYTES_MAX} bytes`);
    const padded = new Uint8Array(Math.ceil(value.length / PADDING_BYTES) * PADDING_BYTES);
    padded.set(value);
    return gcmsiv(key, iv).encrypt(padded);
  },

  async decryptReaction(ciphertext: Uint8Array, key: Uint8Array): Promise<Uint8Array> {
    const padded = gcmsiv(key, iv).decrypt(ciphertext);
    return padded.subarray(0, padded.findLastIndex(Boolean) + 1);
  },
};
