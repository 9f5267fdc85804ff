// One tab's observables. A changed row invalidates only those that depend on it.

import { startTimer, type Timer } from "./async.js";
import { listChanges, shownPrivacy } from "./changes.js";
import { serverNow } from "./clock.js";
import { ChatError } from "./errors.js";
import { listLosses } from "./losses.js";
import { Derived } from "./observable.js";
import {
  type ChangeRow,
  CLOCK_OFFSET,
  CONTACTS,
  CONVERSATIONS,
  entryId,
  FAULTS,
  GONE,
  LOSSES,
  MEMBERS,
  OUTBOX,
  type OutboxRow,
  ownerOf,
  PLAINTEXT_INDEX,
  PRESENCE,
  PRIVACY,
  PROGRESS,
  parseEntryId,
  REPORTS,
  type Ref,
  STATUS,
  TYPING,
  UNDECRYPTED,
  UNSENT_CHANGES,
  UNSENT_REACTIONS,
} from "./records.js";
import { Snapshots } from "./snapshots.js";
import type { Store } from "./store.js";
import { TimelineBuilder } from "./timeline.js";
import type { Account, ConversationState, Member, Presence, Quote, Status, Timeline } from "./types.js";

/** What has a subscriber, and must therefore be loaded or watched. The ID is a conversation's, entry's or user's. */
export type Interest = `${"timeline" | "quote" | "members" | "presence" | "account" | "foreground"} ${string}`;

const BY_ENTRY: string[] = [UNSENT_REACTIONS, GONE, UNDECRYPTED, REPORTS];

function cached<K, T>(cache: Map<K, T>, id: K, create: () => T): T {
  if (!cache.has(id)) cache.set(id, create());
  return cache.get(id)!;
}

function precedes(a: ConversationState, b: ConversationState): boolean {
  const [timeA, timeB] = [a.lastMessage?.time ?? 0, b.lastMessage?.time ?? 0];
  return timeA === timeB ? a.key < b.key : timeA > timeB;
}

function positionIn(list: readonly ConversationState[], state: ConversationState): number {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (precedes(list[middle]!, state)) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class Views {
  readonly snapshots: Snapshots;
  readonly #interests = new Set<Interest>();
  readonly #store: Store;
  readonly #onInterest: (interests: Interest[]) => void;
  readonly #states = new Map<string, Derived<ConversationState>>();
  readonly #timelines = new Map<string, Derived<Timeline>>();
  readonly #builders = new Map<string, TimelineBuilder>();
  readonly #quotes = new Map<string, Map<Ref, Derived<Quote>>>();
  /** The quotes that were read since their conversation's last change. The others are stale already. */
  readonly #currentQuotes = new Map<string, Set<Ref>>();
  readonly #members = new Map<string, Derived<readonly Member[]>>();
  readonly #presences = new Map<string, Derived<Presence>>();
  readonly #muteTimers = new Map<string, Timer>();
  readonly #listed = new Map<string, ConversationState>();
  /** The conversations whose place in the list is out of date. */
  readonly #unlisted = new Set<string>();
  /** The application gets copies, which it may sort in place. */
  readonly #list: ConversationState[] = [];
  #listCopy: readonly ConversationState[] = [];
  #interestsReported: Promise<void> | undefined;
  #isClosed = false;
  #closingError: ChatError | undefined;

  readonly conversations = new Derived(() => this.#updateList(), 0);
  readonly status = new Derived(() => this.#status(), 2);
  readonly account = new Derived(() => this.#account(), 3, this.#demand("account "));
  readonly lostMessages = new Derived(() => listLosses(this.#store), 3);
  readonly unsentChanges = new Derived(() => listChanges(this.#store), 4);

  constructor(store: Store, userId: string, onInterest: (interests: Interest[]) => void) {
    this.#store = store;
    this.#onInterest = onInterest;
    this.snapshots = new Snapshots(store, userId);
    store.listen((table, id, row, previous) => this.#invalidate(table, id, row ?? previous));
  }

  state(key: string): Derived<ConversationState> {
    return cached(this.#states, key, () => new Derived(() => this.#state(key), 1));
  }

  timeline(key: string): Derived<Timeline> {
    const compute = () =>
      cached(this.#builders, key, () => new TimelineBuilder(key, this.#store, this.snapshots)).build();
    return cached(this.#timelines, key, () => new Derived(compute, 0, this.#demand(`timeline ${key}`)));
  }

  quote(key: string, ref: Ref): Derived<Quote> {
    const demand = typeof ref === "number" ? this.#demand(`quote ${entryId(key, ref)}`) : undefined;
    const quotes = cached(this.#quotes, key, () => new Map<Ref, Derived<Quote>>());
    const compute = () => {
      cached(this.#currentQuotes, key, () => new Set()).add(ref);
      return this.snapshots.quote(key, ref);
    };
    return cached(quotes, ref, () => new Derived(compute, 1, demand));
  }

  members(key: string): Derived<readonly Member[]> {
    const compute = () => [...(this.#store.get(MEMBERS, key)?.members ?? [])];
    return cached(this.#members, key, () => new Derived<readonly Member[]>(compute, 2, this.#demand(`members ${key}`)));
  }

  presence(userId: string): Derived<Presence> {
    const compute = () => this.#store.get(PRESENCE, userId) ?? {};
    return cached(this.#presences, userId, () => new Derived(compute, 1, this.#demand(`presence ${userId}`)));
  }

  setBackground(isBackground: boolean): void {
    this.#demand("foreground ")(!isBackground);
  }

  /** Shows why the chat has closed itself, or what remains of a logout, once it is closed. */
  setClosingError(error: ChatError | undefined): void {
    this.#closingError = error;
    this.status.invalidate();
  }

  close(): void {
    this.#isClosed = true;
    for (const timer of this.#muteTimers.values()) clearTimeout(timer);
    this.status.invalidate();
  }

  #demand(interest: Interest): (isObserved: boolean) => void {
    return (isObserved) => {
      if (isObserved) this.#interests.add(interest);
      else this.#interests.delete(interest);
      // A list subscribes to many users at once, which should cause one change of the subscription.
      this.#interestsReported ??= Promise.resolve().then(() => {
        this.#interestsReported = undefined;
        this.#onInterest([...this.#interests]);
      });
    };
  }

  #invalidate(table: string, id: string, row: unknown): void {
    const key = ownerOf(table);
    if (key) this.#touchEntry(key, Number(id));
    else if (BY_ENTRY.includes(table)) this.#touchEntry(...parseEntryId(id));
    else if (table === CONVERSATIONS || table === TYPING || table === PLAINTEXT_INDEX) this.#touch(id);
    else if (table === OUTBOX) this.#touch((row as OutboxRow).conversation);
    else if (table === UNSENT_CHANGES) this.#touchChange(row as ChangeRow);
    else if (table === PROGRESS) this.#touch(this.#store.get(OUTBOX, id)?.conversation);
    else if (table === CONTACTS) this.#touch(`u${id}`);
    else if (table === MEMBERS) this.#members.get(id)?.invalidate();
    else if (table === LOSSES) this.lostMessages.invalidate();
    else if (table === PRESENCE) this.#presences.get(id)?.invalidate();
    else if (table === CLOCK_OFFSET) for (const muted of this.#muteTimers.keys()) this.#touch(muted);
    else if (table === STATUS || table === FAULTS) this.status.invalidate();
    if (table === CONTACTS || table === PRIVACY) this.account.invalidate();
  }

  #touchChange(change: ChangeRow): void {
    this.unsentChanges.invalidate();
    if (change.type === "block") this.account.invalidate();
    else if (change.type !== "mute" && change.revision) this.#touchEntry(change.conversation, change.revision);
    else this.#touch(change.conversation);
  }

  #touchEntry(key: string, revision: number): void {
    this.#builders.get(key)?.noteChange(revision);
    this.#touch(key);
  }

  #touch(key: string | undefined): void {
    if (!key) return;
    this.#states.get(key)?.invalidate();
    this.#timelines.get(key)?.invalidate();
    for (const ref of this.#currentQuotes.get(key) ?? []) this.quote(key, ref).invalidate();
    this.#currentQuotes.delete(key);
    this.#unlisted.add(key);
    this.conversations.invalidate();
  }

  #state(key: string): ConversationState {
    const state = this.snapshots.state(key);
    clearTimeout(this.#muteTimers.get(key));
    if (state.mutedUntil && !this.#isClosed) {
      const timer = startTimer(() => this.#touch(key), state.mutedUntil - serverNow(this.#store));
      this.#muteTimers.set(key, timer);
    }
    return state;
  }

  #updateList(): readonly ConversationState[] {
    const list = this.#list;
    let hasChanged = false;
    for (const key of this.#unlisted) {
      const state = this.state(key).get();
      const [before, after] = [this.#listed.get(key), state.lastMessage || state.role ? state : undefined];
      if (before === after) continue;
      hasChanged = true;
      if (before) list.splice(positionIn(list, before), 1);
      if (after) list.splice(positionIn(list, after), 0, after);
      if (after) this.#listed.set(key, after);
      else this.#listed.delete(key);
    }
    this.#unlisted.clear();
    if (hasChanged) this.#listCopy = list.slice();
    return this.#listCopy;
  }

  #status(): Status {
    if (this.#isClosed) return { state: "closed", error: this.#closingError, deviceId: undefined };
    const {
      state = "connecting",
      deviceId,
      error = [...this.#store.rows(FAULTS).values()][0],
    } = this.#store.get(STATUS) ?? {};
    return { state, error: error && new ChatError(error.reason, error.message), deviceId };
  }

  #account(): Account {
    const contacts = Array.from(this.#store.rows(CONTACTS), ([userId, name]) => ({ userId, name }));
    contacts.sort((a, b) => (a.userId < b.userId ? -1 : 1));
    return { contacts, ...shownPrivacy(this.#store) };
  }
}
