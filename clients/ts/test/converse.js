// Calls each messaging service; tests/clients/conversation.py lists the steps.
import { createHash } from "node:crypto";

import { KvraftError } from "kvraft";
import { ContentType } from "kvraft/v1/message";

/** @param {import("kvraft").Client} client @param {Record<string, any>} fields */
export async function converse(client, fields) {
  const { sender_id: senderId, user_id: userId, device_id: deviceId, message_id: messageId } = fields;
  /** @type {Record<string, any>} */
  const report = { extra_devices: [], file: "" };
  const { settings } = await client.settings.updateUserSettings({
    userId,
    settings: { historyRetention: { maxMessages: 7 } },
  });
  report.max_messages = settings?.historyRetention?.maxMessages;
  await client.push.setPushToken({ userId, deviceId, token: { token: fields.token } });
  const start = performance.now();
  await client.push.leasePushEntries({ wait: { nanos: 300_000_000 } });
  report.waited_ms = performance.now() - start;
  const stop = new AbortController();
  for await (const { presences } of client.sessions.watchPresence(
    { viewerId: senderId, userIds: [userId] },
    { signal: stop.signal },
  )) {
    report.watched = presences[0]?.userId;
    break;
  }
  stop.abort();

  const destination = { case: /** @type {const} */ ("userId"), value: userId };
  const message = { messageId, senderId, destination, contentType: ContentType.VOICE };
  const stale = { message, devicePayloads: [{ userId, deviceId: "lost" }] };
  // Batched, then unary.
  for (const request of [stale, { ...stale, requestId: { idempotencyKey: Buffer.from(fields.key) } }]) {
    await client.messages.sendMessage(request).catch((error) => {
      if (!(error instanceof KvraftError && error.reason === "DEVICE_LIST_STALE")) throw error;
      report.extra_devices.push(error.metadata.extra_devices);
    });
  }

  const data = Buffer.from(fields.value);
  async function* parts() {
    yield { userId: senderId, sizeBytes: BigInt(data.length), sha256: createHash("sha256").update(data).digest() };
    yield { data };
  }
  const { media } = await client.media.uploadMedia(parts());
  if (!media?.ref) throw new Error("the upload returned no reference");
  await client.messages.sendMessage({ message: { ...message, media: media.ref }, keepHistory: true });
  const download = client.media.downloadMedia({ userId: senderId, mediaId: media.mediaId, viewerId: userId });
  for await (const chunk of download) report.file += Buffer.from(chunk.data).toString();

  await client.messages.editMessage({ messageId, senderId, destination, payload: Buffer.from(fields.text) });
  const { entries } = await client.history.listHistory({ userId, conversation: { case: "peerId", value: senderId } });
  report.history = Buffer.from(entries[0]?.message?.payload ?? []).toString();
  report.token = (await client.push.leasePushEntries({})).entries[0]?.token?.token;
  return report;
}
