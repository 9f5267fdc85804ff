// One conversation's entries in order. Its operations cost what has changed, not what is loaded.
import type { ConversationRow, MessageRow, Preview, Ref } from "./records.js";

/** With more changes than this, starting over is faster than applying each. */
export const SINGLE_CHANGES_MAX = 500;

/** Returns the number of items before a revision, in a list that is ordered by revision. */
export function indexOf(list: readonly { readonly revision?: number }[], revision: number): number {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (list[middle]!.revision! < revision) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Messages after this revision are unread: the later of the read marker and the user's last message. */
export const seenThrough = (row: ConversationRow) => Math.max(row.readThrough, row.repliedThrough);

const nameOf = ({ id, senderId }: Pick<MessageRow, "id" | "senderId">) => `${id}\n${senderId}`;

export class Entries {
  #rows: MessageRow[] = [];
  readonly #changes = new Map<number, MessageRow | undefined>();
  /** The number of messages after a revision, which is the one that was last asked for. */
  #counted = { after: Infinity, count: 0 };
  /** The membership events, newest first. */
  #memberships: MessageRow[] = [];
  /** The newest message of each sender and ID. */
  readonly #named = new Map<string, MessageRow>();

  set(revision: number, row: MessageRow | undefined, previous: MessageRow | undefined): void {
    this.#changes.set(revision, row);
    if ((row ?? previous)?.membership) {
      const others = this.#memberships.filter((each) => each.revision !== revision);
      this.#memberships = others.concat(row?.membership ? row : []).sort((a, b) => b.revision - a.revision);
    }
    const named = this.#named;
    if (previous && named.get(nameOf(previous)) === previous) named.delete(nameOf(previous));
    if (row && !row.membership && revision >= (named.get(nameOf(row))?.revision ?? 0)) named.set(nameOf(row), row);
    if (revision > this.#counted.after) this.#counted.count += Number(!!row?.body) - Number(!!previous?.body);
  }

  /** Oldest first, including those before the conversation's `from`. It is valid until the next change. */
  get all(): readonly MessageRow[] {
    const changes = this.#changes;
    if (changes.size > SINGLE_CHANGES_MAX) {
      const kept = this.#rows.filter(({ revision }) => !changes.has(revision));
      this.#rows = kept.concat([...changes.values()].filter((row) => !!row)).sort((a, b) => a.revision - b.revision);
    } else {
      for (const [revision, row] of changes) {
        const at = indexOf(this.#rows, revision);
        this.#rows.splice(at, Number(this.#rows[at]?.revision === revision), ...(row ? [row] : []));
      }
    }
    if (changes.size) changes.clear();
    return this.#rows;
  }

  /** Returns the entries from one revision through another. */
  between(first: number, last: number): MessageRow[] {
    const { all } = this;
    return all.slice(indexOf(all, first), indexOf(all, last + 1));
  }

  /** Returns the users who joined after a revision, and were not members at that revision. */
  joinedAfter(revision: number): Set<string> {
    const joined = new Set<string>();
    for (const row of this.#memberships) {
      if (row.revision < revision) break;
      const { change, userIds } = row.membership!;
      if (change !== "roleChanged") for (const id of userIds) joined[change === "added" ? "add" : "delete"](id);
    }
    return joined;
  }

  find(ref: Ref, senderId: string): MessageRow | undefined {
    return typeof ref === "number" ? this.between(ref, ref)[0] : this.#named.get(nameOf({ id: ref, senderId }));
  }

  /** Returns what a list of conversations needs of the entries, without the `hidden` IDs. */
  preview(conversation: ConversationRow, hidden: readonly string[] = []): Preview {
    const newest = this.all.findLast(({ id }) => !hidden.includes(id));
    const last = newest && newest.revision >= (conversation.from ?? 0) ? newest : undefined;
    return { size: this.all.length, last, unread: this.#countAfter(seenThrough(conversation)) };
  }

  #countAfter(revision: number): number {
    const { after, count } = this.#counted;
    const passed = this.between(Math.min(after, revision) + 1, Math.max(after, revision)).filter(({ body }) => body);
    this.#counted = { after: revision, count: count + (revision < after ? passed.length : -passed.length) };
    return this.#counted.count;
  }
}
