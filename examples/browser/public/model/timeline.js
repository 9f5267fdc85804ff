// The messages of one conversation. They arrive from history pages, deliveries and local sends, in any order
// and possibly twice, so every update is idempotent.
//
// An entry is { message, revision, acceptTime, deleted }. Until the cluster accepts it, it has no revision.

const keyOf = (senderId, messageId) => JSON.stringify([senderId, messageId]);
const editedAt = ({ editTime }) => (editTime ? Date.parse(editTime) : 0);

function byRevision(a, b) {
  if (a.revision && b.revision) return Number(a.revision - b.revision);
  return Number(!a.revision) - Number(!b.revision);
}

export class Timeline {
  #entries = new Map();
  #changes = new Map(); // edits and deletions, which may overtake a history page that contains their message
  #sorted;

  // Oldest first, followed by unsent messages.
  get entries() {
    return (this.#sorted ??= [...this.#entries.values()].sort(byRevision));
  }

  // Adds or updates an entry, and returns it. A delivery has this device's own payload, so it takes
  // precedence over the same version in the history.
  merge({ message, revision, acceptTime, deleted = false, ...local }, { isDelivery = false } = {}) {
    const key = keyOf(message.senderId, message.messageId);
    const entry = this.#entries.get(key) ?? { message, ...local };
    const age = editedAt(message) - editedAt(entry.message);
    if (age > 0 || (age === 0 && isDelivery)) entry.message = message;
    if (revision) entry.revision = BigInt(revision);
    entry.acceptTime = acceptTime;
    entry.deleted ||= deleted;
    this.#entries.set(key, entry);
    this.#sorted = undefined;
    this.#applyChange(key);
    return entry;
  }

  // `change` is { deleted: true } or { payload, editTime }.
  change(senderId, messageId, change) {
    const key = keyOf(senderId, messageId);
    const known = this.#changes.get(key);
    if (known?.deleted || (known && !change.deleted && editedAt(known) > editedAt(change))) return;
    this.#changes.set(key, change);
    this.#applyChange(key);
  }

  remove({ message }) {
    this.#entries.delete(keyOf(message.senderId, message.messageId));
    this.#sorted = undefined;
  }

  #applyChange(key) {
    const [entry, change] = [this.#entries.get(key), this.#changes.get(key)];
    if (!entry || !change) return;
    if (change.deleted) entry.deleted = true;
    else if (editedAt(change) >= editedAt(entry.message)) entry.message = { ...entry.message, ...change };
  }
}
