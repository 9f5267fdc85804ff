// The manual's app and the SDK with Expo's real JavaScript, against a secured gateway.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Phone } from "./native/phone.js";
import { adminToken, connect, gateway, launch, online, until, watch } from "./support.js";

const MIB = 2 ** 20;
const contentAt = (uri) => readFileSync(fileURLToPath(uri));
const filesOf = (phone) => [...phone.files("documents"), ...phone.files("cache")];

/** Returns a phone, and a function that kills its app and starts it again. */
function phoneFor(t, os) {
  const [phone, runs] = [new Phone(os), []];
  t.after(() => {
    runs.at(-1).kill();
    phone.destroy();
    assert.deepEqual(
      runs.flatMap(({ errors }) => errors),
      [],
    );
  });
  const start = (userId, state) => {
    runs.at(-1)?.kill();
    runs.push(launch(phone, userId, state));
    return runs.at(-1);
  };
  return [phone, start];
}

/** Takes a phone's entry from the push feed, and returns the data that `kvraft push` would send. */
async function takePush(phone) {
  const headers = { Authorization: `Bearer ${adminToken}`, "Content-Type": "application/json" };
  const { entries = [] } = await (
    await fetch(`${gateway}/v1/pushEntries:lease`, { method: "POST", headers, body: "{}" })
  ).json();
  const entry = entries.find(({ token }) => token.token === phone.pushToken);
  if (!entry) return undefined;
  assert.equal(entry.token.provider, phone.os === "ios" ? "apns" : "fcm");
  const { senderId, messageId, revision } = entry.alert;
  return { userId: entry.userId, unreadCount: entry.unreadCount, senderId, messageId, revision };
}

for (const [os, otherOs] of [
  ["android", "ios"],
  ["ios", "android"],
]) {
  test(`the manual's app chats, sends in the background and notifies on ${os}`, async (t) => {
    const [[phone, start], [bobsPhone, startBobs]] = [phoneFor(t, os), phoneFor(t, otherOs)];
    const userId = `ann-${os}`;
    const bob = await online(await connect(startBobs(), "bob"));
    let app = start(userId);
    const shows = (text, count = 1) => until(() => app.screen.texts.filter((each) => text.test(each)).length === count);
    await shows(/^online$/);
    const ann = bob.conversation({ peerId: userId });
    const received = watch(ann);
    const photos = [1, 2, 3].map(() => randomBytes(700_000));
    const sendPhoto = (content) => {
      app.assets = [
        { uri: phone.pick("1.jpg", content), type: "image", mimeType: "image/jpeg", fileName: "Ünï #1?.jpg" },
      ];
      app.screen.press("Photo");
    };

    app.screen.type("Grüße 👋");
    await new Promise((resolve) => setTimeout(resolve, 50));
    app.screen.press("Send");
    sendPhoto(photos[0]);
    await until(() => received().length === 2);
    assert.deepEqual([received()[0].text, received()[1].file.name.slice(0, 6)], ["Grüße 👋", "Ünï #1"]);
    assert.ok(contentAt(await bob.fileUrl(received()[1].file)).equals(photos[0]));
    const id = await ann.send({ file: { uri: bobsPhone.pick("2.png", photos[1]) }, text: "Look" });
    await until(() => app.screen.images.length === 2);
    assert.ok(contentAt(app.screen.images[0]).equals(photos[1]));
    await ann.delete(id);
    await until(() => app.screen.images.length === 1 && phone.files("cache").length === 1);

    app.setNetwork("NONE");
    sendPhoto(photos[2]);
    await shows(/^pending$/);
    if (os === "android") {
      app.setState("background");
      app.setNetwork("CELLULAR"); // no timer runs
      await until(() => received().length === 4);
      app.setState("active");
      await shows(/^pending$/, 0);
      app.setNetwork("NONE");
      sendPhoto(photos[2]);
      await shows(/^pending$/);
    }
    const count = received().length;
    app.kill();
    phone.purgeCache();
    phone.update();
    phone.isOffline = false;
    app = start(userId, "background");
    assert.equal(await app.runTask("outbox"), 1);
    await until(() => received().length === count + 1);
    assert.ok(contentAt(await bob.fileUrl(received().at(-1).file)).equals(photos[2]));
    assert.deepEqual(phone.files("documents"), []);

    app.kill();
    await ann.send("Are you there?");
    const push = await until(() => takePush(phone));
    const banner = { identifier: "banner", content: { body: "New message" }, trigger: { type: "push", payload: push } };
    if (os === "ios") phone.notifications.set("banner", banner);
    await start(userId, "background").runTask("push", { data: push, notification: null });
    assert.deepEqual(
      [...phone.notifications.values()].map(({ content }) => [content.title, content.body]),
      [["bob", "Are you there?"]],
    );
  });

  test(`an encrypted video resumes after a kill on ${os}, and reaches a group and a second device`, async (t) => {
    const [[phone, start], [second, startSecond]] = [phoneFor(t, os), phoneFor(t, otherOs)];
    const [userId, memberId, options] = [`cyd-${os}`, `dan-${os}`, { isEncrypted: true }];
    let app = start();
    // The second phone has two accounts.
    const other = startSecond();
    const readers = await Promise.all([userId, memberId].map((id) => connect(other, id, options).then(online)));
    const [first] = await Promise.all(
      [1, 2].map(() => connect(app, userId, { ...options, userId: undefined }).then(online)),
    );
    assert.equal((await first.listDevices()).length, 2);
    const group = await first.createGroup({ title: "Team", memberIds: [memberId] });
    const video = randomBytes(12 * MIB);
    const id = await group.send({ file: new app.global.sdk.File(phone.pick("50% ü #1.mp4", video)) });
    await until(() => app.network.uploadedBytes > 3 * MIB);
    app = start();
    phone.purgeCache();
    const chat = await connect(app, userId, options);
    for (const reader of readers) {
      const messages = watch(reader.conversation(group.id));
      const { file, encryption } = await until(() => messages().find((each) => each.type === "video"));
      assert.deepEqual([file.name, encryption], ["50% ü #1.mp4", "encrypted"]);
      assert.ok(contentAt(await reader.fileUrl(file)).equals(video));
    }
    assert.ok(app.network.uploadedBytes < 9 * MIB && Math.max(app.largestBytes, other.largestBytes) <= 4 * MIB);
    // The sender's logout would revoke the token that its devices share, and the test cannot refresh it.
    await readers[1].logout();
    assert.equal(filesOf(second).length, 1);
    await chat.conversation(group.id).delete(id);
    await until(() => !filesOf(second).length && !filesOf(phone).length);
  });

  test(`a kill at any write of a send on ${os} loses no accepted message, repeats none and leaves no file`, async (t) => {
    const [[phone, start], [, startOther]] = [phoneFor(t, os), phoneFor(t, otherOs)];
    const [userId, peerId, options] = [`eve-${os}`, `fay-${os}`, { isEncrypted: os === "ios" }];
    const peer = await online(await connect(startOther(), peerId, options));
    const received = watch(peer.conversation({ peerId: userId }));
    let app = start();
    let conversation = (await online(await connect(app, userId, options))).conversation({ peerId });
    let kills = 0;
    for (let write = 1; write === kills + 1; write++) {
      const [before, content, messages] = [received().length, randomBytes(1_000), watch(conversation)];
      const run = app;
      let id;
      run.killAt = { write: run.writes + write, isApplied: true };
      conversation.send({ file: { uri: phone.pick("a.jpg", content) } }).then(
        (resolved) => (id = run.isKilled ? undefined : resolved),
        () => {},
      );
      await until(() => run.isKilled || (id && messages().at(-1).status !== "pending"));
      kills += run.isKilled;
      app = start();
      conversation = (await online(await connect(app, userId, options))).conversation({ peerId });
      const lastId = await conversation.send("end");
      await until(() => received().at(-1)?.id === lastId);
      const arrived = received().slice(before, -1);
      assert.ok(id ? arrived.map((each) => each.id).join() === id : arrived.length <= 1, `write ${write}`);
      for (const { file, id } of arrived) {
        assert.ok(contentAt(await peer.fileUrl(file)).equals(content));
        await conversation.delete(id);
      }
      await until(() => !filesOf(phone).length);
    }
    assert.ok(kills >= 5, `${kills} kills`);
  });
}
