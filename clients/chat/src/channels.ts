// What a channel refuses. The SDK reports that without a call.
import { ChatError } from "./errors.js";
import type { ConversationRow } from "./records.js";

/** Throws if the conversation is a channel, which lacks a feature. */
export function checkNoChannel({ channel }: ConversationRow, feature: string): void {
  if (channel) throw new ChatError("CHANNEL_UNSUPPORTED", `A channel has no ${feature}.`);
}

/**
 * Returns why an encrypted message cannot be sent, if the conversation is a channel. It is never sent in the clear
 * instead, because the server could then turn encryption off by calling a group a channel. The server decides on other
 * messages, because the device may not know of a new role yet.
 */
export function postRefusal({ channel, group }: ConversationRow, isEncrypted: boolean): ChatError | undefined {
  if (!channel || !isEncrypted) return undefined;
  if (group?.role === "member") return new ChatError("NOT_ADMIN", "Only admins can post to a channel.");
  const advice = "To post unencrypted, the hook `encrypts` must return false for it.";
  return new ChatError("CHANNEL_UNSUPPORTED", `A channel has no end-to-end encryption. ${advice}`);
}
