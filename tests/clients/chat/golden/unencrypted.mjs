// From 1.0.0: Ivy's device has a channel, messages that a block has dropped or its queue has lost, and unsent changes.
import assert from "node:assert/strict";
import { App, eventually, URL } from "./apps.mjs";

/** More than a group may have in a queue, if its share is 1%. */
const FLOOD = 400;
const NEWS = { groupId: "news" };

class UnencryptedApp extends App {
  connect(options) {
    return super.connect({ ...options, encryption: undefined });
  }

  conversation(to) {
    return to === NEWS.groupId ? this.chat.conversation(NEWS) : super.conversation(to);
  }
}

const appsOf = (sdk) => ["ivy-phone", "jon-phone"].map((name) => new UnencryptedApp(name, sdk));
const changesOf = (app) => app.chat.unsentChanges.get().map(({ type }) => type);
const lossesOf = (app) => app.chat.lostMessages.get().map(({ conversation, count }) => [conversation.groupId, count]);

async function call(method, request) {
  const options = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(request) };
  const response = await fetch(`${URL}/kvraft.v1.${method}`, options);
  assert.ok(response.ok, await response.text());
}

async function send(app, to, text) {
  await app.conversation(to).send(text);
  await app.find(to, text);
}

async function assertDropped(ivy) {
  await eventually(async () => assert.equal((await ivy.find("jon", "After the block")).status, "read"));
  assert.equal((await ivy.find("jon", "Dropped")).status, "sent");
}

/** Fills Ivy's queue from a group, and then sends a message that misses it. History has none of them. */
async function flood(groupId) {
  const setShare = (queueSharePercent) => call("AdminService/UpdateQuotas", { quotas: { queueSharePercent } });
  const content = { groupId, senderId: "jon", senderDeviceId: "phone", contentType: "CONTENT_TYPE_TEXT" };
  const sending = (messageId) => ({ message: { ...content, messageId, payload: btoa("x") } });
  await setShare(1);
  for (let first = 0; first < FLOOD; first += 100) {
    const requests = Array.from({ length: 100 }, (_, number) => sending(`flood-${first + number}`));
    await call("MessageService/BatchSendMessages", { requests });
  }
  // A message that no queue has room for is refused, and not lost.
  await call("SessionService/RegisterDevice", { userId: "kim", deviceId: "phone" });
  await call("GroupService/AddGroupMembers", { groupId, userIds: ["kim"] });
  await call("MessageService/SendMessage", sending("lost"));
  await setShare(25);
}

/** Returns what `check` compares. */
export async function record(released) {
  const [ivy, jon] = await Promise.all(appsOf(released).map((app) => app.open()));
  await jon.chat.createChannel({ ...NEWS, title: "News", open: true });
  await send(jon, "news", "An early post");
  await ivy.chat.joinChannel(NEWS.groupId);
  await ivy.find("news", "An early post");
  for (const text of ["A typo", "A regret"]) await send(ivy, "jon", text);
  await jon.chat.setBlocked("ivy", true);
  await send(ivy, "jon", "Dropped");
  await jon.chat.setBlocked("ivy", false);
  await send(ivy, "jon", "After the block");
  await jon.find("ivy", "After the block");
  jon.conversation("ivy").markRead();
  await assertDropped(ivy);
  await jon.chat.createGroup({ groupId: "crowd", title: "Crowd", memberIds: ["ivy"] });
  await ivy.close();

  await flood("crowd");
  await ivy.open();
  await eventually(() => assert.equal(lossesOf(ivy).length, 1));
  const losses = lossesOf(ivy);
  await ivy.close();
  await send(jon, "news", "A waiting post");
  await jon.close();

  await ivy.open({ isOnline: false });
  await ivy.conversation("jon").edit((await ivy.find("jon", "A typo")).id, "Corrected");
  await ivy.conversation("jon").delete((await ivy.find("jon", "A regret")).id);
  await ivy.conversation("news").mute();
  await ivy.chat.setBlocked("hal", true);
  await ivy.close();
  return { losses };
}

export async function check(current, { losses }) {
  const [ivy, jon] = appsOf(current);
  await ivy.open({ isOnline: false });
  assert.deepEqual([changesOf(ivy), lossesOf(ivy)], [["edit", "delete", "mute", "block"], losses]);
  const { open, subscriberCount } = ivy.conversation("news").state.get().channel;
  assert.deepEqual([open, subscriberCount], [true, 2]);
  await assertDropped(ivy);
  await ivy.close();

  await ivy.open();
  await eventually(() => assert.deepEqual(changesOf(ivy), []));
  for (const text of ["An early post", "A waiting post"]) await ivy.find("news", text);
  await ivy.close();
  await jon.open();
  await eventually(async () => {
    const shown = (await jon.messages("ivy")).map(({ type, text }) => (type === "deleted" ? type : text));
    assert.deepEqual(shown, ["Corrected", "deleted", "After the block"]);
  });
  await jon.close();
}
