// Keeps one notification for each unread conversation. Its URL names the user and the device.

import { getToken as tokenOf } from "./login.js";
import { gateway, planNotifications } from "./sdk.js";
import { summaryText } from "./ui/text.js";

const { user: userId, device } = Object.fromEntries(new URLSearchParams(location.search));

function bodyOf({ count, groupId, senderName, type, text }) {
  if (!count) return "No new messages";
  const summary = text || (type && summaryText({ type, text, file: {} })) || "New message";
  return groupId && senderName ? `${senderName}: ${summary}` : summary;
}

async function update(push, mustShow) {
  let hasLoginEnded = false;
  const getToken = () =>
    tokenOf({ user: userId, device }).catch((error) => {
      hasLoginEnded = error.reason === "LOGIN_ENDED";
      throw error;
    });
  const open = await registration.getNotifications();
  const shown = open.map(({ data }) => data);
  const { show, close } = await planNotifications(push, { url: gateway, getToken, userId, shown, mustShow });
  for (const each of open) if (hasLoginEnded || close.includes(each.tag)) each.close();
  // The next person at this browser must not learn who writes to the user.
  if (hasLoginEnded) return registration.unregister();
  for (const data of show) {
    const { tag, title, count, silent } = data;
    const heading = count > 1 ? `${title} (${count})` : title || "kvraft messenger";
    await registration.showNotification(heading, { tag, data, silent, renotify: !silent, body: bodyOf(data) });
  }
}

// One update runs at a time, so that an older one cannot overwrite a newer one.
const enqueue = (event, action) => event.waitUntil(navigator.locks.request(registration.scope, action));
addEventListener("push", (event) => enqueue(event, () => update(event.data.json(), true)));
// Only a visible page closes the notifications of messages without history.
addEventListener("message", (event) => enqueue(event, () => update(event.data === "hidden" ? { userId } : undefined, false)));
addEventListener("notificationclick", (event) => {
  const { peerId, groupId } = event.notification.data;
  const conversation = new URLSearchParams(groupId ? { groupId } : peerId ? { peerId } : {});
  event.notification.close();
  event.waitUntil(clients.openWindow(`./${location.search}#${conversation}`));
});
