// node device.mjs URL USER DEVICE DIRECTORY PHONE: an app on the chat SDK that device.py operates.
//
// Reads commands from stdin and writes their results to stdout, as JSON lines. It may be killed at any time.
import { readFile, rename, writeFile } from "node:fs/promises";
import { createInterface } from "node:readline";

const [url, userId, deviceId, directory, settings] = process.argv.slice(2);
const phone = JSON.parse(settings);
const { now } = Date;
Date.now = () => now() + phone.clockErrorMs;
const { connect, memoryStorage } = await import(`${directory}/../chat.mjs`);
const emit = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);

const sizeOf = (entries) => [...entries].reduce((size, [key, value]) => size + key.length + value.length, 0);

/** A ChatStorage in one file, which each write replaces atomically. */
const storage = {
  async open() {
    const path = `${directory}/storage.json`;
    let entries = new Map(JSON.parse(await readFile(path, "utf8").catch(() => "[]")));
    let saved = Promise.resolve();
    const save = () => {
      const text = JSON.stringify([...entries]);
      saved = saved.then(() => writeFile(`${path}.new`, text)).then(() => rename(`${path}.new`, path));
      return saved;
    };
    return {
      load: async () => [...entries],
      async write(changes) {
        const next = new Map(entries);
        for (const [key, value] of changes) value === undefined ? next.delete(key) : next.set(key, value);
        if (sizeOf(next) > Math.max(sizeOf(entries), phone.quota ?? Infinity)) throw new Error("the disk is full");
        entries = next;
        return save();
      },
      clear() {
        entries.clear();
        return save();
      },
      close() {},
    };
  },
};

const logins = [];
const getToken = () =>
  new Promise((resolve, reject) => {
    logins.push((token) => (token ? resolve(token) : reject(new Error("the login service is down"))));
    emit({ login: true });
  });

const chat = await connect({ url, userId, deviceId, getToken, storage }, { phone, directory });
chat.status.subscribe(({ state, error }) => emit({ status: state, reason: error?.reason ?? "" }));
chat.onMessage(({ id, revision }) => emit({ announced: `${id} ${revision}` }));

/** Subscribes to a timeline, and reports any state of it that has a message twice or out of order. */
const open = (conversation) =>
  conversation.timeline.subscribe(({ messages }) => {
    const ids = messages.filter(({ type }) => type !== "membership").map(({ id }) => id);
    const revisions = messages.map(({ revision }) => revision ?? Number.MAX_SAFE_INTEGER);
    if (new Set(ids).size < ids.length || revisions.some((each, index) => each < revisions[index - 1])) {
      emit({ violation: messages.map(({ id, revision, text, status }) => [id, revision, text, status].join(" ")) });
    }
  });

/** Returns what a user sees who opens a conversation and scrolls to its start. */
async function view(conversation) {
  const close = open(conversation);
  try {
    await new Promise((resolve) => {
      const stop = conversation.timeline.subscribe(({ loading }) => loading || queueMicrotask(() => resolve(stop())));
    });
    while (conversation.timeline.get().hasOlder) await conversation.loadOlder();
    const { messages } = conversation.timeline.get();
    return messages.map((each) => ({ ...each, error: each.error?.reason }));
  } finally {
    close();
  }
}

/** A user can change only a message that the device has loaded. */
const ifLoaded =
  (method) =>
  (conversation, id, ...values) =>
    conversation.timeline.get().messages.some((each) => each.id === id)
      ? applied(conversation[method](id, ...values))
      : Promise.reject({ reason: "NOT_LOADED", message: id });

const until = (observable, matches) => new Promise((resolve) => observable.subscribe((each) => matches(each) && resolve()));

/** Resolves when the server has a change that may have been queued. After 10 s more, it rejects with `OFFLINE`. */
async function applied(call) {
  await call;
  const isDone = (changes) => changes.every(({ error }) => error);
  const timeout = new Promise((_, reject) => setTimeout(reject, 10_000, { reason: "OFFLINE" }).unref());
  const [failed] = await Promise.race([until(chat.unsentChanges, isDone).then(chat.unsentChanges.get), timeout]);
  if (failed) throw failed.error;
}

/** Logs the same user in from a fresh profile, and returns the status at which that settles. */
async function logIn(_, options) {
  const other = await connect({ url, userId, getToken, storage: memoryStorage(), ...options });
  const isSettled = ({ state }) => state === "online" || state === "stopped";
  const status = await new Promise((resolve) => other.status.subscribe((each) => isSettled(each) && resolve(each)));
  const conversations = other.conversations.get().length;
  await other.close();
  return { ...status, error: status.error?.reason, conversations };
}

/**
 * Continues in two tabs. The first is suspended with the write of a ciphertext, and resumes after the second has taken
 * over and sent. Returns the IDs of both messages. The app must then be started again.
 */
async function suspendTab({ id }, firstText, secondText) {
  const { installBrowser } = await import("../../../clients/chat/test/browser.js");
  await chat.close();
  const [browser, database] = [installBrowser({ after() {} }), await storage.open()];
  async function openTab(hold) {
    const write = async (changes) => {
      await hold?.(changes);
      const values = new Map(await database.load());
      changes.guard?.check(changes.guard.keys.map((key) => values.get(key)));
      return database.write(changes);
    };
    const shared = { shared: true, open: async () => ({ ...database, write }) };
    const tab = await connect({ url, userId, deviceId, getToken, storage: shared }, { phone, directory });
    return { tab, conversation: tab.conversation(id) };
  }
  let onHeld, resume;
  const held = new Promise((resolve) => (onHeld = resolve));
  const resumed = new Promise((resolve) => (resume = resolve));
  const first = await openTab((changes) => [...changes.values()].join().includes('"sealed"') && (onHeld(), resumed));
  const sending = first.conversation.send(firstText);
  await held;
  const hear = browser.suspend({ hearsOfTakeover: false });
  const second = await openTab();
  const isSent = (messageId) => ({ messages }) => messages.some((each) => each.id === messageId && each.revision);
  const secondId = await second.conversation.send(secondText);
  await until(second.conversation.timeline, isSent(secondId));
  resume();
  const firstId = await sending;
  await until(second.conversation.timeline, isSent(firstId));
  hear();
  await first.tab.close();
  await second.tab.close();
  return [firstId, secondId];
}

const commands = {
  logIn,
  suspendTab,
  edit: ifLoaded("edit"),
  delete: ifLoaded("delete"),
  mute: (conversation, ...values) => applied(conversation.mute(...values)),
  unmute: (conversation) => applied(conversation.unmute()),
  token: (_, token) => logins.shift()(token),
  open: (conversation) => void open(conversation),
  view,
  members(conversation) {
    conversation.members.subscribe(() => {}); // a later call sees what this loads
    return conversation.members.get();
  },
  phone: (_, changes) => void Object.assign(phone, changes),
  shown: (conversation) => conversation.timeline.get().messages,
  close: () => chat.close(),
  logout: () => chat.logout(),
  reconnect: () => chat.reconnect(),
  list: () => chat.conversations.get(),
  lost: () => chat.lostMessages.get(),
  sendFile: (conversation, { text, content, name, type }) =>
    conversation.send({ text, file: new File([content], name, { type }) }),
  download: async (_, file) => (await chat.download(file)).text(),
  setBlocked: (_, ...values) => applied(chat.setBlocked(...values)),
  setPushToken: (_, token) => chat.setPushToken(token),
  createGroup: async (_, group) => void (await chat.createGroup(group)),
};

createInterface({ input: process.stdin })
  .on("line", async (line) => {
    const { id, method, target, values } = JSON.parse(line);
    const conversation = target && chat.conversation(target);
    try {
      const result = method in commands ? commands[method](conversation, ...values) : conversation[method](...values);
      emit({ id, result: await result });
    } catch (error) {
      console.error(`${userId}/${deviceId}: ${method}: ${error.reason}: ${error.message}`);
      emit({ id, error: error.retryAfterMs ? "TRANSIENT" : (error.reason ?? error.stack) });
    }
  })
  .on("close", () => process.exit());
