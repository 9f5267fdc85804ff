/**
 * The error of every failed operation.
 *
 * `reason` is one of the server's error reasons, such as `NOT_MEMBER`, or one of the SDK's:
 *
 * - `OFFLINE`: there is no connection, it was lost before the response, or an outbox in memory makes no progress.
 * - `CLOSED`: the chat is closed.
 * - `CANCELED`: the operation's signal was aborted.
 * - `TOKEN_UNAVAILABLE`: `getToken` failed. `cause` is its error.
 * - `LOGOUT_PENDING`: the server does not know of the logout yet. The SDK keeps trying, also after a restart.
 * - `LOGOUT_INCOMPLETE`: the server could not be told of the logout, for example because the token has expired.
 * - `STORAGE_FAILED`: the storage could not be read or written. `cause` is its error.
 * - `MESSAGE_LOST`: the server accepted the message, and was then restored from an older backup.
 * - `SEND_EXPIRED`: the message was unconfirmed for so long that an automatic retry could duplicate it.
 * - `UPLOAD_FAILED`: the connection works, but a file does not get through, as when a proxy refuses its size.
 * - `ENCRYPTION_FAILED`: an encryption hook has failed, the operation needs a message that is `undecryptable`, or the
 *   chat lacks the `encryption` option that its storage requires.
 * - `NO_RECIPIENT_KEYS`: no recipient of an encrypted message has published a key.
 * - `FILE_UNAVAILABLE`: the file to send cannot be read, or is no longer in the storage.
 */
export class ChatError extends Error {
  override readonly name = "ChatError";
  /** The machine-readable cause. */
  readonly reason: string;
  /** If above 0, the operation may succeed when it is retried after this many milliseconds. */
  readonly retryAfterMs: number;
  /**
   * The server's details of a refused call, such as `missing_devices` with `DEVICE_LIST_STALE`. `applied` is `"unknown"`
   * if the write may have been applied nevertheless, as when a response was lost and the retry was refused.
   */
  readonly metadata: Readonly<Record<string, string>>;

  constructor(
    reason: string,
    message: string,
    options: { retryAfterMs?: number; metadata?: Record<string, string>; cause?: unknown } = {},
  ) {
    super(message, "cause" in options ? { cause: options.cause } : undefined);
    this.reason = reason;
    this.retryAfterMs = options.retryAfterMs ?? 0;
    this.metadata = options.metadata ?? {};
  }
}
