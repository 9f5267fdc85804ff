// Runs the commands of the tests in tests/clients. driver.py there describes the protocol.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Client, KvraftError } from "kvraft";
import { KvService } from "kvraft/v1/kv";
import { ContentType } from "kvraft/v1/message";

import { converse } from "./converse.js";

/** @import { ReceivedMessage } from "kvraft" */
/** @typedef {Record<string, any>} Fields */
/** @typedef {{ signal: AbortSignal, emitEvent: (event: Fields) => void, received: Map<number, ReceivedMessage> }} Context */

/** The value that `load` puts. */
const VALUE = new Uint8Array(256);

/** @param {Fields} fields */
const sendRequest = ({ sender_id, user_id, message_id, text }) => ({
  message: {
    messageId: message_id,
    senderId: sender_id,
    destination: /** @type {const} */ ({ case: "userId", value: user_id }),
    contentType: ContentType.TEXT,
    payload: Buffer.from(text),
  },
});

let endpoint = "127.0.0.1:1";
let client = new Client({ endpoints: [endpoint] });
/** @type {Map<number, { stop: AbortController, ended: Promise<void>, received: Map<number, ReceivedMessage> }>} */
const started = new Map();

/** @type {Record<string, (fields: Fields, context: Context) => Promise<Fields | void>>} */
const commands = {
  async connect({ endpoints, timeout_s, ca_file, cert_file, key_file, token, token_file }) {
    const before = client;
    endpoint = endpoints;
    const tls = ca_file && { caFile: ca_file, certFile: cert_file, keyFile: key_file };
    if (token_file) token = () => readFileSync(token_file, "utf8");
    client = new Client({ endpoints: endpoints.split(","), timeoutMs: timeout_s * 1000, tls, token });
    await before.close();
  },
  async put({ key, value, lease_id = 0 }) {
    const { header } = await client.kv.put({
      key: Buffer.from(key),
      value: Buffer.from(value),
      leaseId: BigInt(lease_id),
    });
    return { revision: header?.revision };
  },
  async get({ key }) {
    const { kv } = await client.kv.get({ key: Buffer.from(key) });
    return kv && { value: Buffer.from(kv.value).toString(), version: kv.version };
  },
  async increment({ key, ttl_s, owner }) {
    const sum = await client.kv.increment({ key: Buffer.from(key), ttl: { seconds: BigInt(ttl_s) }, owner });
    return { value: sum.value, expire_s: sum.expireTime?.seconds };
  },
  async touch({ key, ttl_s, owner }) {
    const { kv } = await client.kv.touch({ key: Buffer.from(key), ttl: { seconds: BigInt(ttl_s) }, owner });
    return kv && { value: Buffer.from(kv.value).toString(), expire_s: kv.expireTime?.seconds };
  },
  async register({ user_id, device_id }) {
    await client.sessions.registerDevice({ userId: user_id, deviceId: device_id });
  },
  async revoke({ user_id }) {
    await client.sessions.revokeSessions({ userId: user_id });
  },
  async send(fields) {
    const { header, duplicate } = await client.messages.sendMessage(sendRequest(fields));
    return { revision: header?.revision, duplicate };
  },
  async send_batch(fields) {
    const { results } = await client.messages.batchSendMessages({ requests: [sendRequest(fields)] });
    const result = results[0]?.result;
    if (result?.case !== "error") return {};
    const { reason, message, metadata } = result.value;
    // @ts-expect-error The constructor is internal.
    throw new KvraftError(reason, message, { maybeApplied: metadata.applied === "unknown" });
  },
  async receive({ user_id, device_id, is_worker }, { signal, emitEvent, received }) {
    const device = { userId: user_id, deviceId: device_id, failOnDisconnect: is_worker };
    for await (const message of client.receive(device, { signal })) {
      received.set(Number(message.seq), message);
      const event = message.message.event?.event;
      const edited = event?.case === "edited" ? event.value.messageId : undefined;
      emitEvent({ seq: message.seq, message_id: message.message.messageId, text: message.text, edited });
    }
  },
  async ack({ of, seq }) {
    await started.get(of)?.received.get(seq)?.ack();
  },
  async watch({ prefix, start_revision }, { signal, emitEvent }) {
    const keys = { range: { prefix: Buffer.from(prefix) }, startRevision: BigInt(start_revision) };
    for await (const { revision, events } of client.watch(keys, { signal })) {
      emitEvent({ revision, keys: events.map(({ kv }) => Buffer.from(kv?.key ?? []).toString()) });
    }
  },
  async hold({ ttl_s }, { signal, emitEvent }) {
    const lease = await client.hold(ttl_s * 1000, { signal });
    emitEvent({ lease_id: lease.id });
    await aborted(signal, lease.lost);
    await lease.release();
  },
  async lock({ name, ttl_s }, { signal, emitEvent }) {
    const lock = await client.lock(name, ttl_s * 1000, { signal });
    emitEvent({ fencing_token: lock.fencingToken });
    await aborted(signal, lock.lease.lost);
    await lock.release();
  },
  converse: (fields) => converse(client, fields),
  async load({ callers, seconds, plain }) {
    const end = performance.now() + seconds * 1000;
    const kv = plain ? createClient(KvService, createGrpcTransport({ baseUrl: `http://${endpoint}` })) : client.kv;
    let puts = 0;
    /** @param {Uint8Array} key */
    async function call(key) {
      while (performance.now() < end) {
        try {
          await kv.put({ key, value: VALUE });
          puts++;
        } catch (error) {
          if (ConnectError.from(error).code !== Code.Unavailable) throw error;
        }
      }
    }
    await Promise.all(Array.from({ length: callers }, (_, number) => call(Buffer.from(`load ${number}`))));
    return { puts };
  },
  async stop({ of }) {
    started.get(of)?.stop.abort();
    await started.get(of)?.ended;
  },
};

/** @param {AbortSignal[]} signals */
async function aborted(...signals) {
  const any = AbortSignal.any(signals);
  if (!any.aborted) await new Promise((resolve) => any.addEventListener("abort", resolve));
}

/** @param {number} id @param {string} kind @param {Fields} payload */
function emit(id, kind, payload) {
  const line = JSON.stringify({ id, [kind]: payload }, (_, value) =>
    typeof value === "bigint" ? Number(value) : value,
  );
  process.stdout.write(`${line}\n`);
}

/** @param {Fields} fields @param {Context} context */
async function serve({ id, do: command, ...fields }, context) {
  try {
    emit(id, "ok", (await commands[command]?.(fields, context)) ?? {});
  } catch (error) {
    if (context.signal.aborted) emit(id, "ok", {});
    else if (error instanceof KvraftError) {
      emit(id, "error", {
        reason: error.reason,
        applied: error.maybeApplied ? "unknown" : "no",
        message: error.rawMessage,
      });
    } else throw error;
  }
}

for await (const line of createInterface(process.stdin)) {
  const request = JSON.parse(line);
  const stop = new AbortController();
  const received = new Map();
  const ended = serve(request, {
    signal: stop.signal,
    received,
    emitEvent: (event) => emit(request.id, "event", event),
  });
  started.set(request.id, { stop, ended, received });
}
await client.close();
