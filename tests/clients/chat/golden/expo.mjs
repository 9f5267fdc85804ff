// Eve's Expo app, which keeps an unsent file on its disk, and Fay's app, which has delivery markers and imported
// history. Releases have them from 0.8.0.
import assert from "node:assert/strict";
import { register } from "node:module";
import { App, eventually, importCurrent, importExample, URL } from "./apps.mjs";
import { databases } from "./expo-modules.mjs";

const NATIVE = ["expo-file-system", "expo-network", "expo-sqlite", "react-native"];
const resolver = `export const resolve = (name, context, next) =>
  next(${JSON.stringify(NATIVE)}.includes(name) ? "${import.meta.resolve("./expo-modules.mjs")}" : name, context);`;
register(`data:text/javascript,${encodeURIComponent(resolver)}`);

const ORIGINAL_TIME = "2020-01-01T00:00:00Z";
const current = await importCurrent();
const expo = await importExample("kvraft-chat/expo");

class ExpoApp extends App {
  connect(options) {
    return expo.connect(options);
  }

  close() {
    return this.chat.close();
  }
}

const eve = new ExpoApp("eve-phone", current);
/** With `repair.newDevices`, the SDK would ask for queued receipts instead of markers. */
export const fay = new App("fay-phone", current, {
  mlsHooks: (options) => current.mlsHooks({ ...options, newDevices: false }),
});

async function importMessage(text) {
  const content = { contentType: "CONTENT_TYPE_TEXT", payload: btoa(text), originalTime: ORIGINAL_TIME };
  const messages = [{ message: { messageId: text, senderId: "gus", userId: "fay", ...content } }];
  const body = JSON.stringify({ userId: "fay", peerId: "gus", messages });
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(`${URL}/v1/history:import`, { method: "POST", headers, body });
  assert.ok(response.ok, await response.text());
}

const showsAsDelivered = (text) =>
  eventually(async () => assert.equal((await fay.find("eve", text)).status, "delivered"));

export async function record() {
  await importMessage("Imported");
  await Promise.all([eve.open(), fay.open()]);
  await fay.find("gus", "Imported");
  await eventually(async () => assert.equal((await fay.conversation("eve").directory()).devices.length, 2));
  await fay.conversation("eve").send("Delivered");
  await eve.find("fay", "Delivered");
  await showsAsDelivered("Delivered");
  await eve.close();
  await fay.conversation("eve").send("Waiting");
  await fay.find("eve", "Waiting");
  await fay.close();

  await eve.open({ isOnline: false });
  const file = new File(["a bird"], "bird.png", { type: "image/png" });
  await eve.conversation("fay").send({ text: "A file on the disk", file });
  await eve.close();
  for (const database of databases) database.close();
}

export async function check() {
  await eve.open();
  await eve.find("fay", "Waiting");
  await eve.find("fay", "A file on the disk");
  const queue = `${URL}/v1/users/eve/devices/phone/queue`;
  await eventually(async () => assert.equal(Number((await (await fetch(queue)).json()).queue.live ?? 0), 0));
  await eve.close();

  await fay.open();
  const { file } = await fay.find("eve", "A file on the disk");
  assert.deepEqual([file.name, await (await fay.chat.download(file)).text()], ["bird.png", "a bird"]);
  await showsAsDelivered("Waiting");
  const imported = (await fay.messages("gus")).map(({ text, time }) => [text, Number(time)]);
  assert.deepEqual(imported, [["Imported", Date.parse(ORIGINAL_TIME)]]);
  await fay.close();
}
