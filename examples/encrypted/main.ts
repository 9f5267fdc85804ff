// npm start GATEWAY_URL: Ann and Bob exchange an encrypted message and a reaction. The gateway needs no auth.
import { connect, type Observable } from "kvraft-chat";
import { endToEnd } from "kvraft-chat/encryption";
import { mlsHooks } from "./mls.js";

/** Resolves with the first value that `pick` finds. */
const first = <T, R>({ subscribe }: Observable<T>, pick: (value: T) => R | undefined) =>
  new Promise<R>((resolve) => {
    subscribe((value) => {
      const found = pick(value);
      if (found) resolve(found);
    });
  });

const open = (userId: string) => {
  // Both users run in this process, which has nobody to ask. An app trusts only keys that its users have checked.
  const encryption = endToEnd(mlsHooks({ isTrusted: () => true }));
  return connect({ url: process.argv[2], userId, deviceId: "example", encryption });
};
const [ann, bob] = await Promise.all([open("ann"), open("bob")]);
await Promise.all([ann, bob].map(({ status }) => first(status, ({ state }) => state === "online")));
const [toBob, toAnn] = [ann.conversation({ peerId: "bob" }), bob.conversation({ peerId: "ann" })];

const id = await toBob.send("Meet me at noon.");
const message = await first(toAnn.timeline, ({ messages }) => messages.find((each) => each.id === id && each.text));
console.log(`Bob reads: ${message.text} (${message.encryption})`);

await toAnn.react(message, "👍");
const reaction = await first(toBob.timeline, ({ messages }) => messages.find((each) => each.id === id)?.reactions[0]);
console.log(`Ann sees: ${reaction.value}`);

const { entries } = await ann.call("ListHistory", { userId: "ann", conversation: { case: "peerId", value: "bob" } });
console.log(`The server has: ${Buffer.from(entries[0]!.message!.payload).toString("base64", 0, 48)}...`);
await Promise.all([ann.close(), bob.close()]);
