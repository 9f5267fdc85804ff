// Connects the client, the model and the UI. The query names the user, the device and optionally
// `transport=sse`; the fragment names the open conversation, so reloads and the back button work.

import { Gateway } from "./client/gateway.js";
import { SocketTransport } from "./client/socket.js";
import { SseTransport } from "./client/sse.js";
import { Messenger } from "./model/messenger.js";
import { Chat } from "./ui/chat.js";
import { Dialogs } from "./ui/dialogs.js";
import { $, setText } from "./ui/dom.js";
import { Sidebar } from "./ui/sidebar.js";
import { errorText } from "./ui/text.js";

const TOAST_MS = 6_000;

// Replace this with a call to your login service.
async function login(user, device) {
  const response = await fetch(`token?${new URLSearchParams({ user, device })}`);
  const result = await response.json();
  if (!response.ok) throw new Error(result.error);
  return result;
}

function navigate(conversation) {
  const { userId: peerId, groupId } = conversation?.destination ?? {};
  location.hash = conversation ? new URLSearchParams(groupId ? { groupId } : { peerId }) : "";
}

function followFragment(app) {
  const { peerId, groupId } = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  app.open(groupId ? app.conversation({ groupId }) : peerId ? app.conversation({ peerId }) : undefined);
}

let toastTimer;
function toast({ error }) {
  setText($("#toast"), errorText(error));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => setText($("#toast"), ""), TOAST_MS);
}

function showLogin(error) {
  setText($("#login .error"), error?.message ?? "");
  $("#login").hidden = false;
  $("#login input").focus();
}

async function start(userId, deviceId, Transport) {
  const config = await (await fetch("config.json")).json();
  const gateway = new Gateway(config.gateway, () => login(userId, deviceId));
  const app = new Messenger({ gateway, userId, deviceId, Transport });
  const views = [new Sidebar(app, navigate), new Chat(app), new Dialogs(app, navigate)];
  app.addEventListener("change", () => views.forEach((view) => view.render()));
  app.addEventListener("error", toast);
  $("#back").onclick = () => navigate(undefined);
  $("#app").hidden = false;
  app.changed();
  app.connect();
  await app.registered;
  addEventListener("hashchange", () => followFragment(app));
  followFragment(app);
}

const query = new URLSearchParams(location.search);
const [user, device] = [query.get("user")?.trim(), query.get("device")?.trim() || "browser"];
const Transport = query.get("transport") === "sse" ? SseTransport : SocketTransport;
if (user) login(user, device).then(() => start(user, device, Transport), showLogin);
else showLogin();
