// Connects the chat SDK and starts the views. The query chooses one of this browser's logins; the fragment names
// the open conversation, so reloads and the back button work.

import { completeLogouts, getToken, isLoggingOut } from "./login.js";
import { showConnection } from "./ui/connection.js";
import { showConversation } from "./ui/conversation.js";
import { setUpDevices } from "./ui/devices.js";
import { setUpDialogs } from "./ui/dialogs.js";
import { $ } from "./ui/dom.js";
import { Drafts } from "./ui/drafts.js";
import { Keys } from "./ui/keys.js";
import { showNotices } from "./ui/notices.js";
import { setUpNotifications } from "./ui/notifications.js";
import { showLogin, takeLogoutMessage, watchLogin } from "./ui/session.js";
import { showSidebar } from "./ui/sidebar.js";
import { errorText, isLoggedOut } from "./ui/text.js";

const FIRST_ATTEMPT_MS = 2_000;

async function loadSdk() {
  const config = await (await fetch("config.json")).json();
  const sdk = await import(config.encrypted ? "./encrypted.js" : `${config.gateway}/v1/chat.js`).catch((cause) => {
    throw new Error("The gateway did not respond. Reload the page to try again.", { cause });
  });
  return { ...config, sdk, url: config.gateway || location.origin };
}

// Resolves when the gateway has accepted or refused the device, or is slow to respond.
function firstAttempt(chat) {
  return new Promise((resolve) => {
    chat.status.subscribe(({ state }) => state !== "connecting" && resolve());
    setTimeout(resolve, FIRST_ATTEMPT_MS);
  });
}

async function start(login) {
  const { user: userId, device: deviceId } = login;
  const hasAuth = Boolean(await getToken(login));
  const { sdk, url, encrypted, pushKey } = await loadSdk();
  const keys = encrypted ? new Keys(userId, deviceId) : undefined;
  const encryption = keys?.encryption(sdk);
  document.body.classList.toggle("encrypted", Boolean(encrypted));
  const { promise: expired, resolve: onExpired } = Promise.withResolvers();
  const refreshToken = () =>
    getToken(login).catch((error) => {
      if (error.reason === "LOGIN_ENDED") onExpired();
      throw error;
    });
  // The user chooses which device makes room for a seventh.
  const chat = await sdk.connect({ url, userId, deviceId, getToken: hasAuth ? refreshToken : undefined, encryption, replaceIdleDevice: false });
  const drafts = new Drafts(userId, deviceId);
  const endNotifications = setUpNotifications(chat, deviceId, pushKey);
  const logOut = watchLogin(chat, login, expired, endNotifications, () => {
    drafts.clear();
    keys?.clear();
  });
  $("#log-out").onclick = () => logOut();
  // A removed device must not show its chats again.
  await firstAttempt(chat);
  if (isLoggingOut(login) || isLoggedOut(chat.status.get())) return;

  $("#app").hidden = false;
  showConnection(chat);
  showNotices(chat);
  setUpDialogs(chat, navigate);
  setUpDevices(chat, deviceId);
  const select = showSidebar(chat, deviceId, navigate);
  let view;
  const followFragment = () => {
    const { peerId, groupId } = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
    const conversation = groupId || peerId ? chat.conversation(groupId ? { groupId } : { peerId }) : undefined;
    view?.abort();
    view = new AbortController();
    $("#chat").hidden = !conversation;
    $("#welcome").hidden = Boolean(conversation);
    select(conversation, view.signal);
    if (conversation) showConversation(chat, conversation, drafts, view.signal);
    if (conversation) keys?.show(chat, conversation, view.signal);
  };
  $("#back").onclick = () => navigate({});
  addEventListener("hashchange", followFragment);
  followFragment();
}

function navigate({ peerId, groupId }) {
  location.hash = new URLSearchParams(groupId ? { groupId } : peerId ? { peerId } : {});
}

function startWithoutLogin(message) {
  showLogin(message);
  completeLogouts();
  loadSdk().then(({ sdk, url }) => sdk.resumeLogouts({ url })).catch(console.warn);
}

// The Back button can restore a page with its chats from before a logout.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
const { user, device } = Object.fromEntries(new URLSearchParams(location.search));
if (!user || !device || isLoggingOut({ user, device })) startWithoutLogin(takeLogoutMessage());
else start({ user, device }).catch((error) => startWithoutLogin(error.reason === "LOGIN_ENDED" ? "" : errorText(error)));
