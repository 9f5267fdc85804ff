// The login form, and the end of a login in every tab.

import { beginLogout, completeLogouts, logIn } from "../login.js";
import { $, setText } from "./dom.js";
import { deviceName, errorText, isLoggedOut, userName } from "./text.js";

const LOGGED_OUT = ["SESSION_REVOKED", "DEVICE_NOT_FOUND"];

// The last login's device may have unsent messages. Two browsers with one device name would displace each other.
const defaultDevice = () => localStorage.getItem("device") ?? `browser-${crypto.randomUUID().slice(0, 8)}`;

export function showLogin(message = "") {
  const form = $("#login form");
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
  setText($("#login .error"), message);
  $("#app").hidden = true;
  $("#login").hidden = false;
  form.elements.device.value ||= defaultDevice();
  form.elements.user.focus();
  form.onsubmit = async (event) => {
    event.preventDefault();
    try {
      const { user, device } = form.elements;
      const login = { user: userName(user.value), device: deviceName(device.value) };
      const url = await logIn(login);
      localStorage.setItem("device", login.device);
      history.replaceState(null, "", url + location.hash);
      location.reload();
    } catch (error) {
      setText($("#login .error"), errorText(error));
    }
  };
}

// Returns `logOut`. It deletes the device's data, also by calling `cleanUp`, and ends the login.
// If the login service ends the login instead, which resolves `expired`, the data waits for the user's next login,
// because unsent messages and encryption keys exist nowhere else.
export function watchLogin(chat, login, expired, endNotifications, cleanUp) {
  let isEnding = false;

  function beginEnding() {
    isEnding = true;
    $("#app").hidden = true;
    for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
  }

  expired.then(async () => {
    if (isEnding) return;
    beginEnding();
    await Promise.allSettled([chat.close(), endNotifications?.()]);
    leave("Your login has ended. Log in again.");
  });

  async function logOut(message = "") {
    if (isEnding) return;
    beginEnding();
    // The SDK may need one more token, so the login service is told last.
    const steps = [() => beginLogout(login), () => chat.logout(), cleanUp, () => endNotifications?.()];
    const results = await Promise.allSettled(steps.map(async (step) => step()));
    await completeLogouts();
    const failure = results.find(({ reason: error }) => error && error.reason !== "CLOSED")?.reason;
    if (failure) return showLogin(`The logout may have left data on this device. ${errorText(failure)}`);
    // The SDK keeps trying while the page is open. After that, a new page drops what this one has in memory.
    chat.status.subscribe(({ error }) => (error ? showLogin(errorText(error)) : leave(message)));
  }

  chat.status.subscribe((status) => {
    const { state, error } = status;
    // A device that was logged out remotely may be lost or stolen, so it deletes its messages.
    if (state === "stopped" && LOGGED_OUT.includes(error.reason)) logOut("This device was logged out or removed.");
    else if (isLoggedOut(status) && !isEnding) leave(""); // another tab has logged out
  });
  return logOut;
}

function leave(message) {
  sessionStorage.setItem("message", message);
  location.replace(location.pathname);
}

// Returns why the previous page has logged out, once.
export function takeLogoutMessage() {
  const message = sessionStorage.getItem("message") ?? "";
  sessionStorage.removeItem("message");
  return message;
}
