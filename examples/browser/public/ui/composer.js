// The input row: text, editing, attachments, recordings and location.

import { decodeText } from "../client/encoding.js";
import { $ } from "./dom.js";
import { record } from "./recorder.js";

const FILE_TYPES = { image: "IMAGE", video: "VIDEO", audio: "VOICE" };

export class Composer {
  #app;
  #onSend;
  #conversation;
  #editing;
  #text = $("#text");

  constructor(app, onSend) {
    this.#app = app;
    this.#onSend = onSend;
    $("#composer").onsubmit = (event) => {
      event.preventDefault();
      this.#submit();
    };
    this.#text.onkeydown = (event) => {
      if (event.key === "Escape") this.edit(undefined);
      if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
      event.preventDefault();
      this.#submit();
    };
    this.#text.oninput = () => {
      if (this.#editing) return;
      this.#conversation.draft = this.#text.value;
      if (this.#text.value) app.outbox.typing(this.#conversation);
    };
    $("#cancel-edit").onclick = () => this.edit(undefined);
    $("#attach").onclick = () => $("#file").click();
    $("#file").onchange = ({ target }) => {
      for (const file of target.files) app.run(this.#sendFile(this.#conversation, file));
      target.value = "";
    };
    $("#record-voice").onclick = () => app.run(this.#sendRecording(this.#conversation, "VOICE"));
    $("#record-video").onclick = () => app.run(this.#sendRecording(this.#conversation, "VIDEO"));
    $("#share-location").onclick = () => app.run(this.#sendLocation(this.#conversation));
  }

  render(conversation) {
    if (conversation === this.#conversation) return;
    this.#conversation = conversation;
    this.edit(undefined);
  }

  // Starts editing a message or, without one, returns to the draft.
  edit(entry) {
    this.#editing = entry;
    $("#editing").hidden = !entry;
    this.#text.value = entry ? decodeText(entry.message.payload) : this.#conversation.draft;
    this.#text.focus();
  }

  #submit() {
    const text = this.#text.value.trim();
    if (!text) return;
    if (this.#editing) {
      this.#app.run(this.#app.outbox.edit(this.#conversation, this.#editing, text));
    } else {
      this.#conversation.draft = "";
      this.#send(this.#conversation, "TEXT", text);
    }
    this.edit(undefined);
  }

  async #sendFile(conversation, file) {
    const type = FILE_TYPES[file.type.split("/")[0]];
    if (!type || file.type.includes("svg")) throw new Error("Choose a photo, a video or an audio file.");
    this.#send(conversation, type, "", file);
  }

  async #sendRecording(conversation, type) {
    const blob = await record({ video: type === "VIDEO" });
    if (blob) this.#send(conversation, type, "", blob);
  }

  async #sendLocation(conversation) {
    const { coords } = await new Promise((resolve, reject) => navigator.geolocation.getCurrentPosition(resolve, reject));
    this.#send(conversation, "LOCATION", JSON.stringify({ latitude: coords.latitude, longitude: coords.longitude }));
  }

  #send(conversation, type, text, blob) {
    this.#app.outbox.send(conversation, type, text, blob);
    this.#onSend();
  }
}
