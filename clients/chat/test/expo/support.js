// Starts the bundles against the gateway that tests/clients/chat/expo.py provides.
import assert from "node:assert/strict";
import * as crypto from "node:crypto";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Script } from "node:vm";
import { bundlePath, GATEWAY } from "./build.js";
import { hooksWith } from "./hooks.js";
import { Runtime } from "./native/runtime.js";

export const { gateway, tokens, adminToken } = JSON.parse(process.env.CLUSTER);
const hosts = { [new URL(GATEWAY).host]: new URL(gateway).host };
const scripts = {};

/** Starts the app. Without a user, its screen stays empty and the caller uses the SDK. */
export function launch(phone, userId, state) {
  scripts[phone.os] ??= new Script(readFileSync(bundlePath(phone.os), "utf8"), { filename: bundlePath(phone.os) });
  const user = userId && { id: userId, getIdToken: async () => tokens[userId] };
  return new Runtime(phone, scripts[phone.os], { hosts, user, state });
}

export function connect({ global: { sdk } }, userId, { isEncrypted, ...options } = {}) {
  const encryption = isEncrypted ? sdk.endToEnd(hooksWith(crypto)) : undefined;
  return sdk.connect({ url: GATEWAY, getToken: () => tokens[userId], userId, encryption, ...options });
}

/** Returns the first truthy result. */
export async function until(probe, limitMs = 30_000) {
  for (const deadline = Date.now() + limitMs; ; await sleep(10)) {
    const result = await probe();
    if (result) return result;
    assert.ok(Date.now() < deadline, `${probe} has not happened`);
  }
}

export const online = (chat) => until(() => chat.status.get().state === "online" && chat);

/** Shows a conversation, and returns a function that returns its messages. */
export function watch({ timeline }) {
  timeline.subscribe(() => {});
  return () => [...timeline.get().messages].filter(({ type }) => type !== "membership");
}
