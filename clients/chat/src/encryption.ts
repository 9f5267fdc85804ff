/**
 * End-to-end encryption with a protocol of your choice. Pass the result of {@link endToEnd} to `connect`.
 *
 * @module
 */
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { check } from "./arguments.js";
import type { EncryptionModule } from "./cipher.js";
import { Audiences } from "./encryption/audiences.js";
import type { EncryptionHooks } from "./encryption/hooks.js";
import { Keyring, runHook } from "./encryption/keyring.js";
import { revealReactions } from "./encryption/reactions.js";
import { Receiver } from "./encryption/receiver.js";
import { Sender } from "./encryption/sender.js";
import { verify } from "./encryption/verification.js";
import { ContentType } from "./gen/kvraft/v1/message_pb.js";
import { ENCRYPTED } from "./records.js";
import type { Encryption } from "./types.js";
import { textOf, utf8 } from "./wire.js";

export type * from "./encryption/hooks.js";

const REQUIRED = "publishKeys encrypt decrypt createKey encryptFile decryptFile encryptReaction decryptReaction";
const UNTYPED = "application/octet-stream";
/** A blob's URL has the app's origin, so the sender must not choose a type that can run scripts. */
const PASSIVE_TYPE = /^(image|audio|video)\/[\w.-]+(;[\w =.-]*)?$/;

/**
 * Returns the `encryption` option of `connect`.
 *
 * The storage records that the user needs encryption. A chat without the option then closes, and its `connect` rejects
 * with `ENCRYPTION_FAILED`. A logout or a start with `required: false` ends that.
 */
export function endToEnd(hooks: EncryptionHooks, options: { required?: boolean } = {}): Encryption {
  const isRequired = options.required ?? true;
  check(typeof isRequired === "boolean", "`required` must be true or false.");
  for (const name of REQUIRED.split(" ")) {
    check(typeof hooks?.[name as keyof EncryptionHooks] === "function", `The hook \`${name}\` is missing.`);
  }
  for (const name of hooks.repair ? (["isTrusted", "offer", "encrypt", "decrypt"] as const) : []) {
    check(typeof hooks.repair?.[name] === "function", `The hook \`repair.${name}\` is missing.`);
  }
  const module: EncryptionModule = {
    hooks,
    isRequired,
    get receipts() {
      return hooks.repair?.newDevices ? "all" : hooks.repair ? "times" : "none";
    },
    encrypts: (conversation) => hooks.encrypts?.(conversation) ?? true,
    conceal: (content, file) =>
      runHook(async () => {
        const body = { contentType: ContentType.OPAQUE, payload: ENCRYPTED, replyTo: content.replyTo };
        const reactionKey = base64Encode(hooks.createKey());
        if (!file) return { body, secret: { body: content, reactionKey }, file };
        const key = hooks.createKey();
        const media = { ...content.media!, key: base64Encode(key) };
        const encrypted = await hooks.encryptFile(file, key);
        return {
          body: { ...body, media: { uri: media.uri, mimeType: UNTYPED, size: encrypted.size } },
          secret: { body: { ...content, media }, reactionKey },
          file: encrypted.slice(0, encrypted.size, UNTYPED),
        };
      }),
    decryptFile: (ciphertext, { key, mimeType }) =>
      runHook(async () => {
        const file = await hooks.decryptFile(ciphertext, base64Decode(key!));
        return file.slice(0, file.size, PASSIVE_TYPE.test(mimeType) ? mimeType : UNTYPED);
      }),
    decryptReaction: (value, key) =>
      runHook(async () => textOf(await hooks.decryptReaction(value, base64Decode(key)))).catch(() => undefined),
    connect(session, isRenumbered) {
      const keyring = new Keyring(session, hooks);
      const started = keyring.publish().catch(() => {});
      keyring.renewDaily();
      const audiences = new Audiences(session.model.store, keyring);
      const receiver = new Receiver(session, hooks, keyring, audiences, isRenumbered);
      const sender = new Sender(session, hooks, keyring, audiences);
      revealReactions(session, module);
      return {
        started,
        receive: (delivery, apply) => receiver.receive(delivery, apply),
        endBatch: (senderIds) => receiver.endBatch(senderIds),
        sendMessage: (row, send) => sender.sendMessage(row, send),
        sendRequest: (id) => sender.sendRequest(id),
        encryptReaction: (value, key) => runHook(() => hooks.encryptReaction(utf8(value), base64Decode(key))),
        verify: (key) => verify(session, key),
      };
    },
  };
  return module;
}
