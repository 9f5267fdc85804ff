/**
 * The TypeScript client for kvraft. Start with {@link Client}.
 *
 * Protobuf types are exported by file: `kvraft/v1/kv`, `kvraft/v1/message` and so on.
 *
 * @packageDocumentation
 */

export { Client, type Config } from "./client.js";
export { KvraftError, type Reason } from "./errors.js";
export type { Device } from "./inbox.js";
export type { Lease } from "./lease.js";
export type { TlsFiles } from "./link.js";
export type { Lock } from "./lock.js";
export type { ReceivedMessage } from "./received_message.js";
export { newId, shardOf } from "./regions.js";
export type { Revision, WatchKeys } from "./watch.js";
