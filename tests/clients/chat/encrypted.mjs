// The SDK with the hooks of examples/encrypted, for device.mjs. It logs the key of each ciphertext that leaves the device.
import { createHash } from "node:crypto";
import { appendFileSync } from "node:fs";
import * as sdk from "../../../clients/chat/dist/index.js";
import { endToEnd } from "../../../clients/chat/dist/encryption.js";
import { mlsHooks } from "../../../examples/encrypted/dist/mls.js";
import { decodeGroupState } from "../../../examples/encrypted/node_modules/ts-mls/dist/src/index.js";

const digestOf = (bytes) => createHash("sha256").update(bytes).digest("hex");

export function connect(options, { phone, directory }) {
  const isTrusted = ({ userId, deviceId }) => !phone.distrusts?.includes(`${userId}/${deviceId}`);
  const hooks = mlsHooks({ isTrusted, newDevices: Boolean(phone.newDevices) });
  const unsent = new Map();

  async function encrypt(plaintext, context) {
    let group;
    const set = (name, value) => {
      group = value;
      context.state.set(name, value);
    };
    const ciphertext = await hooks.encrypt(plaintext, { ...context, state: { ...context.state, set } });
    // The ratchet's next secret identifies the key that it has just used.
    unsent.set(Buffer.from(ciphertext), digestOf(decodeGroupState(group, 0)[0].secretTree[0].application.secret));
    return ciphertext;
  }

  class Observed extends WebSocket {
    send(frame) {
      for (const [ciphertext, key] of unsent) {
        if (!Buffer.from(frame).includes(ciphertext)) continue;
        appendFileSync(`${directory}/../used-keys`, `${key}\n`);
        unsent.delete(ciphertext);
      }
      super.send(frame);
    }
  }
  return sdk.connect({ ...options, WebSocket: Observed, encryption: endToEnd({ ...hooks, encrypt }) });
}
