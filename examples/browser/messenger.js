// Sends and receives text messages through `kvraft gateway`, in order and without duplicates.

const RETRY_MS = 500;
const LEASE_MS = 180_000; // browsers run the timers of a background tab only once a minute
const FINAL_REASONS = { SESSION_REVOKED: "logged out", SESSION_SUPERSEDED: "opened in another tab" };

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const backOff = () => sleep(RETRY_MS * (0.5 + Math.random()));
const encode = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
const decode = (payload = "") => new TextDecoder().decode(Uint8Array.from(atob(payload), (each) => each.charCodeAt(0)));
const errorOf = ({ detail, message, reason }) => Object.assign(new Error(detail ?? message), { reason });

export class Messenger {
  #options;
  #token; // a promise of the JWT, or of undefined without auth
  #refreshTimer;
  #onRefresh;
  #lastSeq = 0n; // the highest sequence number that was shown
  #sending = Promise.resolve();
  #isStopped = false;

  // Options: gateway, user, device, login() -> { token, expiresIn }, onMessage(sender, text), onStatus(status).
  constructor(options) {
    this.#options = options;
    this.#refresh();
  }

  // Sends one message at a time, to keep the order. The cluster deduplicates retries by messageId.
  send(userId, text) {
    const message = {
      messageId: crypto.randomUUID(),
      senderId: this.#options.user,
      userId,
      contentType: "CONTENT_TYPE_TEXT",
      payload: encode(text),
    };
    const sent = this.#sending.then(() => this.#call("POST", "/v1/messages", { message }));
    this.#sending = sent.catch(() => {});
    return sent;
  }

  // Receives over "sse" or "socket", and reconnects until the device is logged out.
  async receive(transport) {
    while (!this.#isStopped) {
      try {
        await this.#call("PUT", this.#devicePath()); // a restored backup may be older than the device
        await (transport === "socket" ? this.#receiveSocket() : this.#receiveEvents());
        this.#options.onStatus("connecting");
      } catch (error) {
        this.#isStopped = error.reason in FINAL_REASONS;
        this.#options.onStatus(FINAL_REASONS[error.reason] ?? `connecting (${error.message})`);
      }
      this.#onRefresh = undefined;
      await backOff();
    }
  }

  async #receiveEvents() {
    const url = new URL(this.#options.gateway + this.#devicePath("/messages"), location);
    const withCredentials = Boolean(await this.#token);
    if (withCredentials) {
      const path = `/v1/tickets?${new URLSearchParams({ path: url.pathname })}`;
      // A refresh returns the same ticket, so EventSource can go on reconnecting to the same URL.
      this.#onRefresh = () => this.#call("POST", path, undefined, "include");
      url.searchParams.set("ticket", (await this.#onRefresh()).ticket);
    }
    const events = new EventSource(url, { withCredentials });
    events.onopen = () => this.#options.onStatus("connected");
    events.onmessage = ({ data }) => {
      const throughSeq = this.#deliver(JSON.parse(data));
      this.#call("POST", this.#devicePath("/messages:acknowledge"), { throughSeq }).catch(console.warn);
    };
    await new Promise((resolve, reject) => {
      events.addEventListener("problem", ({ data }) => reject(errorOf(JSON.parse(data))));
      events.onerror = () => (events.readyState === EventSource.CLOSED ? resolve() : this.#options.onStatus("connecting"));
    }).finally(() => events.close());
  }

  async #receiveSocket() {
    const { gateway, user: userId, device: deviceId, onStatus } = this.#options;
    const { leaseId } = (await this.#call("POST", "/v1/leases", { ttlMs: LEASE_MS })).lease;
    const { epoch } = (await this.#call("POST", this.#devicePath("/session"), { leaseId })).session;
    const socket = new WebSocket(new URL(`${gateway}/v1/socket`, location).href.replace(/^http/, "ws"));
    const command = (each) => socket.send(JSON.stringify({ commands: [each] }));
    const authorize = async () => {
      const token = await this.#token;
      if (token) socket.send(JSON.stringify({ authorization: `Bearer ${token}` }));
    };
    const keepAlive = () => this.#call("POST", `/v1/leases/${leaseId}:keepAlive`, {}).catch(() => socket.close());
    const timer = setInterval(keepAlive, LEASE_MS / 3);
    socket.onopen = async () => {
      this.#onRefresh = authorize;
      await authorize();
      command({ attach: { attachmentId: 1, userId, deviceId, epoch } });
    };
    await new Promise((resolve, reject) => {
      socket.onclose = resolve;
      socket.onmessage = ({ data }) => {
        const { events = [], problem } = JSON.parse(data);
        if (problem) reject(errorOf(problem));
        for (const { attached, delivery, closed, commandRefused } of events) {
          if (attached) onStatus("connected");
          if (delivery) command({ acknowledge: { attachmentId: 1, throughSeq: this.#deliver(delivery) } });
          if (closed ?? commandRefused) reject(errorOf(closed ?? commandRefused));
        }
      };
    }).finally(() => {
      clearInterval(timer);
      socket.close();
      this.#call("DELETE", `/v1/leases/${leaseId}`).catch(() => {}); // it may have expired
    });
  }

  // Shows a message unless it is a redelivery, and returns the sequence number to acknowledge.
  #deliver({ seq, message }) {
    if (BigInt(seq) > this.#lastSeq) {
      this.#options.onMessage(message.senderId, decode(message.payload));
      this.#lastSeq = BigInt(seq);
    }
    return seq;
  }

  // Browsers resolve "." and ".." in a path, so such IDs go into the query, with "-" as a placeholder.
  #devicePath(suffix = "") {
    const query = new URLSearchParams();
    const segment = (field, id) => {
      if (id !== "." && id !== "..") return encodeURIComponent(id);
      query.set(field, id);
      return "-";
    };
    const { user, device } = this.#options;
    const path = `/v1/users/${segment("userId", user)}/devices/${segment("deviceId", device)}${suffix}`;
    return query.size ? `${path}?${query}` : path;
  }

  #refresh() {
    if (this.#isStopped) return;
    this.#token = this.#login();
    this.#onRefresh?.().catch(console.warn);
  }

  async #login() {
    clearTimeout(this.#refreshTimer);
    for (;;) {
      try {
        const { token, expiresIn } = await this.#options.login();
        if (token) this.#refreshTimer = setTimeout(() => this.#refresh(), (expiresIn * 1000) / 2);
        return token;
      } catch (error) {
        this.#options.onStatus(`cannot log in (${error.message})`);
        await backOff();
      }
    }
  }

  // Retries transient failures. Every call on this page is safe to repeat.
  async #call(method, path, body, credentials = "same-origin") {
    for (;;) {
      const used = this.#token;
      const token = await used;
      const headers = token ? { Authorization: `Bearer ${token}` } : {};
      const request = { method, headers, credentials, body: JSON.stringify(body) };
      const response = await fetch(this.#options.gateway + path, request).catch(() => undefined);
      const result = await response?.json().catch(() => undefined);
      if (result && response.ok) return result;
      const hasExpired = result?.reason === "CREDENTIALS_INVALID" && !this.#isStopped;
      if (response?.status >= 400 && response.status < 500 && response.status !== 429 && !hasExpired) {
        throw errorOf(result ?? { detail: `status ${response.status}` });
      }
      await backOff();
      if (hasExpired && used === this.#token) this.#token = this.#login();
    }
  }
}
