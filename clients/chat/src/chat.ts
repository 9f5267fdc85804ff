// `connect`: opens the storage and assembles one tab's chat.
import { check, isString, uriOf, userIdsOf } from "./arguments.js";
import { notify, randomId, within } from "./async.js";
import type { EncryptionModule } from "./cipher.js";
import { changeOptions } from "./commands.js";
import { createConversation } from "./conversation.js";
import { type Databases, databasesOf } from "./databases.js";
import { Devices } from "./devices.js";
import { Engine } from "./engine.js";
import { ChatError } from "./errors.js";
import { closedError, errorRow, ignoring, storageError } from "./failures.js";
import { Files, type LocalFiles } from "./files.js";
import { BlockScope } from "./gen/kvraft/v1/contact_pb.js";
import { checkGuess, type Identity, identify } from "./identity.js";
import type { Arrival } from "./inbox.js";
import {
  announceLogin,
  finishLogout,
  isLoggedOut,
  type Login,
  logoutsOf,
  recordLogout,
  resumeStored,
} from "./logout.js";
import {
  CLOCK_OFFSET,
  DEVICE_ID,
  FAULTS,
  FILES,
  ISSUER,
  keyOf,
  LOCAL_FILE,
  PUSH,
  plaintextsOf,
  REQUIRES_ENCRYPTION,
  type Secret,
} from "./records.js";
import { findWebSocket } from "./socket.js";
import { defaultStorage, isInMemory } from "./storage.js";
import { LOAD_MS, Store } from "./store.js";
import { Tabs } from "./tabs.js";
import { claimsOf, Tokens } from "./tokens.js";
import type { Attachment, Chat, ChatDatabase, ConnectOptions, Conversation, Message, SilentMessage } from "./types.js";
import { Unsent } from "./unsent.js";
import { Views } from "./views.js";
import { watchBackground } from "./visibility.js";

/** A provider's name, or a subscription. */
const WEB_PUSH = /^web.?push$|^https:|"endpoint"/i;
/** Each open chat's function that takes its shared push token back. */
const tokenReclaimers = new Set<() => void>();
/** No tab leads while the storage cannot be read. A logout then goes over HTTP. */
const LOGOUT_MS = 30_000;

/**
 * Opens a user's chat, and connects in the background.
 *
 * It resolves once the stored state is loaded. Only a first login without `userId` waits for the gateway, for at most
 * 10 s per token. It rejects if the options are invalid or the storage cannot be read. Without `userId`, it also rejects
 * if `getToken` fails, or if the gateway does not name the user and the data stored for `sub` is another issuer's.
 *
 * @example
 * ```js
 * const chat = await connect({ url: "https://chat.example.com", getToken });
 * const bob = chat.conversation({ peerId: "bob" });
 * bob.timeline.subscribe(({ messages }) => console.log(messages));
 * await bob.send("Hello!");
 * ```
 */
export function connect(options: ConnectOptions = {}): Promise<Chat> {
  return assemble(options);
}

/** `createLocal` receives the name of the chat's database. */
export async function assemble(
  options: ConnectOptions,
  createLocal?: (name: string, store: Store, files: Files) => LocalFiles,
): Promise<Chat> {
  const url = baseUrl(options.url);
  const WebSocket = options.WebSocket ?? findWebSocket();
  check(!options.getToken || typeof options.getToken === "function", "`getToken` must be a function.");
  const encryption = options.encryption as EncryptionModule | undefined;
  check(!encryption || encryption.connect, "`encryption` must be the result of `endToEnd`.");
  const tokens = new Tokens(options.getToken);
  const replaceIdleDevice = isOn(options, "replaceIdleDevice");
  const pushWhenUnreachable = isOn(options, "pushWhenUnreachable");
  const sendFileNames = isOn(options, "sendFileNames");
  const deviceId = options.deviceId || undefined;
  const storage = options.storage ?? defaultStorage();
  const isShared = Boolean(storage.shared);
  const databases = databasesOf(storage);
  const { userId, issuer, isGuess, forget, name, database } = await openDatabase(url, options, tokens, databases);
  const store = new Store(database);
  tokens.clockOffset = () => store.get(CLOCK_OFFSET) ?? 0;
  const devices = new Devices(url, userId, tokens);
  const files = new Files(url, userId, tokens, store, () => {
    const { state, error } = views.status.get();
    return state === "closed" ? closedError() : state === "stopped" ? error : undefined;
  });
  const local = createLocal?.(name, store, files);
  files.local = local;
  const decryptedFiles = new Map<string, Promise<Blob>>();
  const conversations = new Map<string, Conversation>();
  const listeners = new Set<(message: Message, conversation: Conversation) => void>();
  const silentListeners = new Set<(message: SilentMessage, conversation: Conversation) => void>();
  const views: Views = new Views(store, userId, (interests) => tabs.setInterests(interests));
  const unsent = isInMemory(storage) ? new Unsent(store, views.status) : undefined;
  const sending = { encryption, local, sendFileNames, unsent: options.storage ? undefined : unsent };
  const device = { deviceId, deviceLabel: options.deviceLabel, replaceIdleDevice, pushWhenUnreachable };
  const network = { url, WebSocket, isSameRoute: WebSocket === globalThis.WebSocket || !options.WebSocket };
  const tabs: Tabs = new Tabs(name, isShared, store, database, {
    createEngine: () => new Engine({ ...network, userId, ...device, tokens, store, files, encryption, onMessage }),
    onLogout: () => close(true).catch(() => {}),
  });
  let closed: Promise<void> | undefined;
  /** While it is set, any `close` completes the logout. */
  let isLoggingOut = false;
  let loggedOut: Promise<void> | undefined;
  let login: Login = {};
  /** The last status before `closed`. */
  let lastStatus = views.status.get();
  const unwatchBackground = watchBackground(options.appState, (isBackground) => views.setBackground(isBackground));
  tokenReclaimers.add(reclaimPushToken);

  function reclaimPushToken(): void {
    const push = store.get(PUSH);
    if (push?.isShared) tabs.run("setPushToken", push.token, true).catch(() => {}); // the next connection does too
  }

  function conversation(key: string): Conversation {
    if (!conversations.has(key)) conversations.set(key, createConversation(key, userId, store, views, tabs, sending));
    return conversations.get(key)!;
  }

  function onMessage(arrival: Arrival): void {
    const { key } = arrival;
    if ("silent" in arrival) {
      for (const listener of silentListeners) notify(listener, arrival.silent, conversation(key));
    } else if (listeners.size) {
      const message = views.snapshots.message(key, arrival.row);
      for (const listener of listeners) notify(listener, message, conversation(key));
    }
  }

  /** Returns the file of an unsent message. */
  function localFile(file: Attachment): Blob | undefined {
    const uri = uriOf(file);
    return uri.startsWith(LOCAL_FILE) ? store.get(FILES, uri.slice(LOCAL_FILE.length)) : undefined;
  }

  async function download(file: Attachment, signal?: AbortSignal): Promise<Blob> {
    if (local) return local.open(file, signal);
    const blob = localFile(file) ?? (await files.download(file, signal));
    if (!file.key) return blob;
    check(encryption, "The file needs the option `encryption`.");
    return encryption.decryptFile(blob, file);
  }

  /** An encrypted file has a URL only in memory, which lasts as long as its message. */
  async function fileUrl(file: Attachment): Promise<string> {
    if (local) return (await local.open(file)).uri;
    if (!file?.key) return files.url(localFile(file) ?? file);
    const name = `${file.key} ${file.uri}`;
    const blob = decryptedFiles.get(name) ?? download(file);
    decryptedFiles.set(name, blob);
    blob.catch(() => decryptedFiles.delete(name));
    return files.url(await blob);
  }

  function releaseDecrypted(uri: string | undefined): void {
    for (const [name, blob] of uri ? decryptedFiles : []) {
      if (name.endsWith(` ${uri}`) && decryptedFiles.delete(name))
        blob.then(
          (each) => files.releaseUrl(each),
          () => {},
        );
    }
  }

  /** Returns the ID of this login's device, if it is known yet. */
  function knownDeviceId(): string | undefined {
    const { latest } = tokens;
    const byToken = latest === undefined ? undefined : (claimsOf(latest).dev ?? store.get(DEVICE_ID));
    return lastStatus.deviceId ?? deviceId ?? byToken;
  }

  function announceDevice(id: string | undefined): void {
    if (login.deviceId !== undefined) return;
    login = { deviceId: id };
    announceLogin(name, isShared, login);
  }

  function close(isLogout: boolean): Promise<void> {
    if (closed) return closed;
    announceDevice(isLogout ? "" : (knownDeviceId() ?? ""));
    unwatchBackground();
    tokenReclaimers.delete(reclaimPushToken);
    if (isLogout) for (const reclaim of tokenReclaimers) reclaim();
    tabs.stop();
    tokens.close();
    views.close();
    files.close(isLogout);
    local?.close(isLogout);
    decryptedFiles.clear();
    closed = databases
      .detach(store, store.close(isLogout))
      .finally(() => (isLogout ? forget?.() : undefined))
      .finally(() => tabs.release());
    return closed;
  }

  function closeOrLogOut(): Promise<void> {
    if (isLoggingOut) tabs.announceLogout();
    return close(isLoggingOut);
  }

  /** An outbox in memory would end with the chat. */
  async function deliverAndClose(): Promise<void> {
    try {
      if (unsent?.exists && !closed && !isLoggingOut) await unsent.deliverAll();
    } finally {
      await closeOrLogOut();
    }
  }

  async function logOut(): Promise<void> {
    isLoggingOut = true;
    local?.close(true);
    const describe = (token: string | undefined, isConfirmed: boolean) => {
      const id = lastStatus.deviceId ?? deviceId ?? claimsOf(token ?? "").dev ?? store.get(DEVICE_ID);
      return { url, name, isShared, userId, deviceId: id, token, isConfirmed };
    };
    // The app may exit while it waits for the server.
    const begun = describe(tokens.valid, false);
    let recorded = recordLogout(databases, begun, true);
    const result = await within(LOGOUT_MS, tabs.run("logout")).catch(() => undefined);
    const isConfirmed =
      Boolean(result?.isConfirmed) || (lastStatus.state === "stopped" && isLoggedOut(lastStatus.error));
    let token = result?.token ?? tokens.valid;
    if (!isConfirmed && !closed) token ??= await tokens.get().catch(ignoring("TOKEN_UNAVAILABLE"));
    const logout = describe(token, isConfirmed);
    if (begun.deviceId !== logout.deviceId) recordLogout(databases, begun, false);
    announceDevice(logout.deviceId ?? "");
    finishLogout(logout, (error) => {
      views.setClosingError(error);
      recorded = recordLogout(databases, logout, error?.reason === "LOGOUT_PENDING");
    });
    await closeOrLogOut();
    await recorded;
  }

  function checkOpen(): void {
    if (closed) throw closedError();
  }

  announceDevice(knownDeviceId());
  views.status.subscribe((status) => {
    const { state, error } = status;
    if (state !== "closed") lastStatus = status;
    if (!store.isErased && knownDeviceId()) announceDevice(knownDeviceId());
    if (state === "stopped" && error?.reason === "FORBIDDEN") void forget?.(); // the issuer's settings have changed
  });
  let lackOfEncryption: ChatError | undefined;
  store.listen((table, id, row, previous) => {
    if (table === REQUIRES_ENCRYPTION && row && !encryption && !closed) {
      lackOfEncryption = new ChatError("ENCRYPTION_FAILED", "This user's chat needs the option `encryption`.");
      views.setClosingError(lackOfEncryption);
      close(false).catch(() => {}); // it would acknowledge messages that it cannot decrypt
    }
    if (table === FILES && !row) {
      files.releaseUrl(previous as Blob);
      releaseDecrypted(LOCAL_FILE + id);
    } else if (!row && table.startsWith(plaintextsOf(""))) releaseDecrypted((previous as Secret).body.media?.uri);
  });
  try {
    await tabs.start();
    if (lackOfEncryption) throw lackOfEncryption;
    local?.start();
  } catch (error) {
    await close(false);
    throw error;
  }
  if (encryption) store.set(REQUIRES_ENCRYPTION, "", encryption.isRequired || undefined);
  if (issuer && !isGuess) store.set(ISSUER, "", issuer);
  databases.attach(store, logoutsOf(url));
  resumeStored(databases, url, (each) => (each === name ? login : undefined)).catch((error) =>
    store.set(FAULTS, "logout", errorRow(error)),
  );

  return {
    userId,
    status: views.status,
    conversations: views.conversations,
    account: views.account,
    lostMessages: views.lostMessages,
    async dismissLostMessages(lost) {
      check(isString(lost?.key), "Pass an element of `lostMessages`.");
      await tabs.run("dismissLosses", lost.key, lost.count);
    },
    unsentChanges: views.unsentChanges,
    async dismissChange(change) {
      check(isString(change?.key), "Pass an element of `unsentChanges`.");
      await tabs.run("dismissChange", change.key);
    },
    conversation(id) {
      check(!id?.peerId !== !id?.groupId, "Pass either `peerId` or `groupId`.");
      return conversation(keyOf(id));
    },
    presence: (peerId) => views.presence(peerId),
    onMessage(listener) {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
    onSilentMessage(listener) {
      silentListeners.add(listener);
      return () => silentListeners.delete(listener);
    },
    async createGroup({ title, memberIds = [], groupId = randomId() }) {
      await tabs.run("createGroup", groupId, title, userIdsOf(memberIds), randomId());
      return conversation(keyOf({ groupId }));
    },
    async createChannel({ title, open = false, groupId = randomId() }) {
      check(typeof open === "boolean", "`open` must be true or false.");
      await tabs.run("createChannel", groupId, title, open, randomId());
      return conversation(keyOf({ groupId }));
    },
    async joinChannel(groupId) {
      check(isString(groupId) && groupId, "Pass the channel's ID.");
      await tabs.run("joinChannel", groupId);
      return conversation(keyOf({ groupId }));
    },
    setContact: (contactId, { name = "" } = {}) => tabs.run("setContact", contactId, name),
    removeContact: (contactId) => tabs.run("removeContact", contactId),
    async setBlocked(peerId, isBlocked, options) {
      check(isString(peerId) && peerId, "Pass the user's ID.");
      const scope = options?.groups ? BlockScope.DIRECT_AND_GROUPS : undefined;
      await tabs.run("setBlocked", peerId, isBlocked, scope, changeOptions(Boolean(sending.unsent)));
    },
    setPresenceVisibility: (visibility) => tabs.run("setPresenceVisibility", visibility),
    refreshAccount: () => tabs.run("refreshAccount"),
    async setPushToken(push) {
      check(!push || (isString(push.provider) && isString(push.token)), "Pass `{ provider, token }`.");
      const alertsOnly = push && (push.alertsOnly ?? (WEB_PUSH.test(push.provider) || WEB_PUSH.test(push.token)));
      await tabs.run("setPushToken", push && { provider: push.provider, token: push.token, alertsOnly }, push?.shared);
    },
    setBackground: (isBackground) => views.setBackground(isBackground),
    async listDevices() {
      checkOpen();
      return devices.list();
    },
    async removeDevice(id) {
      checkOpen();
      check(isString(id) && id, "Pass the device's ID.");
      await devices.remove(id);
      if (lastStatus.error?.reason === "TOO_MANY_DEVICES") await tabs.run("reconnect");
    },
    fileUrl,
    download: async (file, { signal } = {}) => download(file, signal),
    call: (method, request) => tabs.run("call", method, request) as Promise<never>,
    reconnect: () => void tabs.run("reconnect").catch(() => {}),
    retryNow(options) {
      if (options?.newNetwork) files.restartDownloads();
      tabs.run("retryNow", Boolean(options?.newNetwork)).catch(() => {});
    },
    close: deliverAndClose,
    async logout() {
      if (!isLoggingOut) checkOpen();
      loggedOut ??= logOut();
      await loggedOut;
    },
  };
}

/**
 * Continues the logouts that were pending when the app last exited. `connect` also does, so call this if the app starts
 * without a user. It resolves when they have ended, and rejects with `LOGOUT_INCOMPLETE` if a token has expired first.
 */
export async function resumeLogouts(options: Pick<ConnectOptions, "url" | "storage"> = {}): Promise<void> {
  await resumeStored(databasesOf(options.storage ?? defaultStorage()), baseUrl(options.url), () => undefined);
}

/** Finds the user, and opens their database. */
async function openDatabase(url: string, options: ConnectOptions, tokens: Tokens, databases: Databases) {
  let database: ChatDatabase | undefined;
  databases.hold();
  try {
    const identity: Identity = options.userId ? { userId: options.userId } : await identify(url, tokens, databases);
    const { userId } = identity;
    check(userId, "Pass `userId`, or a `getToken` that returns a JWT.");
    const name = `kvraft-chat ${JSON.stringify([url, userId, options.deviceId || undefined])}`;
    database = await within(LOAD_MS, databases.open(name)).catch((cause) => {
      throw storageError(cause);
    });
    if (identity.isGuess) await checkGuess(database, identity.issuer);
    return { ...identity, userId, name, database };
  } catch (error) {
    database?.close();
    databases.release();
    throw error;
  }
}

/** Returns an option that is true by default. */
function isOn(options: ConnectOptions, name: keyof ConnectOptions): boolean {
  const value = options[name] ?? true;
  check(typeof value === "boolean", `\`${name}\` must be true or false.`);
  return value;
}

/** Returns the gateway's absolute URL without a trailing slash. */
export function baseUrl(url = ""): string {
  const absolute = url === "" || /^\/(?!\/)/.test(url) ? `${globalThis.location?.origin}${url}` : url;
  check(/^(http|ws)s?:\/\/./.test(absolute), "`url` must be the gateway's URL, such as https://chat.example.com.");
  return absolute.replace(/^ws/, "http").replace(/\/+$/, "");
}
