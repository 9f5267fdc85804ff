// Trusts the first key of each device. A changed key is not used until the user accepts it.
//
// This does not keep the server from adding a device. A real application lets its users verify new devices too.

import { $, fill, h } from "./dom.js";

const hexOf = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

export class Keys extends EventTarget {
  #name;

  constructor(userId, deviceId) {
    super();
    this.#name = `keys ${JSON.stringify([userId, deviceId])}`;
    addEventListener("storage", ({ key }) => key === this.#name && this.dispatchEvent(new Event("change")));
  }

  // The SDK's `encryption` option.
  encryption({ endToEnd, mlsHooks }) {
    const isTrusted = (device) => this.#check(device);
    const hooks = { ...mlsHooks({ isTrusted }), identityChanged: async (device) => void isTrusted(device) };
    return endToEnd(hooks);
  }

  // Shows the changed keys of a conversation's participants until `signal` is aborted.
  show(chat, conversation, signal) {
    const render = () => {
      const userIds = [chat.userId, conversation.id.peerId, ...conversation.members.get().map(({ userId }) => userId)];
      const changed = this.#load().filter(({ userId, changedKey }) => changedKey && userIds.includes(userId));
      fill($("#changed-keys"), changed, () => changed.map((device) => this.#notice(device)));
    };
    this.addEventListener("change", render, { signal });
    signal.addEventListener("abort", conversation.members.subscribe(render));
  }

  clear() {
    localStorage.removeItem(this.#name);
  }

  #notice({ userId, deviceId, key, changedKey, formerKeys }) {
    const onclick = () => this.#save({ userId, deviceId, key: changedKey, formerKeys: [...formerKeys, key] });
    const text = ` has a new key, ${changedKey.match(/.{4}/g).join(" ")}. Messages wait until you accept it. `;
    return h("p", {}, h("bdi", {}, `${userId}'s ${deviceId}`), text, h("button.link", { onclick }, "Accept key"));
  }

  #check({ userId, deviceId, identityKey }) {
    const key = hexOf(identityKey);
    const known = this.#load().find((each) => each.userId === userId && each.deviceId === deviceId);
    if (!known) this.#save({ userId, deviceId, key, formerKeys: [] });
    // A message with a replaced key may still arrive. It is no news.
    else if (![known.key, known.changedKey, ...known.formerKeys].includes(key)) this.#save({ ...known, changedKey: key });
    return !known || known.key === key;
  }

  #load() {
    return JSON.parse(localStorage.getItem(this.#name) ?? "[]");
  }

  #save(device) {
    const others = this.#load().filter(({ userId, deviceId }) => userId !== device.userId || deviceId !== device.deviceId);
    localStorage.setItem(this.#name, JSON.stringify([...others, device]));
    this.dispatchEvent(new Event("change"));
  }
}
