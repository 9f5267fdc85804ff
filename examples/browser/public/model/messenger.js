// The state of one logged-in device. It keeps the connection open and routes deliveries to conversations.

import { backOff } from "../client/async.js";
import { decodeReceipt } from "../client/encoding.js";
import { Conversation } from "./conversation.js";
import { Outbox } from "./outbox.js";
import { People } from "./people.js";
import { DeviceStorage } from "./storage.js";

const DEVICE = "/v1/users/{userId}/devices/{deviceId}";
const RECEIPTS_KEPT = 1_000;
const WATCHED_USERS_MAX = 500;
const FINAL_STATUS = {
  SESSION_REVOKED: "Logged out",
  OPEN_ELSEWHERE: "Opened in another tab",
  TOO_MANY_DEVICES: "This user already has 6 devices",
  INVALID_ARGUMENT: "This user or device name is not allowed",
};

// Dispatches "change" when anything visible has changed, and "error" when an action has failed.
export class Messenger extends EventTarget {
  #conversations = new Map();
  #transport;
  #watched = "";
  #isChangePending = false;
  #onRegistered;
  registered = new Promise((resolve) => (this.#onRegistered = resolve)); // history and media need the device
  status = "Connecting…";
  isStopped = false;
  current; // the open conversation

  constructor({ gateway, userId, deviceId, Transport }) {
    super();
    Object.assign(this, { gateway, userId, deviceId });
    this.storage = new DeviceStorage(userId, deviceId);
    this.delivered = new Set(this.storage.get("delivered")); // IDs of own messages with a delivery receipt
    this.outbox = new Outbox(this);
    this.people = new People(this);
    this.#transport = new Transport(gateway, { userId, deviceId }, this);
    gateway.addEventListener("revoked", () => this.#stop("SESSION_REVOKED"));
    document.addEventListener("visibilitychange", () => this.changed());
  }

  // Most recently active first. New conversations and those with unsent messages have no revision yet.
  // Times are compared, because the revisions of different cells are unrelated.
  get conversations() {
    const activity = ({ timeline }) => {
      const last = timeline.entries.at(-1);
      return last?.revision ? new Date(last.acceptTime).getTime() : Number.MAX_SAFE_INTEGER;
    };
    return [...this.#conversations.values()]
      .filter((each) => each === this.current || each.timeline.entries.length)
      .sort((a, b) => activity(b) - activity(a));
  }

  conversation({ peerId, groupId }) {
    const key = groupId ? `group/${groupId}` : `user/${peerId}`;
    if (!this.#conversations.has(key)) this.#conversations.set(key, new Conversation(this, { peerId, groupId }));
    return this.#conversations.get(key);
  }

  open(conversation) {
    this.current = conversation;
    if (conversation && !conversation.isLoaded) {
      this.run(Promise.all([conversation.loadEarlier(), conversation.loadMarkers()]));
    }
    this.changed();
  }

  // Registers the device. A restored backup may be older than it, so this precedes every connection.
  async #register() {
    const device = { userId: this.userId, deviceId: this.deviceId };
    await this.gateway.call(`PUT ${DEVICE}`, device);
    // A real application passes the token from APNs, FCM or Web Push.
    const token = { provider: "example", token: `${this.userId}/${this.deviceId}` };
    await Promise.all([this.gateway.call(`PUT ${DEVICE}/pushToken`, { ...device, ...token }), this.gateway.renewTicket()]);
    this.#onRegistered();
  }

  // Receives until the device is logged out. Unacknowledged messages are redelivered after each reconnect.
  async connect() {
    while (!this.isStopped) {
      try {
        await this.#register();
        await this.#transport.receive();
      } catch (error) {
        if (error.reason === "SESSION_REVOKED") this.gateway.stop();
        else if (error.reason in FINAL_STATUS) this.#stop(error.reason);
        else console.info("reconnecting:", error.message);
      }
      if (!this.isStopped) this.status = "Connecting…";
      this.changed();
      await backOff();
    }
  }

  async logOut() {
    await this.gateway.call("POST /v1/users/{userId}:revokeSessions", { userId: this.userId, deviceId: this.deviceId });
  }

  onConnected() {
    this.status = "Connected";
    this.run(this.#loadConversations());
    this.run(this.people.refresh());
    this.changed();
  }

  onDelivery(delivery) {
    const { senderId, userId, groupId, contentType, payload } = delivery.message;
    const isOwn = senderId === this.userId;
    if (contentType === "CONTENT_TYPE_RECEIPT") {
      if (!isOwn) this.#noteDelivered(decodeReceipt(payload));
    } else {
      const conversation = this.conversation(groupId ? { groupId } : { peerId: isOwn ? userId : senderId });
      if (delivery.seq !== "0") conversation.receive(delivery);
      else if (!isOwn) conversation.setTyping(senderId, true);
    }
    this.changed();
  }

  onPresence(presences) {
    for (const presence of presences) this.people.presence.set(presence.userId, presence);
    this.changed();
  }

  // Lets an action finish in the background, and reports its failure.
  run(promise) {
    return promise
      .catch((error) => this.isStopped || this.dispatchEvent(new ErrorEvent("error", { error })))
      .finally(() => this.changed());
  }

  changed() {
    if (this.#isChangePending) return;
    this.#isChangePending = true;
    queueMicrotask(() => {
      this.#isChangePending = false;
      this.#watchPeers();
      if (this.current && !document.hidden) this.current.markRead().catch(console.warn);
      this.dispatchEvent(new Event("change"));
    });
  }

  async #loadConversations() {
    const route = "GET /v1/users/{userId}/conversations";
    for (const each of await this.gateway.list(route, { userId: this.userId }, "conversations")) {
      this.conversation(each).update(each);
    }
  }

  #noteDelivered(messageIds) {
    this.delivered = new Set([...this.delivered, ...messageIds].slice(-RECEIPTS_KEPT));
    this.storage.set("delivered", [...this.delivered]);
  }

  #watchPeers() {
    const members = this.current?.group?.members.map(({ userId }) => userId) ?? [];
    const peers = this.conversations.flatMap(({ peerId }) => peerId ?? []);
    const userIds = this.isStopped ? [] : [...new Set([...peers, ...members])].slice(0, WATCHED_USERS_MAX).sort();
    if (JSON.stringify(userIds) === this.#watched) return;
    this.#watched = JSON.stringify(userIds);
    this.#transport.watchPresence(userIds);
  }

  #stop(reason) {
    this.isStopped = true;
    this.status = FINAL_STATUS[reason];
    this.changed();
  }
}
