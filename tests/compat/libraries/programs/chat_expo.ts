// An Expo app whose files are URIs.
import type { Chat, Content, Conversation } from "kvraft-chat";
import { connect } from "kvraft-chat/expo";

interface PickedAsset {
  uri: string;
  fileName?: string | null;
  width: number;
}

export async function sendPhotos(assets: PickedAsset[]): Promise<void> {
  const chat: Chat = await connect({ url: "https://chat.example.com" });
  const conversation = chat.conversation({ peerId: "bob" });
  for (const file of assets) await conversation.send({ file });
  const content: Content = { text: "And this", file: { uri: "file:///photo.jpg" } };
  await conversation.send(content);
  chat.retryNow({ newNetwork: true });
}

export function describe({ file }: Content): string | undefined {
  return file instanceof Blob ? file.type : file?.uri;
}

export function logging(conversation: Conversation): Conversation {
  return {
    ...conversation,
    send(content) {
      if (typeof content !== "string") console.log(describe(content));
      return conversation.send(content);
    },
  };
}
