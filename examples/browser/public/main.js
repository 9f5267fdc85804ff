// Logs in, connects the chat SDK and starts the views. The query names the user and the device; the fragment
// names the open conversation, so reloads and the back button work.

import { showConnection } from "./ui/connection.js";
import { showConversation } from "./ui/conversation.js";
import { setUpDialogs } from "./ui/dialogs.js";
import { $, setText } from "./ui/dom.js";
import { Drafts } from "./ui/drafts.js";
import { Keys } from "./ui/keys.js";
import { showLosses } from "./ui/losses.js";
import { setUpNotifications } from "./ui/notifications.js";
import { showSidebar } from "./ui/sidebar.js";
import { isLoggedOut } from "./ui/text.js";

// Replace this with a call to your login service. Without auth, there is no token.
async function logIn(user, device) {
  const response = await fetch(`token?${new URLSearchParams({ user, device })}`);
  const { token, error } = await response.json();
  if (!response.ok) throw new Error(error);
  return token;
}

async function start(userId, deviceId) {
  const getToken = () => logIn(userId, deviceId);
  const hasAuth = Boolean(await getToken());
  const { gateway, encrypted, pushKey } = await (await fetch("config.json")).json();
  const sdk = await import(encrypted ? "./encrypted.js" : `${gateway}/v1/chat.js`).catch((cause) => {
    throw new Error("The gateway did not respond. Reload the page to try again.", { cause });
  });
  const keys = encrypted ? new Keys(userId, deviceId) : undefined;
  const encryption = keys?.encryption(sdk);
  document.body.classList.toggle("encrypted", Boolean(encrypted));
  const chat = await sdk.connect({ url: gateway || location.origin, userId, deviceId, getToken: hasAuth ? getToken : undefined, encryption });
  setUpNotifications(chat, deviceId, pushKey);

  $("#app").hidden = false;
  showConnection(chat);
  showLosses(chat);
  setUpDialogs(chat, navigate);
  const select = showSidebar(chat, deviceId, navigate);
  const drafts = new Drafts(userId, deviceId);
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
  chat.status.subscribe((status) => {
    if (!isLoggedOut(status)) return;
    drafts.clear();
    keys?.clear();
    navigate({});
  });
  addEventListener("hashchange", followFragment);
  followFragment();
}

function navigate({ peerId, groupId }) {
  location.hash = new URLSearchParams(groupId ? { groupId } : peerId ? { peerId } : {});
}

function showLogin(error) {
  setText($("#login .error"), error?.message ?? "");
  $("#app").hidden = true;
  $("#login").hidden = false;
  $("#login input").focus();
}

const query = new URLSearchParams(location.search);
const [user, device] = [query.get("user")?.trim(), query.get("device")?.trim() || "browser"];
if (user) start(user, device).catch(showLogin);
else showLogin();
