// Channels, on a gateway that refuses what the server does.
import assert from "node:assert/strict";
import { test } from "node:test";
import { endToEnd } from "../dist/encryption.js";
import { bytes, entry, event, Gateway, refusal, settle, statuses, texts } from "./gateway.js";

const NEWS = { case: "groupId", value: "news" };
const FIELDS = { title: "News", adminsOnly: true, broadcast: true, open: true, memberCount: 3 };
const post = (revision, text) => entry(revision, text, { destination: NEWS });
const change = (role, fields) => ({
  target: NEWS,
  group: { ...FIELDS, role: `GROUP_ROLE_${role}`, ...fields },
  conversation: { conversation: NEWS, lastEntry: post(5, "first") },
});
const SYNCHRONIZE = { ...event(0, "synchronize", {}), seq: 0n, ephemeral: true };
const errors = ({ timeline }) => timeline.get().messages.flatMap(({ error }) => error?.reason ?? []);

/** Shows the channel to ann. `refused` has the reasons of the calls that the gateway has refused. */
async function setUp(t, role, { options, fields } = {}) {
  const gateway = new Gateway(t);
  const refused = [];
  const refuse = (reason) => {
    refused.push(reason);
    throw refusal(reason);
  };
  gateway.history = [post(5, "first")];
  gateway.snapshot = role ? [change(role, fields)] : [];
  Object.assign(gateway.handlers, {
    GetGroup: () => ({ group: FIELDS }),
    GetConversation: () => ({ conversation: { conversation: NEWS, lastEntry: gateway.history.at(-1) } }),
    ListGroupMembers: () => refuse("FORBIDDEN"),
    SetReaction: () => refuse("CHANNEL_UNSUPPORTED"),
    GetDeviceDirectory: () => refuse("CHANNEL_UNSUPPORTED"),
    SendMessage(request) {
      const { ephemeral, message } = request;
      if (ephemeral || message.requestReceipt || message.scopeGroupId) refuse("CHANNEL_UNSUPPORTED");
      return role === "MEMBER" ? refuse("NOT_ADMIN") : gateway.accept(request);
    },
  });
  const chat = await gateway.open(options);
  const news = chat.conversation({ groupId: "news" });
  const hide = news.timeline.subscribe(() => {});
  await settle();
  return { gateway, chat, news, hide, refused };
}

function encryption(encrypts) {
  const unused = "encrypt decrypt encryptFile decryptFile encryptReaction decryptReaction".split(" ");
  const hooks = Object.fromEntries(unused.map((name) => [name, () => assert.fail(name)]));
  return endToEnd({ ...hooks, publishKeys: async () => undefined, createKey: () => bytes("key"), encrypts });
}

for (const role of ["MEMBER", "OWNER"]) {
  test(`a channel's ${role.toLowerCase()} makes no call that it refuses`, async (t) => {
    const { gateway, chat, news, refused } = await setUp(t, role);
    news.members.subscribe(() => {});
    news.typing();
    const unsupported = { reason: "CHANNEL_UNSUPPORTED" };
    await assert.rejects(news.react({ revision: 5 }, "👍"), unsupported);
    await assert.rejects(news.listReactions({ revision: 5 }), unsupported);
    await assert.rejects(news.directory(), unsupported);
    await assert.rejects(news.sendSilent(bytes("x"), { memberId: "bob" }), unsupported);
    const stale = change(role);
    gateway.changes.push({ ...stale, conversation: { ...stale.conversation, unavailable: true } });
    await gateway.deliver(SYNCHRONIZE);
    assert.deepEqual(refused, []);
    assert.equal(chat.status.get().error, undefined);
    assert.equal(news.state.get().role, role.toLowerCase());
  });
}

test("a subscriber's message fails", async (t) => {
  const { news } = await setUp(t, "MEMBER");
  await news.send("hello");
  await assert.rejects(news.sendSilent(bytes("x")), { reason: "NOT_ADMIN" });
  await settle();
  assert.deepEqual(errors(news), ["NOT_ADMIN"]);
});

test("a new admin posts before the device learns of the role", async (t) => {
  const { gateway, news } = await setUp(t, "MEMBER");
  gateway.handlers.SendMessage = (request) => gateway.accept(request);
  await news.send("second");
  await settle();
  assert.deepEqual(statuses(news), ["sent", "sent"]);
});

test("a post reaches a channel that the device has not listed yet", async (t) => {
  const { news } = await setUp(t);
  await news.send("second");
  await settle();
  assert.deepEqual(statuses(news), ["sent", "sent"]);
});

test("a post waits in the outbox through a restart, and stays sent", async (t) => {
  const { gateway, chat, news, refused } = await setUp(t, "ADMIN");
  gateway.network = "down";
  await gateway.disconnect();
  await news.send("second");
  await chat.close();
  gateway.network = "up";
  const reopened = (await gateway.open()).conversation({ groupId: "news" });
  await gateway.deliver(event(0, "read", { throughRevision: 200n }, { destination: NEWS }));
  assert.deepEqual(texts(reopened), ["first", "second"]);
  assert.deepEqual(statuses(reopened), ["sent", "sent"]);
  assert.deepEqual(refused, []);
});

test("a post reaches a channel that an older SDK has stored as a group", async (t) => {
  const { news } = await setUp(t, "ADMIN", { fields: { broadcast: false } });
  await news.send("second");
  await settle();
  assert.deepEqual(statuses(news), ["sent", "sent"]);
  assert.deepEqual(news.state.get().channel, { open: true, subscriberCount: 3 });
});

test("a post that is to be encrypted fails, and is not sent in the clear", async (t) => {
  const { gateway, news, refused } = await setUp(t, "OWNER", { options: { encryption: encryption() } });
  await news.send("secret");
  await gateway.deliver(post(6, "public"));
  assert.deepEqual(texts(news), ["first", "public", "secret"]);
  assert.deepEqual(errors(news), ["CHANNEL_UNSUPPORTED"]);
  assert.deepEqual(gateway.attempts, []);
  assert.deepEqual(refused, []);
});

test("an app that encrypts posts to a channel that its hook exempts", async (t) => {
  const options = { encryption: encryption(({ groupId }) => groupId !== "news") };
  const { gateway, news } = await setUp(t, "OWNER", { options });
  await news.send("public");
  await settle();
  assert.deepEqual(gateway.attempts, ["public"]);
});

test("the subscribers are counted when the timeline is shown, and after a change by the user", async (t) => {
  const { gateway, news, hide } = await setUp(t, "OWNER");
  let memberCount = 4;
  gateway.handlers.GetGroup = () => ({ group: { ...FIELDS, memberCount } });
  hide();
  await settle();
  news.timeline.subscribe(() => {});
  await settle();
  assert.equal(news.state.get().channel.subscriberCount, 4);
  memberCount = 5;
  await news.addMembers(["cid"]);
  await settle();
  assert.equal(news.state.get().channel.subscriberCount, 5);
  assert.equal(gateway.requests("GetGroup").length, 3);
});

test("a joined channel is listed before the user's cell knows of it", async (t) => {
  const { gateway, chat } = await setUp(t);
  gateway.handlers.AddGroupMembers = () => ({ added: 1, group: { ...FIELDS, groupId: "news" } });
  await chat.joinChannel("news");
  const [{ title, role, channel }] = chat.conversations.get();
  assert.deepEqual({ title, role, ...channel }, { title: "News", role: "member", open: true, subscriberCount: 3 });
  await assert.rejects(chat.joinChannel(""), { reason: "INVALID_ARGUMENT" });
  await assert.rejects(chat.createChannel({ title: "News", open: "no" }), { reason: "INVALID_ARGUMENT" });
});

test("a node of 0.9.0 creates no group in place of a channel", async (t) => {
  const { gateway, chat } = await setUp(t);
  const message = "member_ids must not contain the owner, who is added automatically";
  gateway.handlers.CreateGroup = ({ group, ownerId, memberIds }) =>
    memberIds.includes(ownerId) ? Promise.reject({ ...refusal("INVALID_ARGUMENT"), message }) : { group };
  await assert.rejects(chat.createChannel({ title: "News" }), { reason: "FEATURE_LEVEL" });
});

for (const [kind, role] of [["listed", "OWNER"], ["unlisted"]]) {
  test(`the last owner passes no ${kind} channel to a subscriber`, async (t) => {
    const { gateway, news } = await setUp(t, role);
    gateway.handlers.RemoveGroupMembers = () => Promise.reject(refusal("LAST_OWNER"));
    gateway.handlers.ListGroupMembers = () => ({ members: [{ userId: "bob", role: 1 }] });
    await assert.rejects(news.leave(), { reason: "LAST_OWNER" });
    assert.deepEqual(gateway.requests("SetGroupMemberRole"), []);
  });
}

test("an admin closes a channel", async (t) => {
  const { gateway, news } = await setUp(t, "ADMIN");
  await news.updateGroup({ open: false });
  const sent = gateway.requests("UpdateGroup").map(({ group, updateMask }) => [updateMask.paths, group.open]);
  assert.deepEqual(sent, [[["open"], false]]);
});

test("the last owner of an ordinary group still passes it on", async (t) => {
  const { gateway, news } = await setUp(t);
  const promoted = () => gateway.requests("SetGroupMemberRole").map(({ userId }) => userId);
  gateway.handlers.GetGroup = () => ({ group: { title: "Team" } });
  gateway.handlers.ListGroupMembers = () => ({ members: [{ userId: "bob", role: 1 }] });
  gateway.handlers.RemoveGroupMembers = () => (promoted().length ? {} : Promise.reject(refusal("LAST_OWNER")));
  await news.leave();
  assert.deepEqual(promoted(), ["bob"]);
});
