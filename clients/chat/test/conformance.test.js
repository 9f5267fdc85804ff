// Runs the JSON scenarios of clients/conformance in process, which Hermes can do too. driver.js serves the whole kit.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fromBinary, fromJson, toBinary, toJson } from "@bufbuild/protobuf";
import { base64Decode, base64Encode } from "@bufbuild/protobuf/wire";
import { ConnectDeviceRequestSchema, ConnectDeviceResponseSchema } from "../dist/gen/kvraft/v1/device_pb.js";
import { connect, memoryStorage } from "../dist/index.js";
import { METHODS } from "../dist/methods.js";
import { scenarios } from "./scenarios.js";

const settle = () => new Promise(setImmediate);
const decode = (schema, bytes) => toJson(schema, fromBinary(schema, bytes), { alwaysEmitImplicit: true });
const encode = (schema, json) => toBinary(schema, fromJson(schema, json));
const matches = ({ method, request = {} }, call) =>
  method === call.method && Object.entries(request).every(([name, value]) => call.request[name] === value);

/** Returns the parts of a value that an expectation names. */
function project(actual, expected) {
  if (Array.isArray(actual)) return actual.map((each, at) => project(each, expected?.[at]));
  if (!actual || typeof expected !== "object") return actual;
  return Object.fromEntries(Object.keys(expected).map((name) => [name, project(actual[name], expected[name])]));
}

/** The gateway of one scenario. */
class Script {
  rules = [];
  hold;
  /** The response to the next hello. Without one, connections fail. */
  ready;
  socket;
  hello;
  acknowledged = 0n;

  get WebSocket() {
    const script = this;
    return class {
      readyState = 0;
      constructor() {
        queueMicrotask(() => {
          if (!script.ready) return this.close();
          script.socket = Object.assign(this, { readyState: 1 });
          this.onopen();
        });
      }
      send(bytes) {
        script.receive(decode(ConnectDeviceRequestSchema, bytes));
      }
      close() {
        this.readyState = 3;
        queueMicrotask(() => this.onclose());
      }
    };
  }

  send(frame) {
    const [{ socket }, data] = [this, encode(ConnectDeviceResponseSchema, frame)];
    queueMicrotask(() => socket.readyState === 1 && socket.onmessage({ data }));
  }

  receive({ hello, ping, calls, acknowledgeThroughSeq }) {
    if (hello) {
      this.send({ ready: this.ready });
      Object.assign(this, { hello, ready: undefined });
    }
    if (ping !== "0") this.send({ pong: ping });
    if (BigInt(acknowledgeThroughSeq) > this.acknowledged) this.acknowledged = BigInt(acknowledgeThroughSeq);
    for (const { id, method, request } of calls) {
      const { input, output } = METHODS.get(method);
      const call = { method, request: decode(input, base64Decode(request)) };
      const fallback = { response: method === "Synchronize" ? { cursor: call.request.cursor } : {} };
      const { response, error } = this.rules.findLast((rule) => matches(rule, call)) ?? fallback;
      const result = error ? { id, error } : { id, response: base64Encode(encode(output, response)) };
      if (this.hold && matches(this.hold, call)) this.hold.results.push(result);
      else this.send({ results: [result] });
    }
  }
}

function stateOf(chat, { timeline: id }) {
  const conversations = chat.conversations.get().map((each) => ({
    ...each,
    lastRevision: String(each.lastMessage?.revision ?? 0),
    muted: Boolean(each.mutedUntil),
    role: each.role ?? "",
  }));
  const timeline = id && chat.conversation(id).timeline.get();
  const messages = timeline?.messages.map((each) => ({
    ...each,
    revision: String(each.revision),
    replyTo: String(each.replyTo?.revision ?? 0),
    deleted: each.type === "deleted",
    delivered: each.status === "delivered" || each.status === "read",
  }));
  return { conversations, timeline: { ...id, hasOlder: timeline?.hasOlder, messages } };
}

async function run(t, steps) {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"], now: Date.UTC(2030, 0, 1) });
  const [script, storage, announced] = [new Script(), memoryStorage(), []];
  let chat;
  t.after(() => chat.close());
  const actions = {
    async connect(ready) {
      script.socket?.close();
      await settle();
      script.ready = ready;
      chat.reconnect();
    },
    frame: (frame) => script.send(frame),
    serve: (rule) => script.rules.push(rule),
    hold: (rule) => Object.assign(script, { hold: { ...rule, results: [] } }),
    release() {
      script.send({ results: script.hold.results });
      script.hold = undefined;
    },
    open: (id) => chat.conversation(id).timeline.subscribe(() => {}),
    loadOlder: (id) => chat.conversation(id).loadOlder(),
    async wait(seconds) {
      for (let passed = 0; passed < seconds * 1_000; passed += 100) await settle(t.mock.timers.tick(100));
    },
    async restart() {
      await chat?.close();
      const { WebSocket } = script;
      chat = await connect({ url: "http://gateway.test", userId: "ann", deviceId: "phone", storage, WebSocket });
      chat.onMessage(({ id }) => announced.push(id));
    },
    expect(expected) {
      const actual = { ...stateOf(chat, expected), announced, hello: script.hello };
      assert.deepEqual(project({ ...actual, acknowledged: String(script.acknowledged) }, expected), expected);
    },
  };
  for (const step of [{ restart: {} }, ...steps]) {
    const [[name, value]] = Object.entries(step);
    await actions[name](value);
    await settle();
  }
}

for (const { file, description, steps } of scenarios) test(`${file}: ${description}`, (t) => run(t, steps));
