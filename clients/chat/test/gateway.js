// A scripted gateway behind a fake WebSocket, and a clock that the test advances.
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { base64Encode } from "@bufbuild/protobuf/wire";
import { ConnectDeviceRequestSchema, ConnectDeviceResponseSchema } from "../dist/gen/kvraft/v1/device_pb.js";
import { connect, memoryStorage } from "../dist/index.js";
import { METHODS } from "../dist/methods.js";

export const START = Date.UTC(2030, 0, 1);
/** The first revision after a restore, a minute after the start. */
export const RESTORED = (START + 60_000) * 1_000;
export const DAY = 86_400_000;
export const BOB = { case: "peerId", value: "bob" };
export const bytes = (text) => new TextEncoder().encode(text);
export const timestamp = (ms) => ({ seconds: BigInt(Math.floor(ms / 1000)), nanos: (ms % 1000) * 1e6 });
export const texts = ({ timeline }) => timeline.get().messages.map(({ text, type }) => text || type);
export const statuses = ({ timeline }) => timeline.get().messages.map(({ status }) => status);

/** Runs everything that does not wait for a timer. */
export const settle = () => new Promise(setImmediate);

/** Returns an error for a handler to throw. */
export const refusal = (reason, fields) => ({ reason, message: reason, applied: "no", ...fields });

/** Returns a history entry or a delivery in ann's conversation with bob. */
export function entry(revision, text, fields = {}) {
  const { senderId = "bob" } = fields;
  const destination = { case: "userId", value: senderId === "ann" ? "bob" : "ann" };
  const message = { messageId: `m${revision}`, senderId, destination, contentType: 1, payload: bytes(text), ...fields };
  return { revision: BigInt(revision), acceptTime: timestamp(START + (revision % 1e6)), message };
}

export const event = (revision, kind, value, fields) =>
  entry(revision, "", { contentType: 8, event: { event: { case: kind, value } }, ...fields });

/** Returns a `Conversation` as a snapshot has it. */
export const listed = (conversation) => ({
  target: conversation.conversation,
  conversation,
  resetTimeline: true,
  entries: [conversation.lastEntry],
});

export const range = (first, last) => Array.from({ length: last - first + 1 }, (_, index) => first + index);
export const numbered = (first, last) => range(first, last).map((revision) => entry(revision, String(revision)));

/** Returns a snapshot of conversations with user1 to userN, whose numbers are also their messages' revisions. */
export const peers = (count) =>
  range(1, count)
    .reverse()
    .map((n) => {
      const lastEntry = entry(n, "old", { senderId: `user${n}` });
      return listed({ conversation: { case: "peerId", value: `user${n}` }, lastEntry, unreadCount: 1n });
    });

export function jwt(claims) {
  return `e30.${base64Encode(bytes(JSON.stringify(claims)), "url")}.c2ln`;
}

export class Gateway {
  #test;
  #chats = [];
  /** To the SDK, it is a persistent one. */
  storage = { ...memoryStorage() };
  sockets = [];
  /** Every frame and call that has arrived. */
  frames = [];
  calls = [];
  /** "up", "down" (connections fail) or "silent" (packets are dropped). */
  network = "up";
  /** If set, the response to a hello. */
  refuseHello;
  /** The time that a handshake takes, and how far the server's clock is ahead of the device's. */
  handshakeMs = 0;
  clockOffsetMs = 0;
  epoch = 0n;
  deviceRevision = 1n;
  /** If set, `ready` has it instead of the hello's. */
  processedThroughSeq;
  revision = 100;
  seq = 0;
  /** The conversation with bob, oldest first. */
  history = [];
  /** What the next Synchronize returns. */
  changes = [];
  mustReload = false;
  /** The changes that a reload returns (default: `history`). */
  snapshot;
  handlers = {
    Synchronize: ({ cursor, pageSize }) => {
      const reload = !cursor || this.mustReload;
      this.mustReload = false;
      if (reload || cursor[0] === "s") {
        const all = this.snapshot ?? (this.history.length ? [listed(this.summary())] : []);
        const start = reload ? 0 : Number(cursor.slice(1));
        const end = start + (pageSize || 50);
        const hasMore = end < all.length;
        return { reload, snapshot: true, changes: all.slice(start, end), hasMore, cursor: hasMore ? `s${end}` : "c" };
      }
      return { cursor: `c${this.calls.length}`, changes: this.changes.splice(0) };
    },
    GetConversation: () => {
      if (!this.history.length) throw refusal("CONVERSATION_NOT_FOUND");
      return { conversation: this.summary() };
    },
    ListHistory: ({ fromRevision, pageSize, pageToken, direction }) => {
      if (direction === 2) {
        const newer = this.history.filter(({ revision }) => revision > fromRevision);
        return { entries: newer.slice(0, pageSize), nextPageToken: newer.length > pageSize ? "more" : "" };
      }
      const before = BigInt(pageToken) || fromRevision;
      const older = this.history.filter(({ revision }) => !before || revision < before).reverse();
      const entries = older.slice(0, pageSize);
      return { entries, nextPageToken: older.length > pageSize ? String(entries.at(-1).revision) : "" };
    },
    SendMessage: (request) => this.accept(request),
  };

  /** Without a test, time is real. */
  constructor(test) {
    this.#test = test;
    test?.mock.timers.enable({ apis: ["setTimeout", "Date"], now: START });
    test?.after(() => Promise.all(this.#chats.map((chat) => chat.close())));
  }

  get WebSocket() {
    return FakeSocket.bind(undefined, this);
  }

  /** Opens ann's chat, and lets it connect. */
  async open(options) {
    const { WebSocket } = this;
    const chat = await connect({
      url: "http://gateway.test",
      userId: "ann",
      storage: this.storage,
      WebSocket,
      ...options,
    });
    this.#chats.push(chat);
    await settle();
    return chat;
  }

  /** Opens the chat and shows the conversation with bob. */
  async openBob(options) {
    const chat = await this.open(options);
    const bob = chat.conversation({ peerId: "bob" });
    bob.timeline.subscribe(() => {});
    await settle();
    return { chat, bob };
  }

  async advance(ms, step = 50) {
    await settle();
    for (let passed = 0; passed < ms; passed += step) {
      this.#test.mock.timers.tick(step);
      await settle();
    }
  }

  get connected() {
    return this.sockets.filter(({ readyState }) => readyState === 1);
  }

  get hellos() {
    return this.frames.flatMap(({ hello }) => hello ?? []);
  }

  get acknowledged() {
    return Math.max(0, ...this.frames.map(({ acknowledgeThroughSeq }) => Number(acknowledgeThroughSeq)));
  }

  requests(name) {
    return this.calls.filter(({ method }) => method === name).map(({ request }) => request);
  }

  /** The texts of all SendMessage calls. */
  get attempts() {
    return this.requests("SendMessage").map(({ message }) => new TextDecoder().decode(message.payload));
  }

  summary() {
    const replied = this.history.findLastIndex(({ message }) => message.senderId === "ann");
    return {
      conversation: BOB,
      lastEntry: this.history.at(-1),
      unreadCount: BigInt(this.history.length - replied - 1),
    };
  }

  accept({ message, ephemeral }) {
    if (ephemeral) return {};
    const old = this.history.find((each) => each.message.messageId === message.messageId);
    const accepted = old ?? { revision: BigInt(++this.revision), acceptTime: timestamp(Date.now()), message };
    if (!old) this.history.push(accepted);
    return { header: { revision: accepted.revision }, acceptTime: accepted.acceptTime, duplicate: Boolean(old) };
  }

  /** Makes an RPC wait. Returns a function that lets it respond with the state at the time of the call. */
  hold(name) {
    const handler = this.handlers[name];
    let release;
    const released = new Promise((resolve) => {
      release = resolve;
    });
    this.handlers[name] = (request) => {
      const response = handler?.(request);
      return released.then(() => response);
    };
    return () => {
      this.handlers[name] = handler;
      release();
      return settle();
    };
  }

  send(frame) {
    for (const socket of this.connected) socket.receive(frame);
    return settle();
  }

  deliver(...entries) {
    return this.send({ deliveries: entries.map((each) => ({ seq: BigInt(++this.seq), unread: {}, ...each })) });
  }

  disconnect() {
    for (const socket of this.connected) socket.close();
    return settle();
  }

  /** Drops the connection, and lets the chat connect again. */
  async reconnect(chat) {
    await this.disconnect();
    this.network = "up";
    chat.reconnect();
    await settle();
  }
}

class FakeSocket {
  #gateway;
  readyState = 0;
  time = Date.now();

  constructor(gateway) {
    this.#gateway = gateway;
    gateway.sockets.push(this);
    const later = gateway.handshakeMs ? (open) => setTimeout(open, gateway.handshakeMs) : queueMicrotask;
    later(() => {
      if (gateway.network === "down") this.close();
      if (gateway.network !== "up" || this.readyState) return;
      this.readyState = 1;
      this.onopen();
    });
  }

  close() {
    this.readyState = 3;
    queueMicrotask(() => this.onclose());
  }

  receive(frame) {
    const data = toBinary(ConnectDeviceResponseSchema, create(ConnectDeviceResponseSchema, frame));
    queueMicrotask(() => this.readyState === 1 && this.#gateway.network !== "silent" && this.onmessage({ data }));
  }

  send(data) {
    const gateway = this.#gateway;
    if (gateway.network === "silent") return;
    const frame = fromBinary(ConnectDeviceRequestSchema, data);
    const { hello, ping, calls } = frame;
    const serverTime = timestamp(Date.now() + gateway.clockOffsetMs);
    gateway.frames.push(frame);
    if (hello && gateway.refuseHello) this.receive({ close: gateway.refuseHello });
    else if (hello) {
      const { deviceRevision, epoch, processedThroughSeq = hello.processedThroughSeq } = gateway;
      this.receive({
        ready: { ...hello, $typeName: undefined, deviceRevision, epoch, processedThroughSeq },
        serverTime,
      });
    }
    if (ping) this.receive({ pong: ping, serverTime });
    for (const call of calls) this.#call(call);
  }

  async #call({ id, method, request: encoded }) {
    const { input, output } = METHODS.get(method);
    const request = fromBinary(input, encoded);
    this.#gateway.calls.push({ method, request });
    try {
      const response = create(output, await this.#gateway.handlers[method]?.(request));
      this.receive({ results: [{ id, outcome: { case: "response", value: toBinary(output, response) } }] });
    } catch (error) {
      if (!error.reason) throw error;
      this.receive({ results: [{ id, outcome: { case: "error", value: error } }] });
    }
  }
}

/** Wraps a storage. `writes` has each batch, and writes fail while `isBroken` is set. */
export function observed(storage) {
  const wrapper = {
    writes: [],
    isBroken: false,
    async open(name) {
      const database = await storage.open(name);
      if (name.startsWith("kvraft-chat-logouts")) return database;
      wrapper.dump = async () => JSON.stringify([...(await database.load())]);
      const write = async (entries) => {
        if (wrapper.isBroken) throw new Error("disk full");
        wrapper.writes.push(entries);
        await database.write(entries);
      };
      return { ...database, write };
    },
  };
  return wrapper;
}
