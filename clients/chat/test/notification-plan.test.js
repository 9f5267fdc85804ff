import assert from "node:assert/strict";
import { test } from "node:test";
import { fetchNotification, planNotifications } from "../dist/index.js";
import { base64, OPTIONS, setUp, UPDATE } from "./notifications.js";

test("a conversation has one named notification, which sounds only for a new message", async (t) => {
  const { say, apply, shows } = setUp(t);
  for (const name of ["ann", "#ann", "cyd"]) await apply(say(name, "one"));
  const push = say("ann", "two", { disappearTime: "2999-01-01T00:00:00Z" });
  const { show, badge } = await apply(push);
  assert.deepEqual([show.length, show[0].silent, show[0].disappearTime, badge], [1, false, Date.UTC(2999, 0), 1]);
  assert.deepEqual((await apply(push)).show, []);
  assert.equal((await apply(push, { mustShow: true })).show[0].silent, true);
  shows("Ann Lee 2 two", "Team 1 one", "cyd 1 one");
});

test("an update follows edits, deletions, disappearance, reads, mutes and clearing", async (t) => {
  const { chats, say, apply, shows } = setUp(t);
  for (const name of ["edited", "deleted", "gone", "read", "muted", "cleared"]) {
    say(name, "one");
    await apply(say(name, "two"));
  }
  chats.get("edited").entries[0].message.payload = base64("new");
  chats.get("deleted").entries[0].deleted = true;
  chats.get("gone").entries[0].message.disappearTime = "2001-01-01T00:00:00Z";
  chats.get("read").read = 99;
  chats.get("muted").settings = { muteUntil: "2999-01-01T00:00:00Z" };
  chats.delete("cleared");
  assert.ok((await apply(UPDATE)).show.every(({ silent }) => silent));
  shows("edited 2 new", "deleted 1 one", "gone 1 one");
});

test("a push that must show something leaves a placeholder until the next", async (t) => {
  const { chats, say, apply, shows } = setUp(t);
  await apply(say("ann", "oops"));
  chats.get("ann").entries[0].deleted = true;
  await apply(UPDATE, { mustShow: true });
  shows("0");
  await apply({ userId: "bob", messageId: "test" });
  shows("1");
  await apply(say("cyd", "one"));
  shows("cyd 1 one");
});

test("dismissed and lost notifications return only with `all`, up to the limit", async (t) => {
  const { screen, say, apply, shows, fetches } = setUp(t);
  for (let number = 1; number <= 52; number++) say(`user${number}`, "one");
  await apply(UPDATE);
  shows();
  await apply(undefined, { userId: "bob", all: true });
  assert.equal(screen.size, 52);
  fetches.resetCalls();
  await apply(UPDATE, { limit: 2 });
  shows("user52 1 one", "user51 1 one");
  assert.equal(fetches.callCount(), 3);
  for (const options of [{ limit: 0 }, { all: true }])
    await assert.rejects(planNotifications(undefined, { ...OPTIONS, ...options }));
});

test("a message without history is shown until the app is opened", async (t) => {
  const { apply, shows } = setUp(t);
  await apply({ userId: "bob", senderId: "ann", revision: "7", unlisted: "true" });
  await apply(UPDATE);
  shows("Ann Lee 1");
  await apply(undefined);
  shows();
});

test("a cached token that has expired is renewed", async (t) => {
  const { say, apply, shows } = setUp(t);
  const [push, getToken] = [say("ann", "one"), (request) => (request?.forceRefresh ? "bob" : "expired")];
  await apply(push, { getToken });
  shows("Ann Lee 1 one");
  assert.equal((await fetchNotification(push, { ...OPTIONS, getToken })).text, "one");
});

test("a failure keeps the notifications without their text", async (t) => {
  const { say, apply, shows } = setUp(t);
  await apply(say("ann", "one"));
  assert.equal((await apply(say("cyd", "one"), { getToken: () => "offline" })).error.reason, "OFFLINE");
  shows("Ann Lee 1", "cyd 1");
});

test("a push for the previous account reveals no sender, and closes its notifications", async (t) => {
  const { say, apply, shows } = setUp(t);
  for (const options of [{ getToken: () => "cyd" }, { getToken: () => "offline", userId: "cyd" }]) {
    await apply(say("ann", "one"));
    assert.equal((await apply(say("ann", "two"), options)).badge, undefined);
    shows();
  }
  assert.equal((await fetchNotification(say("ann", "one"), { ...OPTIONS, getToken: () => "cyd" })).senderId, undefined);
});

test("a disappearing message is announced on a phone whose clock is ahead", async (t) => {
  const { say, apply, shows } = setUp(t);
  const { show } = await apply(say("ann", "one", { disappearTime: "2001-01-01T00:00:00Z" }));
  shows("Ann Lee 1");
  assert.equal(show[0].disappearTime, undefined);
  await apply(say("cyd", "one"));
  shows("Ann Lee 1", "cyd 1 one");
});
