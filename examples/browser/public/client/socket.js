// Receives messages, typing indicators and presence over one WebSocket.

import { backOff } from "./async.js";
import { errorOf } from "./gateway.js";
import { Session } from "./session.js";

const attachmentId = 1;

export class SocketTransport {
  #gateway;
  #device;
  #listener;
  #session;
  #socket; // set once it is authenticated
  #watched = [];

  // `listener` has onConnected(), onDelivery(delivery) and onPresence(presences).
  constructor(gateway, device, listener) {
    this.#gateway = gateway;
    this.#device = device;
    this.#listener = listener;
    this.#session = new Session(gateway, device);
    gateway.addEventListener("token", () => this.#socket && this.#authorize(this.#socket));
  }

  // Receives until the connection ends.
  async receive() {
    const epoch = await this.#session.epoch();
    const socket = new WebSocket(this.#gateway.url("/v1/socket").href.replace(/^http/, "ws"));
    socket.onopen = async () => {
      await this.#authorize(socket);
      this.#socket = socket;
      this.#send({ commands: [{ attach: { attachmentId, ...this.#device, epoch } }] });
      this.watchPresence(this.#watched);
    };
    try {
      await new Promise((resolve, reject) => {
        socket.onclose = resolve;
        socket.onmessage = ({ data }) => this.#handle(JSON.parse(data), reject);
      });
    } finally {
      this.#socket = undefined;
      socket.close();
    }
  }

  watchPresence(userIds) {
    this.#watched = userIds;
    this.#send({ watchPresence: { viewerId: this.#device.userId, userIds } });
  }

  #handle({ events = [], presence, presenceProblem, problem }, fail) {
    if (problem) fail(errorOf(problem));
    if (presence) this.#listener.onPresence(presence.presences);
    if (presenceProblem?.status >= 429) backOff().then(() => this.watchPresence(this.#watched));
    let throughSeq;
    for (const { attached, delivery, closed, commandRefused } of events) {
      if (attached) this.#listener.onConnected();
      if (delivery) this.#listener.onDelivery(delivery);
      if (delivery && delivery.seq !== "0") throughSeq = delivery.seq; // ephemeral messages have no number
      if (closed ?? commandRefused) fail(errorOf(closed ?? commandRefused));
    }
    if (throughSeq) this.#send({ commands: [{ acknowledge: { attachmentId, throughSeq } }] });
  }

  async #authorize(socket) {
    const token = await this.#gateway.token;
    if (token) socket.send(JSON.stringify({ authorization: `Bearer ${token}` }));
  }

  #send(message) {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify(message));
  }
}
