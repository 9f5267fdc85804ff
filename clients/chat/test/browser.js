// Web Locks and BroadcastChannel for tabs in one process, without real time.

/** Installs both. The result's `suspend` makes a tab stop receiving, as a mobile browser does. */
export function installBrowser(test) {
  const channels = new Set();
  class BroadcastChannel {
    constructor(name) {
      this.name = name;
      channels.add(this);
    }
    postMessage(note) {
      for (const channel of channels) {
        const data = structuredClone(note);
        if (channel !== this && channel.name === this.name) queueMicrotask(() => channel.onmessage({ data }));
      }
    }
    close() {
      channels.delete(this);
    }
  }
  const locks = new Locks();
  for (const [name, value] of Object.entries({ BroadcastChannel, navigator: { locks } })) {
    const original = Object.getOwnPropertyDescriptor(globalThis, name) ?? { value: undefined, configurable: true };
    Object.defineProperty(globalThis, name, { value, configurable: true });
    test.after(() => Object.defineProperty(globalThis, name, original));
  }
  return {
    suspend({ tab = 0, hearsOfTakeover = true } = {}) {
      const channel = [...channels][tab];
      channels.delete(channel);
      if (!hearsOfTakeover) locks.delayedAborts = [];
      return () => {
        channels.add(channel);
        for (const abort of locks.delayedAborts?.splice(0) ?? []) abort();
      };
    },
  };
}

class Locks {
  /** By name: the holder, and then the waiting requests. */
  #queues = new Map();
  /** If set, it collects the notifications of holders that have lost their lock. */
  delayedAborts;

  request(name, { ifAvailable, steal, signal }, callback) {
    const queue = this.#queues.get(name) ?? [];
    this.#queues.set(name, queue);
    if (ifAvailable && queue.length) return Promise.resolve(callback(null));
    return new Promise((resolve, reject) => {
      const abort = () => reject(new DOMException("aborted", "AbortError"));
      const release = () => {
        if (queue[0] !== request) return;
        queue.shift();
        queue[0]?.grant();
      };
      const request = { abort, grant: () => Promise.resolve({}).then(callback).then(resolve, reject).then(release) };
      signal?.addEventListener("abort", () => {
        if (queue.indexOf(request) > 0) queue.splice(queue.indexOf(request), 1)[0].abort();
      });
      const [holder] = queue.splice(steal ? 0 : queue.length, 1, request);
      if (holder && this.delayedAborts) this.delayedAborts.push(holder.abort);
      else holder?.abort();
      if (queue[0] === request) request.grant();
    });
  }
}
