// Encryption hooks that protect only files, with AES-256-GCM from a module like Node's `crypto`.
export function hooksWith({ createCipheriv, createDecipheriv, randomBytes }) {
  const iv = new Uint8Array(12);
  const same = async (bytes) => bytes;
  const refuse = async () => Promise.reject(new Error("the whole file is in memory"));
  return {
    publishKeys: async (published) => (published?.identityKey.length ? undefined : { identityKey: randomBytes(32) }),
    encrypt: same,
    decrypt: same,
    encryptReaction: same,
    decryptReaction: same,
    encryptFile: refuse,
    decryptFile: refuse,
    createKey: () => randomBytes(32),
    createFileEncryptor(key) {
      const cipher = createCipheriv("aes-256-gcm", key, iv);
      return { update: (piece) => cipher.update(piece), final: () => cipher.final() && cipher.getAuthTag() };
    },
    createFileDecryptor(key) {
      const cipher = createDecipheriv("aes-256-gcm", key, iv);
      let tail = new Uint8Array();
      return {
        update(piece) {
          const bytes = new Uint8Array(tail.length + piece.length);
          bytes.set(tail);
          bytes.set(piece, tail.length);
          tail = bytes.slice(-16);
          return cipher.update(bytes.subarray(0, -16));
        },
        final: () => cipher.setAuthTag(tail).final(),
      };
    },
  };
}
