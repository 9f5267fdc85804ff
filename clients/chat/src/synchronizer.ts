// Schedules a connection's reads. They run one step at a time, so no response overwrites a newer one.
import { Alarm, backoff } from "./async.js";
import { asChatError, errorRow } from "./failures.js";
import {
  loadContacts,
  loadGroup,
  loadMarkers,
  loadMembers,
  loadPage,
  loadPrivacy,
  loadQuoted,
  open,
  readPlaintexts,
  refresh,
  withoutReset,
} from "./reads.js";
import {
  conversationOf,
  FAULTS,
  GONE,
  IS_LOADED,
  MEMBERS,
  messagesOf,
  parseEntryId,
  STALE,
  SYNC_CURSOR,
  UNVERIFIED,
} from "./records.js";
import { reload } from "./reload.js";
import type { Session } from "./session.js";
import type { Interest } from "./views.js";
import { keyOfTarget } from "./wire.js";

/** Deliveries do not advance the cursor, and retention removes entries without one. */
const PERIOD_MS = 600_000;
/** Synchronize resets a timeline with over 100 changed entries, so it follows this many after `AFTER_CHANGE_MS`. */
const UNSYNCHRONIZED_MAX = 50;
const AFTER_CHANGE_MS = 30_000;
/** Other users choose how many deliveries need Synchronize. After a burst, they get one call per interval. */
const PACE_MS = 1_000;
const PACE_BURST = 10;
const REFRESHES_PER_STEP = 8;
/** After the first page, which has the default size so that it is shown soon. */
const SNAPSHOT_PAGE_SIZE = 200;

type Read = (replay: () => void) => Promise<void>;
/** A read, and the name under which it backs off after a failure. */
type Job = [name: string, read: Read];

export interface SynchronizerHost {
  interests(): Interest[];
  /** Resolves when the deliveries so far are applied. */
  applied(): Promise<void> | undefined;
  /** The device has applied everything that had changed when it connected, or the first page of a snapshot. */
  onCurrent(): void;
  /** It has also read the titles and the open timelines, as far as they are available. */
  onIdle(): void;
}

export class Synchronizer {
  readonly #session: Session;
  readonly #host: SynchronizerHost;
  readonly #alarm = new Alarm();
  /** Reads that a caller waits for. */
  readonly #requests: Read[] = [];
  readonly #failed = new Map<string, { failures: number; retryTime: number }>();
  /** The jobs that have succeeded, of those that run once per connection. */
  readonly #done = new Set<string>();
  /** The shown timelines whose channel's subscribers have been counted. Joins and departures cause no event. */
  readonly #counted = new Set<Interest>();
  /** The conversations whose entries have changed since they were last trimmed. */
  readonly #changed = new Set<string>();
  /** The number of entries that have changed in each conversation since the last call. */
  readonly #unsynchronized = new Map<string, number>();
  /** Whether the next call has no reason but its period. */
  #isPeriodic = false;
  /** Whether the server will report the next change that deliveries do not show. */
  #isWatching = false;
  /** When a call is due without a watch: `AFTER_CHANGE_MS` after the first delivery or write since the last one. */
  #unwatchedTime = Infinity;
  #trimTime = Infinity;
  #dueTime = 0;
  #pacedTime = 0;
  #incompleteResponses = 0;
  /** Counts the reported changes of the account. A read that overlaps one is repeated. */
  #accountChanges = 0;
  #isAwake = false;
  /** Whether a snapshot has more pages. Other reads run between them, so that its first conversations can be used. */
  #isInSnapshot = false;

  constructor(session: Session, host: SynchronizerHost) {
    this.#session = session;
    this.#host = host;
  }

  /** Reads until the connection ends. */
  async run(): Promise<void> {
    const { socket, model } = this.#session;
    const unlisten = model.store.listen((table, id) => {
      const key = conversationOf(table);
      if (key) this.#changed.add(key);
      // An opened conversation may turn out to need a page.
      if (key ? !id : table === STALE) this.wake();
    });
    socket.closed.then(() => this.wake());
    while (socket.isOpen) {
      const startTime = Date.now();
      // Each round gives every kind of read a turn, so that a busy conversation cannot starve the others.
      const requests = this.#requests.splice(0);
      const synchronize: Job = ["synchronize", (replay) => this.#synchronize(replay)];
      await this.#step(this.#dueTime <= startTime ? [synchronize] : []);
      if (this.#trimTime <= startTime) this.#trim();
      for (const request of requests) await model.read(request);
      if (this.#done.has("synchronize")) {
        const observed = await this.#step(this.#observedJobs());
        const stale = await this.#step(this.#staleJobs(), REFRESHES_PER_STEP);
        if (observed || stale || !socket.isOpen) continue;
        if (!this.#isInSnapshot) this.#host.onIdle();
      }
      const retryTimes = Array.from(this.#failed.values(), ({ retryTime }) => retryTime);
      const dueTime = Math.max(this.#dueTime, this.#failed.get("synchronize")?.retryTime ?? 0);
      await this.#pause(Math.min(dueTime, this.#trimTime, ...retryTimes.filter((time) => time > startTime)));
    }
    unlisten();
    for (const request of this.#requests.splice(0)) request(() => {});
  }

  /** Looks for work, because an interest or a row has changed. */
  wake(): void {
    this.#isAwake = true;
    this.#alarm.ring();
  }

  /** Calls Synchronize now. */
  schedule(): void {
    this.#scheduleIn(0);
  }

  /** Calls Synchronize now, or within `PACE_MS` during a flood of deliveries. */
  schedulePaced(): void {
    this.#isPeriodic = false;
    const now = Date.now();
    const time = Math.min(Math.max(this.#pacedTime, now - PACE_BURST * PACE_MS), now) + PACE_MS;
    if (this.#dueTime <= Math.max(now, time)) return;
    this.#pacedTime = time;
    this.#scheduleIn(time - now);
  }

  /** Notes that the server may have a change that it will not report. */
  endWatch(): void {
    this.#isWatching = false;
    this.#scheduleIn(this.#unwatchedTime - Date.now());
  }

  /** Notes a change that the device already has. `key` is the conversation, if one of its entries has changed. */
  noteChange(key?: string): void {
    this.#unwatchedTime = Math.min(this.#unwatchedTime, Date.now() + AFTER_CHANGE_MS);
    if (!this.#isWatching) this.#scheduleIn(AFTER_CHANGE_MS);
    if (!key) return;
    const count = (this.#unsynchronized.get(key) ?? 0) + 1;
    this.#unsynchronized.set(key, count);
    if (count >= UNSYNCHRONIZED_MAX) this.#scheduleIn(AFTER_CHANGE_MS);
    if (this.#trimTime < Infinity) return;
    this.#trimTime = Date.now() + AFTER_CHANGE_MS;
    this.wake();
  }

  /** Resolves after the next attempt to synchronize, so that the state shows a write that has just succeeded. */
  catchUp(): Promise<void> {
    this.schedule();
    return this.#request(async () => {});
  }

  loadOlder(key: string): Promise<void> {
    return this.#request((replay) => loadPage(this.#session, key, replay));
  }

  loadAccount(): Promise<void> {
    return this.#request(() => loadContacts(this.#session).then(() => loadPrivacy(this.#session)));
  }

  /** Reads the contacts again, and the blocks and the privacy setting once they have a subscriber. */
  noteAccountChange(): void {
    this.#accountChanges++;
    this.#done.delete("contacts");
    this.#done.delete("privacy");
    this.wake();
  }

  async #pause(until: number): Promise<void> {
    if (!this.#isAwake) await this.#alarm.wait(until - Date.now());
    this.#isAwake = false;
  }

  #scheduleIn(delayMs: number): void {
    this.#isPeriodic = false;
    if (Date.now() + delayMs >= this.#dueTime) return;
    this.#dueTime = Date.now() + delayMs;
    this.wake();
  }

  #request(read: Read): Promise<void> {
    if (!this.#session.socket.isOpen) return read(() => {});
    return new Promise((resolve, reject) => {
      this.#requests.push((replay) => read(replay).then(resolve, reject));
      this.wake();
    });
  }

  /** Runs the jobs that are not backing off, and returns their number. */
  async #step(jobs: Job[], limit = Infinity): Promise<number> {
    const due = jobs.filter(([name]) => (this.#failed.get(name)?.retryTime ?? 0) <= Date.now()).slice(0, limit);
    if (due.length)
      await this.#session.model.read((replay) => Promise.all(due.map((job) => this.#attempt(job, replay))));
    return due.length;
  }

  async #attempt([name, read]: Job, replay: () => void): Promise<void> {
    const { socket, model } = this.#session;
    try {
      await read(replay);
      this.#failed.delete(name);
      model.store.set(FAULTS, name, undefined);
    } catch (cause) {
      if (!socket.isOpen) return;
      const { retryAfterMs } = asChatError(cause);
      const failures = (this.#failed.get(name)?.failures ?? 0) + 1;
      this.#failed.set(name, { failures, retryTime: Date.now() + backoff(failures, retryAfterMs) });
      if (!retryAfterMs) model.store.set(FAULTS, name, errorRow(cause));
    }
  }

  #observedJobs(): Job[] {
    const session = this.#session;
    const { model } = session;
    const jobs: Job[] = [];
    const once = (name: string, read: (session: Session) => Promise<void>) => {
      const run = async () => {
        const changes = this.#accountChanges;
        await read(session);
        if (changes === this.#accountChanges) this.#done.add(name);
      };
      if (!this.#done.has(name)) jobs.push([name, run]);
    };
    once("contacts", loadContacts);
    const interests = this.#host.interests();
    for (const interest of this.#counted) if (!interests.includes(interest)) this.#counted.delete(interest);
    for (const interest of interests) {
      const key = interest.slice(interest.indexOf(" ") + 1);
      const { loaded, lacksMarkers, group, channel } = model.conversation(key);
      const hasMembers = !group || channel || model.store.get(MEMBERS, key)?.revision === group.revision;
      if (interest.startsWith("timeline") && !loaded) jobs.push([interest, (replay) => open(session, key, replay)]);
      else if (interest.startsWith("timeline") && lacksMarkers) jobs.push([interest, () => loadMarkers(session, key)]);
      if (interest.startsWith("timeline") && channel && !this.#counted.has(interest))
        jobs.push([`count ${key}`, () => loadGroup(session, key).then(() => void this.#counted.add(interest))]);
      if (interest.startsWith("members") && !hasMembers) jobs.push([interest, () => loadMembers(session, key)]);
      if (interest.startsWith("account")) once("privacy", loadPrivacy);
      if (interest.startsWith("quote")) jobs.push(...this.#quoteJobs(key));
    }
    return jobs;
  }

  /** An entry that was kept before `from` may have missed a reset, so it is also read, once per connection. */
  #quoteJobs(id: string): Job[] {
    const { model } = this.#session;
    const [name, [key, revision]] = [`quote ${id}`, parseEntryId(id)];
    const { from = Infinity, removedThrough } = model.conversation(key);
    const isCurrent = this.#done.has(name) && model.store.get(messagesOf(key), String(revision));
    if (revision >= from || revision <= removedThrough || isCurrent || model.store.get(GONE, id)) return [];
    return [[name, (replay) => loadQuoted(this.#session, key, revision, replay).then(() => void this.#done.add(name))]];
  }

  #staleJobs(): Job[] {
    const { model, cipher } = this.#session;
    const [stale, unverified] = [model.store.rows(STALE).keys(), cipher ? model.store.rows(UNVERIFIED).keys() : []];
    return [
      ...Array.from(stale, (key): Job => [`stale ${key}`, (replay) => refresh(this.#session, key, replay)]),
      ...Array.from(unverified, (key): Job => [`verify ${key}`, () => cipher!.verify(key)]),
    ];
  }

  async #synchronize(replay: () => void): Promise<void> {
    const { socket } = this.#session;
    const periodic = this.#isPeriodic && !socket.isInDoubt;
    socket.isInDoubt = false;
    this.#isPeriodic = true;
    // The event that ends the watch can overtake the response that confirms it.
    this.#isWatching = true;
    this.#unwatchedTime = Infinity;
    this.#dueTime = Date.now() + PERIOD_MS;
    this.#unsynchronized.clear();
    try {
      let hasMore = await this.#synchronizePage(replay, periodic);
      while (hasMore && !this.#isInSnapshot) hasMore = await this.#synchronizePage(replay, false);
      if (this.#isInSnapshot) this.schedule();
    } catch (error) {
      this.#dueTime = 0;
      this.#isPeriodic = false;
      throw error;
    }
    this.#trim();
    if (!this.#done.has("synchronize")) this.#host.onCurrent();
    this.#done.add("synchronize");
  }

  #trim(): void {
    this.#trimTime = Infinity;
    const open = new Set(this.#host.interests());
    for (const key of [...this.#changed]) {
      if (open.has(`timeline ${key}`)) continue;
      this.#session.model.trim(key);
      this.#changed.delete(key);
    }
  }

  /** Applies one response together with its cursor, and returns whether there is more. */
  async #synchronizePage(replay: () => void, periodic: boolean): Promise<boolean> {
    const { socket, model, userId, deviceId, deviceRevision } = this.#session;
    const stored = model.store.get(SYNC_CURSOR);
    const cursor = model.store.get(IS_LOADED) && stored?.cursor;
    const pageSize = this.#isInSnapshot ? SNAPSHOT_PAGE_SIZE : 0;
    const request = { userId, cursor, pageSize, snapshot: true, reactions: true, periodic, watchingDeviceId: deviceId };
    const response = await socket.call("Synchronize", request);
    if (!response.watching) this.endWatch();
    const isRenumbered = stored?.deviceRevision !== deviceRevision;
    const discard = response.reload ? await reload(this.#session, response, isRenumbered) : undefined;
    await model.store.open(response.changes.map(({ target }) => keyOfTarget(target)));
    const changes = [];
    for (const change of response.changes) {
      const isShown = change.resetTimeline && this.#host.interests().includes(`timeline ${keyOfTarget(change.target)}`);
      changes.push(isShown ? await withoutReset(this.#session, change) : change);
    }
    await Promise.all(
      changes.map(({ target, entries, updatedEntries, conversation }) => {
        const single = updatedEntries.filter(({ deleted }) => !deleted).concat(conversation?.lastEntry ?? []);
        return readPlaintexts(this.#session, keyOfTarget(target), entries, single);
      }),
    );
    // Entries would show as undecryptable before their deliveries, and an advanced cursor stands for those.
    if (this.#session.cipher || response.advanced) await this.#host.applied();
    if (!socket.isOpen) throw await socket.closed;
    if (response.advanced && (!this.#isPeriodic || socket.isWriting || socket.isInDoubt)) return false;
    if (discard) {
      discard();
      model.store.set(IS_LOADED, "", true);
      this.#done.delete("contacts");
    }
    for (const change of changes) model.synchronize(change);
    replay();
    model.store.set(SYNC_CURSOR, "", { deviceRevision, cursor: response.cursor, hasPreviews: true });
    this.#isInSnapshot = response.snapshot && response.hasMore;
    this.#incompleteResponses = response.incomplete ? this.#incompleteResponses + 1 : 0;
    if (response.incomplete) this.#scheduleIn(backoff(this.#incompleteResponses));
    return response.hasMore;
  }
}
