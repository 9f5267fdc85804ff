import assert from "node:assert/strict";
import { test } from "node:test";
import { fetchNotification, planNotifications } from "../dist/index.js";

const OPTIONS = { url: "http://127.0.0.1:1/", getToken: () => "bob" };
const UPDATE = { userId: "bob", unreadCount: "0" };
const base64 = (text) => Buffer.from(text).toString("base64");
const refusal = (reason, status) => {
  const value = base64(`\n${String.fromCharCode(reason.length)}${reason}`);
  return Response.json({ details: [{ type: "google.rpc.ErrorInfo", value }] }, { status });
};

/** Bob's conversations, of which a group's name starts with `#`, and his screen. */
function setUp(t) {
  const [chats, screen] = [new Map(), new Map()];
  let revision = 0;
  const chatOf = ({ peerId, groupId }) => chats.get(groupId ? `#${groupId}` : peerId);
  const summary = ({ target, entries, read = 0, settings }) => {
    const unread = entries.filter((each) => each.revision > read && !each.deleted);
    return { ...target, settings, lastEntry: entries[0], readRevision: `${read}`, unreadCount: `${unread.length}` };
  };
  const methods = {
    ListConversations({ pageToken = 0, pageSize }) {
      const end = Number(pageToken) + pageSize;
      return {
        conversations: [...chats.values()].slice(pageToken, end).map(summary),
        nextPageToken: end < chats.size ? `${end}` : "",
      };
    },
    GetConversation: (request) => chatOf(request) && { conversation: summary(chatOf(request)) },
    ListHistory: (request) => ({
      entries: chatOf(request)
        .entries.filter((each) => each.revision < Number(request.fromRevision))
        .slice(0, request.pageSize),
    }),
    GetContact: ({ contactId }) => contactId === "ann" && { contact: { displayName: "Ann Lee" } },
    GetGroup: () => ({ group: { title: "Team" } }),
  };
  const fetches = t.mock.method(globalThis, "fetch", async (url, { headers, body }) => {
    const token = headers.Authorization.slice(7);
    if (token === "offline") throw new TypeError("fetch failed");
    if (token !== "bob") return token === "expired" ? refusal("CREDENTIALS_INVALID", 401) : refusal("FORBIDDEN", 403);
    const response = methods[url.split("/").at(-1)](JSON.parse(body));
    return response ? Response.json(response) : refusal("CONVERSATION_NOT_FOUND", 404);
  }).mock;
  function say(name, text, fields) {
    const target = name[0] === "#" ? { groupId: name.slice(1) } : { peerId: name };
    const message = {
      senderId: target.peerId ?? "ann",
      contentType: "CONTENT_TYPE_TEXT",
      payload: base64(text),
      ...fields,
    };
    if (!chats.has(name)) chats.set(name, { target, entries: [] });
    chats.get(name).entries.unshift({ revision: `${++revision}`, message });
    return {
      userId: "bob",
      senderId: message.senderId,
      groupId: target.groupId,
      messageId: "m",
      revision: `${revision}`,
      unreadCount: "1",
    };
  }
  async function apply(push, options) {
    const plan = await planNotifications(push, { ...OPTIONS, shown: [...screen.values()], ...options });
    for (const tag of plan.close) screen.delete(tag);
    for (const each of plan.show) screen.set(each.tag, JSON.parse(JSON.stringify(each)));
    return plan;
  }
  const shows = (...expected) =>
    assert.deepEqual(
      [...screen.values()].map(({ title, count, text }) => `${title} ${count} ${text}`.trim()),
      expected,
    );
  return { chats, screen, say, apply, shows, fetches };
}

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
