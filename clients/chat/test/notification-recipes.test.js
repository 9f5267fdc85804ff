// The manual's recipes and the example's service worker, on models that enforce the platforms' documented limits.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { transformSync } from "esbuild";
import { planNotifications } from "../dist/index.js";
import { OPTIONS, setUp, UPDATE } from "./notifications.js";

const FCM_STORED_MAX = 100;
const ANDROID_SHOWN_MAX = 24;
const IOS_WAKES_PER_HOUR = 3;
const SAFARI_SILENT_MAX = 3;
const SERVICE_WORKER = "examples/browser/public/service-worker.js";

/** Runs a script, or a page's code block that plans notifications. Returns the function that it exports. */
function run(path, globals) {
  const blocks = readFileSync(new URL(`../../../${path}`, import.meta.url), "utf8").split(/```\w*/);
  const code = blocks.find((each) => each.includes("await planNotifications(")).replace(/^import .*/gm, "");
  const script = transformSync(code.replace("export function", "return function"), { loader: "ts" }).code;
  return new Function(...Object.keys(globals), `{${script}}`)(...Object.values(globals));
}

class Phone {
  screen = new Map();
  appState = { currentState: "background" };

  constructor(os, shownMax) {
    const { screen } = this;
    const register = (name) => (handler) => Object.assign(this, { [name]: handler });
    const ignore = async () => ({});
    const enable = run("docs/clients/expo.md", {
      planNotifications,
      currentOptions: async () => ({ ...OPTIONS, userId: "bob" }),
      setTimeout: (action) => Object.assign(this, { updated: action() }),
      clearTimeout() {},
      console: { error: assert.ifError },
      AppState: this.appState,
      Platform: { OS: os },
      defineTask: (_, task) => register("onPush")((data) => task({ data })),
      Notifications: {
        AndroidImportance: {},
        BackgroundNotificationTaskResult: {},
        setNotificationHandler: ignore,
        setNotificationChannelAsync: ignore,
        registerTaskAsync: ignore,
        requestPermissionsAsync: ignore,
        addPushTokenListener: ignore,
        addNotificationsDroppedListener: register("onDeleted"),
        getPresentedNotificationsAsync: () => [...screen.values()].map((request) => ({ request })),
        dismissNotificationAsync: (id) => screen.delete(id),
        scheduleNotificationAsync: (each) =>
          (screen.has(each.identifier) || screen.size < shownMax) && screen.set(each.identifier, each),
      },
    });
    const subscribe = (listener) => register("onChange")(() => listener() ?? this.updated);
    enable({ userId: "bob", conversations: { subscribe } });
  }

  shows(...texts) {
    assert.deepEqual([...this.screen.values()].map(({ content }) => content.body).sort(), texts.sort());
  }
}

class Android extends Phone {
  constructor() {
    super("android", ANDROID_SHOWN_MAX);
  }

  /** Delivers the pushes of an offline period. FCM discards all stored ones whenever they exceed its limit. */
  async reconnect(pushes) {
    const lost = Math.floor((pushes.length - 1) / FCM_STORED_MAX) * FCM_STORED_MAX;
    if (lost) await this.onDeleted();
    for (const data of pushes.slice(lost)) await this.onPush({ data });
  }
}

class IPhone extends Phone {
  wakes = IOS_WAKES_PER_HOUR;

  constructor() {
    super("ios", Infinity);
  }

  /** The system shows a banner for each collapse ID, whether or not the app gets background time. */
  async push(data) {
    const identifier = data.groupId ?? data.senderId;
    const banner = { identifier, content: { body: "New message" }, trigger: { type: "push", payload: data } };
    if (data.messageId) this.screen.set(identifier, banner);
    if (this.wakes-- > 0) await this.onPush({ data });
  }
}

class Safari {
  screen = new Map();
  token = "bob";
  #listeners = {};
  #hasShown = false;
  #silent = 0;

  constructor(t, path) {
    const { screen } = this;
    globalThis.ServiceWorkerGlobalScope = class {};
    t.after(() => delete globalThis.ServiceWorkerGlobalScope);
    run(path, {
      planNotifications,
      gateway: OPTIONS.url,
      location: { search: "?user=bob" },
      fetch: () => ({ text: () => this.token, json: () => ({ token: this.token }) }),
      tokenOf: async () => this.token,
      navigator: { locks: { request: (_, action) => action() } },
      addEventListener: (name, listener) => Object.assign(this.#listeners, { [name]: listener }),
      registration: {
        getNotifications: () => [...screen.values()],
        showNotification: (_, options) => {
          this.#hasShown = true;
          screen.set(options.tag, { ...options, close: () => screen.delete(options.tag) });
        },
      },
    });
  }

  dispatch(name, data) {
    return new Promise((waitUntil) => this.#listeners[name]({ data, waitUntil }));
  }

  async push(data) {
    this.#hasShown = false;
    await this.dispatch("push", { json: () => data });
    assert.ok(this.#hasShown || ++this.#silent < SAFARI_SILENT_MAX, "the subscription is revoked");
  }
}

test("Android shows every chat after FCM has discarded its stored pushes", async (t) => {
  const [{ say }, phone] = [setUp(t), new Android()];
  await phone.reconnect([say("ann", "direct"), ...Array.from({ length: 110 }, (_, at) => say("#team", `${at}`))]);
  phone.shows("direct", "109");
});

test("Android shows the newest chats if there are more than it allows", async (t) => {
  const [{ say }, phone] = [setUp(t), new Android()];
  const names = Array.from({ length: 30 }, (_, at) => `user${at}`);
  await phone.reconnect(names.map((name) => say(name, name)));
  phone.shows(...names.slice(-ANDROID_SHOWN_MAX));
});

test("a chat that is read in the app loses its notification", async (t) => {
  const [{ say, chats }, phone] = [setUp(t), new Android()];
  await phone.reconnect([say("ann", "one"), { ...UPDATE, senderId: "cyd", revision: "7", unlisted: "true" }]);
  chats.get("ann").read = 99;
  await phone.onChange();
  phone.shows("New message");
  phone.appState.currentState = "active";
  await phone.onChange();
  phone.shows();
});

test("iOS announces every chat without background time, and catches up at the next wake", async (t) => {
  const [{ say, chats }, phone] = [setUp(t), new IPhone()];
  for (const name of ["a", "b", "c", "d", "e"]) await phone.push(say(name, name));
  chats.get("a").entries[0].deleted = true;
  chats.get("d").read = 99;
  await phone.push(UPDATE);
  phone.shows("a", "b", "c", "New message", "New message");
  phone.wakes = IOS_WAKES_PER_HOUR;
  await phone.push(say("b", "again"));
  phone.shows("again", "c", "e");
});

for (const path of ["docs/tutorial.md", SERVICE_WORKER]) {
  test(`Safari keeps the subscription of ${path}`, async (t) => {
    const [{ say, chats }, safari] = [setUp(t), new Safari(t, path)];
    const push = say("ann", "one");
    for (const deleted of [false, true]) {
      chats.get("ann").entries[0].deleted = deleted;
      for (safari.token of ["bob", "offline", "expired", "cyd"])
        for (const each of [push, push, push, push, UPDATE, UPDATE, UPDATE]) await safari.push(each);
    }
  });
}

test("the example's hidden page keeps the notification of a message without history", async (t) => {
  setUp(t);
  const safari = new Safari(t, SERVICE_WORKER);
  await safari.push({ ...UPDATE, senderId: "cyd", revision: "7", unlisted: "true" });
  const sizes = [];
  for (const state of ["hidden", "visible", "hidden"]) {
    await safari.dispatch("message", state);
    sizes.push(safari.screen.size);
  }
  assert.deepEqual(sizes, [1, 0, 0]);
});
