// Code that a web app shares with a phone app. It does not import `kvraft-chat/expo`.
import { type Chat, type Conversation, connect, type FileUri } from "kvraft-chat";

export function sendPhoto(conversation: Conversation, file: Blob | FileUri): Promise<string> {
  return conversation.send({ text: "Look", file });
}

export function sendUri(conversation: Conversation, uri: string): Promise<string> {
  return conversation.send({ file: { uri, mimeType: "image/jpeg" } });
}

export function onNetworkChange(chat: Chat): void {
  chat.retryNow();
  chat.retryNow({ newNetwork: true });
}

export async function connectLogging(): Promise<Chat> {
  const chat = await connect({ sendUnstored: false });
  return {
    ...chat,
    retryNow(options?: { newNetwork?: boolean }) {
      console.log("retry");
      chat.retryNow(options);
    },
  };
}
