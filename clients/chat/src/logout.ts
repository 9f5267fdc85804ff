// Completes a logout that the server has not confirmed, and reports what remains of it.
//
// It uses the token of the moment of the logout, because a later `getToken` may be another user's. The token is stored
// until the logout has ended, so that the app's next run can continue it.
import { backoff, startTimer, type Timer } from "./async.js";
import type { Databases } from "./databases.js";
import { callSessions } from "./devices.js";
import { ChatError } from "./errors.js";
import { asChatError } from "./failures.js";
import { LOGOUTS, type Logout } from "./records.js";

const LOGGED_OUT = ["SESSION_REVOKED", "DEVICE_NOT_FOUND", "USER_NOT_FOUND"];
const REMAINS = "The server has not logged this device out, so its push notifications continue";

/** A login's device: unset until it is known, and empty if the login has ended before that. */
export type Login = { deviceId?: string };

/** The logouts that are in progress: each one's listener for logins. */
const unfinished = new Map<(login: Login) => void, Logout>();

/** Whether an error shows that the server has logged the device out. */
export const isLoggedOut = (error: unknown): boolean =>
  LOGGED_OUT.includes((error as ChatError | undefined)?.reason ?? "");

/** Returns the request of a logout. Feature level 8 needs `stolen` to revoke a token without a `dev` claim. */
export const revocationOf = (userId: string, deviceId: string | undefined) => ({ userId, deviceId, stolen: true });

const channelOf = (name: string, isShared: boolean) =>
  isShared && globalThis.BroadcastChannel ? new BroadcastChannel(`${name} login`) : undefined;

/** Node may exit although a logout is pending. */
const unref = (handle: unknown) => (handle as { unref?(): void } | undefined)?.unref?.();

/**
 * A logout that completed after a new login of the same device, in any tab, would end that login. It therefore waits
 * until the login's device is known, and is canceled if that is its own.
 */
export function announceLogin(name: string, isShared: boolean, login: Login): void {
  for (const [onLogin, each] of [...unfinished]) if (each.name === name) onLogin(login);
  const channel = channelOf(name, isShared);
  channel?.postMessage(login);
  channel?.close();
}

const keyOf = ({ name, deviceId }: Logout) => `${name} ${deviceId}`;
/** Returns the name of the database with a gateway's pending logouts. */
export const logoutsOf = (url: string) => `kvraft-chat-logouts ${JSON.stringify([url])}`;

/** Stores a pending logout, or deletes one that has ended. */
export async function recordLogout(databases: Databases, logout: Logout, isPending: boolean): Promise<void> {
  if (!logout.deviceId) return;
  await databases.write(logoutsOf(logout.url), LOGOUTS, keyOf(logout), isPending ? logout : undefined);
}

/** Continues the logouts of earlier runs, and rejects if one is incomplete. `loginOf` returns a database's login. */
export async function resumeStored(
  databases: Databases,
  url: string,
  loginOf: (name: string) => Login | undefined,
): Promise<void> {
  const stored = [...((await databases.read(logoutsOf(url), LOGOUTS))?.values() ?? [])];
  const running = Array.from(unfinished.values(), keyOf);
  const resume = (logout: Logout) =>
    new Promise<void>((resolve, reject) => {
      const report = (error?: ChatError) => {
        if (error?.reason === "LOGOUT_PENDING") return;
        const end = () => (error?.reason === "LOGOUT_INCOMPLETE" ? reject(error) : resolve());
        recordLogout(databases, logout, false).then(end);
      };
      finishLogout(logout, report, loginOf(logout.name));
    });
  await Promise.all(stored.filter((logout) => !running.includes(keyOf(logout))).map(resume));
}

/** Calls `report` at once, and again when a pending logout has ended. `login` is one that has already begun. */
export function finishLogout(logout: Logout, report: (error: ChatError | undefined) => void, login?: Login): void {
  const { url, name, userId, deviceId, token } = logout;
  if (logout.isConfirmed || !deviceId) {
    report(undefined);
    return;
  }
  const incomplete = (cause: unknown) => new ChatError("LOGOUT_INCOMPLETE", `${REMAINS}: ${cause}`, { cause });
  if (token === undefined) {
    report(incomplete("there is no valid token"));
    return;
  }

  const channel = channelOf(name, logout.isShared);
  let timer: Timer | undefined;
  let failures = 0;
  let isOver = false;
  let isWaiting = false;

  function end(error?: ChatError): void {
    if (isOver) return;
    isOver = true;
    clearTimeout(timer);
    channel?.close();
    unfinished.delete(onLogin);
    globalThis.removeEventListener?.("online", attempt);
    report(error);
  }

  function onLogin(login: Login): void {
    isWaiting = login.deviceId === undefined;
    if (login.deviceId === deviceId) end();
    else attempt();
  }

  async function attempt(): Promise<void> {
    clearTimeout(timer);
    if (isWaiting || isOver) return;
    try {
      await callSessions(url, token!, "RevokeSessions", revocationOf(userId, deviceId)); // also deletes the push tokens
      end();
    } catch (error) {
      const { retryAfterMs } = asChatError(error);
      if (!retryAfterMs) end(isLoggedOut(error) ? undefined : incomplete(error));
      if (isOver) return;
      clearTimeout(timer);
      timer = startTimer(attempt, backoff(++failures, retryAfterMs));
      unref(timer);
    }
  }

  unfinished.set(onLogin, logout);
  if (channel) channel.onmessage = ({ data }) => onLogin(data);
  unref(channel);
  globalThis.addEventListener?.("online", attempt);
  report(new ChatError("LOGOUT_PENDING", `${REMAINS}. The SDK keeps trying.`));
  onLogin(login ?? { deviceId: "" });
}
