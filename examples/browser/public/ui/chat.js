// The right pane: the header, timeline and composer of the open conversation.

import { Composer } from "./composer.js";
import { confirmDeletion } from "./dialogs.js";
import { $, avatar, fill, setText } from "./dom.js";
import { Messages } from "./messages.js";
import { presenceText, typingText } from "./text.js";

export class Chat {
  #app;
  #composer;
  #messages;

  constructor(app) {
    this.#app = app;
    this.#composer = new Composer(app, () => this.#messages.scrollToEnd());
    this.#messages = new Messages(app, {
      edit: (entry) => this.#composer.edit(entry),
      delete: async (entry) => {
        const conversation = app.current;
        if (await confirmDeletion()) app.run(app.outbox.delete(conversation, entry));
      },
    });
  }

  render() {
    const { current: conversation, people } = this.#app;
    $("#chat").hidden = !conversation;
    $("#welcome").hidden = Boolean(conversation);
    if (!conversation) return;

    const { title, group, peerId } = conversation;
    const presence = people.presence.get(peerId);
    const look = { isGroup: Boolean(group), isOnline: Boolean(presence?.online) };
    fill($("#chat-avatar"), [title, look], () => [avatar(title, look)]);
    setText($("#chat-title"), title);
    const members = group?.members.map(({ userId }) => userId).join(", ");
    setText($("#chat-subtitle"), typingText(conversation) || (members ?? presenceText(presence)));

    const obstacle = this.#obstacle(conversation);
    setText($("#obstacle"), obstacle);
    $("#obstacle").hidden = !obstacle;
    $("#composer").hidden = Boolean(obstacle);
    this.#composer.render(conversation);
    this.#messages.render(conversation);
  }

  // Returns why the user cannot write here, or "".
  #obstacle({ group, peerId }) {
    if (this.#app.isStopped) return `${this.#app.status}. Reload the page to continue.`;
    if (group && !group.isMember) return "You are no longer a member of this group.";
    return this.#app.people.blocked.has(peerId) ? `You have blocked ${peerId}.` : "";
  }
}
