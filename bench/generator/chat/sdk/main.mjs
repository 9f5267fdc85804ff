// Runs an instance of the chat SDK for each device of the generator. `../kvraft_app.go` describes the lines of JSON.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { endToEnd } from "../../../../clients/chat/dist/encryption.js";
import { ConnectDeviceRequestSchema } from "../../../../clients/chat/dist/gen/kvraft/v1/device_pb.js";
import { connect, memoryStorage } from "../../../../clients/chat/dist/index.js";
import { advanceTo } from "./clock.mjs";

const require = createRequire(new URL("../../../../clients/chat/", import.meta.url));
const { fromBinary } = require("@bufbuild/protobuf");
const mls = process.argv.includes("--encrypted") && (await import("../../../../examples/encrypted/dist/mls.js"));

/** Answers pings itself. They depend on real time, so the simulated clock would multiply them. */
class WebSocket extends require("ws") {
  send(frame) {
    if (fromBinary(ConnectDeviceRequestSchema, frame).ping) queueMicrotask(() => this.onmessage({ data: [] }));
    else super.send(frame);
  }
}

const print = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);

/** Resolves with the first value that `pick` finds. */
async function first({ subscribe }, pick) {
  let stop;
  const found = await new Promise((resolve) => {
    stop = subscribe((value) => pick(value) && resolve(pick(value)));
  });
  stop();
  return found;
}

/** An app that has all of its conversations open, and reports what it shows. */
class App {
  #opened = new Set();

  async connect({ device, url, token, contacts, isTablet }) {
    const encryption = mls ? endToEnd(mls.mlsHooks({ isTrusted: () => true, newDevices: false })) : undefined;
    // Without an explicit storage, a send would wait for its delivery, and time out on the simulated clock.
    const chat = await connect({ url, getToken: () => token, WebSocket, encryption, storage: memoryStorage() });
    Object.assign(this, { chat, isTablet, report: (fields) => print({ device, ...fields }) });
    chat.onMessage((message, { id }) => this.#reportMessage(id, message));
    await first(chat.status, ({ state }) => state === "online");
    chat.status.subscribe(({ state, error }) => {
      if (state === "offline" || state === "stopped") throw error;
    });
    if (!isTablet) await chat.setPushToken({ provider: "example", token: chat.userId });
    for (const peerId of contacts) {
      chat.presence(peerId).subscribe(() => {});
      this.#open({ peerId });
    }
  }

  async join({ to, members }) {
    if (members) await this.chat.createGroup({ groupId: to.groupId, title: "Team", memberIds: members });
    this.team = to;
  }

  /** Synchronizes at a given time, which sets the phase of the periodic calls. */
  async settle({ timeMs }) {
    await first(this.chat.conversations, (all) => all.some(({ groupId }) => groupId === this.team.groupId));
    await first(this.#open(this.team).timeline, ({ loading }) => !loading);
    start ??= Date.now();
    advanceTo(start + timeMs);
    await this.#open(this.team).unmute();
  }

  async send({ to, text }) {
    const conversation = this.#open(to);
    const id = await conversation.send(text);
    const isSettled = (each) => each.id === id && each.status !== "pending";
    const { error } = await first(conversation.timeline, ({ messages }) => messages.find(isSettled));
    if (error) throw error;
  }

  markRead({ to }) {
    this.#open(to).markRead();
  }

  #open(id) {
    const conversation = this.chat.conversation(id);
    if (this.#opened.has(conversation)) return conversation;
    this.#opened.add(conversation);
    const reported = new Set();
    const isNew = (key) => !reported.has(key) && reported.add(key);
    conversation.timeline.subscribe(({ messages }) => {
      for (const message of messages.filter(({ own, text }) => own && text)) {
        if (this.isTablet && isNew(message.id)) this.#reportMessage(id, message);
        for (const reader of message.readBy.filter((each) => isNew(`${message.id} ${each}`)))
          this.report({ sender: reader, position: message.revision, isReceipt: true });
      }
    });
    return conversation;
  }

  #reportMessage({ groupId }, { type, senderId, revision, text }) {
    if (type !== "membership") this.report({ sender: senderId, group: groupId, position: revision, text });
  }
}

const apps = [];
/** When the first device settled, and when the load began. */
let start, origin;
let settled = Promise.resolve();

// A failure ends the process as an unhandled rejection.
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.do === "advance") {
    origin ??= Date.now();
    advanceTo(origin + command.timeMs);
    continue;
  }
  apps[command.device] ??= new App();
  const run = async () => {
    await apps[command.device][command.do](command);
    print({ id: command.id });
  };
  if (command.do === "settle") settled = settled.then(run);
  else run();
}
process.exit();
