// Records a voice note or a video with MediaRecorder.

import { $, ask, setText } from "./dom.js";

// Shows the recording dialog. Returns the recording, or undefined if the user discards it.
export async function record({ video }) {
  const stream = await navigator.mediaDevices.getUserMedia({ audio: true, video });
  const [dialog, preview, send] = [$("#recorder"), $("#recorder video"), $("#recorder [value=send]")];
  const recorder = new MediaRecorder(stream);
  const recorded = new Promise((resolve) => (recorder.ondataavailable = ({ data }) => resolve(data)));
  // A camera or microphone can take seconds to start. Until then, the recording is an unplayable header.
  let startedAt;
  recorder.onstart = () => (startedAt = Date.now());
  const tick = () => {
    const seconds = startedAt ? Math.floor((Date.now() - startedAt) / 1000) : 0;
    setText($("#recorder-time"), `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`);
    send.disabled = seconds < 1;
  };
  const timer = setInterval(tick, 200);
  try {
    tick();
    setText($("#recorder h2"), video ? "Video message" : "Voice note");
    Object.assign(preview, { hidden: !video, srcObject: video ? stream : null });
    recorder.start();
    const answer = await ask(dialog);
    recorder.stop();
    const blob = await recorded;
    if (answer !== "send") return undefined;
    if (!blob.size) throw new Error("Nothing was recorded.");
    return blob;
  } finally {
    clearInterval(timer);
    preview.srcObject = null;
    for (const track of stream.getTracks()) track.stop();
  }
}
