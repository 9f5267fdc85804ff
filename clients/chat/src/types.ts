// The public API. Times are milliseconds since the Unix epoch.
import type { ChatError } from "./errors.js";
import type { Method, RequestOf, ResponseOf } from "./methods.js";

/** Options of `connect`. */
export interface ConnectOptions {
  /** The gateway's base URL, such as `https://chat.example.com`. Default in a browser: the page's origin. */
  url?: string;
  /**
   * Returns a JWT for the user from your back end. It is called at the start, before the token expires and after the
   * gateway refuses it, without an argument. If it returns the old token, it is called again with
   * `{ forceRefresh: true }`, and should then bypass its cache. If it throws, it is called again with backoff. Omit it
   * if auth is off.
   */
  getToken?:
    | (() => string | undefined | Promise<string | undefined>)
    | ((request?: { forceRefresh: boolean }) => string | undefined | Promise<string | undefined>);
  /**
   * The user. Default: the token's user, which the gateway names at the first login; if it cannot, the `sub` claim.
   * Pass it so that the app also opens while `getToken` fails offline.
   */
  userId?: string;
  /** The device. Default: the token's `dev` claim, or else a random ID that is kept in the storage. */
  deviceId?: string;
  /** The name under which a new device is registered, at most 64 bytes. */
  deviceLabel?: string;
  /** Where messages, the outbox and the cursors are kept. Default: IndexedDB, or else memory (see `send`). */
  storage?: ChatStorage;
  /** The WebSocket class. Default: the global one. */
  WebSocket?: WebSocketClass;
  /** React Native's `AppState`, which tells when the app is in the background. Default: the page's visibility. */
  appState?: AppState;
  /** End-to-end encryption, from `endToEnd` in `kvraft-chat/encryption`. Pass it in every tab, and at every start. */
  encryption?: Encryption;
  /**
   * Whether a login beyond the user's 6 devices removes an idle one, with its queue. If false, or if none is idle, the
   * login stops with `TOO_MANY_DEVICES`. Default: true.
   */
  replaceIdleDevice?: boolean;
  /**
   * Whether the device gets push notifications although it is connected, while it is in the background or does not
   * respond. If false, it gets them only once its connection has ended. Default: true.
   */
  pushWhenUnreachable?: boolean;
  /**
   * @deprecated It is ignored: a message stays in the device's queue until it is stored.
   * @hidden
   */
  acknowledgeUnstored?: boolean;
  /**
   * @deprecated It is ignored: `send` rejects if the storage cannot keep the message.
   * @hidden
   */
  sendUnstored?: boolean;
  /** Whether the name of a `File` is sent with it. Default: true. */
  sendFileNames?: boolean;
}

/** The result of `endToEnd`. */
export interface Encryption {
  /** Whether this device encrypts what it sends to a conversation. */
  encrypts(conversation: ConversationId): boolean;
}

/** The part of React Native's `AppState` that the SDK uses. */
export interface AppState {
  /** The app is in the background while this is `background`. */
  readonly currentState: string | null | undefined;
  /** Calls `listener` with each new state. */
  addEventListener(type: "change", listener: (state: string) => void): { remove(): void };
}

/** A device's address at a push provider. */
export interface PushToken {
  /** A name for your push worker, such as `apns`, `fcm` or `webpush`. */
  provider: string;
  /** The provider's token, or a Web Push subscription as JSON. */
  token: string;
  /** Whether the token gets no silent notifications. Default: true for the provider `webpush` and for subscriptions. */
  alertsOnly?: boolean;
  /**
   * Whether several accounts on this device use the token, which only one can hold. This chat then takes it back
   * whenever it connects, and when another chat of this app logs out. Default: false.
   */
  shared?: boolean;
}

/** One of the user's devices. */
export interface Device {
  /** Its ID. `Status.deviceId` is this device's. */
  readonly deviceId: string;
  /** The `deviceLabel` with which it was registered. */
  readonly label: string;
  /** Whether it is connected now. */
  readonly connected: boolean;
  /** When it was registered. */
  readonly createTime: number;
  /** When its last connection ended, if the server knows. */
  readonly lastSeenTime?: number;
}

/** A WebSocket constructor with the browser's interface. */
export type WebSocketClass = new (url: string, protocols: string[]) => unknown;

/**
 * A value that changes. Values are immutable, and an unchanged part keeps its identity. Both functions are bound, so
 * React can use `useSyncExternalStore(observable.subscribe, observable.get, observable.get)`. It is also a Svelte store.
 */
export interface Observable<T> {
  /** Returns the current value. */
  readonly get: () => T;
  /** Calls `listener` now and after each change. Returns a function that unsubscribes. */
  readonly subscribe: (listener: (value: T) => void) => () => void;
}

/** One user's chat on one device. */
export interface Chat {
  /** The user. */
  readonly userId: string;
  /** The state of the connection. */
  readonly status: Observable<Status>;
  /** The conversations that have a message, and the user's groups, most recently active first. */
  readonly conversations: Observable<readonly ConversationState[]>;
  /** The user's contacts, blocks and privacy setting. They are read from the server while this has a subscriber. */
  readonly account: Observable<Account>;
  /**
   * The messages that this device has missed because its queue was full or they expired, and that history may lack. Tell
   * the user of them. Each element remains until it is dismissed, also after a reload.
   */
  readonly lostMessages: Observable<readonly LostMessages[]>;
  /** Removes an element of `lostMessages`, unless its count has grown since. */
  dismissLostMessages(lost: LostMessages): Promise<void>;
  /**
   * The edits, deletions, mutes and blocks in the outbox, oldest first. Each shows at once, and is sent in order, also
   * after a reload. If the server refuses one after its method has resolved, it is undone, `status.error` has the reason
   * for 5 s, and it stays here with its `error` until it is dismissed.
   *
   * Their methods resolve once the server has applied the change, and reject if it refuses. While the chat is `offline`,
   * or after 10 s, they resolve once the change is stored. Without a storage, they then reject as `send` does.
   */
  readonly unsentChanges: Observable<readonly UnsentChange[]>;
  /** Removes an element of `unsentChanges` that has failed. */
  dismissChange(change: UnsentChange): Promise<void>;
  /** Returns a conversation, which need not have messages yet. The same ID returns the same object. */
  conversation(id: ConversationId): Conversation;
  /** Returns a user's presence. It is watched while it has a subscriber, for up to 500 users at a time. */
  presence(userId: string): Observable<Presence>;
  /**
   * Calls `listener` once for each message from another user that the device's queue delivers, after it is
   * stored. Of several tabs, only the connected one is called. Returns a function that unsubscribes.
   */
  onMessage(listener: (message: Message, conversation: Conversation) => void): () => void;
  /** Like `onMessage`, for silent messages, including those from the user's other devices. They enter no timeline. */
  onSilentMessage(listener: (message: SilentMessage, conversation: Conversation) => void): () => void;
  /** Creates a group that the user owns. The default `groupId` is random. */
  createGroup(group: { title: string; memberIds?: readonly string[]; groupId?: string }): Promise<Conversation>;
  /** Creates a channel that the user owns. Any user can join an `open` one. The default `groupId` is random. */
  createChannel(channel: { title: string; open?: boolean; groupId?: string }): Promise<Conversation>;
  /** Subscribes the user to an open channel. Its earlier posts appear as read. */
  joinChannel(groupId: string): Promise<Conversation>;
  /** Adds or renames a contact. Its name becomes the title of the direct conversation. */
  setContact(userId: string, contact?: { name?: string }): Promise<void>;
  /** Removes a contact. */
  removeContact(userId: string): Promise<void>;
  /** Blocks a user's direct messages and, with `groups`, also their group messages. Unblocking ends both. It works offline. */
  setBlocked(userId: string, blocked: boolean, options?: { groups?: boolean }): Promise<void>;
  /** Sets who can see the user's presence. */
  setPresenceVisibility(visibility: PresenceVisibility): Promise<void>;
  /** Reads `account` now, even without a subscriber. With one, other devices' changes appear automatically. */
  refreshAccount(): Promise<void>;
  /** Sets this device's push token, or deletes it with `undefined`. It is stored, and sent once connected. */
  setPushToken(token: PushToken | undefined): Promise<void>;
  /**
   * Reports whether the app is in the background, where the device gets push notifications although it is connected.
   * The page's visibility or `appState` does so by itself. Of several tabs, one in the foreground suffices.
   */
  setBackground(isBackground: boolean): void;
  /** Returns the user's devices. It needs no connection, so it also works after `TOO_MANY_DEVICES`. */
  listDevices(): Promise<Device[]>;
  /**
   * Removes and logs out one of the user's devices, and connects if this one was refused with `TOO_MANY_DEVICES`. A
   * token with a `dev` claim cannot remove another device (`FORBIDDEN`).
   */
  removeDevice(deviceId: string): Promise<void>;
  /**
   * Returns a URL of a file for `<img>`, `<audio>` or `<video>`. If auth is enabled, the URL has a `ticket` and a cookie
   * authenticates it: on another origin than the gateway's, set `crossorigin="use-credentials"`. Outside browsers, use
   * `download` for an uploaded file. Where blobs have no URLs, as on Android, an unsent or encrypted file has a `data:` URL.
   * With `kvraft-chat/expo`, it returns the `file:` URI of a cached copy. Call it whenever you show the file.
   */
  fileUrl(file: Attachment): Promise<string>;
  /** Downloads a file. With `kvraft-chat/expo`, the result is the cached copy, as a `File` of expo-file-system. */
  download(file: Attachment, options?: { signal?: AbortSignal }): Promise<Blob>;
  /** Calls another RPC, such as `TakePrekeys`, with the user's credentials. The SDK does not retry it. */
  call<M extends Method>(method: M, request: RequestOf<M>): Promise<ResponseOf<M>>;
  /** Connects now instead of after the backoff. It also resumes after `stopped`, but a removed device needs a new login. */
  reconnect(): void;
  /**
   * Reports that the network is back, which ends the backoff but never resumes after `stopped`. With `newNetwork`, the
   * connection, the uploads and this tab's downloads also start again. Browsers report a return of the network
   * automatically, and `kvraft-chat/expo` also a new one.
   */
  retryNow(options?: { newNetwork?: boolean }): void;
  /**
   * Finishes writing to the storage and disconnects. Another tab takes over the connection. If the storage is memory, it
   * first sends what is pending. If that fails, or makes no progress for 10 s, it closes the chat and rejects.
   * It also rejects for a `failed` message whose `send` did not reject, unless it was discarded.
   */
  close(): Promise<void>;
  /**
   * Closes the chat in every tab and deletes its stored data, including unsent messages, but not a generated device ID.
   * It also deletes the push token and revokes the device's session and tokens; while offline, it stores the token and
   * keeps trying. What it has not done is `status.error`: `LOGOUT_PENDING` or `LOGOUT_INCOMPLETE`.
   */
  logout(): Promise<void>;
}

/** The state of the connection. */
export interface Status {
  /**
   * - `connecting`: the first attempt is in progress.
   * - `synchronizing`: connected, and fetching what has changed.
   * - `online`: connected and up to date.
   * - `offline`: not connected. The SDK retries with backoff, also while `error.reason` is `USER_SUSPENDED`.
   * - `stopped`: the SDK does not retry until `reconnect` is called. `error.reason` is, for example, `SESSION_REVOKED`
   *   (logged out or removed), `DEVICE_NOT_FOUND` (the device was removed, or the user erased), `SESSION_SUPERSEDED`
   *   (the device has connected elsewhere) or `TOO_MANY_DEVICES`. The stored messages remain until `logout` is called,
   *   which also lets a removed device register again at the next login.
   * - `closed`: `close` or `logout` was called. With the error `ENCRYPTION_FAILED`, another tab requires the option
   *   `encryption`, which this chat lacks. That is no logout.
   */
  readonly state: "connecting" | "synchronizing" | "online" | "offline" | "stopped" | "closed";
  /**
   * Why the state is `offline`, `stopped` or `closed`, or what remains of a logout. In other states, a failure of the
   * storage or of synchronization, or of something that the SDK keeps retrying.
   */
  readonly error?: ChatError;
  /** The device's ID, once it has connected. */
  readonly deviceId?: string;
}

/** Messages that a device has missed. */
export interface LostMessages {
  /** A key for rendering that is unique in the list. */
  readonly key: string;
  /** Their conversation. Unset for those beyond the 100 conversations that the server names. */
  readonly conversation?: ConversationId;
  /** At most this many are missing. Silent messages do not count. */
  readonly count: number;
}

/** A change that the server has not applied. */
export interface UnsentChange {
  /** A key for rendering that is unique in the list. */
  readonly key: string;
  /** What the user has done. */
  readonly type: "edit" | "delete" | "mute" | "unmute" | "block" | "unblock";
  /** Its conversation. That of a block is the direct one with the user. */
  readonly conversation: ConversationId;
  /** The message of an edit or a deletion. */
  readonly messageId?: string;
  /** The new text of an edit. */
  readonly text?: string;
  /** Why it has failed. Unset while it is pending. */
  readonly error?: ChatError;
}

/** Names a direct conversation by the other user, or a group. A `ConversationState` is also one. */
export type ConversationId =
  { readonly peerId: string; readonly groupId?: undefined } | { readonly groupId: string; readonly peerId?: undefined };

/**
 * A direct conversation or a group.
 *
 * `send`, `retry`, `discard`, `react` and `markRead` work offline, and so do `edit`, `delete`, `mute` and `unmute` (see
 * `Chat.unsentChanges`). The other methods that return a promise wait up to 10 s for a connection, and then reject with
 * `OFFLINE`.
 *
 * In a channel, `typing` does nothing. `react`, `listReactions`, `directory` and `sendSilent` to a member reject with
 * `CHANNEL_UNSUPPORTED`. An encrypted message fails with that reason, and a subscriber's message with `NOT_ADMIN`.
 */
export interface Conversation {
  /** The other user, or the group. */
  readonly id: ConversationId;
  /** The title, unread count, settings and typing users. */
  readonly state: Observable<ConversationState>;
  /** The messages. The first subscriber loads the newest page. */
  readonly timeline: Observable<Timeline>;
  /** A group's members, by user ID. They are loaded while this has a subscriber. Empty for a former member and in a channel. */
  readonly members: Observable<readonly Member[]>;
  /**
   * Adds a message to the timeline as `pending`, and sends it in order, also after a reload. Resolves with its ID once
   * it is in the stored outbox. A failure to send appears as the message's `status`. If the storage cannot keep the
   * message or its file, it rejects with `STORAGE_FAILED`, and nothing is sent.
   *
   * Without IndexedDB or a `storage`, as in a Node script, it resolves once the server has the message, and rejects if
   * that fails. After a stop or 10 s without progress, it rejects with `metadata.applied` set to `"unknown"`, and the
   * message stays `pending`.
   */
  send<F>(content: string | Content<Sendable<F>>): Promise<string>;
  /** Sends a `failed` message again, after the pending ones. */
  retry(messageId: string): Promise<void>;
  /**
   * Removes a `pending` or `failed` message, and cancels its upload. If the server turns out to have accepted it, it is
   * deleted for everyone.
   */
  discard(messageId: string): Promise<void>;
  /** Replaces the text of one of the user's messages, which may be unsent. */
  edit(messageId: string, text: string): Promise<void>;
  /** Deletes a message for everyone, or discards an unsent one. A group's admin passes another sender's ID. */
  delete(messageId: string, senderId?: string): Promise<void>;
  /**
   * Returns the message that a reply's `replyTo` names. An old one is loaded while this has a subscriber and the chat
   * is online, but does not enter the timeline.
   */
  quote(replyTo: MessageRef): Observable<Quote>;
  /**
   * Sets the user's one reaction to a message, such as an emoji, or removes it with `undefined`. It has at most 128
   * bytes, and shows at once. If the server refuses it, it is undone and `status.error` has the reason for 5 s. If the
   * storage fails, it rejects with `STORAGE_FAILED`, and the reaction is sent only while the app keeps running.
   */
  react(message: MessageRef, value: string | undefined): Promise<void>;
  /** Returns a page of the users who have reacted to a message, as the server has them. Needs a connection. */
  listReactions(message: MessageRef, options?: { pageToken?: string }): Promise<ReactionPage>;
  /**
   * Sends bytes to `onSilentMessage` on the other devices of the conversation, or of one member of a group. They cause no
   * alert, and are neither unread nor in the history.
   */
  sendSilent(data: Uint8Array, options?: { memberId?: string }): Promise<void>;
  /** Reads the participants' devices that have an identity key. */
  directory(): Promise<Directory>;
  /** Marks all messages as read, on all of the user's devices. It does nothing if none is unread. */
  markRead(): void;
  /** Adds a page of older messages to the timeline. */
  loadOlder(): Promise<void>;
  /** Tells the others that the user is typing. Call it on every keystroke; it is throttled. */
  typing(): void;
  /** Mutes push alerts until a future time (default: indefinitely). */
  mute(until?: number | Date): Promise<void>;
  /** Ends a mute. */
  unmute(): Promise<void>;
  /** Makes new messages disappear for everyone after a number of milliseconds, or not with `undefined`. */
  setDisappearAfter(milliseconds: number | undefined): Promise<void>;
  /** Removes the messages for this user, on all their devices. */
  clear(): Promise<void>;
  /** Changes a group's title, whether only admins can send, or whether any user can join a channel. Needs an admin. */
  updateGroup(changes: { title?: string; adminsOnly?: boolean; open?: boolean }): Promise<void>;
  /** Adds users to a group. Needs an admin. */
  addMembers(userIds: readonly string[]): Promise<void>;
  /** Removes users from a group. Needs an admin. */
  removeMembers(userIds: readonly string[]): Promise<void>;
  /** Changes a member's role. Needs an owner. */
  setRole(userId: string, role: Role): Promise<void>;
  /**
   * Leaves a group. The last owner first makes an admin, or else the longest-standing member, an owner. In a channel, it
   * rejects with `LAST_OWNER` instead.
   */
  leave(): Promise<void>;
  /** Deletes a group and its history for everyone. Needs an owner. */
  deleteGroup(): Promise<void>;
}

/** A conversation as a list shows it. Pass it to `Chat.conversation` to open it. */
export type ConversationState = ConversationId & ConversationDetails;

/** The fields of a `ConversationState` besides `peerId` or `groupId`. */
export interface ConversationDetails {
  /** A unique key for rendering. */
  readonly key: string;
  /** The group's title or the contact's name. Without one, the group's or user's ID. */
  readonly title: string;
  /** The newest message, which may be unsent. */
  readonly lastMessage?: Message;
  /** The number of unread messages. */
  readonly unreadCount: number;
  /** The end of the mute, while the conversation is muted. */
  readonly mutedUntil?: number;
  /** The lifetime of new messages in milliseconds, if they disappear. */
  readonly disappearAfter?: number;
  /** The other users who are typing. */
  readonly typing: readonly string[];
  /** The user's role in a group. Unset for a former member and in a direct conversation. */
  readonly role?: Role;
  /** Whether only a group's admins and owners can send. */
  readonly adminsOnly: boolean;
  /** Set if the group is a channel. */
  readonly channel?: Channel;
}

/** A group in which only admins post, and whose subscribers cannot see each other. */
export interface Channel {
  /** Whether any user can join it. */
  readonly open: boolean;
  /** The number of members, including admins. It is read when the timeline gets a subscriber, and is not live. */
  readonly subscriberCount: number;
}

/** The loaded messages of a conversation. */
export interface Timeline {
  /** Oldest first and without gaps, followed by the unsent messages in the order in which they were written. */
  readonly messages: readonly Message[];
  /** Whether `loadOlder` may find more. */
  readonly hasOlder: boolean;
  /** Whether the newest page has yet to be read from the storage or the server. `messages` has what is known. */
  readonly loading: boolean;
}

/** What to send. The type of its file, `F`, is `FileSource` by default. */
export interface Content<F = FileSource> {
  /** The text, or a file's caption. At most 64 KiB in UTF-8. */
  text?: string;
  /** A file to upload. It is kept in the storage until it is sent. A `File` keeps its name (see `sendFileNames`). */
  file?: F;
  /** Whether the message's type is `file`, whatever the MIME type. Default: false. */
  asDocument?: boolean;
  /** A location, instead of `text`. */
  location?: Coordinates;
  /** Application-defined bytes, instead of `text`. */
  data?: Uint8Array;
  /** The message of this conversation to reply to. It may be pending; if it then fails, so does the reply. */
  replyTo?: MessageRef;
}

/** The types of `Content.file`. `kvraft-chat/expo` adds `FileUri`. */
export interface FileSources {
  /** A `Blob` or a `File`. */
  blob: Blob;
}

/** `Blob`, or `Blob | FileUri` in a program that imports `kvraft-chat/expo`. */
export type FileSource = FileSources[keyof FileSources];

/**
 * The file of `send`. A caller can pass a `Blob` or a `FileUri` in any program. An implementation of `send` receives a
 * `FileSource`, because TypeScript ignores the `any` branch while `F` is generic.
 */
// biome-ignore lint/suspicious/noExplicitAny: see above
export type Sendable<F> = F extends FileUri ? any : F & FileSource;

/** A file on a phone, for `kvraft-chat/expo`. A picker's asset and a `File` of expo-file-system are also one. */
export interface FileUri {
  /** A `file:` or `content:` URI. The file is copied before `send` resolves. */
  readonly uri: string;
  /** Default: the type that the system reports. */
  readonly mimeType?: string | null;
  /** Default: `fileName`, or else the end of the URI. */
  readonly name?: string | null;
  /** The name, as expo-image-picker has it. */
  readonly fileName?: string | null;
}

/** Names a message in its conversation. A `Message` is also one. */
export interface MessageRef {
  /** Its revision. */
  readonly revision?: number;
  /** Without a revision, the ID of an own message. */
  readonly id?: string;
}

/** The message to which another replies. */
export interface Quote {
  /** `gone`: it was deleted or cleared, has disappeared, or is from before the user joined. */
  readonly state: "loading" | "found" | "gone";
  /** The message, if it is `found`. */
  readonly message?: Message;
}

/** The reactions to a message that have one value. */
export interface Reaction {
  /** The value. It is untrusted, and need not be an emoji. */
  readonly value: string;
  /** The number of users. */
  readonly count: number;
  /** Whether this user is one of them. */
  readonly own: boolean;
}

/** A page of the users who have reacted to a message. */
export interface ReactionPage {
  /** Each user's reaction. */
  readonly reactions: readonly { readonly userId: string; readonly value: string }[];
  /** The `pageToken` of the next page, if there is one. */
  readonly nextPageToken?: string;
}

/** A message that is only for the app. */
export interface SilentMessage {
  /** The ID that the sender chose. */
  readonly id: string;
  /** The sender. */
  readonly senderId: string;
  /** The sender's device, or empty. */
  readonly senderDeviceId: string;
  /** The content. */
  readonly data: Uint8Array;
  /** Whether it was end-to-end encrypted. */
  readonly encrypted: boolean;
}

/** The devices to which a conversation's messages can be encrypted. */
export interface Directory {
  /** The devices, including the user's own. */
  readonly devices: readonly DeviceIdentity[];
  /** Changes with the members, devices and keys. It is the `directoryVersion` of `SendMessage`. */
  readonly version: string;
}

/** A device and its public key. */
export interface DeviceIdentity {
  /** The user. */
  readonly userId: string;
  /** The device. */
  readonly deviceId: string;
  /** The identity key that the device has uploaded. */
  readonly identityKey: Uint8Array;
}

/** A geographic position in degrees. */
export interface Coordinates {
  /** From -90 to 90. */
  readonly latitude: number;
  /** From -180 to 180. */
  readonly longitude: number;
}

/** A message, or a change to a group's members. */
export interface Message {
  /** A key for rendering that is unique in the conversation, and stays the same when the message is sent. */
  readonly key: string;
  /** The ID that the sender chose. */
  readonly id: string;
  /** The sender. Empty for a change that the back end made to a group. */
  readonly senderId: string;
  /** The sender's device, once the message is sent and if it came from one. */
  readonly senderDeviceId?: string;
  /** Whether this user is the sender. False for a system message. */
  readonly own: boolean;
  /** Whether your back end posted it to a group as a system message. Users cannot send one. */
  readonly system: boolean;
  /** The kind of content. Without `asDocument`, a file's MIME type selects `image`, `voice`, `video` or `file`. */
  readonly type: "text" | "image" | "voice" | "video" | "file" | "location" | "data" | "membership" | "deleted";
  /** The text or caption, or empty. It is untrusted: never render it as HTML. */
  readonly text: string;
  /** The file of an `image`, `voice`, `video` or `file` message. */
  readonly file?: Attachment;
  /** The position of a `location` message, unless it is malformed. */
  readonly location?: Coordinates;
  /** The bytes of a `data` message. */
  readonly data?: Uint8Array;
  /** The change of a `membership` message. */
  readonly membership?: Membership;
  /**
   * Unset unless the message is end-to-end encrypted.
   *
   * - `encrypted`: this device has written or decrypted it.
   * - `outdated`: the same, but not its last edit. `text` and `editTime` are those of an earlier version.
   * - `undecryptable`: it has not decrypted the message, which is `data` without bytes. See `waitingFor`.
   */
  readonly encryption?: "encrypted" | "outdated" | "undecryptable";
  /**
   * Set while an `undecryptable` or `outdated` message is expected to become readable.
   *
   * - `delivery`: the device's queue may still deliver it.
   * - `sender`: the sender's devices have been asked to encrypt it again.
   * - `trust`: one has done so, but this device does not trust its key.
   */
  readonly waitingFor?: "delivery" | "sender" | "trust";
  /** The devices that have reported that they cannot read an own message, whatever its `status`. Unset if none has. */
  readonly unreadableBy?: readonly UnreadableBy[];
  /** Set in a reply. Pass it to `Conversation.quote`. */
  readonly replyTo?: MessageRef;
  /** The reactions, most frequent first: up to 32 values, and the user's own. */
  readonly reactions: readonly Reaction[];
  /** The number of users who have reacted. */
  readonly reactionCount: number;
  /** When the server accepted the message or, until then, when it was written. */
  readonly time: number;
  /** The position in the conversation. Unset until the server accepts the message. */
  readonly revision?: number;
  /** When the message was last edited. */
  readonly editTime?: number;
  /** Set while it shows an edit or a deletion that the server does not have yet. */
  readonly changePending?: boolean;
  /** When the message disappears, also from the storage. */
  readonly disappearTime?: number;
  /**
   * How far an own message has come. Others' are `sent`. In a group, one member suffices for `delivered` and `read`.
   * Both also apply to all earlier messages, except those that a block has dropped. A channel's posts stay `sent`.
   */
  readonly status: "pending" | "sent" | "delivered" | "read" | "failed";
  /** The other users who have read an own message. */
  readonly readBy: readonly string[];
  /** Whether this is another user's message that counts as unread. */
  readonly unread: boolean;
  /** The uploaded fraction of a pending message's file, from 0 to 1. */
  readonly progress?: number;
  /** Why the message has `failed`. */
  readonly error?: ChatError;
}

/** A device that cannot decrypt a message. */
export interface UnreadableBy {
  /** The user. */
  readonly userId: string;
  /** The device. */
  readonly deviceId: string;
  /**
   * - `waiting`: the message is being repaired.
   * - `untrusted`, `blocked`: the repair waits until the device's key is trusted, or its user is unblocked.
   * - `lost`: it cannot be repaired. Only a new message or an edit reaches the device.
   */
  readonly state: "waiting" | "untrusted" | "blocked" | "lost";
}

/** A message's file. Pass it to `Chat.fileUrl` or `Chat.download`, also before it is uploaded. */
export interface Attachment {
  /** Identifies the file. The sender chooses it, so the SDK fetches only URIs of kvraft's media store. */
  readonly uri: string;
  /** The MIME type, according to the sender. */
  readonly mimeType: string;
  /** The size in bytes. */
  readonly size: number;
  /** The file's name, according to the sender. */
  readonly name?: string;
  /** The secret key of an encrypted file. `fileUrl` and `download` decrypt it. */
  readonly key?: string;
  /** The `disappearTime` of its message. */
  readonly disappearTime?: number;
}

/** A change to a group's members. The message's sender made it. */
export interface Membership {
  /** What happened. */
  readonly change: "created" | "added" | "removed" | "left" | "roleChanged" | "deleted";
  /** The members concerned. */
  readonly userIds: readonly string[];
  /** With `roleChanged`, the new role. */
  readonly role?: Role;
}

/** A member's role. Admins manage the group and its members; owners also assign roles and delete the group. */
export type Role = "member" | "admin" | "owner";

/** A member of a group. */
export interface Member {
  /** The user. */
  readonly userId: string;
  /** Their role. */
  readonly role: Role;
}

/** Whether a user is online. */
export interface Presence {
  /** Unset while it is unknown, as when this device is offline. A user who hides their presence appears offline. */
  readonly online?: boolean;
  /** For an offline user, the start of the UTC day on which they were last online. */
  readonly lastSeenDay?: number;
}

/** Who can see a user's presence. */
export type PresenceVisibility = "everyone" | "contacts" | "nobody";

/** A user's contacts, blocks and privacy setting. */
export interface Account {
  /** The contacts, by user ID. `name` may be empty. */
  readonly contacts: readonly { readonly userId: string; readonly name: string }[];
  /** The IDs of the blocked users. */
  readonly blocked: readonly string[];
  /** Those of them whose group messages are blocked too. Unset if there are none. */
  readonly blockedInGroups?: readonly string[];
  /** Who can see the user's presence. */
  readonly presenceVisibility: PresenceVisibility;
}

/** Persistent storage. `kvraft-chat/sqlite` has one for React Native. Implement it to use files or another database. */
export interface ChatStorage {
  /** Whether the tabs of a browser see the same data. They then share one connection. */
  readonly shared?: boolean;
  /**
   * Opens or creates a database. Each gateway, user and `deviceId` option has its own `name`, and so do the records of
   * logins and logouts. An app with one user may ignore it.
   */
  open(name: string): Promise<ChatDatabase>;
}

/** A key-value database. Values are strings, except for the files of unsent messages. */
export interface ChatDatabase {
  /** Returns the entries in some ranges, or all of them. Ignoring `ranges` is correct, but makes a start slower. */
  load(ranges?: readonly KeyRange[]): Promise<Iterable<readonly [key: string, value: string | Blob]>>;
  /**
   * Writes entries atomically, and resolves once they are durable. `undefined` deletes an entry. A database may skip
   * blobs; a file that is not uploaded before a restart then fails with `FILE_UNAVAILABLE`.
   */
  write(entries: ReadonlyMap<string, string | Blob | undefined> & { readonly guard?: WriteGuard }): Promise<void>;
  /** Deletes all entries. */
  clear(): Promise<void>;
  /** Releases the database. */
  close(): void;
}

/**
 * The condition of a write to a `shared` storage, which refuses a tab that another has replaced while it was suspended.
 * If a database ignores it, the SDK loads `keys` before and after each write, which is slow without `ranges`.
 * A late write can then reach the database, and is undone only if the other tab is still open.
 * With `encryption`, implement it.
 */
export interface WriteGuard {
  /** The entries to read, in the transaction of the write and before it. */
  readonly keys: readonly string[];
  /** Takes the values of `keys`, with `undefined` for a missing one. If it throws, write nothing and reject. */
  check(values: readonly unknown[]): void;
}

/** A range of keys. Any lexicographic order gives the same result. */
export interface KeyRange {
  /** The first key. */
  readonly start: string;
  /** The key after the last one. */
  readonly end: string;
}
