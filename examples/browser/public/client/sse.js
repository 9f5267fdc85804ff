// Receives messages and presence as server-sent events. Unlike the socket, SSE carries no typing indicators.

import { backOff, coalesced } from "./async.js";
import { errorOf } from "./gateway.js";

const MESSAGES = "/v1/users/{userId}/devices/{deviceId}/messages";

export class SseTransport {
  #gateway;
  #device;
  #listener;
  #presence;
  #throughSeq;

  // The arguments are those of SocketTransport.
  constructor(gateway, device, listener) {
    this.#gateway = gateway;
    this.#device = device;
    this.#listener = listener;
  }

  // Receives until the stream ends. With `online`, the gateway keeps a session for the device.
  async receive() {
    const events = this.#open(MESSAGES, { ...this.#device, online: true });
    events.onopen = () => this.#listener.onConnected();
    events.onmessage = ({ data, lastEventId }) => {
      this.#listener.onDelivery(JSON.parse(data));
      this.#throughSeq = lastEventId;
      this.#acknowledge().catch(console.warn); // the messages stay queued and are redelivered
    };
    try {
      await new Promise((resolve, reject) => {
        events.addEventListener("problem", ({ data }) => reject(errorOf(JSON.parse(data))));
        events.onerror = resolve;
      });
    } finally {
      events.close();
    }
  }

  watchPresence(userIds) {
    this.#presence?.close();
    this.#presence = undefined;
    if (!userIds.length) return;
    const events = this.#open("/v1/presence:watch", { viewerId: this.#device.userId, userIds });
    events.onmessage = ({ data }) => this.#listener.onPresence(JSON.parse(data).presences);
    events.onerror = async () => {
      events.close();
      await backOff();
      if (events === this.#presence) this.watchPresence(userIds);
    };
    this.#presence = events;
  }

  #acknowledge = coalesced(() =>
    this.#gateway.call(`POST ${MESSAGES}:acknowledge`, { ...this.#device, throughSeq: this.#throughSeq }),
  );

  #open(template, fields) {
    const { url, withCredentials } = this.#gateway.ticketed(template, fields);
    return new EventSource(url, { withCredentials });
  }
}
