// The chat SDK's driver for the conformance kit. clients/conformance/README.md describes the commands.
import { createInterface } from "node:readline";
import { mock } from "node:test";
import { connect, memoryStorage } from "../dist/index.js";

const settle = () => new Promise(setImmediate);
const ignore = () => {};
let [events, unwatch] = [[], []];
let chat, storage, socket, token, writesFail, watched, seed;

Math.random = () => {
  seed = (seed * 48_271) % 2_147_483_647;
  return seed / 2_147_483_647;
};

class WebSocket {
  readyState = 0;
  constructor(_, [protocol]) {
    socket = this;
    events.push({ connect: protocol });
  }
  send(bytes) {
    events.push({ send: Buffer.from(bytes).toString("base64") });
  }
  close() {
    if (this.readyState !== 3 && this === socket) events.push({ close: true });
    this.readyState = 3;
  }
}

async function open(name) {
  const database = await storage.open(name);
  return {
    load: (ranges) => database.load(ranges),
    write: (entries) => (writesFail ? Promise.reject(new Error("the disk is full")) : database.write(entries)),
    clear: () => database.clear(),
    close: () => database.close(),
  };
}

const messageOf = (message) => ({
  ...message,
  revision: String(message.revision),
  replyTo: String(message.replyTo?.revision ?? 0),
  deleted: message.type === "deleted",
  membership: message.type === "membership",
  delivered: message.status === "delivered" || message.status === "read",
  readBy: [...message.readBy].sort(),
});

const commands = {
  async start({ keepStorage, now, token: first }) {
    writesFail = true; // as in a crash
    await chat?.close().catch(ignore);
    mock.timers.reset();
    mock.timers.enable({ apis: ["setTimeout", "Date"], now });
    if (!keepStorage) [storage, seed] = [memoryStorage(), 1_234_567];
    [events, unwatch, watched, token, writesFail] = [[], [], [], first, false];
    const device = { userId: "ann", deviceId: "phone", getToken: () => token };
    chat = await connect({ url: "http://gateway.test", ...device, storage: { open }, WebSocket });
    chat.onMessage(({ id }) => events.push({ announce: id }));
    chat.onSilentMessage(({ id }) => events.push({ silent: id }));
  },
  token(command) {
    token = command.token;
  },
  failWrites() {
    writesFail = true;
  },
  tick: ({ ms }) => mock.timers.tick(ms),
  accept: () => Object.assign(socket, { readyState: 1 }).onopen(),
  receive: ({ data }) => socket.onmessage({ data: Buffer.from(data, "base64") }),
  drop: () => Object.assign(socket, { readyState: 3 }).onclose(),
  reconnect: () => chat.reconnect(),
  background: ({ value }) => chat.setBackground(value),
  watch({ userIds }) {
    const earlier = unwatch;
    [watched, unwatch] = [userIds, userIds.map((userId) => chat.presence(userId).subscribe(ignore))];
    for (const stop of earlier) stop();
  },
  open: ({ conversation }) => void chat.conversation(conversation).timeline.subscribe(ignore),
  loadOlder: ({ conversation }) => void chat.conversation(conversation).loadOlder().catch(ignore),
  send: ({ conversation, text }) => void chat.conversation(conversation).send(text),
  markRead: ({ conversation }) => chat.conversation(conversation).markRead(),
  typing: ({ conversation }) => chat.conversation(conversation).typing(),
  state({ conversation: id }) {
    const conversation = chat.conversation(id);
    const { messages, hasOlder } = conversation.timeline.get();
    return {
      conversations: chat.conversations.get().map((each) => ({
        ...each,
        lastRevision: String(each.lastMessage?.revision ?? 0),
        muted: Boolean(each.mutedUntil),
        role: each.role ?? "",
      })),
      messages: messages.filter(({ revision }) => revision).map(messageOf),
      outbox: messages.filter(({ revision }) => !revision),
      hasOlder,
      typing: conversation.state.get().typing,
      presence: Object.fromEntries(watched.map((userId) => [userId, chat.presence(userId).get().online])),
      error: chat.status.get().error?.reason,
    };
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  const result = await commands[command.do](command);
  await settle();
  console.log(JSON.stringify({ events: events.splice(0), state: command.do === "state" ? result : undefined }));
}
