// node upload.mjs OPTIONS: uploads a file through a link that is cut again and again, and prints the outcome.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect as dial, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Upload } from "tus-js-client";

const { client, port, userId, token, path, bytesPerS, cutAfterBytes, cutAfterMs } = JSON.parse(process.argv[2]);
const content = readFileSync(path);
const sockets = new Set();
let [sentBytes, cuts, freeTime] = [0, 0, 0];

function cut() {
  cuts++;
  for (const socket of sockets) socket.connecting ? socket.destroy() : socket.resetAndDestroy();
}

const link = createServer(async (device) => {
  const gateway = dial(port, "127.0.0.1");
  for (const socket of [device, gateway]) {
    sockets.add(socket);
    socket.on("error", () => {}).on("close", () => sockets.delete(socket));
  }
  gateway.pipe(device);
  try {
    for await (const chunk of device) {
      sentBytes += chunk.length;
      freeTime = Math.max(freeTime, Date.now() - 100) + (chunk.length / bytesPerS) * 1_000;
      await sleep(Math.max(0, freeTime - Date.now()));
      if (gateway.destroyed) break;
      await new Promise((written) => gateway.write(chunk, written));
      if (sentBytes >= (cuts + 1) * (cutAfterBytes ?? Infinity)) cut();
    }
  } catch {
    // It was cut.
  }
  gateway.destroy();
});
await once(link.listen(0, "127.0.0.1"), "listening");
if (cutAfterMs) setInterval(cut, cutAfterMs);
const url = `http://127.0.0.1:${link.address().port}`;

function withTus() {
  return new Promise((resolve, onError) => {
    const upload = new Upload(content, {
      endpoint: `${url}/v1/users/${encodeURIComponent(userId)}/media`,
      headers: { Authorization: `Bearer ${token}` },
      metadata: { filename: "Grüße.mp4", filetype: "video/mp4" },
      onSuccess: () => resolve({ mediaId: upload.url.split("/").at(-2) }),
      onError,
    });
    upload.start();
  });
}

async function withSdk() {
  const { connect } = await import(client);
  const chat = await connect({ url, userId, deviceId: "phone", getToken: token ? () => token : undefined });
  const bob = chat.conversation({ peerId: "bob" });
  const mediaId = await bob.send({ file: new File([content], "Grüße.mp4", { type: "video/mp4" }) });
  const { error, file } = await new Promise((resolve) => {
    bob.timeline.subscribe(() => {
      const message = bob.timeline.get().messages.find(({ id }) => id === mediaId);
      if (message && message.status !== "pending") resolve(message);
    });
  });
  if (error) throw error;
  const isCut = cutAfterBytes || cutAfterMs;
  return { mediaId, downloadedBytes: isCut ? undefined : (await chat.download(file)).size };
}

const outcome = await (client === "tus" ? withTus() : withSdk());
process.stdout.write(JSON.stringify({ ...outcome, sentBytes, cuts }), () => process.exit());
