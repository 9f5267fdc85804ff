// A direct chat or group: its history, unread count, read markers and typing indicators.

import { coalesced, ignoring } from "../client/async.js";
import { Group } from "./group.js";
import { Timeline } from "./timeline.js";

const PAGE_SIZE = 30;
const TYPING_MS = 5_000;

export class Conversation {
  #app;
  #id;
  #pageToken = "";
  #readRevision = 0n;
  #updates = 0;
  timeline = new Timeline();
  unreadCount = 0;
  readMarkers = new Map(); // user ID -> the last revision that they have read
  typing = new Map(); // user ID -> the timer that ends the indicator
  isLoaded = false;
  draft = "";

  // Exactly one of `peerId` and `groupId` is set.
  constructor(app, { peerId, groupId }) {
    this.#app = app;
    this.#id = groupId ? { userId: app.userId, groupId } : { userId: app.userId, peerId };
    this.peerId = peerId;
    this.group = groupId ? new Group(app, groupId) : undefined;
    this.destination = groupId ? { groupId } : { userId: peerId };
  }

  get title() {
    return this.group?.title ?? this.peerId;
  }

  get hasEarlier() {
    return Boolean(this.#pageToken);
  }

  // Takes a `Conversation` from the cluster, which counts unread messages for all of the user's devices.
  update({ lastEntry, unreadCount, readRevision }) {
    if (lastEntry) this.timeline.merge(lastEntry);
    if (BigInt(readRevision) < this.#readRevision) return; // overtaken by a MarkRead
    this.#readRevision = BigInt(readRevision);
    this.unreadCount = Number(unreadCount);
    this.#updates++;
  }

  refresh = coalesced(() => this.#fetch({ omitReadMarkers: true }));

  // Read receipts keep the markers current afterwards, so this is needed only when the conversation is opened.
  loadMarkers = coalesced(() => this.#fetch({}));

  async #fetch(options) {
    const found = await this.#app.gateway
      .call("GET /v1/users/{userId}/conversation", { ...this.#id, ...options })
      .catch(ignoring("CONVERSATION_NOT_FOUND"));
    if (!found) return;
    this.update(found.conversation);
    for (const { userId, readRevision } of found.readMarkers) this.#advanceMarker(userId, readRevision);
    this.#app.changed();
  }

  // Loads the newest page, and with each further call an earlier one.
  loadEarlier = coalesced(async () => {
    const shown = this.timeline.entries.length;
    while (!this.isLoaded || (this.hasEarlier && this.timeline.entries.length === shown)) {
      const fields = { ...this.#id, pageSize: PAGE_SIZE, pageToken: this.#pageToken };
      const page = await this.#app.gateway.call("GET /v1/users/{userId}/history", fields);
      for (const entry of page.entries) this.timeline.merge(entry);
      this.#pageToken = page.nextPageToken;
      if (!this.isLoaded) break;
    }
    this.isLoaded = true;
    this.#app.changed();
  });

  // Marks everything shown as read. The senders get a read receipt, and the user's other devices the marker.
  markRead = coalesced(async () => {
    const newest = this.timeline.entries.findLast(({ message }) => message.senderId !== this.#app.userId);
    if (!this.isLoaded || !(newest?.revision > this.#readRevision)) return;
    this.#readRevision = newest.revision;
    const fields = { ...this.#id, deviceId: this.#app.deviceId, throughRevision: String(newest.revision) };
    const updates = this.#updates;
    const marked = await this.#app.gateway
      .call("POST /v1/users/{userId}/history:markRead", fields)
      .catch(ignoring("CONVERSATION_NOT_FOUND"));
    if (updates === this.#updates) this.unreadCount = Number(marked?.unreadCount ?? 0);
    this.#app.changed();
  });

  // Applies a stored message or event from the device's queue. Unknown events are ignored.
  receive(delivery) {
    const { senderId, payload, editTime = delivery.acceptTime, event = {} } = delivery.message;
    if (event.edited) this.timeline.change(senderId, event.edited.messageId, { payload, editTime });
    else if (event.deleted) this.timeline.change(senderId, event.deleted.messageId, { deleted: true });
    else if (event.read) this.#advanceMarker(senderId, event.read.throughRevision);
    else if (event.membership || !delivery.message.event) {
      this.timeline.merge(delivery, { isDelivery: true });
      this.setTyping(senderId, false);
    }
    if (event.membership) this.#app.run(this.group.refresh());
    if (!delivery.unread) return this.#app.run(this.refresh());
    this.update({ unreadCount: delivery.unread.count, readRevision: delivery.unread.readRevision });
    this.#app.changed();
  }

  setTyping(userId, isTyping) {
    clearTimeout(this.typing.get(userId));
    if (isTyping) this.typing.set(userId, setTimeout(() => this.setTyping(userId, false), TYPING_MS));
    else this.typing.delete(userId);
    this.#app.changed();
  }

  // Returns the other participants who have read an entry.
  readersOf({ revision }) {
    return [...this.readMarkers].filter(([, through]) => through >= revision).map(([userId]) => userId);
  }

  #advanceMarker(userId, revision) {
    const isNewer = BigInt(revision) > (this.readMarkers.get(userId) ?? 0n);
    if (isNewer && userId !== this.#app.userId) this.readMarkers.set(userId, BigInt(revision));
  }
}
