// Keeps one conversation's `Timeline` current, by deriving only the messages that a change can affect.
import { indexOf, SINGLE_CHANGES_MAX, seenThrough } from "./entries.js";
import { type ConversationRow, EMPTY_CONVERSATION, messagesOf } from "./records.js";
import type { Snapshots } from "./snapshots.js";
import type { Store } from "./store.js";
import type { Message, Timeline } from "./types.js";

/** Revisions from the first through the last. */
type Range = [first: number, last: number];

/** Changes to this many of the newest messages do not copy the others. */
const TAIL_LENGTH = 256;

const isSame = <T>(a: readonly T[], b: readonly T[]) => a.length === b.length && a.every((each, at) => each === b[at]);

/** Returns the ranges of the messages whose visibility, status or unread mark may differ between two rows. */
function affected(before: ConversationRow, after: ConversationRow): Range[] {
  const pairs = [
    [(before.from ?? 0) - 1, (after.from ?? 0) - 1],
    [seenThrough(before), seenThrough(after)],
    [before.deliveredThrough, after.deliveredThrough],
  ];
  if (before.markers !== after.markers) {
    const [was, is] = [new Map(before.markers), new Map(after.markers)];
    const moved = [...was.keys(), ...is.keys()].filter((user) => was.get(user) !== is.get(user));
    pairs.push(moved.flatMap((user) => [was.get(user) ?? 0, is.get(user) ?? 0]));
  }
  const dropped = [before.dropped ?? [], after.dropped ?? []];
  if (String(dropped[0]) !== String(dropped[1]))
    for (const [, first, last] of dropped.flat()) pairs.push([first - 1, last]);
  return pairs
    .map((each): Range => [Math.min(...each) + 1, Math.max(...each)])
    .filter(([first, last]) => first <= last);
}

export class TimelineBuilder {
  readonly #key: string;
  readonly #store: Store;
  readonly #snapshots: Snapshots;
  /** The inputs and parts of the last value. The application has only copies of the arrays. */
  #conversation = EMPTY_CONVERSATION;
  #discarded: string[] = [];
  #sent: Message[] = [];
  #unsent: Message[] = [];
  /** Earlier values refer to this many elements of `#sent`, which must therefore not change in place. */
  #sharedLength = 0;
  #messages: () => readonly Message[] = () => [];
  #value: Timeline | undefined;
  /** The revisions of the entries that have changed since. Unset: any. */
  #changed: Set<number> | undefined;

  constructor(key: string, store: Store, snapshots: Snapshots) {
    this.#key = key;
    this.#store = store;
    this.#snapshots = snapshots;
  }

  noteChange(revision: number): void {
    if (this.#changed && this.#changed.add(revision).size > SINGLE_CHANGES_MAX) this.#changed = undefined;
  }

  /** Returns the last value if nothing has changed. */
  build(): Timeline {
    const key = this.#key;
    const conversation = this.#snapshots.conversation(key);
    const { unsent: queued, discarded } = this.#snapshots.outbox(key);
    const unsent = queued.map((row) => this.#snapshots.unsent(row));
    const isOpen = this.#store.isOpen(key);
    if (!isOpen) this.#store.open([key]);

    const changed = isOpen && isSame(discarded, this.#discarded) ? this.#changed : undefined;
    // A change of members affects the readers of earlier messages.
    const isMembership = (revision: number) => this.#store.get(messagesOf(key), String(revision))?.membership;
    const ranges: Range[] = changed
      ? [
          ...Array.from(changed, (revision): Range => [isMembership(revision) ? 0 : revision, revision]),
          ...affected(this.#conversation, conversation),
        ]
      : [[0, Infinity]];
    let hasChanged = !isSame(unsent, this.#unsent);
    this.#conversation = conversation;
    this.#discarded = discarded;
    this.#unsent = unsent;
    this.#changed = isOpen ? new Set() : undefined;
    for (const range of ranges) hasChanged = this.#refresh(range, isOpen) || hasChanged;

    const last = this.#value;
    const hasOlder = Boolean(conversation.from) || !isOpen;
    const loading = !conversation.loaded || !isOpen;
    if (last && !hasChanged && last.hasOlder === hasOlder && last.loading === loading) return last;
    if (!last || hasChanged) this.#messages = this.#capture();
    const messages = this.#messages;
    this.#value = {
      get messages() {
        return messages();
      },
      hasOlder,
      loading,
    };
    return this.#value;
  }

  /** Returns a function that returns the messages as they are now. Only a value that is read pays for its array. */
  #capture(): () => readonly Message[] {
    const sent = this.#sent;
    const shared = Math.max(0, sent.length - TAIL_LENGTH);
    const tail = sent.slice(shared).concat(this.#unsent);
    this.#sharedLength = Math.max(this.#sharedLength, shared);
    let messages: Message[] | undefined;
    const read = () => {
      messages ??= this.#messages === read ? sent.concat(this.#unsent) : sent.slice(0, shared).concat(tail);
      return messages;
    };
    return read;
  }

  /** Derives the messages of a range again, and returns whether they differ. */
  #refresh([first, last]: Range, isOpen: boolean): boolean {
    const conversation = this.#conversation;
    const { from = 0, preview } = conversation;
    const rows = isOpen ? this.#store.entries(this.#key).between(Math.max(first, from), last) : [preview?.last];
    const messages = rows
      .filter((row) => row && !this.#discarded.includes(row.id))
      .map((row) => this.#snapshots.entry(this.#key, row!));
    const sent = this.#sent;
    const [start, end] = [indexOf(sent, first), indexOf(sent, last + 1)];
    if (isSame(messages, sent.slice(start, end))) return false;
    if (start < this.#sharedLength || messages.length > SINGLE_CHANGES_MAX) {
      this.#sent = sent.slice(0, start).concat(messages, sent.slice(end));
      this.#sharedLength = 0;
    } else sent.splice(start, end - start, ...messages);
    return true;
  }
}
