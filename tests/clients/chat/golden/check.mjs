// Continues the recorded conversations on the frozen storages.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { App, directory, eventually, importCurrent, released } from "./apps.mjs";
import * as restored from "./restored.mjs";
import * as unencrypted from "./unencrypted.mjs";

const facts = JSON.parse(readFileSync(`${directory}/facts.json`, "utf8"));
const { written, silent, identities, views, sharedTokens = {} } = facts;
const current = await importCurrent();
const apps = [
  new App("ann-phone", current), // the first, because the others expect what its outbox holds
  new App("ann-laptop", current, released), // an app that has copied the release's example
  new App("bob-phone", released), // not upgraded
  new App("cyd-phone", current),
  new App("dan-phone", current),
];

const expo = views["fay-phone"] && (await import("./expo.mjs"));

/** Omits the fields that were added after the release. */
function project(found, expected) {
  if (Array.isArray(found)) return found.map((each, index) => project(each, expected?.[index]));
  if (!found || !expected || typeof expected !== "object") return found;
  return Object.fromEntries(Object.keys(expected).map((name) => [name, project(found[name], expected[name])]));
}

for (const app of expo ? [...apps, expo.fay] : apps) {
  const expected = { [app.name]: views[app.name] };
  await app.open({ isOnline: false });
  await eventually(async () => assert.deepEqual(project({ [app.name]: await app.view() }, expected), expected));
  await app.close();
}

// One device is online at a time, so none can replace a lost key by asking another to encrypt again.
for (const app of apps) {
  await app.open();
  await app.shows(written);
  await eventually(() => assert.deepEqual(app.silent, silent[app.name] ?? []));
  // Some of these conversations are new, and take the key packages that the release has published.
  const users = ["ann", "bob", "cyd", "dan"];
  for (const to of ["team", ...users.filter((each) => each !== app.userId)]) {
    const text = `Later, from ${app.name}`;
    await app.conversation(to).send(text);
    written.push({ from: app.userId, to, text, userIds: to === "team" ? users : [app.userId, to] });
  }
  await app.shows(written);
  await app.close();
}

for (const app of apps) {
  await app.open();
  await app.shows(written);
  assert.deepEqual([app.silent, await app.identities()], [silent[app.name] ?? [], identities]);
  await app.close();
}

// A device takes its shared push token back when it connects.
for (const app of apps.filter(({ name }) => sharedTokens[name])) {
  await fetch(`http://gateway.test/v1/users/${app.userId}/devices/${app.deviceId}/pushToken`, { method: "DELETE" });
  assert.deepEqual(await app.pushTokens(), []);
  await app.open();
  await eventually(async () => assert.deepEqual(await app.pushTokens(), [sharedTokens[app.name]]));
  await app.close();
}

// A new device reports what it cannot read. Apps that do not repair show nothing of that.
const queueOf = async ({ userId, deviceId }) =>
  (await (await fetch(`http://gateway.test/v1/users/${userId}/devices/${deviceId}/queue`)).json()).queue;
const withoutRepair = await Promise.all(apps.slice(1, 3).map(async (app) => [app, await queueOf(app)]));
const tablet = await new App("dan-tablet", current).open();
await tablet.messages("team");
for (const [app, before] of withoutRepair) {
  await eventually(async () => assert.notDeepEqual(await queueOf(app), before));
  await app.open();
  await eventually(async () => assert.equal(Number((await queueOf(app)).live ?? 0), 0));
  await app.shows(written);
  assert.deepEqual(app.silent, silent[app.name] ?? []);
  await app.close();
}
await tablet.close();

await expo?.check();
if (facts.earlierSeq) await restored.check(current, facts.earlierSeq);
if (facts.ivy) await unencrypted.check(current, facts.ivy);
console.log(`${apps.length} devices show ${written.length} messages`);
