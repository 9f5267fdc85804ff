// What a device remembers across reloads because the cluster does not keep it. Losing it is harmless.

export class DeviceStorage {
  #prefix;

  constructor(userId, deviceId) {
    this.#prefix = JSON.stringify([userId, deviceId]);
  }

  get(key) {
    try {
      return JSON.parse(localStorage.getItem(this.#prefix + key));
    } catch {
      return null;
    }
  }

  set(key, value) {
    try {
      localStorage.setItem(this.#prefix + key, JSON.stringify(value));
    } catch {
      // Storage is full or disabled.
    }
  }
}
