// Puts `Date.now` and `setTimeout` on the simulated clock of the realistic load.

const TICK_MS = 100;
const timers = new Set();
let now = Date.now();

Date.now = () => now;
globalThis.clearTimeout = (timer) => timers.delete(timer);
globalThis.setTimeout = (callback, delayMs = 0, ...args) => {
  // Node's `fetch` calls `unref` and `refresh` on its own timers.
  const timer = {
    callback: () => callback(...args),
    unref: () => timer,
    refresh() {
      timer.time = now + delayMs;
      timers.add(timer);
      if (delayMs <= 0) setImmediate(advanceTo, now);
      return timer;
    },
  };
  return timer.refresh();
};

/** Runs the timers that are due. An earlier time does not move the clock. */
export function advanceTo(time) {
  now = Math.max(now, Math.round(time));
  for (const timer of [...timers]) if (timer.time <= now && timers.delete(timer)) timer.callback();
}

// The clock runs at least as fast as the real one, so that a backoff ends while no message advances it.
setInterval(() => advanceTo(now + TICK_MS), TICK_MS);
