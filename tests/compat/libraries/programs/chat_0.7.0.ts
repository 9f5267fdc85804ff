// An application for 0.7.0. It reads the files of its messages as blobs, and implements the SDK's interfaces.
import { type Chat, type Content, type Conversation, connect } from "kvraft-chat";

export function sizeOf(content: Content): number {
  return content.file ? content.file.size : 0;
}

export function previewOf({ file }: Content): string | undefined {
  return file && URL.createObjectURL(file);
}

export function linesOf({ file }: Content): Promise<string[]> | undefined {
  return file?.text().then((text) => text.split("\n"));
}

export interface Draft extends Content {
  saveTime: number;
}

export function sendDraft(conversation: Conversation, draft: string | Draft): Promise<string> {
  return conversation.send(draft);
}

export function sendAll(conversation: Conversation, files: File[]): Promise<string[]> {
  const contents = files.map((file) => ({ file }));
  return Promise.all(contents.map(conversation.send));
}

export function sendMistakes(conversation: Conversation): void {
  // @ts-expect-error: a path is not a file
  conversation.send({ file: "photo.jpg" });
  // @ts-expect-error: bytes are not a file
  conversation.send({ file: new Uint8Array() });
  // @ts-expect-error: the field is `text`
  conversation.send({ text: "Hello", caption: "Hello" });
}

export function recording(conversation: Conversation, sent: (string | Content)[]): Conversation {
  return {
    ...conversation,
    async send(content) {
      sent.push(content);
      if (typeof content !== "string" && content.file) {
        console.log(content.file.size, URL.createObjectURL(content.file));
        content.file.text().then((text) => console.log(text));
      }
      return conversation.send(content);
    },
  };
}

export function fileOf(content: Parameters<Conversation["send"]>[0]): Blob | undefined {
  return typeof content === "string" ? undefined : content.file;
}

export class CountingSender implements Pick<Conversation, "send"> {
  bytes = 0;

  async send(content: string | Content): Promise<string> {
    this.bytes += typeof content === "string" ? content.length : sizeOf(content);
    return "id";
  }
}

export class ForwardingChat implements Chat {
  constructor(readonly chat: Chat) {}

  userId = "ann";
  status!: Chat["status"];
  conversations!: Chat["conversations"];
  account!: Chat["account"];
  conversation: Chat["conversation"] = (id) => this.chat.conversation(id);
  presence: Chat["presence"] = (userId) => this.chat.presence(userId);
  onMessage: Chat["onMessage"] = (listener) => this.chat.onMessage(listener);
  onSilentMessage: Chat["onSilentMessage"] = (listener) => this.chat.onSilentMessage(listener);
  createGroup: Chat["createGroup"] = (group) => this.chat.createGroup(group);
  fileUrl: Chat["fileUrl"] = (file) => this.chat.fileUrl(file);
  download: Chat["download"] = (file) => this.chat.download(file);
  call: Chat["call"] = (method, request) => this.chat.call(method, request);
  listDevices = async () => [];
  async setContact() {}
  async removeContact() {}
  async setBlocked() {}
  async setPresenceVisibility() {}
  async refreshAccount() {}
  async setPushToken() {}
  async removeDevice() {}
  setBackground() {}
  reconnect() {}
  async close() {}
  async logout() {}
}

export const connectForwarding: typeof connect = async (options) => new ForwardingChat(await connect(options));
