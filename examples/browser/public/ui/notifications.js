// The setting for Web Push. Each user and device has its own service worker, and thus its own subscription.

import { attempt } from "./dialogs.js";
import { $, toast } from "./dom.js";

// The Content Security Policy requires a policy for the URL of a script.
const policy = globalThis.trustedTypes?.createPolicy("service-worker", { createScriptURL: (url) => url });

// Returns a function that ends the subscription, if the page offers notifications.
export function setUpNotifications(chat, deviceId, applicationServerKey) {
  if (!applicationServerKey || !globalThis.PushManager) return;
  const checkbox = $("#notifications input");
  const query = new URLSearchParams({ user: chat.userId, device: deviceId });
  const scope = new URL(`push/?${query}`, location.href).href;
  const find = async () => (await navigator.serviceWorker.getRegistrations()).find((each) => each.scope === scope);

  async function subscribe() {
    const url = `service-worker.js?${query}`;
    const registration = await navigator.serviceWorker.register(policy?.createScriptURL(url) ?? url, { scope, type: "module" });
    while (!registration.active) {
      const worker = registration.installing ?? registration.waiting;
      if (!worker) throw new Error("The service worker did not start.");
      await new Promise((resolve) => (worker.onstatechange = resolve));
    }
    const subscription = await registration.pushManager.subscribe({ userVisibleOnly: true, applicationServerKey });
    await chat.setPushToken({ provider: "webpush", token: JSON.stringify(subscription) });
  }

  async function unsubscribe() {
    const registration = await find();
    for (const each of (await registration?.getNotifications()) ?? []) each.close();
    await registration?.unregister();
  }

  async function set(isOn) {
    if (!isOn) return chat.setPushToken(undefined).then(unsubscribe);
    if ((await Notification.requestPermission()) !== "granted") throw new Error("Allow notifications in the browser.");
    await subscribe();
  }

  checkbox.onchange = async () => {
    const isOn = checkbox.checked;
    checkbox.disabled = true;
    let isSet = false;
    await attempt($("#settings"), () => set(isOn).then(() => (isSet = true)));
    checkbox.checked = isSet ? isOn : !isOn;
    checkbox.disabled = false;
  };
  // An open page gets no pushes, so it has the notifications updated itself. The delay lets a read marker reach the server.
  let timer;
  const update = async () => (await find())?.active?.postMessage(document.visibilityState);
  document.addEventListener("visibilitychange", () => document.hidden || update().catch(toast));
  chat.conversations.subscribe(() => {
    clearTimeout(timer);
    timer = setTimeout(() => update().catch(toast), 2_000);
  });
  // Browsers can replace a subscription, so set it at every start.
  find()
    .then((registration) => {
      checkbox.checked = Boolean(registration) && Notification.permission === "granted";
      $("#notifications").hidden = false;
      return checkbox.checked && subscribe();
    })
    .catch(toast);
  return unsubscribe;
}
