import assert from "node:assert/strict";
import { test } from "node:test";
import { BOB, Gateway, refusal, statuses } from "./gateway.js";

const UNKNOWN = refusal("OUTCOME_UNKNOWN", { applied: "unknown" });
const REFUSED = refusal("FORBIDDEN", { message: "no permission; nothing was applied" });

/** Returns a handler that runs `first` once, and refuses all later attempts. */
function refusingAfter(first) {
  let attempts = 0;
  return (request) => {
    if (attempts++) throw REFUSED;
    throw first(request);
  };
}

const FIRST_ATTEMPTS = [
  ["an unknown outcome", () => UNKNOWN, "unknown"],
  [
    "a lost connection",
    (gateway) => {
      gateway.disconnect();
      return REFUSED;
    },
    "unknown",
  ],
  ["a transient refusal", () => refusal("OVERLOADED"), undefined],
];

for (const [name, first, applied] of FIRST_ATTEMPTS) {
  test(`the error of a message covers ${name}, also after a manual retry`, async (t) => {
    const gateway = new Gateway(t);
    const { bob } = await gateway.openBob();
    gateway.handlers.SendMessage = refusingAfter(() => first(gateway));
    const id = await bob.send("a");
    for (let round = 0; round < 2; round++) {
      await gateway.advance(3_000);
      const [{ error }] = bob.timeline.get().messages;
      assert.deepEqual([error.reason, error.metadata.applied], ["FORBIDDEN", applied]);
      assert.equal(error.message.includes("nothing was applied"), !applied);
      await bob.retry(id);
    }
  });

  test(`the error of another write covers ${name}`, async (t) => {
    const gateway = new Gateway(t);
    const chat = await gateway.open();
    gateway.handlers.BlockUser = refusingAfter(() => first(gateway));
    const failed = chat.setBlocked("bob", true).catch((error) => error);
    await gateway.advance(3_000);
    const { reason, metadata } = await failed;
    assert.deepEqual([reason, metadata.applied], ["FORBIDDEN", applied]);
  });
}

test("a stored message becomes sent although its retry is refused", async (t) => {
  const gateway = new Gateway(t);
  const { bob } = await gateway.openBob();
  gateway.handlers.SendMessage = refusingAfter((request) => {
    gateway.accept(request);
    gateway.changes.push({ target: BOB, entries: gateway.history });
    return UNKNOWN;
  });
  await bob.send("a");
  await gateway.advance(5_000);
  assert.deepEqual(statuses(bob), ["sent"]);
});
