// Runs the steps of repair, in one lane for each conversation and other user, so that none holds up or floods the rest.
import { Alarm, within } from "../async.js";
import { asChatError } from "../failures.js";
import type { Socket } from "../socket.js";

const FIRST_STEP_MS = 10_000;
const RETRY_FIRST_MS = 1_000;
const RETRY_MAX_MS = 600_000;
/** The app does not report a change of trust, so it is asked at this interval. */
export const TRUST_POLL_MS = 2_000;

export interface Lane {
  readonly key: string;
  readonly userId: string;
  /** The messages that may have work. A step removes those that have none. */
  readonly revisions: Set<number>;
  /** Counts the current step against the lane's rate. */
  spend(): void;
}

interface Running extends Lane {
  readonly alarm: Alarm;
  isAwake: boolean;
}

/** Returns the delay until the next step, or Infinity. It is retried if it throws. */
type Step = (lane: Lane) => Promise<number>;

export class Lanes {
  readonly #socket: Socket;
  readonly #step: Step;
  readonly #rate: { burst: number; intervalMs: number };
  readonly #lanes = new Map<string, Running>();
  readonly #touched = new Set<Running>();
  /** Each starts a new lane, and resolves after its first successful step. */
  readonly #unstarted: [userId: string, start: () => Promise<void>][] = [];
  readonly #started = new Map<string, Promise<unknown>>();

  constructor(socket: Socket, rate: { burst: number; intervalMs: number }, step: Step) {
    this.#socket = socket;
    this.#rate = rate;
    this.#step = step;
    socket.closed.then(() => {
      for (const { alarm } of this.#lanes.values()) alarm.ring();
    });
  }

  /** Returns a lane's revisions. Those that are added wait for `flush`, so that one step covers many. */
  revisions(key: string, userId: string): Set<number> {
    const name = JSON.stringify([key, userId]);
    const lane = this.#lanes.get(name) ?? this.#create(key, userId);
    this.#lanes.set(name, lane);
    this.#touched.add(lane);
    return lane.revisions;
  }

  /** Wakes the lanes that were touched. Resolves when those of `userIds` have made a first step, or have taken too long. */
  async flush(userIds: string[] = []): Promise<void> {
    for (const lane of this.#touched) {
      lane.isAwake = true;
      lane.alarm.ring();
    }
    this.#touched.clear();
    for (const [userId, start] of this.#unstarted.splice(0)) {
      const step = within(FIRST_STEP_MS, start()).catch(() => {});
      this.#started.set(userId, Promise.all([this.#started.get(userId), step]));
    }
    await Promise.all(userIds.map((userId) => this.#started.get(userId)));
  }

  #create(key: string, userId: string): Running {
    const socket = this.#socket;
    const { burst, intervalMs } = this.#rate;
    let [pacedTime, failures] = [0, 0];
    const spend = () => {
      pacedTime = Math.max(pacedTime, Date.now() - (burst - 1) * intervalMs) + intervalMs;
    };
    const lane = { key, userId, revisions: new Set<number>(), spend, alarm: new Alarm(), isAwake: false };
    const run = async (onStep: () => void) => {
      while (socket.isOpen) {
        lane.isAwake = false;
        let [delayMs, restMs] = [0, 0];
        try {
          delayMs = await this.#step(lane);
          failures = 0;
          onStep();
        } catch (error) {
          restMs = asChatError(error).retryAfterMs + Math.min(RETRY_MAX_MS, RETRY_FIRST_MS * 2 ** failures++);
        }
        pacedTime = Math.min(pacedTime, Date.now() + intervalMs); // the clock may have been set back
        restMs = Math.max(restMs, pacedTime - Date.now());
        if (restMs > 0) await socket.sleep(restMs);
        if (socket.isOpen && !lane.isAwake && delayMs > restMs)
          await lane.alarm.wait(delayMs < Infinity ? delayMs - restMs : undefined);
      }
      onStep();
    };
    this.#unstarted.push([userId, () => new Promise(run)]);
    return lane;
  }
}
