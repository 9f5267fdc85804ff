// The user's devices, with their removal. It also works while the user has too many to connect.

import { attempt } from "./dialogs.js";
import { $, confirm, h, iconButton } from "./dom.js";
import { deviceText } from "./text.js";

export function setUpDevices(chat, ownId) {
  const [dialog, list] = [$("#devices"), $("#devices ul")];
  const load = async () => list.replaceChildren(...(await chat.listDevices()).map(row));

  function row(device) {
    const { deviceId } = device;
    const button = deviceId !== ownId && iconButton("close", `Remove ${deviceId}`, () => remove(deviceId));
    const details = h("small", {}, deviceId === ownId ? "This device" : deviceText(device));
    return h("li", {}, h("span", {}, h("bdi", {}, deviceId), details), button);
  }

  async function remove(deviceId) {
    if (await confirm(`Remove ${deviceId}?`, "It is logged out, and deletes its messages.", "Remove device"))
      await attempt(dialog, () => chat.removeDevice(deviceId).then(load));
  }

  dialog.addEventListener("opened", () => {
    list.replaceChildren();
    attempt(dialog, load);
  });
}
