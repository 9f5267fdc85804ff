// The connection status: a word in the sidebar and, while there is a problem, a banner above both panes.

import { $, openDialog, setText, toast } from "./dom.js";
import { bannerText, statusText } from "./text.js";

// The SDK would wait 10 s for a connection, which is too long for a user who only wants to look at something.
export function checkOnline(chat) {
  if (chat.status.get().state === "offline") throw Object.assign(new Error("Offline"), { reason: "OFFLINE" });
}

export function showConnection(chat) {
  let reported;
  chat.status.subscribe((status) => {
    const { state, error } = status;
    // Work in the background has failed: for example, the server has refused a reaction.
    if (state === "online" && error?.reason !== reported) {
      reported = error?.reason;
      if (error) toast(error);
    }

    setText($("#status"), statusText(status));
    $("#status").dataset.state = $("#connection").dataset.state = state;
    setText($("#connection p"), bannerText(status));

    const reconnect = () => chat.reconnect();
    const remedy = {
      SESSION_SUPERSEDED: ["Use here", reconnect],
      TOO_MANY_DEVICES: ["Remove a device", () => openDialog($("#devices"))],
    }[error?.reason];
    const [label, onclick] = {
      offline: ["Reconnect", reconnect],
      stopped: remedy ?? ["Reconnect", reconnect],
      closed: ["Reload", () => location.reload()],
    }[state] ?? [""];
    setText(Object.assign($("#connection button"), { hidden: !label, onclick }), label);
  });
}
