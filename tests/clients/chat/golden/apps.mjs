// Encrypted apps on the SDK's public API, each with an SQLite file. Arguments: DIRECTORY GATEWAY SECONDS_AHEAD.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";

export const [directory, gateway, aheadS] = process.argv.slice(2);
const PATIENCE_MS = 60_000;
/** The names of the databases contain the URL, so it must not depend on the gateway's port. */
export const URL = "http://gateway.test";
const redirect = (url) => String(url).replace("gateway.test", gateway);

const { Date, fetch } = globalThis;
const now = () => Date.now() + aheadS * 1_000;
globalThis.Date = class extends Date {
  static now = now;
  constructor(...values) {
    super(...(values.length ? values : [now()]));
  }
};
globalThis.fetch = (url, options) => fetch(redirect(url), options);

const inPackage = (path) => createRequire(new globalThis.URL(`../../../../${path}/package.json`, import.meta.url));
export const { Database } = inPackage("clients/chat")("node-sqlite3-wasm");

/** The SDK and the example's hooks, as they were when the storages were written. */
export const released = await import(pathToFileURL(`${directory}/released.mjs`));

/** Imports a module as this tree's example would. */
export const importExample = (name) => import(pathToFileURL(inPackage("examples/encrypted").resolve(name)));

/** Returns this tree's version of `released`. */
export async function importCurrent() {
  const names = ["kvraft-chat", "kvraft-chat/encryption", "kvraft-chat/sqlite", "./dist/mls.js"];
  return Object.assign({}, ...(await Promise.all(names.map(importExample))));
}

/** Repeats a check until it passes, and returns its result. */
export async function eventually(check) {
  for (const deadline = now() + PATIENCE_MS; ; await sleep(20)) {
    try {
      return await check();
    } catch (error) {
      if (now() > deadline) throw error;
    }
  }
}

/** Subscribes to an observable until its value matches, and returns that. */
function first(observable, matches) {
  const stop = observable.subscribe(() => {});
  return eventually(() => {
    assert.ok(matches(observable.get()), "it is still loading");
    return observable.get();
  }).finally(stop);
}

const plain = (value) => JSON.parse(JSON.stringify(value));

export class App {
  /** The texts of the silent messages so far. */
  silent = [];
  /** While it is set, the network loses the frames that it matches, and counts them. */
  loses;
  lost = 0;
  /** The options of `endToEnd`. */
  encryptionOptions;
  /** The first frame of its last connection. */
  hello;

  /** `name` is USER-DEVICE. */
  constructor(name, sdk, hooks = sdk) {
    [this.userId, this.deviceId] = name.split("-");
    Object.assign(this, { name, sdk, hooks });
  }

  async open({ isOnline = true } = {}) {
    const app = this;
    this.chat = await this.connect({
      url: URL,
      userId: this.userId,
      deviceId: this.deviceId,
      getToken: isOnline ? undefined : () => Promise.reject(new Error("offline")),
      encryption: this.sdk.endToEnd(this.hooks.mlsHooks({ isTrusted: () => true }), this.encryptionOptions),
      WebSocket: class extends WebSocket {
        constructor(url, protocols) {
          super(redirect(url), protocols);
          app.hello = undefined;
        }
        send(frame) {
          app.hello ??= Buffer.from(frame);
          if (app.loses?.test(Buffer.from(frame).toString("latin1"))) app.lost++;
          else super.send(frame);
        }
      },
    });
    this.chat.onSilentMessage(({ data, encrypted }) => this.silent.push(encrypted && Buffer.from(data).toString()));
    if (isOnline) await eventually(() => assert.equal(this.chat.status.get().state, "online", this.name));
    return this;
  }

  connect(options) {
    this.database = new Database(`${directory}/${this.name}.sqlite`);
    this.database.exec("PRAGMA synchronous = OFF");
    const connection = { getAllAsync: async (statement, values) => this.database.all(statement, values) };
    return this.sdk.connect({ ...options, storage: this.sdk.sqliteStorage(connection) });
  }

  async close() {
    await this.chat.close();
    this.database.close();
  }

  /** `to` is a user, or the group `team`. */
  conversation(to) {
    return this.chat.conversation(to === "team" ? { groupId: to } : { peerId: to });
  }

  async messages(to) {
    return (await first(this.conversation(to).timeline, ({ loading }) => !loading)).messages;
  }

  find(to, text) {
    return eventually(async () => {
      const message = (await this.messages(to)).find((each) => each.text === text);
      assert.ok(message?.revision, `${this.name} lacks "${text}": ${this.chat.status.get().error}`);
      return message;
    });
  }

  /** Returns everything that it shows. Offline, a timeline that was never opened stays `loading`. */
  async view() {
    const conversations = this.chat.conversations.get();
    const timelines = conversations.map((each) => this.chat.conversation(each).timeline.get().messages);
    const unsent = timelines.flat().filter(({ file, revision }) => file && !revision);
    const files = await Promise.all(unsent.map(async ({ file }) => (await this.chat.download(file)).text()));
    return plain({ conversations, timelines, files });
  }

  /** Returns the public keys that the server has for the members of the group. */
  async identities() {
    const { devices } = await this.conversation("team").directory();
    return devices.map((each) => `${each.userId} ${each.deviceId} ${Buffer.from(each.identityKey).toString("hex")}`);
  }

  /** Returns the push tokens that the server has for its user. */
  async pushTokens() {
    const { tokens = [] } = await (await globalThis.fetch(`${URL}/v1/users/${this.userId}/pushTokens`)).json();
    return tokens.map(({ token }) => token.token);
  }

  /** Waits until it shows its user's part of what was written, decrypted and accepted by the server. */
  async shows(written) {
    const own = written.filter(({ userIds }) => userIds.includes(this.userId));
    const partnerOf = ({ from, to }) => (to === this.userId ? from : to);
    for (const to of new Set(own.map(partnerOf))) {
      const expected = own.filter((each) => partnerOf(each) === to).map(({ to, userIds, ...message }) => message);
      await eventually(async () => {
        const messages = (await this.messages(to)).filter(({ type }) => type !== "membership");
        const shown = await Promise.all(messages.map((message) => this.#describe(to, message)));
        const place = `${this.name} with ${to}`;
        assert.deepEqual(plain({ [place]: shown }), plain({ [place]: expected }));
      });
    }
    assert.equal(this.chat.status.get().error, undefined);
  }

  async #describe(to, message) {
    const { senderId: from, type, text, encryption, revision, status, error, file, replyTo, reactions } = message;
    if (type === "deleted") return { from, isDeleted: true };
    if (encryption !== "encrypted" || !revision) return { from, encryption, status, error: error?.message };
    const conversation = this.conversation(to);
    const quote = replyTo && (await first(conversation.quote(replyTo), ({ state }) => state !== "loading"));
    // The timeline has an own reaction before the server does.
    const accepted = reactions.length ? (await conversation.listReactions(message)).reactions : undefined;
    return {
      from,
      text,
      file: file && [file.name, await (await this.chat.download(file)).text()],
      quote: quote?.message?.text,
      reaction: accepted && [...accepted.map(({ userId }) => userId), ...reactions.map(({ value }) => value)].join(" "),
    };
  }
}
