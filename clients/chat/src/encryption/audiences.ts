// Remembers for which devices the user's messages were encrypted. Repair reaches no others.
//
// A message names its audience by a digest of the directory. A conversation's successive audiences are numbered, so
// that one entry for each current device describes them all.
import { base64Encode } from "@bufbuild/protobuf/wire";
import { sha256 } from "@noble/hashes/sha2.js";
import type { Secret, Table } from "../records.js";
import type { Store } from "../store.js";
import type { DeviceIdentity, Directory } from "../types.js";
import { utf8 } from "../wire.js";
import type { DeviceAddress } from "./hooks.js";
import type { Keyring } from "./keyring.js";

/** `since` is the first audience from which on all have had the user, the device, and its key. */
type Member = [name: string, keyDigest: string, since: { user: number; device: number; key: number }];

/** By conversation key. The digests are in order, and the last has the number `count`. */
const AUDIENCES: Table<{ count: number; digests: string[]; members: Member[] }> = "audiences";
/** By device: true from its first receipt on, and false once it has left its user's devices or has had another key. */
export const IS_FIRST_LOGIN: Table<boolean> = "isFirstLogin";
const AUDIENCES_KEPT = 1_000;

export const nameOf = ({ userId, deviceId }: DeviceAddress) => JSON.stringify([userId, deviceId]);
const digestOf = (data: Uint8Array) => base64Encode(sha256(data).subarray(0, 18));

export class Audiences {
  readonly #store: Store;
  readonly #keyring: Keyring;
  readonly #digests = new WeakMap<Directory, string>();
  readonly #sought = new Set<string>();

  constructor(store: Store, keyring: Keyring) {
    this.#store = store;
    this.#keyring = keyring;
  }

  /** Makes a directory the conversation's latest audience, and returns its digest. */
  record(key: string, directory: Directory): string {
    const { devices } = directory;
    const listed = () => devices.map((each) => [each.userId, each.deviceId, base64Encode(each.identityKey)]);
    const digest = this.#digests.get(directory) ?? digestOf(utf8(JSON.stringify(listed())));
    this.#digests.set(directory, digest);
    const { count = 0, digests = [], members = [] } = this.#store.get(AUDIENCES, key) ?? {};
    if (digests.at(-1) === digest) return digest;
    const now = count + 1;
    const known = new Map(members.map((member) => [member[0], member]));
    const users = new Map(members.map(([name, , { user }]) => [JSON.parse(name)[0], user]));
    const current = devices.map((device): Member => {
      const [name, keyDigest] = [nameOf(device), digestOf(device.identityKey)];
      const [, oldKey, old] = known.get(name) ?? [];
      const since = { user: users.get(device.userId) ?? now, device: old?.device ?? now };
      return [name, keyDigest, { ...since, key: oldKey === keyDigest ? old!.key : now }];
    });
    const [keys, userIds] = [
      new Map(current.map(([name, key]) => [name, key])),
      new Set(devices.map((each) => each.userId)),
    ];
    for (const [name, keyDigest] of members)
      if (keys.get(name) !== keyDigest && userIds.has(JSON.parse(name)[0]))
        this.#store.set(IS_FIRST_LOGIN, name, false);
    this.#store.set(AUDIENCES, key, {
      count: now,
      digests: [...digests.slice(1 - AUDIENCES_KEPT), digest],
      members: current,
    });
    return digest;
  }

  /** Records the audience of a message from another of the user's devices, if it still is the directory. */
  async learn(key: string, digest: string): Promise<void> {
    if (this.#number(key, digest) || this.#sought.has(key + digest)) return;
    this.#sought.add(key + digest);
    this.#keyring.forget(key);
    await this.#keyring.directory(key).then(
      (directory) => this.record(key, directory),
      () => {}, // the device that sent the message can still repair it
    );
  }

  /** Returns how a device of the latest audience was a recipient of a message, or nothing if that is not known. */
  relation(
    key: string,
    secret: Secret,
    device: DeviceIdentity,
  ): "same key" | "other key" | "new device" | "none" | undefined {
    const [first, last] = [secret.audience, secret.editAudience ?? secret.audience].map((each) =>
      this.#number(key, each),
    );
    if (!first || !last) return undefined;
    const name = nameOf(device);
    const [, keyDigest, since] = this.#store.get(AUDIENCES, key)!.members.find(([each]) => each === name) ?? [];
    // An edit is encrypted for later members too, but the server does not give it to them.
    if (!since || keyDigest !== digestOf(device.identityKey) || since.user > first) return "none";
    if (since.device > last) return "new device";
    return since.key <= last ? "same key" : "other key";
  }

  #number(key: string, digest = ""): number | undefined {
    const { count = 0, digests = [] } = this.#store.get(AUDIENCES, key) ?? {};
    const at = digests.lastIndexOf(digest);
    return at < 0 ? undefined : count - (digests.length - 1 - at);
  }
}
