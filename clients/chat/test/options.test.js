// The options of `connect`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { entry, Gateway, observed, settle } from "./gateway.js";

for (const [value, expected] of [
  [undefined, true],
  [true, true],
  [false, false],
]) {
  test(`replaceIdleDevice: ${value}`, async (t) => {
    const gateway = new Gateway(t);
    await gateway.open({ replaceIdleDevice: value });
    assert.equal(gateway.hellos[0].replaceIdleDevice, expected);
  });

  test(`pushWhenUnreachable: ${value}`, async (t) => {
    const gateway = new Gateway(t);
    const appState = { currentState: "background", addEventListener: () => ({ remove() {} }) };
    const chat = await gateway.open({ pushWhenUnreachable: value, appState });
    for (const isBackground of [false, true]) {
      chat.setBackground(isBackground);
      await settle();
    }
    // The gateway refuses a report of the background without the option.
    const reports = gateway.frames.flatMap(({ hello, background }) => hello?.background ?? background ?? []);
    assert.deepEqual(
      [gateway.hellos[0].pushWhenUnreachable, reports],
      [expected, expected ? [true, false, true] : [false]],
    );
  });

  test(`sendFileNames: ${value}`, async (t) => {
    const gateway = new Gateway(t);
    const headers = { "Upload-Offset": "1" };
    const { mock } = t.mock.method(globalThis, "fetch", async () => new Response(null, { status: 201, headers }));
    const { bob } = await gateway.openBob({ sendFileNames: value });
    await bob.send({ file: new File(["x"], "diagnosis.pdf") });
    while (bob.timeline.get().messages[0].status === "pending") await settle();
    const [{ message }] = gateway.requests("SendMessage");
    const places = [mock.calls[0].arguments[0], message.media.fileName, bob.timeline.get().messages[0].file.name];
    assert.deepEqual(
      places.map((each) => /diagnosis/.test(each)),
      [expected, expected, expected],
    );
  });
}

test("the removed options are ignored", async (t) => {
  const gateway = new Gateway(t);
  const storage = observed(gateway.storage);
  const { bob } = await gateway.openBob({ acknowledgeUnstored: true, sendUnstored: true, storage });
  storage.isBroken = true;
  await assert.rejects(bob.send("a"), { reason: "STORAGE_FAILED" });
  await gateway.deliver(entry(1, "b"));
  assert.equal(gateway.acknowledged, 0);
});

test("an option that is not a boolean is rejected", async (t) => {
  const gateway = new Gateway(t);
  for (const name of ["replaceIdleDevice", "pushWhenUnreachable", "sendFileNames"]) {
    await assert.rejects(gateway.open({ [name]: "false" }), { reason: "INVALID_ARGUMENT", message: new RegExp(name) });
  }
});
