// The gateway methods that notifications read.
import assert from "node:assert/strict";
import { planNotifications } from "../dist/index.js";

export const OPTIONS = { url: "http://127.0.0.1:1/", getToken: () => "bob" };
export const UPDATE = { userId: "bob", unreadCount: "0" };
export const base64 = (text) => Buffer.from(text).toString("base64");
const refusal = (reason, status) => {
  const value = base64(`\n${String.fromCharCode(reason.length)}${reason}`);
  return Response.json({ details: [{ type: "google.rpc.ErrorInfo", value }] }, { status });
};

/** Bob's conversations, of which a group's name starts with `#`, and his screen. */
export function setUp(t) {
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
