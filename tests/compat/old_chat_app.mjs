// node old_chat_app.mjs SDK URL ANN_TOKEN BOB_TOKEN ANN BOB: two users chat through a released chat SDK.
// A silent message must not appear in its timeline. Standard error shows what the program waits for.
const [sdk, url, ...values] = process.argv.slice(2);
const { connect } = await import(sdk);
console.error("connecting");
const [ann, bob] = await Promise.all(values.slice(0, 2).map((token) => connect({ url, getToken: async () => token })));
const [annId, bobId] = values.slice(2);

for (const [name, chat] of Object.entries({ Ann: ann, Bob: bob })) {
  chat.status.subscribe(({ state, error }) => console.error(`  ${name} is ${state}`, error?.message ?? ""));
}

async function until(what, store, matches) {
  console.error(`waiting until ${what}`);
  const value = await new Promise((resolve) => store.subscribe((each) => matches(each) && resolve(each)));
  console.error(`done: ${what}`);
  return value;
}

const has = (text, status) => (timeline) =>
  timeline.messages.some((each) => each.text === text && (!status || each.status === status));
const [toBob, toAnn] = [ann.conversation({ peerId: bobId }), bob.conversation({ peerId: annId })];

await toBob.send("hello");
await until("Bob has the message", toAnn.timeline, has("hello"));
// The SDKs of 0.5.0 to 0.8.0 can lose a read marker that is set during their first synchronization.
await until("Bob has synchronized", bob.status, ({ state }) => state === "online");
await toAnn.markRead();
await until("Ann has the read receipt", toBob.timeline, has("hello", "read"));
const key = { messageId: "key", userId: annId, contentType: "CONTENT_TYPE_TEXT", payload: btoa("key"), silent: true };
const headers = { authorization: `Bearer ${values[1]}`, "content-type": "application/json" };
console.error("sending the silent message");
const sent = await fetch(`${url}/v1/messages`, { method: "POST", headers, body: JSON.stringify({ message: key }) });
if (!sent.ok) throw new Error(await sent.text());
ann.reconnect();
await toAnn.send("reply");
const { messages } = await until("Ann has the reply", toBob.timeline, has("reply"));
console.log(messages.map(({ text, status }) => (text === "hello" ? `${text} ${status}` : text)).join(", "));
process.exit();
