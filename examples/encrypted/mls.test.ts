// The hooks against a server that gives every device every message.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { FileCipher, Payloads, PrekeyBundle } from "kvraft-chat/encryption";
import * as mls from "ts-mls";
import { decodeKeyPackage, encodeKeyPackage, signKeyPackage } from "ts-mls/keyPackage.js";
import { DAY_MS, suite } from "./keys.js";
import { DEVICES_MAX, mlsHooks } from "./mls.js";

const distrusted = new Set<string>();
let hooks = mlsHooks({ isTrusted: ({ userId }) => !distrusted.has(userId) });
const restart = () => {
  hooks = mlsHooks({ isTrusted: ({ userId }) => !distrusted.has(userId) });
};
const PLAINTEXT = Uint8Array.of(7);
const bytesOf = (payloads: Payloads) => (payloads instanceof Uint8Array ? payloads : payloads[0]!.payload);

async function device(userId: string, deviceId = "phone", publishedCount = 0) {
  const stored = new Map<string, Uint8Array | undefined>();
  const outgoing: Uint8Array[] = [];
  const context = {
    self: { userId, deviceId },
    conversation: { groupId: "team" },
    state: { get: (name: string) => stored.get(name)?.slice(), set: stored.set.bind(stored) },
    sendKeys: (payloads: Payloads) => void outgoing.push(bytesOf(payloads)),
  };
  const { signKey, publicKey } = await suite.signature.keygen();
  stored.set("private key", signKey).set("public key", publicKey);
  const published = { identityKey: publicKey, counts: [{ oneTime: publishedCount }] };
  const { identityKey, sets } = (await hooks.publishKeys(published as never, context))!;
  return { ...context.self, identityKey: identityKey!, prekeys: sets![0]!.oneTime!, context, outgoing, stored };
}
type Device = Awaited<ReturnType<typeof device>>;

async function passKeys(sender: Device, listeners: Device[]): Promise<void> {
  for (const payload of sender.outgoing.splice(0)) {
    for (const { context } of listeners) await hooks.receiveKeys!(payload, { ...context, sender }).catch(() => {});
  }
}

async function encrypt(sender: Device, devices: Device[]): Promise<Uint8Array> {
  const takePrekeys = async (userId: string) => {
    const { deviceId, prekeys } = devices.find((each) => each.userId === userId)!;
    return [{ deviceId, prekeys: [{ algorithm: "mls-1", prekey: prekeys.shift() }] } as PrekeyBundle];
  };
  return bytesOf(await hooks.encrypt(PLAINTEXT, { ...sender.context, devices, takePrekeys }));
}

/** Encrypts for `devices`, and returns the `listeners` who can read it. */
async function send(sender: Device, devices: Device[], listeners: Device[]): Promise<string[]> {
  const ciphertext = await encrypt(sender, devices);
  await passKeys(sender, listeners);
  const readers = [];
  for (const { userId, context } of listeners) {
    if ((await hooks.decrypt(ciphertext, { ...context, sender }))?.[0] === 7) readers.push(userId);
  }
  return readers;
}

test("only the current devices can read, and one that has lost a commit recovers", async () => {
  const [ann, bob, cyd] = [await device("ann"), await device("bob"), await device("cyd")];
  assert.deepEqual(await send(ann, [bob], [bob, cyd]), ["bob"]);
  assert.deepEqual(await send(ann, [bob, cyd], [bob, cyd]), ["bob", "cyd"]);
  assert.deepEqual(await send(ann, [bob], [bob, cyd]), ["bob"]);
  assert.deepEqual(await send(ann, [bob, cyd], [cyd]), ["cyd"]);
  assert.deepEqual(await send(ann, [bob, cyd], [bob, cyd]), ["cyd"]);
  await passKeys(bob, [ann]);
  assert.deepEqual(await send(ann, [bob, cyd], [bob, cyd]), ["bob", "cyd"]);
});

test("a member whose welcome was refused recovers", async () => {
  const [ann, bob, cyd] = [await device("ann"), await device("bob"), await device("cyd")];
  assert.deepEqual(await send(ann, [bob], [bob]), ["bob"]);
  assert.deepEqual(await send(ann, [bob, cyd], [bob]), ["bob"]);
  assert.deepEqual(await send(ann, [bob, cyd], [bob, cyd]), ["bob"]);
  await passKeys(cyd, [ann]);
  assert.deepEqual(await send(ann, [bob, cyd], [bob, cyd]), ["bob", "cyd"]);
});

test("a reaction fits the server's limit, or is rejected", async () => {
  const encrypt = (size: number) => hooks.encryptReaction(new Uint8Array(size).fill(1), hooks.createKey());
  assert.ok((await encrypt(112)).length <= 128);
  await assert.rejects(encrypt(113), /at most 112 bytes/);
});

test("nothing is encrypted for or accepted from an untrusted key, also after it has joined", async (t) => {
  t.after(() => distrusted.clear());
  const [ann, bob] = [await device("ann"), await device("bob")];
  for (const _ of ["before", "after"]) {
    distrusted.add("bob");
    await assert.rejects(encrypt(ann, [bob]), /not trusted/);
    distrusted.clear();
    distrusted.add("ann");
    assert.deepEqual(await send(ann, [bob], [bob]), []);
    distrusted.clear();
    assert.deepEqual(await send(ann, [bob], [bob]), ["bob"]);
  }
});

test("a device reads on after 300 messages that never arrive, and asks once for a lost group", async () => {
  const [ann, bob, cyd] = [await device("ann"), await device("bob"), await device("cyd")];
  await encrypt(ann, [bob, cyd]);
  await passKeys(ann, [bob]);
  for (const _ of [1, 2]) assert.deepEqual(await send(ann, [bob, cyd], [cyd]), []);
  assert.equal(cyd.outgoing.length, 1);
  for (let skipped = 0; skipped < 300; skipped++) await encrypt(ann, [bob, cyd]);
  assert.deepEqual([ann.outgoing.length, await send(ann, [bob, cyd], [bob])], [3, ["bob"]]);
});

test("a state from a backup does not encrypt with the keys that it had", async () => {
  const [ann, bob] = [await device("ann"), await device("bob")];
  await send(ann, [bob], [bob]);
  const backup = new Map(ann.stored);
  const secrets = new Set();
  for (const _ of [1, 2]) {
    for (const [name, value] of backup) ann.stored.set(name, value);
    restart();
    await encrypt(ann, [bob]);
    const [, stored] = [...ann.stored].find(([name]) => name.startsWith("group"))!;
    secrets.add(String(mls.decodeGroupState(stored!, 0)![0].keySchedule.senderDataSecret));
  }
  assert.equal(secrets.size, 2);
});

test("expired and unusable packages leave only their devices out", async (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: Date.UTC(2030, 0, 1) });
  const [away, back] = [await device("away"), await device("back")];
  t.mock.timers.tick(91 * DAY_MS);
  const [ann, bob, odd] = [await device("ann"), await device("bob"), await device("odd")];
  const { sets } = (await hooks.publishKeys(undefined, back.context))!;
  back.prekeys.splice(3, Infinity, sets![0]!.lastResort!);
  const unusable = { ...decodeKeyPackage(odd.prekeys[0]!.data!, 0)![0], initKey: new Uint8Array(5) };
  const signed = await signKeyPackage(unusable, odd.stored.get("private key")!, suite.signature);
  odd.prekeys[0]!.data = encodeKeyPackage(signed);
  const all = [away, odd, back, bob];
  assert.deepEqual(await send(ann, all, all), ["back", "bob"]);
  await assert.rejects(encrypt(bob, [away]), { reason: "NO_RECIPIENT_KEYS" });
});

test("the last resort is renewed weekly, and private keys are deleted once nothing can need them", async (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: Date.UTC(2030, 0, 1) });
  const ann = await device("ann");
  const first = [...ann.stored.keys()].filter((name) => name.startsWith("package"));
  let lastKeyId = 21n;
  const publishAfter = async (days: number) => {
    t.mock.timers.tick(days * DAY_MS);
    const counts = [{ oneTime: 20, hasLastResort: true, lastKeyId }];
    const upload = await hooks.publishKeys({ identityKey: ann.identityKey, counts } as never, ann.context);
    lastKeyId = upload?.sets?.[0]?.lastResort?.keyId ?? lastKeyId;
    return [lastKeyId, first.some((name) => ann.stored.get(name))];
  };
  assert.deepEqual(await publishAfter(6), [21n, true]);
  assert.deepEqual(await publishAfter(2), [22n, true]);
  assert.deepEqual(await publishAfter(113), [23n, false]);
});

test("a repair is for one device, and from the device that it names", async () => {
  const [ann, bob, eve] = [await device("ann"), await device("bob"), await device("eve")];
  const repair = hooks.repair!;
  const answer = async (from: Device, to: Device, offerer = to) =>
    repair.encrypt(PLAINTEXT, { ...from.context, device: to, offer: await repair.offer(offerer.context) });
  const fromAnn = { ...bob.context, device: ann };
  for (const _ of [1, 2]) assert.deepEqual(await repair.decrypt(await answer(ann, bob), fromAnn), PLAINTEXT);
  await assert.rejects(repair.decrypt(await answer(ann, bob), { ...eve.context, device: ann }), /other devices/);
  await assert.rejects(answer(ann, bob, eve), /not valid/);
  await assert.rejects(repair.decrypt(await answer(await device("ann"), bob), fromAnn), /not the sender's/);
});

test("the largest conversation fits with the longest IDs, and a larger one is refused", async () => {
  const devices = [];
  for (let count = 0; count < DEVICES_MAX; count++) {
    // Each needs only one package.
    devices.push(await device(String(count).padEnd(64, "u"), "d".repeat(64), 19));
  }
  const [ann, ...others] = devices as [Device, ...Device[]];
  await assert.rejects(encrypt(ann, devices), { reason: "ENCRYPTION_FAILED", message: /at most 120 devices/ });
  await encrypt(ann, others);
  assert.ok(ann.outgoing[0]!.length <= 65_529, `${ann.outgoing[0]!.length} bytes`);
  assert.deepEqual(await send(ann, others, others.slice(-1)), [others.at(-1)!.userId]);
});

test("a file in pieces has the format of a whole one, and is authenticated", async () => {
  const key = hooks.createKey();
  async function convert(cipher: FileCipher, bytes: Uint8Array, pieceBytes: number) {
    const parts = [];
    for (let at = 0; at < bytes.length; at += pieceBytes)
      parts.push(await cipher.update(bytes.slice(at, at + pieceBytes)));
    return Buffer.concat([...parts, await cipher.final()]);
  }
  for (const size of [0, 1, 16, 31, 5_000]) {
    const content = Buffer.alloc(size, "content");
    const whole = Buffer.from(await (await hooks.encryptFile(new Blob([content]), key)).arrayBuffer());
    for (const pieceBytes of [7, 16, 4_100]) {
      assert.deepEqual(await convert(hooks.createFileEncryptor!(key), content, pieceBytes), whole);
      assert.deepEqual(await convert(hooks.createFileDecryptor!(key), whole, pieceBytes), content);
      for (const damaged of [whole.subarray(0, -1), whole.map((byte, at) => (at ? byte : ~byte))])
        await assert.rejects(convert(hooks.createFileDecryptor!(key), damaged, pieceBytes), /not authentic/);
    }
  }
});

test("no key is trusted by default", () => {
  assert.throws(() => mlsHooks({} as never), { reason: "INVALID_ARGUMENT", message: /isTrusted/ });
});
