// The input row: text, replies, editing, attachments, recordings and location.

import { $, ask, toast } from "./dom.js";
import { bindQuote } from "./quote.js";
import { record } from "./recorder.js";

const TEXT_BYTES_MAX = 65_536;

export class Composer {
  #conversation;
  #drafts;
  #key;
  #signal;
  #onSend;
  #editing;
  #replyTo;
  #showQuote;
  #text = $("#text");

  constructor(conversation, drafts, signal, onSend) {
    this.#conversation = conversation;
    this.#drafts = drafts;
    this.#key = conversation.state.get().key;
    this.#signal = signal;
    this.#onSend = onSend;
    this.#showQuote = bindQuote($("#replying .quote"), conversation, signal);
    $("#composer").onsubmit = (event) => {
      event.preventDefault();
      this.#submit();
    };
    this.#text.onkeydown = (event) => {
      // Safari ends a composition before it reports the key that has ended it, with this code.
      if (event.isComposing || event.keyCode === 229) return;
      if (event.key === "Escape") this.reply(undefined);
      if (event.key !== "Enter" || event.shiftKey) return;
      event.preventDefault();
      this.#submit();
    };
    this.#text.oninput = () => {
      if (this.#editing) return;
      drafts.set(this.#key, this.#text.value);
      if (this.#text.value) conversation.typing();
    };
    $("#cancel-edit").onclick = () => this.edit(undefined);
    $("#cancel-reply").onclick = () => this.reply(undefined);
    $("#attach").onclick = () => this.#attach().catch(toast);
    $("#file").onchange = ({ target }) => {
      for (const file of target.files) this.#send({ file, asDocument: !target.accept }).catch(toast);
      target.value = "";
    };
    $("#record-voice").onclick = () => this.#sendRecording({ video: false }).catch(toast);
    this.#show(undefined);
    this.#setReply(JSON.parse(drafts.get(`reply ${this.#key}`) || "null"));
    this.focus();
  }

  // On a touch screen, the text field would open a keyboard over the messages.
  focus() {
    (matchMedia("(pointer: coarse)").matches ? $("#scroller") : this.#text).focus();
  }

  // Starts editing a message or, without one, returns to the draft.
  edit(message) {
    if (message) this.#setReply(undefined);
    this.#show(message && { id: message.id, text: message.text, original: message.text });
    this.#text.focus();
  }

  // Makes the draft a reply to a message or, without one, an ordinary message.
  reply(message) {
    this.#setReply(message);
    this.edit(undefined);
  }

  #setReply(message) {
    this.#replyTo = message ? { revision: message.revision, id: message.id } : undefined;
    this.#drafts.set(`reply ${this.#key}`, message ? JSON.stringify(this.#replyTo) : "");
    if (this.#signal.aborted) return;
    $("#replying").hidden = !message;
    this.#showQuote(this.#replyTo);
  }

  #show(message) {
    this.#editing = message;
    $("#editing").hidden = !message;
    this.#text.value = message?.text ?? this.#drafts.get(this.#key);
  }

  #submit() {
    const text = this.#text.value.trim();
    if (!text) return;
    if (new Blob([text]).size > TEXT_BYTES_MAX) return toast(new Error("This message is too long. Shorten it, or attach it as a document."));
    if (this.#editing) {
      if (text !== this.#editing.original.trim()) this.#saveEdit({ ...this.#editing, text });
    } else {
      this.#drafts.set(this.#key, "");
      this.#sendText(text);
    }
    this.edit(undefined);
  }

  // A text that the device cannot store returns to the draft, ahead of whatever the user has typed since.
  #sendText(text) {
    const replyTo = this.#replyTo;
    this.#send({ text }).catch((error) => {
      toast(error);
      this.#restoreDraft(text, error, replyTo);
    });
  }

  #restoreDraft(text, error, replyTo) {
    if (error.reason === "CLOSED") return; // a logout has deleted the drafts
    this.#drafts.set(this.#key, `${text}\n${this.#drafts.get(this.#key)}`.trim());
    if (this.#editing) return;
    this.#setReply(this.#replyTo ?? replyTo);
    if (!this.#signal.aborted) this.#show(undefined);
  }

  // A refused edit returns to the text field or, if the user has moved on, to the draft.
  #saveEdit(message) {
    this.#conversation.edit(message.id, message.text).catch((error) => {
      toast(error);
      const isIdle = !this.#signal.aborted && !this.#editing && !this.#replyTo && !this.#text.value;
      if (isIdle) this.#show(message);
      else this.#restoreDraft(message.text, error);
    });
  }

  async #attach() {
    const choice = await ask($("#attachments"));
    if (choice === "video") await this.#sendRecording({ video: true });
    else if (choice === "location") await this.#sendLocation();
    else if (choice) Object.assign($("#file"), { accept: choice === "media" ? "image/*,video/*" : "" }).click();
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
    const replyTo = this.#replyTo;
    this.#setReply(undefined);
    this.#onSend();
    return this.#conversation.send({ ...content, replyTo });
  }
}
