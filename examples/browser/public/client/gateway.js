// REST calls to `kvraft gateway` with the user's JWT: token refresh, tickets and retries.

import { backOff } from "./async.js";

const RETRIED_STATUSES = [502, 503, 504];
const RETRIED_REASONS = ["OVERLOADED", "RATE_LIMITED", "CREDENTIALS_INVALID", "MEDIA_UPLOAD_ABORTED"];

// Converts a problem document, or a `closed` event of the socket, into an Error.
export const errorOf = ({ detail, message, reason }) => Object.assign(new Error(detail ?? message), { reason });

// Dispatches "token" after each refresh, and "revoked" when the device has been logged out.
export class Gateway extends EventTarget {
  #url;
  #login;
  #refreshTimer;
  #ticket;
  #isRevoked = false;
  token; // a promise of the JWT, or of undefined if the cluster has no auth

  // `login()` returns { token, expiresIn } from your login service.
  constructor(url, login) {
    super();
    this.#url = url;
    this.#login = login;
    this.token = this.#fetchToken();
  }

  // Calls a route such as "GET /v1/groups/{groupId}". Fields that are not in the path go into the query or
  // the body. Transient failures are retried, so a write must be idempotent or set `once`.
  call(route, fields = {}, { once = false, ...options } = {}) {
    const [method, template] = route.split(" ");
    const hasBody = method !== "GET" && method !== "DELETE";
    const { url, rest } = this.#resolve(template, fields);
    return this.request(hasBody ? url : this.url(template, fields), {
      method,
      body: hasBody ? JSON.stringify(rest) : undefined,
      headers: once ? { "Idempotency-Key": crypto.randomUUID() } : {},
      ...options,
    });
  }

  // Returns the items named `key` from all pages of a listing.
  async list(route, fields, key) {
    const items = [];
    let pageToken = "";
    do {
      const page = await this.call(route, { ...fields, pageSize: 200, pageToken });
      items.push(...page[key]);
      pageToken = page.nextPageToken;
    } while (pageToken);
    return items;
  }

  // Like `fetch`, with credentials and retries. Returns the parsed response.
  async request(url, { retry = true, headers, ...options }) {
    for (;;) {
      const used = this.token;
      const token = await used;
      const authorization = token ? { Authorization: `Bearer ${token}` } : {};
      const response = await fetch(url, { ...options, headers: { ...headers, ...authorization } }).catch(() => {});
      const result = await response?.json().catch(() => {});
      if (result && response.ok) return result;

      const error = errorOf(result ?? { detail: "The gateway did not respond." });
      const isLost = !response || response.ok || RETRIED_STATUSES.includes(response.status);
      if (error.reason === "SESSION_REVOKED") this.stop();
      if (!retry || this.#isRevoked || !(isLost || RETRIED_REASONS.includes(error.reason))) throw error;
      await backOff();
      if (error.reason === "CREDENTIALS_INVALID" && used === this.token) this.#refresh();
    }
  }

  // Returns the URL of a path, with the remaining fields in the query.
  url(template, fields = {}) {
    const { url, rest } = this.#resolve(template, fields);
    for (const [name, values] of Object.entries(rest)) {
      for (const value of [values].flat()) url.searchParams.append(name, value);
    }
    return url;
  }

  // EventSource and media elements cannot send headers. They name a cookie that holds the token instead.
  async renewTicket() {
    if (!(await this.token)) return;
    const { ticket } = await this.request(this.url("/v1/tickets"), { method: "POST", credentials: "include" });
    this.#ticket = ticket;
  }

  // Returns a URL that the ticket authenticates, and whether its request needs the cookie.
  ticketed(template, fields) {
    const url = this.url(template, fields);
    if (this.#ticket) url.searchParams.set("ticket", this.#ticket);
    return { url, withCredentials: Boolean(this.#ticket) };
  }

  // Stops refreshing the token. Otherwise a device that was logged out would log itself in again.
  stop() {
    this.#isRevoked = true;
    clearTimeout(this.#refreshTimer);
    this.dispatchEvent(new Event("revoked"));
  }

  #resolve(template, fields) {
    const rest = { ...fields };
    const query = new URLSearchParams();
    const path = template.replace(/\{(\w+)\}/g, (_, name) => {
      const id = fields[name];
      delete rest[name];
      if (id !== "." && id !== "..") return encodeURIComponent(id);
      query.set(name, id); // browsers resolve these two in a path, so the gateway accepts a placeholder
      return "-";
    });
    const url = new URL(this.#url + path, location);
    url.search = query;
    return { url, rest };
  }

  #refresh() {
    if (this.#isRevoked) return;
    this.token = this.#fetchToken();
    this.dispatchEvent(new Event("token"));
    this.renewTicket().catch(console.warn);
  }

  async #fetchToken() {
    clearTimeout(this.#refreshTimer);
    for (;;) {
      try {
        const { token, expiresIn } = await this.#login();
        if (token) this.#refreshTimer = setTimeout(() => this.#refresh(), (expiresIn * 1000) / 2);
        return token;
      } catch (error) {
        console.warn(error);
        await backOff();
      }
    }
  }
}
