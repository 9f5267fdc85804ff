// The device's session, which makes it online. It outlives reconnects, so a failover does not affect presence.

import { ignoring } from "./async.js";
import { errorOf } from "./gateway.js";

const LEASE_MS = 90_000; // browsers run the timers of a background tab only once a minute
const SESSION = "/v1/users/{userId}/devices/{deviceId}/session";

export class Session {
  #gateway;
  #device;
  #leaseId;
  #epoch;

  constructor(gateway, device) {
    this.#gateway = gateway;
    this.#device = device;
    setInterval(() => this.#onLease("POST /v1/leases/{leaseId}:keepAlive"), LEASE_MS / 4);
    addEventListener("pagehide", () => this.#onLease("DELETE /v1/leases/{leaseId}", { keepalive: true }));
  }

  // Returns the epoch of this page's session, and opens a new one if it has expired.
  async epoch() {
    if (this.#epoch) {
      const found = await this.#gateway.call(`GET ${SESSION}`, this.#device).catch(ignoring("SESSION_NOT_FOUND"));
      if (found?.session.epoch === this.#epoch) return this.#epoch;
      if (found) throw errorOf({ reason: "OPEN_ELSEWHERE", detail: "another page has this device's session" });
    }
    const { lease } = await this.#gateway.call("POST /v1/leases", { ttlMs: LEASE_MS });
    this.#leaseId = lease.leaseId;
    const { session } = await this.#gateway.call(`POST ${SESSION}`, { ...this.#device, leaseId: lease.leaseId });
    this.#epoch = session.epoch;
    return this.#epoch;
  }

  // A failure needs no handling: if the lease expires, the socket is closed and `epoch` is called again.
  #onLease(route, options) {
    if (this.#leaseId) this.#gateway.call(route, { leaseId: this.#leaseId }, options).catch(() => {});
  }
}
