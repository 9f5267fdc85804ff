// Measures what waiting files add to `connect`, and what sending them adds to the memory. Each case has its own process.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { appendFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { Phone } from "./native/phone.js";
import { connect, launch, online, until, watch } from "./support.js";

const [CONNECT_MS_MAX, MEMORY_MB_MAX] = [100, 30];
const CASES = {
  "a video of 100 MB": { count: 1, megabytes: 100 },
  "the same, encrypted": { count: 1, megabytes: 100, isEncrypted: true },
  "100 photos of 2 MB": { count: 100, megabytes: 2 },
  "the same, encrypted in 50 groups": { count: 100, megabytes: 2, isEncrypted: true, groups: 50 },
};

async function measure({ count, megabytes, isEncrypted, groups = 1 }, index) {
  const [phone, userId, options] = [new Phone("android"), `bench-${index}`, { isEncrypted }];
  let app = launch(phone);
  let chat = await online(await connect(app, userId, options));
  const ids = [];
  while (ids.length < groups) ids.push((await chat.createGroup({ title: "Files" })).id);
  async function connectMs() {
    const times = [];
    for (let round = 0; round < 5; round++) {
      app.kill();
      phone.isOffline = true;
      app = launch(phone);
      const start = performance.now();
      chat = await connect(app, userId, options);
      times.push(performance.now() - start);
    }
    return Math.min(...times);
  }
  /** Returns the peak growth of the heap and the buffers, including garbage. */
  async function addedMb(task) {
    const used = ({ heapUsed, external } = process.memoryUsage()) => heapUsed + external;
    for (const _ of [1, 2]) await gc({ execution: "async" });
    const before = used();
    let peak = before;
    const sample = () => {
      peak = Math.max(peak, used());
    };
    const timer = setInterval(sample, 1);
    await task();
    clearInterval(timer);
    return (peak - before) / 1e6;
  }

  const emptyMs = await connectMs();
  const file = { uri: phone.pick("file.mp4", "") };
  for (let written = 0; written < megabytes; written++) appendFileSync(fileURLToPath(file.uri), randomBytes(1e6));
  const storingMb = await addedMb(() =>
    Promise.all(Array.from({ length: count }, (_, at) => chat.conversation(ids[at % groups]).send({ file }))),
  );
  const waitingMs = await connectMs();
  const timelines = ids.map((id) => watch(chat.conversation(id)));
  const messages = () => timelines.flatMap((each) => each());
  const sendingMb = await addedMb(async () => {
    app.setNetwork("WIFI");
    await until(() => messages().filter(({ status }) => status === "sent").length === count, 300_000);
  });
  app.kill();
  phone.destroy();
  return { emptyMs, waitingMs, storingMb, sendingMb };
}

const [, script, index] = process.argv;
if (index) console.log(JSON.stringify(await measure(Object.values(CASES)[index], index)));
else {
  const results = Object.keys(CASES).map((name, at) => {
    const result = JSON.parse(execFileSync("node", [...process.execArgv, script, at]));
    const [empty, waiting, storing, sending] = Object.values(result).map(Math.round);
    console.log(
      `${name}: connect takes ${waiting} ms instead of ${empty}; storing adds ${storing} MB, and uploading ${sending} MB`,
    );
    return result;
  });
  for (const { emptyMs, waitingMs, storingMb, sendingMb } of results) {
    assert.ok(
      waitingMs - emptyMs <= CONNECT_MS_MAX && Math.max(storingMb, sendingMb) <= MEMORY_MB_MAX,
      "over the budget",
    );
  }
}
