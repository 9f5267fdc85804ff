// From 0.9.0: a device that requires encryption, and whose queue cursor has jumped in a restore.
import assert from "node:assert/strict";
import { App, eventually, released, URL } from "./apps.mjs";

const MESSAGES = 3;
/** The protobuf tag of `Hello.earlier_seqs`, which is packed. */
const EARLIER_SEQS = [0xaa, 0x01];

const gil = (sdk) => Object.assign(new App("gil-phone", sdk), { encryptionOptions: { required: true } });
const queue = async () => (await (await fetch(`${URL}/v1/users/gil/devices/phone/queue`)).json()).queue;

export async function begin() {
  const [app, peer] = [await gil(released).open(), await new App("hal-phone", released).open()];
  for (let number = 1; number <= MESSAGES; number++) await peer.conversation("gil").send(`Before the restore ${number}`);
  await app.find("hal", `Before the restore ${MESSAGES}`);
  await peer.close();
  await eventually(async () => assert.equal(Number((await queue()).live ?? 0), 0));
  await app.close();
}

/** Returns the single value of `earlier_seqs` in the device's next hello. It is below 128, so it has one byte. */
async function earlierSeq(sdk) {
  const app = await gil(sdk).open();
  await app.find("hal", `Before the restore ${MESSAGES}`);
  await app.close();
  const at = app.hello.indexOf(Buffer.from([...EARLIER_SEQS, 1]));
  return at < 0 ? undefined : app.hello[at + EARLIER_SEQS.length + 1];
}

/** Follows the restore, and returns where the cursor was before it. */
export async function record() {
  assert.equal(await earlierSeq(released), undefined);
  const seq = await earlierSeq(released);
  assert.ok(seq >= MESSAGES);
  return seq;
}

export async function check(current, expectedSeq) {
  const plain = gil(current);
  const options = { url: URL, userId: plain.userId, deviceId: plain.deviceId };
  await assert.rejects(plain.connect(options), { reason: "ENCRYPTION_FAILED" });
  plain.database.close();
  assert.equal(await earlierSeq(current), expectedSeq);
}
