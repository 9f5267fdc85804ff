// The input row: text, editing, attachments, recordings and location.

import { $, toast } from "./dom.js";
import { record } from "./recorder.js";

const drafts = new WeakMap(); // conversation -> text

export class Composer {
  #conversation;
  #onSend;
  #editing;
  #text = $("#text");

  constructor(conversation, onSend) {
    this.#conversation = conversation;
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
      drafts.set(conversation, this.#text.value);
      if (this.#text.value) conversation.typing();
    };
    $("#cancel-edit").onclick = () => this.edit(undefined);
    $("#attach").onclick = () => $("#file").click();
    $("#file").onchange = ({ target }) => {
      for (const file of target.files) this.#sendFile(file).catch(toast);
      target.value = "";
    };
    $("#record-voice").onclick = () => this.#sendRecording({ video: false }).catch(toast);
    $("#record-video").onclick = () => this.#sendRecording({ video: true }).catch(toast);
    $("#share-location").onclick = () => this.#sendLocation().catch(toast);
    this.edit(undefined);
  }

  focus() {
    this.#text.focus();
  }

  // Starts editing a message or, without one, returns to the draft.
  edit(message) {
    this.#editing = message;
    $("#editing").hidden = !message;
    this.#text.value = message?.text ?? drafts.get(this.#conversation) ?? "";
    this.focus();
  }

  #submit() {
    const text = this.#text.value.trim();
    if (!text) return;
    if (this.#editing) {
      this.#conversation.edit(this.#editing.id, text).catch(toast);
    } else {
      drafts.delete(this.#conversation);
      this.#send({ text }).catch(toast);
    }
    this.edit(undefined);
  }

  async #sendFile(file) {
    if (!/^(image|video|audio)\/(?!svg)/.test(file.type)) throw new Error("Choose a photo, a video or an audio file.");
    await this.#send({ file });
  }

  async #sendRecording(options) {
    const file = await record(options);
    if (file) await this.#send({ file });
  }

  async #sendLocation() {
    const { coords } = await new Promise((resolve, reject) => navigator.geolocation.getCurrentPosition(resolve, reject));
    await this.#send({ location: { latitude: coords.latitude, longitude: coords.longitude } });
  }

  #send(content) {
    this.#onSend();
    return this.#conversation.send(content);
  }
}
