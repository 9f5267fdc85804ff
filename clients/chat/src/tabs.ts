// Lets the tabs of one device share a connection.
//
// The tab that holds a Web Lock leads: it runs the engine and the others' commands. Every tab broadcasts the rows that
// it has written. A follower writes only new messages, so they are stored even while no tab leads.
// A tab learns late that it has lost the lock, so a `Fence` decides whose writes count.
import { randomId, startTimer, type Timer } from "./async.js";
import { Commands } from "./commands.js";
import type { Engine } from "./engine.js";
import { asChatError, closedError, errorOfRow, errorRow } from "./failures.js";
import { Fence } from "./fence.js";
import type { Change } from "./layout.js";
import { withPlaintexts } from "./plaintexts.js";
import {
  type ErrorRow,
  FAULTS,
  FILES,
  IS_LOADED,
  LEAD,
  LOGIN,
  LOGOUTS,
  OUTBOX,
  type OutboxRow,
  ownerOf,
  REQUIRES_ENCRYPTION,
  STATUS,
  TICKET,
} from "./records.js";
import type { Store } from "./store.js";
import type { ChatDatabase } from "./types.js";
import type { Interest } from "./views.js";

/** A leader that does not respond to a visible tab within this time is suspended, and loses the lock. */
const LEADER_TIMEOUT_MS = 5_000;
/** A visible tab probes a leader that has been silent for this long. */
const LEADER_IDLE_MS = 4_000;
/** A deposed leader that has not lost the lock within this time gives it up. */
const DEPOSED_MS = 2_000;
const FOLLOWER_TABLES: string[] = [OUTBOX, FILES, TICKET, FAULTS, LOGIN, LOGOUTS, REQUIRES_ENCRYPTION];
const TAKEN_OVER = { reason: "OFFLINE", message: "The connection was lost.", retryAfterMs: 0 };

type Note =
  | { type: "rows"; changes: Change[]; fromLeader: boolean }
  /** `lacks` is set by a tab that has just loaded the database: what it may not have found there. */
  | { type: "join"; lacks?: "all" | "unwritten" }
  | { type: "elected" | "logout" }
  | { type: "interests"; tab: string; interests: Interest[] }
  | { type: "command"; id: string; name: keyof Commands; args: unknown[] }
  | { type: "result"; id: string; value?: unknown; error?: ErrorRow & { retryAfterMs: number } };

type Result = Note & { type: "result" };

interface Pending {
  note: Note & { type: "command" };
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

export interface TabsHost {
  createEngine(): Engine;
  /** Another tab has logged out. */
  onLogout(): void;
}

export class Tabs {
  readonly #name: string;
  readonly #store: Store;
  readonly #database: ChatDatabase;
  readonly #host: TabsHost;
  readonly #channel: BroadcastChannel | undefined;
  readonly #id = randomId();
  readonly #interests = new Map<string, Interest[]>();
  readonly #pending = new Map<string, Pending>();
  /** The messages that have left the outbox while this tab was leading. */
  readonly #dequeued = new Set<string>();
  readonly #onVisible = () => this.#probe();
  readonly #onPageHide = () => this.#post({ type: "interests", tab: this.#id, interests: [] });
  #leader: { engine: Engine; commands: Commands; running: Set<string> } | undefined;
  /** Withdraws this tab's request for the lock, or releases the lock. */
  #claim = new AbortController();
  /** A tab that holds the lock leads once it has loaded the tables. */
  #lock: "none" | "requested" | "held" = "none";
  #probeTimer: Timer | undefined;
  #retryTimer: Timer | undefined;
  #isClosed = false;

  constructor(name: string, isShared: boolean, store: Store, database: ChatDatabase, host: TabsHost) {
    this.#name = name;
    this.#store = store;
    this.#database = database;
    this.#host = host;
    if (!isShared || !globalThis.navigator?.locks || !globalThis.BroadcastChannel) return;
    this.#channel = new BroadcastChannel(name);
    this.#channel.onmessage = ({ data }) => this.#receive(data);
    store.onWritten = (changes) =>
      this.#post({ type: "rows", changes: withPlaintexts(store, changes), fromLeader: Boolean(this.#leader) });
    store.mayWrite = (table) => Boolean(this.#leader) || FOLLOWER_TABLES.includes(table);
    store.listen((table, id, row) => table === OUTBOX && !row && this.#leader && this.#dequeued.add(id));
    globalThis.addEventListener?.("visibilitychange", this.#onVisible);
    globalThis.addEventListener?.("pagehide", this.#onPageHide);
  }

  /** Loads the tables, and resolves once this tab leads or follows. */
  async start(): Promise<void> {
    if (!this.#channel) {
      await this.#store.load();
      if (!this.#isClosed) this.#lead();
      return;
    }
    if (await this.#requestLock({ ifAvailable: true })) return;
    await this.#store.load();
    this.#follow();
    // Opening a tab is the user's request to connect, for example after a new login.
    this.run("reconnect").catch(() => {});
  }

  /** Runs a command in the leading tab. */
  async run<N extends keyof Commands>(
    name: N,
    ...args: Parameters<Commands[N]>
  ): Promise<Awaited<ReturnType<Commands[N]>>> {
    if (name === "call") await this.#store.checkLead(); // it cannot be repeated in another tab
    // The leader must first have the message that the command names. A logout does not wait for the storage.
    if (!this.#leader && name !== "logout") await this.#store.flush();
    if (this.#isClosed) throw closedError();
    return new Promise<never>((resolve, reject) => {
      const note = { type: "command", id: randomId(), name, args } as const;
      const pending = { note, resolve: resolve as Pending["resolve"], reject };
      this.#pending.set(note.id, pending);
      this.#dispatch(pending);
    });
  }

  setInterests(interests: Interest[]): void {
    const note = { type: "interests", tab: this.#id, interests } as const;
    this.#receive(note);
    this.#post(note);
  }

  announceLogout(): void {
    this.#post({ type: "logout" });
  }

  /** Stops the engine. The lock is held until `release`, so that the next leader finds every row. */
  stop(): void {
    this.#onPageHide();
    this.#isClosed = true;
    if (this.#channel) this.#store.receive([[LEAD, "tab", "none"]]); // what a logout leaves in the database
    this.#clearTimers();
    globalThis.removeEventListener?.("visibilitychange", this.#onVisible);
    globalThis.removeEventListener?.("pagehide", this.#onPageHide);
    this.#leader?.engine.close();
    for (const { reject } of this.#pending.values()) reject(closedError());
    this.#pending.clear();
  }

  release(): void {
    this.#store.onWritten = () => {};
    this.#channel?.close();
    this.#claim.abort();
  }

  /** Resolves with whether this tab has become the leader. */
  #requestLock(options: LockOptions): Promise<boolean> {
    const claim = new AbortController();
    this.#claim.abort();
    this.#claim = claim;
    const released = new Promise((resolve) => claim.signal.addEventListener("abort", resolve));
    const signal = options.ifAvailable || options.steal ? undefined : claim.signal;
    return new Promise((resolve, reject) => {
      const hold = async (lock: Lock | null) => {
        if (!lock || this.#isClosed) return resolve(false);
        this.#lock = "held";
        this.#clearTimers();
        const fence = new Fence(this.#database, {
          onLost: () => this.#onDeposed(),
          onOverwritten: (changes) => this.#post({ type: "rows", changes, fromLeader: true }),
        });
        await fence.raise();
        await this.#store.load();
        if (this.#isClosed || claim.signal.aborted) return resolve(false);
        this.#store.fence = fence;
        this.#lead();
        resolve(true);
        await released;
      };
      navigator.locks.request(this.#name, { ...options, signal }, hold).catch((error) => {
        if (claim.signal.aborted || this.#isClosed) return resolve(false);
        if (error?.name !== "AbortError") return reject(error);
        this.#resign();
      });
    });
  }

  /** Another tab has acted as the leader. It has usually taken the lock, but it may be the one that was suspended. */
  #onDeposed(): void {
    this.#stepDown();
    if (!this.#isClosed) this.#retryTimer = startTimer(() => this.#resign(), DEPOSED_MS);
  }

  /** Stops leading at once, and hands over the new messages and then the commands, which may name them. */
  async #stepDown(): Promise<void> {
    const store = this.#store;
    const pending = [...this.#pending.values()].filter(({ note }) => this.#leader || note.name !== "call");
    if (store.fence) store.fence.isLost = true;
    this.#leader?.engine.close();
    this.#leader = undefined;
    this.#lock = "none";
    await store.checkLead();
    this.#repeatCommands(pending);
  }

  /** This tab has lost the lock. It was suspended, and has missed the next leader's rows. */
  async #resign(): Promise<void> {
    this.#clearTimers();
    this.#claim.abort();
    await this.#stepDown();
    const { state, error } = this.#store.get(STATUS) ?? {};
    const isStopped = state === "stopped" && error?.reason !== "SESSION_SUPERSEDED";
    const outdated = this.#store.volatileRows().filter(([table]) => table !== STATUS || !isStopped);
    this.#store.receive(outdated.map(([table, id]) => [table, id, undefined]));
    await this.#store.load().catch(() => {}); // it is loaded again before this tab leads
    this.#follow();
  }

  #follow(): void {
    if (this.#isClosed || this.#lock === "held") return;
    this.#queueForLock({});
    this.#probe(true);
  }

  #clearTimers(): void {
    clearTimeout(this.#probeTimer);
    clearTimeout(this.#retryTimer);
  }

  #queueForLock(options: LockOptions): void {
    this.#lock = "requested";
    this.#requestLock(options).catch(() => {
      // The storage could not be read. Another tab may lead meanwhile.
      this.#lock = "requested";
      this.#retryTimer = startTimer(() => this.#follow(), LEADER_TIMEOUT_MS);
    });
  }

  /** Asks the leader for the rows that are not stored, and takes over if it does not respond. */
  #probe(hasLoaded = false): void {
    if (this.#lock !== "requested" || this.#isClosed) return;
    const lacks = this.#store.get(IS_LOADED) ? "unwritten" : "all";
    this.#post({ type: "join", lacks: hasLoaded ? lacks : undefined });
    this.setInterests(this.#interests.get(this.#id) ?? []);
    this.#unlessLeaderResponds(() => this.#queueForLock({ steal: true }), LEADER_TIMEOUT_MS);
  }

  #unlessLeaderResponds(action: () => void, delayMs: number): void {
    clearTimeout(this.#probeTimer);
    if (this.#lock === "requested" && !globalThis.document?.hidden) this.#probeTimer = startTimer(action, delayMs);
  }

  #lead(): void {
    const engine = this.#host.createEngine();
    this.#leader = { engine, commands: new Commands(engine), running: new Set() };
    for (const tab of this.#interests.keys()) if (tab !== this.#id) this.#interests.delete(tab);
    engine.setInterests(this.#interests.get(this.#id) ?? []);
    this.#post({ type: "elected" });
    this.#repeatCommands();
  }

  #repeatCommands(commands = [...this.#pending.values()]): void {
    for (const pending of commands) {
      const { id, name } = pending.note;
      if (name !== "call") this.#dispatch(pending);
      else this.#settle({ type: "result", id, error: TAKEN_OVER });
    }
  }

  #dispatch({ note }: Pending): void {
    if (this.#leader) this.#execute(note, (result) => this.#settle(result));
    else this.#post(note);
  }

  /** Runs another tab's command. */
  async #serve(note: Pending["note"]): Promise<void> {
    await this.#execute(note, (result) => this.#post(result));
    if (note.name !== "logout") return;
    // That tab may be gone by now.
    this.announceLogout();
    this.#host.onLogout();
  }

  /** It does not respond if this tab turns out to be deposed, because the command is then repeated. */
  async #execute({ id, name, args }: Pending["note"], respond: (result: Result) => void): Promise<void> {
    const leader = this.#leader!;
    // A tab repeats its commands at each sign of a takeover. The copy could fail on the effect of the original.
    if (leader.running.has(id)) return;
    leader.running.add(id);
    const result: Result = { type: "result", id };
    this.#store.checkLead();
    try {
      result.value = await Reflect.apply(leader.commands[name], leader.commands, args);
    } catch (error) {
      result.error = { ...errorRow(error), retryAfterMs: asChatError(error).retryAfterMs };
      this.#store.checkLead();
    }
    // The caller sees the command's rows before its result.
    if (name !== "logout") await this.#store.flush();
    if (name !== "logout") leader.running.delete(id);
    if (name === "logout" || this.#leader === leader) respond(result);
  }

  #settle({ id, value, error }: Result): void {
    const pending = this.#pending.get(id);
    this.#pending.delete(id);
    if (error) pending?.reject(errorOfRow(error));
    else pending?.resolve(value);
  }

  /** Sends rows that the other tabs may not find in the database, because it has failed or was deleted. */
  async #share(keys: string[] | undefined, rows: () => Change[]): Promise<void> {
    await this.#store.open(keys);
    const changes = this.#leader ? rows() : [];
    if (changes.length) this.#post({ type: "rows", changes, fromLeader: true });
  }

  #onJoin(lacks: "all" | "unwritten" | undefined): void {
    const store = this.#store;
    if (this.#lock === "held") this.#post({ type: "rows", changes: store.volatileRows(), fromLeader: true });
    if (!this.#leader || !lacks) return;
    if (lacks === "all") this.#share(undefined, () => store.dump(() => true));
    else this.#share([], () => store.unwrittenRows());
  }

  #onInterests(tab: string, interests: Interest[]): void {
    const isNew = (interest: Interest) => tab !== this.#id && !this.#interests.get(tab)?.includes(interest);
    for (const interest of this.#leader ? interests.filter(isNew) : []) {
      const key = /^timeline (.*)/s.exec(interest)?.[1];
      if (key) this.#share([key], () => this.#store.dump((table) => ownerOf(table) === key));
    }
    if (interests.length) this.#interests.set(tab, interests);
    else this.#interests.delete(tab);
    this.#leader?.engine.setInterests([...new Set([...this.#interests.values()].flat())]);
  }

  /**
   * Takes a leader's share of another tab's rows. That tab may have been suspended, and may have written them over newer
   * ones if its database ignores the guard.
   */
  #accept(changes: Change[], fromLeader: boolean): void {
    const store = this.#store;
    for (const change of changes) {
      const [table, id, row] = change;
      const isMessage = table === OUTBOX || table === FILES;
      const isNew = isMessage ? row && !store.get<unknown>(table, id) && !this.#dequeued.has(id) : !fromLeader;
      if (isNew) store.receive([table === OUTBOX ? [table, id, { ...(row as OutboxRow), sealed: undefined }] : change]);
      // While the storage fails, two leaders would keep correcting each other.
      if ((fromLeader || !isNew) && !store.get(FAULTS, "storage")) store.rewrite([change]);
    }
    if (fromLeader) store.checkLead();
  }

  #post(note: Note): void {
    if (!this.#isClosed || note.type === "rows") this.#channel?.postMessage(note);
  }

  #receive(note: Note): void {
    if (this.#isClosed) return;
    switch (note.type) {
      case "rows":
        if (note.fromLeader) this.#unlessLeaderResponds(() => this.#probe(), LEADER_IDLE_MS);
        if (this.#leader) this.#accept(note.changes, note.fromLeader);
        // The database may have newer rows of the previous leader, and this tab is loading them.
        else if (!note.fromLeader || this.#lock !== "held") this.#store.receive(note.changes);
        break;
      case "join":
        this.#onJoin(note.lacks);
        break;
      case "elected":
        this.setInterests(this.#interests.get(this.#id) ?? []);
        if (this.#leader) this.#onDeposed();
        else this.#repeatCommands();
        // The new leader starts from the database, which then lacks some of this tab's rows.
        if (this.#store.get(FAULTS, "storage")) this.#store.load().catch(() => {});
        break;
      case "interests":
        this.#onInterests(note.tab, note.interests);
        break;
      case "command":
        if (this.#leader) this.#serve(note);
        break;
      case "result":
        this.#settle(note);
        break;
      case "logout":
        this.#host.onLogout();
    }
  }
}
