// What the parts of the SDK share while a connection is ready.
import { backoff } from "./async.js";
import type { Delivery } from "./gen/kvraft/v1/message_pb.js";
import type { Method, RequestOf, ResponseOf } from "./methods.js";
import type { Model } from "./model.js";
import type { OutboxRow } from "./records.js";
import type { Socket } from "./socket.js";
import type { Directory, Member } from "./types.js";
import { roleOf, targetOf } from "./wire.js";

/** Small enough that a page arrives before the pong timeout on a slow network. */
const LIST_PAGE_SIZE = 200;

/** The reasons for which a read of a group fails if the user is not in it. */
export const NOT_A_MEMBER = ["FORBIDDEN", "NOT_MEMBER", "GROUP_NOT_FOUND"];

export interface Session {
  readonly socket: Socket;
  readonly model: Model;
  readonly userId: string;
  readonly deviceId: string;
  /** The revision at which the device was registered or restored. */
  readonly deviceRevision: number;
  /** Set if the chat has the option `encryption`. */
  cipher?: Cipher;
}

/** The fields of a request that carry ciphertext. */
export interface SealedFields {
  payload: Uint8Array;
  devicePayloads?: { userId: string; deviceId: string; payload: Uint8Array }[];
  directoryVersion: string;
}

/** What `kvraft-chat/encryption` does on one connection. */
export interface Cipher {
  /** Resolves after the first attempt to publish the device's keys. Others can then encrypt for it. */
  readonly started: Promise<void>;
  /**
   * Decrypts a delivery, and calls `apply` in the step that stores the result, with the content of a silent message. It
   * does neither if the connection ends first.
   */
  receive(delivery: Delivery, apply: (data?: Uint8Array) => void): Promise<void>;
  /** Follows a frame's deliveries, which are from these users. They must not be acknowledged before it resolves. */
  endBatch(senderIds: string[]): Promise<void>;
  /** Encrypts a message unless that is done, and calls `send`. It returns without doing so if it must be called again. */
  sendMessage(row: OutboxRow, send: (fields: SealedFields) => Promise<void>): Promise<void>;
  /** Makes one attempt at a row of `UNSENT_REQUESTS`. */
  sendRequest(id: string): Promise<void>;
  encryptReaction(value: string, key: string): Promise<Uint8Array>;
  /** Checks one page of the plaintexts that `UNVERIFIED` names against the history. */
  verify(key: string): Promise<void>;
}

/** Waits until the changes so far are stored. Returns false if the connection ends first. */
export async function committed({ socket, model }: Session): Promise<boolean> {
  for (let failures = 1; socket.isOpen; failures++) {
    if (await model.store.commit()) return socket.isOpen;
    await socket.sleep(backoff(failures));
  }
  return false;
}

type Listing = { [M in Method]: ResponseOf<M> extends { nextPageToken: string } ? M : never }[Method];

/** Yields the pages of a listing. With `isPatient`, it retries transient errors, which keeps its place. */
export async function* pages<M extends Listing>(
  socket: Socket,
  method: M,
  request: RequestOf<M>,
  isPatient = false,
): AsyncGenerator<ResponseOf<M>> {
  let pageToken = "";
  do {
    const fields = { pageSize: LIST_PAGE_SIZE, ...request, pageToken };
    const page: ResponseOf<M> = await socket.retry(method, fields, isPatient ? Infinity : 0);
    yield page;
    pageToken = (page as { nextPageToken: string }).nextPageToken;
  } while (pageToken);
}

export async function readDirectory({ socket, userId }: Session, key: string, isPatient = false): Promise<Directory> {
  const devices = [];
  let version: string | undefined;
  for await (const page of pages(socket, "GetDeviceDirectory", { userId, conversation: targetOf(key) }, isPatient)) {
    version ??= page.version;
    for (const { userId, deviceId, identityKey } of page.devices) devices.push({ userId, deviceId, identityKey });
  }
  return { devices, version: version! };
}

/** Returns a group's members, by user ID. */
export async function listMembers(socket: Socket, groupId: string): Promise<(Member & { joined: bigint })[]> {
  const members = [];
  for await (const page of pages(socket, "ListGroupMembers", { groupId })) {
    for (const { userId, role, joinRevision } of page.members) {
      members.push({ userId, role: roleOf(role), joined: joinRevision });
    }
  }
  return members;
}
