// The input row: text, editing, attachments, recordings and location.

import { $, toast } from "./dom.js";
import { record } from "./recorder.js";

const drafts = new WeakMap(); // conversation -> text

export class Composer {
  #conversation;
  #signal;
  #onSend;
  #editing;
  #text = $("#text");

  constructor(conversation, signal, onSend) {
    this.#conversation = conversation;
    this.#signal = signal;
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
    this.#show(undefined);
    this.focus();
  }

  // On a touch screen, the text field would open a keyboard over the messages.
  focus() {
    (matchMedia("(pointer: coarse)").matches ? $("#scroller") : this.#text).focus();
  }

  // Starts editing a message or, without one, returns to the draft.
  edit(message) {
    this.#show(message);
    this.#text.focus();
  }

  #show(message) {
    this.#editing = message;
    $("#editing").hidden = !message;
    this.#text.value = message?.text ?? drafts.get(this.#conversation) ?? "";
  }

  #submit() {
    const text = this.#text.value.trim();
    if (!text) return;
    if (this.#editing) {
      this.#saveEdit({ ...this.#editing, text });
    } else {
      drafts.delete(this.#conversation);
      this.#send({ text }).catch(toast);
    }
    this.edit(undefined);
  }

  // A failed edit returns to the text field, unless the user has moved on.
  #saveEdit(message) {
    this.#conversation.edit(message.id, message.text).catch((error) => {
      toast(error);
      if (!this.#signal.aborted && !this.#editing && !this.#text.value) this.#show(message);
    });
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
