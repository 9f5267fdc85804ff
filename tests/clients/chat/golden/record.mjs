// Writes the storages, and facts.json: what the users wrote, and what each device shows without a network.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { App, directory, eventually, released } from "./apps.mjs";
import * as expo from "./expo.mjs";
import * as restored from "./restored.mjs";
import * as unencrypted from "./unencrypted.mjs";

const NAMES = ["ann-phone", "ann-laptop", "bob-phone", "cyd-phone", "dan-phone"];
const apps = await Promise.all(NAMES.map((name) => new App(name, released).open()));
const [ann, laptop, bob, cyd, dan] = apps;
let members = ["ann", "bob"];
/** The messages that the server has, and those in Ann's outbox. */
const [written, unsent] = [[], []];
const named = (text) => [...written, ...unsent].find((each) => each.text === text);

async function write(app, to, text, { file, replyTo } = {}, list = unsent) {
  list.push({ from: app.userId, to, text, file, quote: replyTo?.text });
  list.at(-1).userIds = to === "team" ? members : [app.userId, to];
  const content = { text, replyTo, file: file && new File([file[1]], file[0], { type: "image/png" }) };
  return { id: await app.conversation(to).send(content), text };
}

async function send(app, to, text, content) {
  await write(app, to, text, content, written);
  return app.find(to, text);
}

async function edit(app, to, text) {
  const { id } = await app.find(to, text);
  named(text).text += " (edited)";
  await app.conversation(to).edit(id, `${text} (edited)`);
}

async function react(app, to, text, value) {
  await app.conversation(to).react(await app.find(to, text), value);
  named(text).reaction = `${app.userId} ${value}`;
}

const allShow = (...some) => Promise.all(some.map((app) => app.shows(written)));

// The history. Every sender's ratchet has advanced, and the group's first sender is in its second epoch.
await bob.chat.createGroup({ groupId: "team", title: "Team", memberIds: ["ann"] });
await send(ann, "team", "Before Cyd");
await bob.conversation("team").addMembers(["cyd"]);
members = [...members, "cyd"];
for (const app of [ann, bob, cyd, laptop, ann]) await send(app, "team", `Team ${written.length} from ${app.name}`);
const question = await send(ann, "bob", "Lunch? 🍜");
await send(bob, "ann", "Yes", { replyTo: await bob.find("ann", question.text) });
await send(bob, "ann", "The menu", { file: ["menu.png", "noodles"] });
await send(laptop, "bob", "From the laptop");
await send(bob, "ann", "At one");
const mistake = await send(ann, "bob", "A mistake");
await allShow(ann, laptop, bob, cyd);
await ann.conversation("bob").delete(mistake.id);
written.push({ from: "ann", to: "bob", userIds: written.pop().userIds, isDeleted: true });
await edit(ann, "team", "Team 1 from ann-phone");
await react(bob, "ann", question.text, "👍");
await bob.conversation("ann").setDisappearAfter(7 * 86_400_000);
await send(bob, "ann", "For a week");
await allShow(ann, laptop, bob, cyd);
for (const [app, to] of [
  [ann, "bob"],
  [bob, "ann"],
]) {
  app.conversation(to).markRead();
  await eventually(async () => assert.equal(app.conversation(to).state.get().unreadCount, 0));
}
await eventually(async () => assert.equal((await ann.find("bob", question.text)).status, "read"));
const pushToken = { provider: "apns", token: "a phone with two accounts" };
await cyd.chat.setPushToken({ ...pushToken, shared: true });
await eventually(async () => assert.deepEqual(await cyd.pushTokens(), [pushToken.token]));
await laptop.close();

// The network loses a message, a new conversation's welcome and an edit, all of which are already encrypted.
ann.loses = /SendMessage|EditMessage/;
for (const action of [
  () => write(ann, "bob", "Encrypted, but unsent"),
  () => write(ann, "dan", "After an unsent welcome"),
  () => void edit(ann, "team", "Team 5 from ann-phone").catch(({ reason }) => assert.equal(reason, "CLOSED")),
]) {
  ann.lost = 0;
  await action();
  await eventually(() => assert.ok(ann.lost));
}
await ann.close();

// Ann continues offline.
await ann.open({ isOnline: false });
const photo = await write(ann, "bob", "An unsent photo", { file: ["photo.png", "a cat"] });
await write(ann, "bob", "A reply to it", { replyTo: photo });
await react(ann, "team", "Team 3 from cyd-phone", "🎉");
ann.conversation("team").markRead();
await write(ann, "team", "Not encrypted yet");
await ann.close();

// These wait in the queues of Ann's devices, with a commit and with welcomes for their stored key packages.
await send(bob, "ann", "Waiting 1");
await send(bob, "ann", "A waiting photo", { file: ["dog.png", "a dog"] });
await edit(bob, "ann", "At one");
await bob.conversation("ann").sendSilent(Buffer.from("A waiting signal"));
await send(cyd, "ann", "After a waiting welcome");
await send(cyd, "team", "Waiting 2");
await bob.conversation("team").addMembers(["dan"]);
members = [...members, "dan"];
named("Not encrypted yet").userIds = members;
await send(bob, "team", "After a waiting commit");
await send(dan, "team", "From a new member");
await react(dan, "team", "After a waiting commit", "👋");
await dan.shows(written);
const identities = await bob.identities();
for (const app of [bob, cyd, dan]) await app.close();

await expo.record();
const earlierSeq = await restored.record();
const ivy = await unencrypted.record(released);

const views = {};
for (const app of [...apps, expo.fay]) {
  await app.open({ isOnline: false });
  views[app.name] = await app.view();
  await app.close();
}
const silent = { "ann-phone": ["A waiting signal"], "ann-laptop": ["A waiting signal"] };
const sharedTokens = { "cyd-phone": pushToken.token };
const time = Math.ceil(Date.now() / 1_000);
const facts = { time, written: [...written, ...unsent], silent, identities, views, sharedTokens, earlierSeq, ivy };
writeFileSync(`${directory}/facts.json`, JSON.stringify(facts, undefined, 1));
