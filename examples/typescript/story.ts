// Sends messages from Ann to Bob using only generated stubs, once and in order despite node failures.
//
//     npm start 127.0.0.1:7001,127.0.0.1:7003,127.0.0.1:7005
//
// Every call is safe to retry: sends are deduplicated by message ID, and device registration and acknowledgement are
// idempotent.
import { setTimeout as sleep } from "node:timers/promises";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { ContentType, MessageService } from "./gen/kvraft/v1/message_pb.js";
import { SessionService } from "./gen/kvraft/v1/session_pb.js";

const MESSAGES = 300;
const PATIENCE_MS = 3_000;
const ATTEMPTS_MAX = 50;
const PAUSE_MS = 100;
const KEEPALIVE = { pingIntervalMs: 10_000, pingTimeoutMs: 3_000 };

const endpoints = process.argv.slice(2).flatMap((each) => each.split(/[ ,]/));
const cluster = oneOf(
  endpoints.map((endpoint) => createGrpcTransport({ baseUrl: `http://${endpoint}`, ...KEEPALIVE })),
);
const sessions = createClient(SessionService, cluster);
const messages = createClient(MessageService, cluster);

await sessions.registerDevice({ userId: "bob", deviceId: "phone" });
await Promise.all([write("ann", "bob"), read("bob", "phone")]);

async function write(senderId: string, userId: string): Promise<void> {
  for (let number = 1; number <= MESSAGES; number++) {
    const message = {
      messageId: `message-${number}`,
      senderId,
      destination: { case: "userId", value: userId },
      contentType: ContentType.TEXT,
      payload: Buffer.from(`Hello ${number}`),
    } as const;
    await messages.sendMessage({ message });
    if (number % 100 === 0) {
      const { duplicate } = await messages.sendMessage({ message }); // simulate a retry after a lost response
      console.error("sent again: duplicate =", duplicate);
    }
  }
}

async function read(userId: string, deviceId: string): Promise<void> {
  const device = { userId, deviceId };
  let last = 0n;
  for (let count = 0; count < MESSAGES;) {
    const { deliveries } = await messages.pullMessages({ ...device, afterSeq: last, wait: { seconds: 1n } });
    for (const { seq, message } of deliveries) {
      console.log(Buffer.from(message!.payload).toString());
      last = seq;
    }
    count += deliveries.length;
    if (deliveries.length) await messages.acknowledgeMessages({ ...device, throughSeq: last });
  }
}

/** Returns a transport that retries each call on successive nodes. Connect has no service config or health checks. */
function oneOf(nodes: Transport[]): Transport {
  let used = 0;
  return {
    async unary(method, signal, timeoutMs = PATIENCE_MS, header, input) {
      for (let attempt = 1; ; attempt++) {
        const asked = used;
        try {
          return await nodes[asked]!.unary(method, signal, timeoutMs, header, input);
        } catch (error) {
          if (isAnswer(error) || attempt === ATTEMPTS_MAX) throw error;
          if (used === asked) used = (used + 1) % nodes.length;
          await sleep(PAUSE_MS);
        }
      }
    },
    stream: (...call) => nodes[used]!.stream(...call),
  };
}

/** Returns whether an error is final and should not be retried. */
function isAnswer(error: unknown): boolean {
  const { code, details } = ConnectError.from(error);
  return code !== Code.Unavailable && details.some((each) => "type" in each && each.type === "google.rpc.ErrorInfo");
}
