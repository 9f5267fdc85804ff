// Small helpers for retries and background work.

const RETRY_MS = 500;

// Waits before a retry. The jitter keeps many pages from reconnecting at the same moment.
export const backOff = () => new Promise((resolve) => setTimeout(resolve, RETRY_MS * (0.5 + Math.random())));

// Returns a function that runs `task`, never concurrently. Calls during a run cause one more run.
export function coalesced(task) {
  let running;
  let isWanted = false;
  const run = async () => {
    try {
      while (isWanted) {
        isWanted = false;
        await task();
      }
    } finally {
      running = undefined;
    }
  };
  return () => {
    isWanted = true;
    return (running ??= run());
  };
}

// Returns a `catch` handler that turns the errors with these reasons into undefined.
export const ignoring =
  (...reasons) =>
  (error) => {
    if (!reasons.includes(error.reason)) throw error;
  };
