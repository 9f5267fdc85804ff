// Everything that the user sends: messages, edits, deletions and typing indicators.

import { encodeText } from "../client/encoding.js";
import { upload } from "../client/media.js";

const TYPING_INTERVAL_MS = 2_000;

export class Outbox {
  #app;
  #queues = new Map(); // conversation -> its last send; one at a time keeps the order across retries
  #typedAt = -Infinity;

  constructor(app) {
    this.#app = app;
  }

  // Shows the message at once and sends it in the background. `type`: TEXT, LOCATION, IMAGE, VOICE or VIDEO.
  send(conversation, type, text, blob) {
    const message = { ...this.#message(conversation, type, text), requestReceipt: true };
    this.#typedAt = -Infinity;
    this.retry(conversation, conversation.timeline.merge({ message, blob, acceptTime: new Date().toISOString() }));
  }

  // The message ID stays the same, so the cluster deduplicates a send whose response was lost.
  retry(conversation, entry) {
    entry.error = undefined;
    const previous = this.#queues.get(conversation) ?? Promise.resolve();
    const sent = previous
      .then(() => this.#transmit(conversation, entry))
      .catch((error) => (entry.error = error))
      .finally(() => this.#app.changed());
    this.#queues.set(conversation, sent);
    this.#app.changed();
  }

  async edit(conversation, entry, text) {
    const payload = encodeText(text);
    const fields = { ...this.#target(conversation, entry), payload };
    const { editTime } = await this.#app.gateway.call("POST /v1/messages:edit", fields, { once: true });
    conversation.timeline.change(this.#app.userId, entry.message.messageId, { payload, editTime });
  }

  async delete(conversation, entry) {
    if (!entry.revision) return conversation.timeline.remove(entry);
    await this.#app.gateway.call("POST /v1/messages:delete", this.#target(conversation, entry));
    conversation.timeline.change(this.#app.userId, entry.message.messageId, { deleted: true });
  }

  // An ephemeral message reaches only connected devices, and is neither stored nor retried.
  typing(conversation) {
    if (performance.now() - this.#typedAt < TYPING_INTERVAL_MS) return;
    this.#typedAt = performance.now();
    const fields = { message: this.#message(conversation, "OPAQUE", "typing"), ephemeral: true };
    this.#app.gateway.call("POST /v1/messages", fields, { retry: false }).catch(() => {});
  }

  async #transmit(conversation, entry) {
    const { gateway, userId } = this.#app;
    if (entry.blob) entry.message.media ??= await upload(gateway, userId, entry.blob);
    const fields = { message: entry.message, keepHistory: true, copyToSender: !conversation.group };
    const { header, acceptTime } = await gateway.call("POST /v1/messages", fields);
    conversation.timeline.merge({ message: entry.message, revision: header.revision, acceptTime });
    this.#app.run(conversation.refresh());
  }

  #message({ destination }, type, text) {
    return {
      messageId: crypto.randomUUID(),
      senderId: this.#app.userId,
      senderDeviceId: this.#app.deviceId,
      ...destination,
      contentType: `CONTENT_TYPE_${type}`,
      payload: encodeText(text),
    };
  }

  #target({ destination }, { message, revision }) {
    const { userId: senderId, deviceId } = this.#app;
    return { messageId: message.messageId, senderId, deviceId, ...destination, revision: String(revision) };
  }
}
